//! The commands that read, count and remove a range of a sorted set.

use super::query::{By, Form, Query, Selection};
use super::sorted::ROWS_PER_MEMBER;
use super::{SortedSet, entries_reply};
use crate::commands::collection::{End, should_rebuild};
use crate::{Args, Db, Reply, Result};

/// A removal of this many members is counted first, because it may be cheaper to rebuild the set.
const LARGE_REMOVAL: u64 = 1024;

pub(crate) async fn zrange(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    read(db, args, Form::General).await
}

pub(crate) async fn zrevrange(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    read(db, args, Form::Fixed(By::Rank, End::Back)).await
}

pub(crate) async fn zrangebyscore(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    read(db, args, Form::Fixed(By::Score, End::Front)).await
}

pub(crate) async fn zrevrangebyscore(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    read(db, args, Form::Fixed(By::Score, End::Back)).await
}

pub(crate) async fn zrangebylex(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    read(db, args, Form::Fixed(By::Lex, End::Front)).await
}

pub(crate) async fn zrevrangebylex(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    read(db, args, Form::Fixed(By::Lex, End::Back)).await
}

async fn read(db: &mut Db<'_>, args: Args<'_>, form: Form) -> Result<Reply> {
    let query = Query::parse(args, form)?;
    let entries = query.read(db).await?;
    Ok(entries_reply(db, entries, query.with_scores))
}

pub(crate) async fn zrangestore(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let target = args.next()?;
    let entries = Query::parse(args, Form::Store)?.read(db).await?;
    Ok(SortedSet::store(db, target, &entries).await?.into())
}

pub(crate) async fn zcount(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    count(db, args, By::Score).await
}

pub(crate) async fn zlexcount(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    count(db, args, By::Lex).await
}

async fn count(db: &mut Db<'_>, mut args: Args<'_>, by: By) -> Result<Reply> {
    let (name, selection) = (args.next()?, Selection::parse(by, args.next()?, args.next()?)?);
    let set = SortedSet::open(db, name).await?;
    Ok(selection.count(db, &set).await?.into())
}

pub(crate) async fn zremrangebyrank(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    remove(db, args, By::Rank).await
}

pub(crate) async fn zremrangebyscore(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    remove(db, args, By::Score).await
}

pub(crate) async fn zremrangebylex(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    remove(db, args, By::Lex).await
}

async fn remove(db: &mut Db<'_>, mut args: Args<'_>, by: By) -> Result<Reply> {
    let (name, selection) = (args.next()?, Selection::parse(by, args.next()?, args.next()?)?);
    let mut set = SortedSet::open(db, name).await?;
    let first = selection.inside(db, &set, LARGE_REMOVAL).await?;
    let is_large = first.len() as u64 == LARGE_REMOVAL;
    let count = if is_large { selection.count(db, &set).await? } else { first.len() as u64 };
    if !is_large {
        set.delete(db, &first).await?;
    } else if should_rebuild(db, count * ROWS_PER_MEMBER, (set.len() - count) * ROWS_PER_MEMBER) {
        let kept = selection.outside(db, &set).await?;
        set.rebuild(db, &kept).await?;
    } else {
        let all = selection.inside(db, &set, count).await?;
        set.delete(db, &all).await?;
    }
    set.save(db).await?;
    Ok(count.into())
}
