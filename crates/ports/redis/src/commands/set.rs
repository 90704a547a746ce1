//! Sets. An element is a member, and its value is empty.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::algebra::{self, Aggregate, Operand, Operation};
use super::collection::{distinct, key_count, pop_count};
use super::sample::Sample;
use crate::draws::{Draws, Sampler, Source};
use crate::rows::{Kind, Map, Span};
use crate::{Args, Db, Error, Reply, Result};

async fn open(db: &mut Db<'_>, name: &[u8]) -> Result<Map> {
    Map::open(db, name, Kind::Set).await
}

fn set_reply(members: Vec<Bytes>) -> Reply {
    Reply::Set(members.into_iter().map(Reply::Bulk).collect())
}

pub(crate) async fn sadd(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let set = open(db, args.next()?).await?;
    Ok(add(db, set, distinct(args.rest())).await?.into())
}

/// Adds distinct members and saves the set. Returns how many are new.
async fn add(db: &mut Db<'_>, mut set: Map, members: Vec<Bytes>) -> Result<u64> {
    let old_len = set.len();
    let found = set.get_many(db, &members).await?;
    for (member, found) in members.into_iter().zip(found) {
        if found.is_none() {
            set.insert(db, member, Bytes::new()).await?;
        }
    }
    let added = set.len() - old_len;
    set.save(db).await?;
    Ok(added)
}

pub(crate) async fn smove(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let from = args.next()?;
    let to = args.next()?;
    let member = args.next()?;
    let mut source = open(db, from).await?;
    let is_member = source.get(db, member).await?.is_some();
    if source.exists() && from != to {
        // A target of another type is an error even if there is nothing to move.
        let target = open(db, to).await?;
        if is_member {
            source.delete(db, member).await?;
            source.save(db).await?;
            db.note('s', "srem", from);
            let is_new = add(db, target, vec![member.clone()]).await? > 0;
            db.note_if(is_new, 's', "sadd", to);
        }
    }
    Ok(is_member.into())
}

pub(crate) async fn spop(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let count = pop_count(args)?;
    let mut set = open(db, name).await?;
    let wanted = count.unwrap_or(1).min(set.len() as usize);
    let source = set.generation().map(Source::Members);
    let mut draws = Draws::spare(db, source);
    let mut members = Vec::new();
    if !draws.is_empty() {
        draws.update(Box::pin(set.added_after(db, draws.at)).await?, db.txn.now());
    }
    if draws.is_empty() && Box::pin(set.has_fast_ranks(db)).await? {
        let drawn = Box::pin(Sample::distinct(wanted).draw(db, &set, &Span::all(), set.len())).await?;
        for (member, _) in drawn {
            set.delete(db, &member).await?;
            members.push(member);
        }
    }
    while members.len() < wanted {
        let missing = wanted - members.len();
        let is_current = draws.is_empty();
        if is_current {
            draws = draw(db, &set, draws.resume, missing).await?;
        }
        let mut drawn = draws.take(missing);
        if !is_current {
            let mut found = set.get_many(db, &drawn).await?.into_iter();
            drawn.retain(|_| found.next().flatten().is_some());
        }
        for member in &drawn {
            set.delete(db, member).await?;
        }
        members.extend(drawn);
    }
    draws.keep(db, source);
    set.save(db).await?;
    Ok(if count.is_some() { set_reply(members) } else { members.pop().into() })
}

async fn draw(db: &mut Db<'_>, set: &Map, start: Bytes, wanted: usize) -> Result<Draws> {
    let mut sampler = Sampler::new(wanted, Some(set.len()));
    let mut resume = Bytes::new();
    let mut visit = |member: Bytes, _: &Bytes| {
        if sampler.is_done() {
            resume = member;
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(sampler.offer(&member))
    };
    set.walk(db, &Span { start: start.clone(), end: None }, false, usize::MAX, &mut visit).await?;
    Ok(sampler.finish(db.txn.now(), start, &resume))
}

pub(crate) async fn smismember(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let found = open(db, args.next()?).await?.get_many(db, args.rest()).await?;
    Ok(Reply::array(found.iter().map(Option::is_some)))
}

pub(crate) async fn smembers(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    open(db, args.next()?).await?.elements(db, &Span::all(), false, usize::MAX).await.map(set_reply)
}

pub(crate) async fn sintercard(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let keys = key_count(&mut args)?;
    let names = args.take(keys).map_err(|_| Error::new("Number of keys can't be greater than number of args"))?;
    let limit = algebra::parse_limit(args)?;
    let operands = Operand::open_all(db, names, Kind::Set).await?;
    Ok(algebra::count_common(db, operands, limit).await?.into())
}

pub(crate) async fn combine(db: &mut Db<'_>, args: Args<'_>, operation: Operation) -> Result<Reply> {
    combined(db, args.rest(), operation).await.map(set_reply)
}

async fn combined(db: &mut Db<'_>, names: &[Bytes], operation: Operation) -> Result<Vec<Bytes>> {
    let operands = Operand::open_all(db, names, Kind::Set).await?;
    let entries = algebra::combine(db, operands, operation, Aggregate::Sum).await?;
    Ok(entries.into_iter().map(|(member, _)| member).collect())
}

pub(crate) async fn store(db: &mut Db<'_>, mut args: Args<'_>, operation: Operation) -> Result<Reply> {
    let name = args.next()?;
    let members = combined(db, args.rest(), operation).await?;
    let target = Map::replace(db, name, Kind::Set).await?;
    Ok(add(db, target, members).await?.into())
}
