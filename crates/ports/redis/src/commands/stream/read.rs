//! The commands that read entries.

use std::time::Duration;

use bytes::Bytes;

use super::{Id, Stream};
use crate::commands::collection::End;
use crate::db::Blocked;
use crate::{Args, Db, Error, Reply, Result};

/// As in Redis, an `XREAD` without `COUNT` that had to wait returns at most this many entries of a stream.
const WOKEN_COUNT: usize = 1000;

pub(crate) async fn range(db: &mut Db<'_>, mut args: Args<'_>, from: End) -> Result<Reply> {
    let name = args.next()?;
    let first = args.next()?;
    let last = args.next()?;
    let (start, end) = if from.is_back() { (last, first) } else { (first, last) };
    let span = Id::parse_bound(start, false)?.through(Id::parse_bound(end, true)?);
    let mut count = usize::MAX;
    while args.flag("count") {
        count = args.integer()?.try_into().unwrap_or(0);
    }
    args.end()?;
    let stream = Stream::open(db, name).await?;
    if count == 0 && stream.map.exists() {
        return Ok(Reply::NullArray);
    }
    stream.entries(db, &span, from.is_back(), count).await.map(Reply::Array)
}

/// The arguments of `XREAD` and `XREADGROUP`.
pub(crate) struct Options<'a> {
    /// The names of the group and the consumer.
    pub group: Option<(&'a Bytes, &'a Bytes)>,
    pub is_acknowledged: bool,
    pub count: Option<usize>,
    pub block: Option<Option<Duration>>,
    pub names: &'a [Bytes],
    pub ids: &'a [Bytes],
}

impl<'a> Options<'a> {
    pub fn parse(mut args: Args<'a>, allows_group: bool, now_ms: i64) -> Result<Self> {
        let mut group = None;
        let mut is_acknowledged = true;
        let mut count = None;
        let mut block = None;
        loop {
            match args.word().as_deref() {
                Some("count") => count = usize::try_from(args.integer()?).ok().filter(|count| *count > 0),
                Some("block") if !args.is_empty() => block = Some(timeout(&mut args, now_ms)?),
                Some("streams") if !args.is_empty() => break,
                Some("group") if allows_group => group = Some((args.next()?, args.next()?)),
                Some("noack") if allows_group => is_acknowledged = false,
                Some("group") if args.len() > 1 => return Err(needs_group("GROUP")),
                Some("noack") => return Err(needs_group("NOACK")),
                _ => return Err(Error::SYNTAX),
            }
        }
        if !args.len().is_multiple_of(2) {
            return Err(Error::new(
                "Unbalanced XREAD list of streams: for each stream key an ID or '$' must be specified.",
            ));
        }
        let (names, ids) = args.rest().split_at(args.len() / 2);
        Ok(Self { group, is_acknowledged, count, block, names, ids })
    }
}

pub(crate) async fn xread(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    let Options { count, block, names, ids, .. } = Options::parse(args, false, db.now_ms())?;
    let mut read = Read { after: Vec::new(), count: count.unwrap_or(usize::MAX) };
    for (name, id) in names.iter().zip(ids) {
        read.after.push(position(id, Stream::open(db, name).await?.last)?);
    }
    let found = read.poll(db, names).await?;
    if let (None, Some(timeout)) = (&found, block) {
        read.count = count.unwrap_or(WOKEN_COUNT);
        db.blocked = Some(Blocked { names: names.to_vec(), timeout, read: Some(read) });
    }
    Ok(found.unwrap_or(Reply::NullArray))
}

/// An `XREAD` whose `$` are resolved, so that it can run again.
#[derive(Debug, Clone)]
pub(crate) struct Read {
    /// One for each stream.
    after: Vec<Id>,
    count: usize,
}

impl Read {
    /// Returns the reply, if any stream has new entries. Skips the keys that now have another type.
    pub async fn poll(&self, db: &mut Db<'_>, names: &[Bytes]) -> Result<Option<Reply>> {
        let mut found = Vec::new();
        for (name, after) in names.iter().zip(&self.after) {
            let stream = match Stream::open(db, name).await {
                Err(error) if error == Error::WRONG_TYPE => continue,
                stream => stream?,
            };
            let Some(first) = after.next().filter(|first| *first <= stream.last) else { continue };
            let entries = stream.entries(db, &first.through(stream.last), false, self.count).await?;
            if !entries.is_empty() {
                found.push((Reply::Bulk(name.clone()), Reply::Array(entries)));
            }
        }
        Ok(by_stream(db, found))
    }
}

/// The reply that lists streams with their entries, unless there is none.
pub(super) fn by_stream(db: &Db<'_>, found: Vec<(Reply, Reply)>) -> Option<Reply> {
    (!found.is_empty()).then(|| match db.resp3 {
        true => Reply::Map(found),
        false => Reply::array(found.into_iter().map(|(name, entries)| Reply::array([name, entries]))),
    })
}

fn position(text: &[u8], last: Id) -> Result<Id> {
    match text {
        b"$" => Ok(last),
        b">" => Err(Error::new(
            "The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
        )),
        _ => Id::parse(text),
    }
}

fn timeout(args: &mut Args<'_>, now_ms: i64) -> Result<Option<Duration>> {
    match args.integer().map_err(|_| Error::new("timeout is not an integer or out of range"))? {
        ..0 => Err(Error::new("timeout is negative")),
        0 => Ok(None),
        ms if ms.checked_add(now_ms).is_none() => Err(Error::new("timeout is out of range")),
        ms => Ok(Some(Duration::from_millis(ms.unsigned_abs()))),
    }
}

fn needs_group(option: &str) -> Error {
    Error::new(format_args!("The {option} option is only supported by XREADGROUP. You called XREAD instead."))
}
