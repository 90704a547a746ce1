//! Pops of the lowest or highest scores. Each reads the metadata row and one range.

use super::{Entry, SortedSet};
use crate::commands::collection::{End, Pop, pop_count};
use crate::{Args, Db, Reply, Result};

const ENDS: [&str; 2] = ["min", "max"];

pub(crate) async fn pop(db: &mut Db<'_>, mut args: Args<'_>, end: End) -> Result<Reply> {
    let name = args.next()?;
    let count = pop_count(args)?;
    let entries = take(db, name, end, count.unwrap_or(1)).await?;
    Ok(if count.is_some() { db.pairs(entries) } else { Reply::array(entries.into_iter().flat_map(pair)) })
}

pub(crate) async fn pop_or_block(db: &mut Db<'_>, args: Args<'_>, end: End) -> Result<Reply> {
    let pop = Pop::parse_one(args, end)?;
    let Some(name) = pop.source(db).await? else { return pop.miss(db) };
    let entries = take(db, name, pop.end, pop.count).await?;
    Ok(Reply::array([Reply::Bulk(name.clone())].into_iter().chain(entries.into_iter().flat_map(pair))))
}

pub(crate) async fn pop_many(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    let pop = Pop::parse_many(args, ENDS, db.command == "bzmpop")?;
    let Some(name) = pop.source(db).await? else { return pop.miss(db) };
    let pairs = take(db, name, pop.end, pop.count).await?.into_iter().map(pair).map(Reply::array);
    Ok(Reply::array([name.clone().into(), Reply::array(pairs)]))
}

async fn take(db: &mut Db<'_>, name: &[u8], end: End, count: usize) -> Result<Vec<Entry>> {
    let mut set = SortedSet::open(db, name).await?;
    let entries = set.ranked(db, 0..set.len().min(count as u64), end).await?;
    set.delete(db, &entries).await?;
    set.save(db).await?;
    db.note_if(!entries.is_empty(), 'z', if end.is_back() { "zpopmax" } else { "zpopmin" }, name);
    Ok(entries)
}

fn pair((member, score): Entry) -> [Reply; 2] {
    [member.into(), score.into()]
}
