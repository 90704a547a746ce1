//! `SORT`, the only command besides scripts that reads keys which it does not name.

use std::cmp::Ordering;
use std::ops::Range;

use bytes::Bytes;
use drover_types::Interval;

use super::collection::{ELEMENT_BYTES, End};
use super::list::List;
use super::string;
use super::zset::SortedSet;
use crate::args::parse_float;
use crate::error::denied;
use crate::rows::{Kind, Map, Span, meta_key};
use crate::{Args, Db, Error, Reply, Result};

/// The keys of a pattern that are read together.
const CHUNK_KEYS: usize = 512;

#[derive(Default)]
struct Options<'a> {
    by: Option<&'a [u8]>,
    keeps_order: bool,
    is_descending: bool,
    is_alphabetic: bool,
    skip: u64,
    count: Option<u64>,
    gets: Vec<&'a [u8]>,
    target: Option<&'a [u8]>,
}

impl<'a> Options<'a> {
    fn parse(mut args: Args<'a>, may_store: bool) -> Result<Self> {
        let mut options = Self::default();
        while let Some(word) = args.word() {
            match word.as_str() {
                "asc" | "desc" => options.is_descending = word == "desc",
                "alpha" => options.is_alphabetic = true,
                "limit" if args.len() >= 2 => {
                    options.skip = args.integer()?.try_into().unwrap_or(0);
                    options.count = args.integer()?.try_into().ok();
                }
                "by" => options.keeps_order |= !options.by.insert(args.next()?).contains(&b'*'),
                "get" => options.gets.push(args.next()?),
                "store" if may_store => options.target = Some(args.next()?),
                _ => return Err(Error::SYNTAX),
            }
        }
        if options.gets.is_empty() {
            options.gets.push(b"#");
        }
        Ok(options)
    }

    /// The positions that `LIMIT` selects.
    fn window(&self, len: u64) -> Range<u64> {
        self.skip.min(len)..self.count.map_or(len, |count| len.min(self.skip + count))
    }
}

pub(crate) async fn sort(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    run(db, args.next()?, &Options::parse(args, true)?).await
}

pub(crate) async fn sort_ro(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    run(db, args.next()?, &Options::parse(args, false)?).await
}

async fn run(db: &mut Db<'_>, name: &[u8], options: &Options<'_>) -> Result<Reply> {
    let elements = if options.keeps_order { read(db, name, options).await? } else { sorted(db, name, options).await? };
    let mut columns = Vec::new();
    for pattern in &options.gets {
        columns.push(look_up(db, pattern, &elements).await?);
    }
    let mut values = Vec::new();
    for row in 0..elements.len() {
        values.extend(columns.iter_mut().map(|column| column[row].take()));
    }
    let Some(target) = options.target else { return Ok(Reply::array(values)) };
    let values: Vec<_> = values.into_iter().map(Option::unwrap_or_default).collect();
    db.remove(target).await?;
    db.void_pops(&[Bytes::copy_from_slice(target)]).await?;
    let mut list = List::open(db, target).await?;
    list.push(db, End::Back, &values).await?;
    Ok(list.save(db).await?.into())
}

/// Reads the elements that `LIMIT` selects, without sorting them.
async fn read(db: &mut Db<'_>, name: &[u8], options: &Options<'_>) -> Result<Vec<Bytes>> {
    let from = if options.is_descending { End::Back } else { End::Front };
    match db.meta(name).await?.map(|meta| meta.kind()) {
        Some(Kind::List) => {
            let list = List::open(db, name).await?;
            list.read(db, from.orient(options.window(list.len()), list.len()), from).await
        }
        Some(Kind::SortedSet) => {
            let set = SortedSet::open(db, name).await?;
            Ok(set.ranked(db, options.window(set.len()), from).await?.into_iter().map(|(member, _)| member).collect())
        }
        _ => {
            let set = Map::open(db, name, Kind::Set).await?;
            let Range { start, end } = options.window(set.len());
            let pairs = set.page(db, &Span::all(), from.is_back(), start, (end - start) as usize).await?;
            Ok(pairs.into_iter().map(|(member, _)| member).collect())
        }
    }
}

async fn sorted(db: &mut Db<'_>, name: &[u8], options: &Options<'_>) -> Result<Vec<Bytes>> {
    let elements = read(db, name, &Options::default()).await?;
    let weights = look_up(db, options.by.unwrap_or(b"#"), &elements).await?;
    let directed = |order: Ordering| if options.is_descending { order.reverse() } else { order };
    let mut order: Vec<_> = (0..elements.len()).collect();
    if options.is_alphabetic {
        order.sort_by(|&a, &b| directed(weights[a].cmp(&weights[b])));
    } else {
        let scores: Option<Vec<_>> =
            weights.iter().map(|weight| score(weight.as_deref().unwrap_or_default())).collect();
        let scores = scores.ok_or(Error::fixed("ERR One or more scores can't be converted into double"))?;
        order.sort_by(|&a, &b| directed(scores[a].total_cmp(&scores[b]).then_with(|| elements[a].cmp(&elements[b]))));
    }
    Ok(options.window(order.len() as u64).map(|position| elements[order[position as usize]].clone()).collect())
}

/// Redis reads a weight as a C string, and more leniently than an argument.
fn score(weight: &[u8]) -> Option<f64> {
    match weight.split(|byte| *byte == 0).next()? {
        [] => Some(0.0),
        // Adding zero removes the sign of a negative zero.
        text => Some(parse_float(text.trim_ascii_start())? + 0.0),
    }
}

/// What `#`, `before*after` or `before*after->field` gives for each element.
async fn look_up(db: &mut Db<'_>, pattern: &[u8], elements: &[Bytes]) -> Result<Vec<Option<Bytes>>> {
    db.txn.hold(elements.len() * ELEMENT_BYTES)?;
    let Some(star) = pattern.iter().position(|byte| *byte == b'*') else {
        return Ok(elements.iter().map(|element| (pattern == b"#").then(|| element.clone())).collect());
    };
    let before = &pattern[..star];
    let rest = &pattern[star + 1..];
    let arrow = rest.windows(3).position(|window| window.starts_with(b"->"));
    let (after, field) = arrow.map_or((rest, None), |arrow| (&rest[..arrow], Some(&rest[arrow + 2..])));
    let mut values = Vec::with_capacity(elements.len());
    for chunk in elements.chunks(CHUNK_KEYS) {
        let memory = db.txn.savepoint();
        db.txn.hold(chunk.iter().map(|element| pattern.len() + element.len()).sum())?;
        let names: Vec<Bytes> = chunk.iter().map(|element| [before, element, after].concat().into()).collect();
        // Require the read grant. The transaction's own check would also accept a write grant.
        let metas: Vec<_> = names.iter().map(|name| Interval::point(meta_key(name))).collect();
        db.txn.check(&metas, &[]).await.map_err(denied("read", "a key of the pattern", pattern))?;
        let found = match field {
            Some(field) => Map::get_in_each(db, &names, Kind::Hash, &Bytes::copy_from_slice(field)).await?,
            None => string::load_each(db, &names).await?,
        };
        db.txn.release(memory);
        db.txn.hold(found.iter().flatten().map(Bytes::len).sum())?;
        // A slice could keep a whole response in memory.
        values.extend(found.into_iter().map(|value| value.as_deref().map(Bytes::copy_from_slice)));
    }
    Ok(values)
}
