//! Lists. `deque` and `position` give the stored form, and `ends` has the commands that push and pop.

mod deque;
mod ends;
mod position;

pub(super) use deque::List;
use deque::Search;
pub(crate) use deque::index_of;
pub(crate) use ends::*;

use super::collection::{End, indexes};
use crate::{Args, Db, Error, Reply, Result};

const ZERO_RANK: Error = Error::fixed(
    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start from the \
     end of the list",
);

pub(crate) async fn lindex(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let list = List::open(db, args.next()?).await?;
    if list.is_empty() {
        return Ok(Reply::Null);
    }
    let index = args.integer()?;
    Ok(list.read(db, indexes(index, index, list.len()), counted_from(index)).await?.pop().into())
}

pub(crate) async fn lrange(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let first = args.integer()?;
    let last = args.integer()?;
    let list = List::open(db, name).await?;
    Ok(Reply::array(list.read(db, indexes(first, last, list.len()), End::Front).await?))
}

pub(crate) async fn lpos(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let value = args.next()?;
    let mut search = Search::FIRST;
    let mut has_count = false;
    while let Some(option) = args.word() {
        match option.as_str() {
            "rank" => match args.integer()? {
                0 => return Err(ZERO_RANK),
                rank => {
                    search.from = counted_from(rank);
                    search.skip = rank.unsigned_abs() - 1;
                }
            },
            "count" => {
                search.count = args.at_least(0, "COUNT can't be negative")?;
                has_count = true;
            }
            "maxlen" => search.depth = args.at_least(0, "MAXLEN can't be negative")? as u64,
            _ => return Err(Error::SYNTAX),
        }
    }
    let mut found = List::open(db, name).await?.find(db, value, search).await?.into_iter().map(|(index, _)| index);
    Ok(if has_count { Reply::array(found) } else { found.next().into() })
}

pub(crate) async fn lset(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let mut list = List::open(db, args.next()?).await?;
    if list.is_empty() {
        return Err(Error::NO_SUCH_KEY);
    }
    let index = args.integer()?;
    let index = indexes(index, index, list.len()).next().ok_or(Error::fixed("ERR index out of range"))?;
    list.set(db, index, args.next()?.clone()).await?;
    list.save(db).await.and(Ok(Reply::OK))
}

pub(crate) async fn linsert(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let side = End::parse(&mut args, ["before", "after"])?;
    let pivot = args.next()?;
    let value = args.next()?;
    let mut list = List::open(db, name).await?;
    let Some(pivot) = list.find(db, pivot, Search::FIRST).await?.pop() else {
        return Ok(Reply::Integer(if list.is_empty() { 0 } else { -1 }));
    };
    list.insert(db, pivot, side, value.clone()).await?;
    Ok(list.save(db).await?.into())
}

pub(crate) async fn lrem(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let count = args.integer()?;
    let value = args.next()?;
    let mut list = List::open(db, name).await?;
    let search = Search { from: counted_from(count), count: count.unsigned_abs() as usize, ..Search::FIRST };
    let mut found = list.find(db, value, search).await?;
    found.sort_unstable();
    list.remove(db, &found).await?;
    list.save(db).await?;
    Ok(found.len().into())
}

pub(crate) async fn ltrim(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let first = args.integer()?;
    let last = args.integer()?;
    let mut list = List::open(db, name).await?;
    db.note_if(!list.is_empty(), 'l', "ltrim", name);
    list.trim(db, indexes(first, last, list.len())).await?;
    list.save(db).await.and(Ok(Reply::OK))
}

fn counted_from(number: i64) -> End {
    if number < 0 { End::Back } else { End::Front }
}
