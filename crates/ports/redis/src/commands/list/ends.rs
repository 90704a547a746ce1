//! Pushes, pops and moves between lists. A push reads only the metadata row, and a pop one range besides.

use std::slice;

use bytes::Bytes;

use super::List;
use crate::commands::collection::{End, Pop, pop_count};
use crate::{Args, Db, Error, Reply, Result};

const ENDS: [&str; 2] = ["left", "right"];
/// The events of each end.
const PUSHES: [&str; 2] = ["lpush", "rpush"];
const POPS: [&str; 2] = ["lpop", "rpop"];

pub(crate) async fn push_existing(db: &mut Db<'_>, args: Args<'_>, end: End) -> Result<Reply> {
    if db.meta(&args[0]).await?.is_some() { push(db, args, end).await } else { Ok(Reply::Integer(0)) }
}

pub(crate) async fn push(db: &mut Db<'_>, mut args: Args<'_>, end: End) -> Result<Reply> {
    let mut list = List::open(db, args.next()?).await?;
    list.push(db, end, args.rest()).await?;
    Ok(list.save(db).await?.into())
}

/// Pushes each value to the back if its flag is set, and otherwise to the front.
pub(crate) async fn push_each(db: &mut Db<'_>, name: &[u8], values: &[(bool, Bytes)]) -> Result<()> {
    let mut list = List::open(db, name).await?;
    for (is_back, value) in values {
        list.push(db, if *is_back { End::Back } else { End::Front }, slice::from_ref(value)).await?;
    }
    list.save(db).await.map(drop)
}

pub(crate) async fn pop(db: &mut Db<'_>, mut args: Args<'_>, end: End) -> Result<Reply> {
    if args.len() > 2 {
        return Err(Error::arity(db.command));
    }
    let name = args.next()?;
    match pop_count(args)? {
        None => Ok(take(db, name, end, 1).await?.pop().into()),
        Some(_) if db.meta(name).await?.is_none() => Ok(Reply::NullArray),
        Some(count) => Ok(Reply::array(take(db, name, end, count).await?)),
    }
}

pub(crate) async fn pop_or_block(db: &mut Db<'_>, args: Args<'_>, end: End) -> Result<Reply> {
    let pop = Pop::parse_one(args, end)?;
    let Some(name) = pop.source(db).await? else { return pop.miss(db) };
    let values = take(db, name, pop.end, pop.count).await?;
    Ok(Reply::array([name.clone()].into_iter().chain(values)))
}

pub(crate) async fn pop_many(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    let pop = Pop::parse_many(args, ENDS, db.command == "blmpop")?;
    let Some(name) = pop.source(db).await? else { return pop.miss(db) };
    let values = take(db, name, pop.end, pop.count).await?;
    Ok(Reply::array([name.clone().into(), Reply::array(values)]))
}

async fn take(db: &mut Db<'_>, name: &[u8], end: End, count: usize) -> Result<Vec<Bytes>> {
    let mut list = List::open(db, name).await?;
    let values = list.pop(db, end, count as u64).await?;
    if let Some(claim) = db.context.claim.as_deref().filter(|_| !values.is_empty()) {
        Box::pin(db.record_pop(claim, name, end.is_back(), &values)).await?;
    }
    list.save(db).await?;
    db.note_if(!values.is_empty(), 'l', POPS[end as usize], name);
    Ok(values)
}

/// Runs `LMOVE`, `RPOPLPUSH` and their blocking forms. Each has a fixed arity, so the number of arguments decides which
/// parts of `source target [from to] [timeout]` are present.
pub(crate) async fn lmove(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let source = args.next()?;
    let target = args.next()?;
    let (from, to) = match args.len() {
        0 | 1 => (End::Back, End::Front),
        _ => (End::parse(&mut args, ENDS)?, End::parse(&mut args, ENDS)?),
    };
    let block = if args.is_empty() { None } else { Some(args.timeout()?) };
    let mut list = List::open(db, source).await?;
    let Some(value) = list.pop(db, from, 1).await?.pop() else {
        return block.map_or(Ok(Reply::Null), |timeout| db.block(slice::from_ref(source), timeout, Reply::Null));
    };
    // A rotation keeps the list open: saving it while it is empty would drop its expiry.
    if source != target {
        list.save(db).await?;
        list = List::open(db, target).await?;
    }
    list.push(db, to, slice::from_ref(&value)).await?;
    list.save(db).await?;
    db.note('l', PUSHES[to as usize], target);
    db.note('l', POPS[from as usize], source);
    Ok(value.into())
}
