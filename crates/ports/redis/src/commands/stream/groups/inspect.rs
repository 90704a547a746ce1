//! `XPENDING`, and what `XINFO` shows of groups.

use bytes::Bytes;

use super::lag::Counts;
use super::{Delivery, Directory, Group, Id, Pending, Stream, no_group, open};
use crate::commands::stream::fields;
use crate::rows::Span;
use crate::{Args, Db, Error, Reply, Result};

pub(crate) async fn xpending(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let key = args.next()?;
    let name = args.next()?;
    let now_ms = db.now_ms();
    match args.len() {
        0 => return summary(db, key, name).await,
        3..=6 => {}
        _ => return Err(Error::SYNTAX),
    }
    let min_idle_ms = if args.flag("idle") { args.integer()? } else { 0 };
    let start = args.next()?;
    let end = args.next()?;
    let count = args.integer()?.try_into().unwrap_or(0);
    let span = Id::parse_bound(start, false)?.through(Id::parse_bound(end, true)?);
    let consumer = args.next().ok();
    let (_, group) = open(db, key, name, "").await?;
    let mut pending = Pending::open(db, group).await?;
    let found = match min_idle_ms {
        1.. => pending.list_idle(db, consumer, &span, count, now_ms - min_idle_ms).await?,
        _ => pending.list(db, consumer, &span, count).await?,
    };
    Ok(listing(found, true, |delivery| delivery.idle_ms(now_ms)))
}

async fn summary(db: &mut Db<'_>, key: &Bytes, name: &[u8]) -> Result<Reply> {
    let (_, group) = open(db, key, name, "").await?;
    if group.pending == 0 {
        return Ok(Reply::array([Reply::Integer(0), Reply::Null, Reply::Null, Reply::NullArray]));
    }
    let consumers = group.consumers(db).await?;
    let pending = Pending::open(db, group).await?;
    let first = pending.edge(db, false).await?;
    let last = pending.edge(db, true).await?;
    let busy = consumers.into_iter().filter(|(_, consumer)| consumer.pending > 0);
    let counts = busy.map(|(name, consumer)| Reply::array([name, consumer.pending.to_string().into()]));
    Ok(Reply::array([pending.group.pending.into(), first.into(), last.into(), Reply::array(counts)]))
}

fn listing(entries: Vec<(Id, Delivery)>, names_consumer: bool, time: impl Fn(&Delivery) -> i64) -> Reply {
    Reply::array(entries.into_iter().map(|(id, delivery)| {
        let mut parts = vec![id.into(), time(&delivery).into(), delivery.count.into()];
        if names_consumer {
            parts.insert(1, delivery.consumer.into());
        }
        Reply::Array(parts)
    }))
}

/// Describes a stream's groups for `XINFO GROUPS`, or for `XINFO STREAM FULL` if `full_count` is given.
pub(in crate::commands::stream) async fn describe_groups(
    db: &mut Db<'_>,
    stream: &mut Stream,
    full_count: Option<usize>,
) -> Result<Reply> {
    let counts = Counts::of(db, stream).await?;
    let mut groups = Vec::new();
    for (name, number) in Directory::open(db, &mut stream.map).await?.list(db).await? {
        let group = Group::open(db, &mut stream.map, number).await?;
        let mut parts = vec![("name", name.into())];
        if full_count.is_none() {
            parts.extend([("consumers", group.map.len().into()), ("pending", group.pending.into())]);
        }
        let lag = counts.lag(&group).into();
        parts.extend([("last-delivered-id", group.last.into()), ("entries-read", group.read.into()), ("lag", lag)]);
        if let Some(count) = full_count {
            parts.extend(details(db, group, count).await?);
        }
        groups.push(fields(parts));
    }
    Ok(Reply::Array(groups))
}

async fn details(db: &mut Db<'_>, group: Group, count: usize) -> Result<[(&'static str, Reply); 3]> {
    let mut pending = Pending::open(db, group).await?;
    let mut consumers = Vec::new();
    for (name, consumer) in pending.group.consumers(db).await? {
        let own = pending.list(db, Some(&name), &Span::all(), count).await?;
        consumers.push(fields([
            ("name", name.into()),
            ("seen-time", consumer.seen_ms.into()),
            ("pel-count", consumer.pending.into()),
            ("pending", listing(own, false, |delivery| delivery.at_ms)),
        ]));
    }
    let all = listing(pending.list(db, None, &Span::all(), count).await?, true, |delivery| delivery.at_ms);
    Ok([("pel-count", pending.group.pending.into()), ("pending", all), ("consumers", Reply::Array(consumers))])
}

pub(in crate::commands::stream) async fn describe_consumers(
    db: &mut Db<'_>,
    stream: &mut Stream,
    key: &[u8],
    name: &[u8],
) -> Result<Reply> {
    let group = Group::find(db, stream, name).await?.ok_or_else(|| no_group(key, name))?;
    Ok(Reply::array(group.consumers(db).await?.into_iter().map(|(name, consumer)| {
        let idle_ms = db.now_ms().saturating_sub(consumer.seen_ms).max(0);
        fields([("name", name.into()), ("pending", consumer.pending.into()), ("idle", idle_ms.into())])
    })))
}
