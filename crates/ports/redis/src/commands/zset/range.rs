//! The commands that read, count and remove a range of a sorted set.

use super::query::{By, Form, Query, Selection};
use super::sorted::ROWS_PER_MEMBER;
use super::{SortedSet, entries_reply};
use crate::commands::collection::should_rebuild;
use crate::{Args, Db, Reply, Result};

/// A removal of this many members is counted first, because it may be cheaper to rebuild the set.
const LARGE_REMOVAL: u64 = 1024;

pub(crate) async fn range(db: &mut Db<'_>, args: Args<'_>, form: Form) -> Result<Reply> {
    let query = Query::parse(args, form)?;
    let entries = query.read(db).await?;
    Ok(entries_reply(db, entries, query.with_scores))
}

pub(crate) async fn zrangestore(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let target = args.next()?;
    let entries = Query::parse(args, Form::Store)?.read(db).await?;
    Ok(SortedSet::store(db, target, &entries).await?.into())
}

pub(crate) async fn count(db: &mut Db<'_>, mut args: Args<'_>, by: By) -> Result<Reply> {
    let name = args.next()?;
    let selection = Selection::parse(by, args.next()?, args.next()?)?;
    let set = SortedSet::open(db, name).await?;
    Ok(selection.count(db, &set).await?.into())
}

pub(crate) async fn remove_range(db: &mut Db<'_>, mut args: Args<'_>, by: By) -> Result<Reply> {
    let name = args.next()?;
    let selection = Selection::parse(by, args.next()?, args.next()?)?;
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
