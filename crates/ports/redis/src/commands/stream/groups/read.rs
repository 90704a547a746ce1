//! `XREADGROUP` and `XACK`.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::{Delivery, Group, Id, Pending, Stream, lag, open};
use crate::commands::stream::entry;
use crate::commands::stream::read::{Options, by_stream};
use crate::rows::Pairs;
use crate::{Args, Db, Error, Reply, Result};

/// Without `COUNT`, a read of new entries ends at these sizes. A whole backlog could exceed the limits on every try.
const UNCOUNTED_ENTRIES: usize = 10_000;
const UNCOUNTED_BYTES: usize = 16 << 20;

const LAST_ID: Error = Error::fixed(
    "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by \
     specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.",
);

pub(crate) async fn xreadgroup(db: &mut Db<'_>, args: Args<'_>) -> Result<Reply> {
    let options = Options::parse(args, true, db.now_ms())?;
    let (name, consumer) = options.group.ok_or(Error::fixed("ERR Missing GROUP option for XREADGROUP"))?;
    let mut found = Vec::new();
    for (key, id) in options.names.iter().zip(options.ids) {
        let (stream, group) = open(db, key, name, " in XREADGROUP with GROUP option").await?;
        let entries = match &id[..] {
            b"$" => return Err(LAST_ID),
            b">" => read_new(db, key, &stream, group, consumer, &options).await?,
            id => Some(read_again(db, key, &stream, group, consumer, Id::parse(id)?, options.count).await?),
        };
        found.extend(entries.map(|entries| (Reply::Bulk(key.clone()), Reply::Array(entries))));
    }
    match (by_stream(db, found), options.block) {
        (None, Some(timeout)) => db.block(options.names, timeout, Reply::NullArray),
        (reply, _) => Ok(reply.unwrap_or(Reply::NullArray)),
    }
}

/// Delivers the entries that the group has not read yet. Writes nothing if there are none.
async fn read_new(
    db: &mut Db<'_>,
    key: &[u8],
    stream: &Stream,
    mut group: Group,
    consumer: &Bytes,
    options: &Options<'_>,
) -> Result<Option<Vec<Reply>>> {
    let entries = entries_after(db, stream, group.last, options).await?;
    if entries.is_empty() {
        return Ok(None);
    }
    let ids = entries.iter().map(|(id, _)| Id::decode(id)).collect::<Result<Vec<_>>>()?;
    lag::advance(db, stream, &mut group, &ids).await?;
    let mut pending = Pending::open(db, group).await?;
    pending.touch_consumer(db, consumer).await?;
    if options.is_acknowledged {
        let delivery = Delivery { at_ms: db.now_ms(), count: 1, consumer: consumer.clone() };
        // An entry may already be pending if `XGROUP SETID` moved the group back.
        for (id, old) in ids.iter().zip(pending.get_many(db, &ids).await?) {
            pending.replace(db, *id, old.as_ref(), Some(&delivery)).await?;
        }
    }
    pending.save(db, key).await?;
    ids.into_iter().zip(entries).map(|(id, (_, value))| entry::reply(db, id, value).map(Some)).collect()
}

async fn entries_after(db: &mut Db<'_>, stream: &Stream, id: Id, options: &Options<'_>) -> Result<Pairs> {
    if let Some(count) = options.count {
        return stream.map.range(db, &id.after(), false, count).await;
    }
    let [limit, mut free] = [UNCOUNTED_ENTRIES, UNCOUNTED_BYTES].map(|total| total.div_ceil(options.names.len()));
    let mut entries = Vec::new();
    let mut visit = |id: Bytes, value: &Bytes| {
        entries.push((id, value.clone()));
        free = free.saturating_sub(value.len());
        if free > 0 { ControlFlow::Continue(value.len()) } else { ControlFlow::Break(()) }
    };
    stream.map.walk(db, &id.after(), false, limit, &mut visit).await?;
    Ok(entries)
}

/// Delivers the consumer's own pending entries once more.
async fn read_again(
    db: &mut Db<'_>,
    key: &[u8],
    stream: &Stream,
    group: Group,
    consumer: &Bytes,
    after: Id,
    count: Option<usize>,
) -> Result<Vec<Reply>> {
    let mut pending = Pending::open(db, group).await?;
    let mut entries = Vec::new();
    let own = pending.list(db, Some(consumer), &after.after(), count.unwrap_or(usize::MAX)).await?;
    let ids: Vec<_> = own.iter().map(|(id, _)| *id).collect();
    for ((id, old), value) in own.into_iter().zip(stream.values(db, &ids).await?) {
        let Some(value) = value else {
            entries.push(Reply::array([id.into(), Reply::NullArray]));
            continue;
        };
        let new = Delivery { at_ms: db.now_ms(), count: old.count + 1, consumer: consumer.clone() };
        pending.replace(db, id, Some(&old), Some(&new)).await?;
        entries.push(entry::reply(db, id, value)?);
    }
    pending.touch_consumer(db, consumer).await?;
    pending.save(db, key).await?;
    Ok(entries)
}

pub(crate) async fn xack(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let key = args.next()?;
    let mut stream = Stream::open(db, key).await?;
    let Some(group) = Group::find(db, &mut stream, args.next()?).await? else { return Ok(Reply::Integer(0)) };
    let ids = Id::parse_distinct(&args)?;
    let mut pending = Pending::open(db, group).await?;
    let deliveries = pending.get_many(db, &ids).await?;
    for (id, old) in ids.into_iter().zip(&deliveries) {
        pending.replace(db, id, old.as_ref(), None).await?;
    }
    pending.save(db, key).await?;
    Ok(deliveries.iter().flatten().count().into())
}
