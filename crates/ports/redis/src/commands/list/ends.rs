//! Pushes, pops and moves between lists. A push reads only the metadata row, and a pop one range besides.

use std::slice;
use std::time::Duration;

use bytes::Bytes;

use super::List;
use crate::commands::collection::{End, Pop, pop_count};
use crate::{Args, Db, Error, Reply, Result};

const ENDS: [&str; 2] = ["left", "right"];
/// The events of each end.
const PUSHES: [&str; 2] = ["lpush", "rpush"];
const POPS: [&str; 2] = ["lpop", "rpop"];

pub(crate) async fn lpush(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    push(db, args, End::Front).await
}

pub(crate) async fn rpush(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    push(db, args, End::Back).await
}

pub(crate) async fn lpushx(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    push_existing(db, args, End::Front).await
}

pub(crate) async fn rpushx(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    push_existing(db, args, End::Back).await
}

async fn push_existing(db: &mut Db<'_>, args: Args<'_>, end: End) -> Result<Reply> {
    if db.meta(&args[0]).await?.is_some() { push(db, args, end).await } else { Ok(Reply::Integer(0)) }
}

async fn push(db: &mut Db<'_>, mut args: Args<'_>, end: End) -> Result<Reply> {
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

pub(crate) async fn lpop(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    pop(db, args, End::Front, "lpop").await
}

pub(crate) async fn rpop(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    pop(db, args, End::Back, "rpop").await
}

async fn pop(db: &mut Db<'_>, mut args: Args<'_>, end: End, command: &str) -> Result<Reply> {
    if args.len() > 2 {
        return Err(Error::arity(command));
    }
    let name = args.next()?;
    match pop_count(args)? {
        None => Ok(take(db, name, end, 1).await?.pop().into()),
        Some(_) if db.meta(name).await?.is_none() => Ok(Reply::NullArray),
        Some(count) => Ok(Reply::array(take(db, name, end, count).await?)),
    }
}

pub(crate) async fn blpop(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    pop_or_block(db, Pop::parse_one(args, End::Front)?).await
}

pub(crate) async fn brpop(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    pop_or_block(db, Pop::parse_one(args, End::Back)?).await
}

async fn pop_or_block(db: &mut Db<'_>, pop: Pop<'_>) -> Result<Reply> {
    let Some(name) = pop.source(db).await? else { return pop.block(db) };
    let values = take(db, name, pop.end, pop.count).await?;
    Ok(Reply::array([name.clone()].into_iter().chain(values)))
}

pub(crate) async fn lmpop(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    Ok(pop_many(db, &Pop::parse_many(args, ENDS)?).await?.unwrap_or(Reply::NullArray))
}

pub(crate) async fn blmpop(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    let pop = Pop::parse_many_blocking(args, ENDS)?;
    pop_many(db, &pop).await?.map_or_else(|| pop.block(db), Ok)
}

async fn pop_many(db: &mut Db<'_>, pop: &Pop<'_>) -> Result<Option<Reply>> {
    let Some(name) = pop.source(db).await? else { return Ok(None) };
    let values = take(db, name, pop.end, pop.count).await?;
    Ok(Some(Reply::array([name.clone().into(), Reply::array(values)])))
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

pub(crate) async fn lmove(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    Ok(Move::parse(&mut args)?.run(db).await?.into())
}

pub(crate) async fn rpoplpush(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    Ok(Move::parse_keys(&mut args)?.run(db).await?.into())
}

pub(crate) async fn blmove(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    Move::parse(&mut args)?.run_or_block(db, args.timeout()?).await
}

pub(crate) async fn brpoplpush(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    Move::parse_keys(&mut args)?.run_or_block(db, args.timeout()?).await
}

struct Move<'a> {
    source: &'a Bytes,
    target: &'a Bytes,
    from: End,
    to: End,
}

impl<'a> Move<'a> {
    /// Reads the keys of a move from right to left.
    fn parse_keys(args: &mut Args<'a>) -> Result<Self> {
        Ok(Self { source: args.next()?, target: args.next()?, from: End::Back, to: End::Front })
    }

    fn parse(args: &mut Args<'a>) -> Result<Self> {
        let keys = Self::parse_keys(args)?;
        Ok(Self { from: End::parse(args, ENDS)?, to: End::parse(args, ENDS)?, ..keys })
    }

    async fn run(&self, db: &mut Db<'_>) -> Result<Option<Bytes>> {
        let mut list = List::open(db, self.source).await?;
        let Some(value) = list.pop(db, self.from, 1).await?.pop() else { return Ok(None) };
        // A rotation keeps the list open: saving it while it is empty would drop its expiry.
        if self.source != self.target {
            list.save(db).await?;
            list = List::open(db, self.target).await?;
        }
        list.push(db, self.to, std::slice::from_ref(&value)).await?;
        list.save(db).await?;
        db.note('l', PUSHES[self.to as usize], self.target);
        db.note('l', POPS[self.from as usize], self.source);
        Ok(Some(value))
    }

    async fn run_or_block(&self, db: &mut Db<'_>, timeout: Option<Duration>) -> Result<Reply> {
        match self.run(db).await? {
            Some(value) => Ok(value.into()),
            None => db.block(slice::from_ref(self.source), timeout, Reply::Null),
        }
    }
}
