//! Sets. An element is a member, and its value is empty.

use bytes::Bytes;

use super::algebra::{self, Aggregate, Operand, Operation};
use super::collection::{self, distinct, key_count, pop_count};
use super::sample::{Sample, distinct_ranks, read_ranks};
use crate::rows::{Kind, Map, Span};
use crate::{Args, Db, Error, Reply, Result, cursor};

/// `SPOP` chooses among the first members: its count, and this many more. A uniform choice would scan the whole set, and
/// leave tombstones throughout it.
const POP_WINDOW: u64 = 512;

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
    let (old_len, found) = (set.len(), set.get_many(db, &members).await?);
    for (member, found) in members.into_iter().zip(found) {
        if found.is_none() {
            set.insert(db, member, Bytes::new())?;
        }
    }
    let added = set.len() - old_len;
    set.save(db).await?;
    Ok(added)
}

pub(crate) async fn srem(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    collection::remove(db, args, Kind::Set).await
}

pub(crate) async fn smove(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (from, to, member) = (args.next()?, args.next()?, args.next()?);
    let mut source = open(db, from).await?;
    let is_member = source.get(db, member).await?.is_some();
    if source.exists() && from != to {
        // A target of another type is an error even if there is nothing to move.
        let target = open(db, to).await?;
        if is_member {
            source.delete(db, member)?;
            source.save(db).await?;
            add(db, target, vec![member.clone()]).await?;
        }
    }
    Ok(is_member.into())
}

pub(crate) async fn spop(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let (name, count) = (args.next()?, pop_count(args)?);
    let (mut set, wanted) = (open(db, name).await?, count.unwrap_or(1));
    let ranks = distinct_ranks(db, set.len().min(wanted as u64 + POP_WINDOW), wanted)?;
    let mut members = Vec::new();
    for (member, _) in read_ranks(db, &set, &Span::all(), set.len(), &ranks).await? {
        set.delete(db, &member)?;
        members.push(member);
    }
    set.save(db).await?;
    Ok(if count.is_some() { set_reply(members) } else { members.pop().into() })
}

pub(crate) async fn scard(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    Ok(open(db, args.next()?).await?.len().into())
}

pub(crate) async fn sismember(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    Ok(open(db, args.next()?).await?.get(db, args.next()?).await?.is_some().into())
}

pub(crate) async fn smismember(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let found = open(db, args.next()?).await?.get_many(db, args.rest()).await?;
    Ok(Reply::array(found.iter().map(Option::is_some)))
}

pub(crate) async fn smembers(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    open(db, args.next()?).await?.elements(db, &Span::all(), false, usize::MAX).await.map(set_reply)
}

pub(crate) async fn srandmember(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    if args.len() > 2 {
        return Err(Error::SYNTAX);
    }
    let (name, sample) = (args.next()?, Sample::parse(args, None)?);
    let set = open(db, name).await?;
    let drawn = sample.draw(db, &set, &Span::all(), set.len()).await?;
    Ok(sample.reply(db, drawn))
}

pub(crate) async fn sscan(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    let emit = |member, _, items: &mut Vec<Reply>| {
        items.push(Reply::Bulk(member));
        Ok(())
    };
    cursor::scan_map(db, args, Kind::Set, b"", emit).await
}

pub(crate) async fn sunion(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    combine(db, args.rest(), Operation::Union).await.map(set_reply)
}

pub(crate) async fn sunionstore(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    store(db, args, Operation::Union).await
}

pub(crate) async fn sinter(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    combine(db, args.rest(), Operation::Intersection).await.map(set_reply)
}

pub(crate) async fn sinterstore(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    store(db, args, Operation::Intersection).await
}

pub(crate) async fn sdiff(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    combine(db, args.rest(), Operation::Difference).await.map(set_reply)
}

pub(crate) async fn sdiffstore(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    store(db, args, Operation::Difference).await
}

pub(crate) async fn sintercard(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let keys = key_count(&mut args)?;
    let names = args.take(keys).map_err(|_| Error::new("Number of keys can't be greater than number of args"))?;
    let limit = algebra::parse_limit(args)?;
    let operands = Operand::open_all(db, names, Kind::Set).await?;
    Ok(algebra::count_common(db, operands, limit).await?.into())
}

async fn combine(db: &mut Db<'_>, names: &[Bytes], operation: Operation) -> Result<Vec<Bytes>> {
    let operands = Operand::open_all(db, names, Kind::Set).await?;
    let entries = algebra::combine(db, operands, operation, Aggregate::Sum).await?;
    Ok(entries.into_iter().map(|(member, _)| member).collect())
}

async fn store(db: &mut Db<'_>, mut args: Args<'_>, operation: Operation) -> Result<Reply> {
    let name = args.next()?;
    let members = combine(db, args.rest(), operation).await?;
    let target = Map::replace(db, name, Kind::Set).await?;
    Ok(add(db, target, members).await?.into())
}
