//! What the commands of several collection types share.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;

use crate::rows::{Kind, Map, Pairs, Span};
use crate::{Args, Db, Error, Reply, Result};

/// The memory of an element in a result, besides its bytes.
pub(super) const ELEMENT_BYTES: usize = 128;
/// Deleting fewer rows than this costs less than the sweeper's range deletion.
const MIN_SWEPT_ROWS: u64 = 256;

/// An end of a list or sorted set. The front has index 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Front,
    Back,
}

impl End {
    /// Parses an end, given the command's words for the two, such as `left` and `right`.
    pub fn parse(args: &mut Args<'_>, [front, back]: [&str; 2]) -> Result<Self> {
        match args.word() {
            Some(word) if word == front => Ok(Self::Front),
            Some(word) if word == back => Ok(Self::Back),
            _ => Err(Error::SYNTAX),
        }
    }

    /// The end from which a scan covers `indexes` sooner.
    pub fn nearer(indexes: &Range<u64>, len: u64) -> Self {
        if indexes.start <= len - indexes.end { Self::Front } else { Self::Back }
    }

    pub fn is_back(self) -> bool {
        self == Self::Back
    }

    /// Converts indexes to distances from this end, or the reverse.
    pub fn orient(self, indexes: Range<u64>, len: u64) -> Range<u64> {
        if self.is_back() { len - indexes.end..len - indexes.start } else { indexes }
    }
}

/// Resolves inclusive indexes, of which negative ones count from the back, to a range within `0..len`.
pub(super) fn indexes(first: i64, last: i64, len: u64) -> Range<u64> {
    let absolute = |index: i64| if index < 0 { index + len.cast_signed() } else { index };
    let clamp = |index: i64| index.max(0).cast_unsigned().min(len);
    let start = clamp(absolute(first));
    start..clamp(absolute(last).saturating_add(1)).max(start)
}

/// The elements at `ranks` among the `len` of `span`, starting with the one nearest to `from`. The scan starts at the
/// nearer end.
pub(super) async fn ranked(
    db: &mut Db<'_>,
    map: &Map,
    span: &Span,
    len: u64,
    ranks: Range<u64>,
    from: End,
) -> Result<Pairs> {
    let nearer = End::nearer(&ranks, len);
    let Range { start, end } = nearer.orient(ranks, len);
    let mut pairs = map.page(db, span, nearer.is_back(), start, (end - start) as usize).await?;
    if nearer != from {
        pairs.reverse();
    }
    Ok(pairs)
}

/// A pop from the first of several keys that has elements.
pub(super) struct Pop<'a> {
    pub names: &'a [Bytes],
    pub end: End,
    pub count: usize,
    /// The timeout, if the command blocks.
    block: Option<Option<Duration>>,
}

impl<'a> Pop<'a> {
    /// Reads `key... timeout`.
    pub fn parse_one(mut args: Args<'a>, end: End) -> Result<Self> {
        Ok(Self { names: args.take(args.len() - 1)?, end, count: 1, block: Some(args.timeout()?) })
    }

    /// Reads `numkeys key... end [COUNT count]`, after a timeout if `blocks`. Redis checks the timeout last.
    pub fn parse_many(mut args: Args<'a>, ends: [&str; 2], blocks: bool) -> Result<Self> {
        let mut timeout = Args(args.take(blocks.into())?);
        let keys = key_count(&mut args)?;
        let names = args.take(keys)?;
        let end = End::parse(&mut args, ends)?;
        let count = if args.flag("count") { args.at_least(1, "count should be greater than 0")? } else { 1 };
        args.end()?;
        Ok(Self { names, end, count, block: blocks.then(|| timeout.timeout()).transpose()? })
    }

    /// The first key that exists. Later keys are not read, so writes to them do not conflict.
    pub async fn source(&self, db: &mut Db<'_>) -> Result<Option<&'a Bytes>> {
        for name in self.names {
            if db.meta(name).await?.is_some() {
                return Ok(Some(name));
            }
        }
        Ok(None)
    }

    /// Ends a pop that has no [source](Pop::source).
    pub fn miss(&self, db: &mut Db<'_>) -> Result<Reply> {
        self.block.map_or(Ok(Reply::NullArray), |timeout| db.block(self.names, timeout, Reply::NullArray))
    }
}

pub(super) fn key_count(args: &mut Args<'_>) -> Result<usize> {
    args.at_least(1, "numkeys should be greater than 0")
}

/// Reads the optional count that ends a pop.
pub(super) fn pop_count(mut args: Args<'_>) -> Result<Option<usize>> {
    match args.len() {
        0 => Ok(None),
        1 => args.at_least(0, "value is out of range, must be positive").map(Some),
        _ => Err(Error::SYNTAX),
    }
}

/// Sorts `items` and drops repetitions.
pub(super) fn distinct<T: Ord + Clone>(items: &[T]) -> Vec<T> {
    let mut items = items.to_vec();
    items.sort_unstable();
    items.dedup();
    items
}

pub(crate) async fn len(db: &mut Db<'_>, args: Args<'_>, kind: Kind) -> Result<Reply> {
    Ok(Map::open(db, &args[0], kind).await?.len().into())
}

pub(crate) async fn contains(db: &mut Db<'_>, args: Args<'_>, kind: Kind) -> Result<Reply> {
    Ok(Map::open(db, &args[0], kind).await?.get(db, &args[1]).await?.is_some().into())
}

/// Runs `HDEL` or `SREM`.
pub(crate) async fn remove(db: &mut Db<'_>, mut args: Args<'_>, kind: Kind) -> Result<Reply> {
    let mut map = Map::open(db, args.next()?, kind).await?;
    let elements = distinct(args.rest());
    let old_len = map.len();
    let values = map.get_many(db, &elements).await?;
    for (element, value) in elements.iter().zip(values) {
        if value.is_some() {
            map.delete(db, element).await?;
        }
    }
    let removed = old_len - map.len();
    map.save(db).await?;
    Ok(removed.into())
}

/// Whether to remove rows by clearing the map and writing the others again. That copies values of unknown size, so it is
/// only for deletions that would approach the transaction's limit.
pub(super) fn should_rebuild(db: &Db<'_>, removed_rows: u64, kept_rows: u64) -> bool {
    match kept_rows {
        0 => removed_rows >= MIN_SWEPT_ROWS,
        _ => removed_rows >= db.txn.limits().txn_mutations as u64 / 2 && removed_rows > kept_rows,
    }
}
