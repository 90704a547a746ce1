//! Lists keys. A command scans the names with its pattern's literal prefix, and needs a read grant on them all.

use std::slice;

use bytes::Bytes;
use drover_types::Interval;

use crate::cursor::{Cursor, Options, Pattern};
use crate::draws::{Draws, Sampler, Source};
use crate::error::denied;
use crate::{Args, Db, Reply, Result, rows};

const PAGE_ROWS: usize = 1024;
/// `SCAN` stops after this many pages, even if they were mostly elements or tombstones.
const MAX_PAGES: usize = 8;

/// Counts only the keys that the user may read, because workers with a prefix grant call it when they start.
pub(crate) async fn dbsize(db: &mut Db<'_>, _: Args<'_>) -> Result<Reply> {
    let mut ranges = Vec::new();
    let mut count = 0;
    if let (Some(session), Some(keyspace)) = (&db.context.session, db.txn.keyspace()) {
        let permissions = Box::pin(session.caller().refreshed_permissions()).await?;
        ranges.extend(permissions.keys.of(keyspace).read.clip(&rows::with_prefix(b"")));
    }
    if ranges.is_empty() {
        ranges.push(readable(db, Pattern::ALL).await?);
    }
    ranges.iter().try_for_each(|range| db.txn.validate_range(range.clone()))?;
    while let Some(range) = ranges.pop() {
        let (names, rest) = db.names(range, PAGE_ROWS).await?;
        count += names.len();
        ranges.extend(rest);
    }
    Ok(count.into())
}

pub(crate) async fn keys(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let pattern = Pattern::new(args.next()?)?;
    let range = readable(db, pattern).await?;
    db.txn.validate_range(range.clone())?;
    let mut rest = Some(range);
    let mut found = Vec::new();
    while rest.is_some() {
        found.extend(next_names(db, &mut rest, pattern, PAGE_ROWS).await?);
    }
    Ok(Reply::array(found))
}

pub(crate) async fn randomkey(db: &mut Db<'_>, _: Args<'_>) -> Result<Reply> {
    let all = readable(db, Pattern::ALL).await?;
    let source = db.txn.keyspace().map(Source::Keys);
    let mut draws = Draws::spare(db, source);
    if !draws.is_empty() {
        let rows = db.txn.put_after(&all, draws.at).await?;
        draws.update(rows.map(|rows| rows.iter().filter_map(|row| rows::name_of(row)).collect()), db.txn.now());
    }
    loop {
        if let Some(name) = draws.take(1).pop() {
            if db.txn.peek(&rows::plain_key(&name)).await?.is_some() {
                draws.keep(db, source);
                return Ok(db.whole_name(name).await?.into());
            }
        } else {
            let is_whole = draws.resume.is_empty();
            draws = draw(db, &all, draws.resume).await?;
            if is_whole && draws.is_empty() {
                return Ok(Reply::Null);
            }
        }
    }
}

/// Scans the names in `all` from `start` on.
async fn draw(db: &mut Db<'_>, all: &Interval, start: Bytes) -> Result<Draws> {
    let first_row = if start.is_empty() { all.start().clone() } else { rows::plain_key(&start) };
    let mut sampler = Sampler::new(1, None);
    let mut rest = Interval::new(first_row, all.end().clone()).ok();
    let mut resume = Bytes::new();
    while let Some(range) = rest {
        let mut names;
        (names, rest) = db.names(range, PAGE_ROWS).await?;
        if rest.is_some()
            && sampler.is_done()
            && let Some(last) = names.pop()
        {
            resume = last;
            rest = None;
        }
        db.txn.hold(names.iter().map(|name| sampler.offer(name)).sum())?;
    }
    Ok(sampler.finish(db.txn.now(), start, &resume))
}

/// Adds no scanned key to the read set, because `SCAN` only promises to return the keys that exist throughout the
/// iteration.
pub(crate) async fn scan(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let cursor = Cursor::parse(db, None, args.next()?)?;
    let Options { pattern, count, type_name } = Options::parse(args)?;
    let range = readable(db, pattern).await?;
    let mut rest = Interval::new(cursor.position(db).await?.max(range.start().clone()), range.end().clone()).ok();
    let mut names = next_names(db, &mut rest, pattern, count).await?;
    if let Some(wanted) = type_name {
        let mut kinds = db.summaries(&names, false).await?.into_iter().map(|summary| summary?.kind);
        names.retain(|_| kinds.next().flatten().is_some_and(|kind| kind.name() == wanted));
    }
    cursor.reply(db, rest.as_ref().map(Interval::start), names.into_iter().map(Reply::from).collect()).await
}

async fn readable(db: &mut Db<'_>, pattern: Pattern<'_>) -> Result<Interval> {
    let mut prefix = pattern.prefix();
    // Shorten the prefix so that it is a valid scan bound. Encoding can double its length, and a row's key has only the
    // start of a long name.
    prefix.truncate((db.txn.limits().key_bytes / 2).min(rows::KEPT_BYTES));
    let range = rows::with_prefix(&prefix);
    db.txn.check(slice::from_ref(&range), &[]).await.map_err(denied("read", "the prefix", &prefix))?;
    Ok(range)
}

/// Advances `rest` past up to `count` keys, and returns those that match.
async fn next_names(
    db: &mut Db<'_>,
    rest: &mut Option<Interval>,
    pattern: Pattern<'_>,
    mut count: usize,
) -> Result<Vec<Bytes>> {
    let mut found = Vec::new();
    for _ in 0..MAX_PAGES {
        let Some(range) = rest.take_if(|_| count > 0) else { break };
        let (names, next) = db.names(range, count).await?;
        *rest = next;
        count -= names.len();
        for name in names {
            let name = db.whole_name(name).await?;
            if pattern.matches(&name).await {
                db.txn.hold(size_of::<Reply>() + name.len())?;
                found.push(name);
            }
        }
    }
    Ok(found)
}
