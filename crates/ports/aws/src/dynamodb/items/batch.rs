//! `BatchGetItem` and `BatchWriteItem`. Both refuse the whole request if any part of it is invalid.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_kit::adapter::{Command, Txn};
use drover_types::Reason;
use futures::future::BoxFuture;
use serde_json::Value as Json;

use super::bulky;
use super::capacity::{Meter, read_rate};
use super::change::{Action, Change, Kind};
use super::key::row_of_key;
use super::lookup::{Lookup, Lookups};
use super::request::{self, check_count, check_distinct};
use super::response::Response;
use crate::dynamodb::database::{Access, Database};
use crate::dynamotypes::item_from_json;
use crate::{Call, Error, Params, Reply, Result};

const MAX_KEYS: usize = 100;
const MAX_WRITES: usize = 25;
const MAX_READ_BYTES: usize = 16 << 20;
const DUPLICATES: &str = "Provided list of item keys contains duplicates";

pub(crate) async fn batch_get_item(db: &Database, call: &Call) -> Result<Reply> {
    let tables = call.params().required_object("RequestItems")?.members();
    let meter = Meter::new(call.params())?;
    check_count(tables.len(), "requestItems", MAX_KEYS)?;
    let mut parts = Vec::new();
    let mut requested = Vec::new();
    for (name, part) in tables {
        let part = Params::of(part, "a member of RequestItems")?;
        let keys = part.list("Keys")?.ok_or_else(|| Error::missing("Keys"))?;
        check_count(keys.len(), &format!("requestItems.{name}.member.keys"), MAX_KEYS)?;
        requested.extend(keys.iter().map(|key| (name, key)));
        parts.push((name, keys, request::projection(part)?.map(Arc::new), read_rate(part)?));
    }
    check_total(call, requested.len(), MAX_KEYS)?;

    let mut lookups = Vec::new();
    for (name, keys, projection, rate) in parts {
        let table = db.table(call, name, Access::Read).await?;
        for key in keys {
            let row = row_of_key(&table, &item_from_json(key)?)?;
            lookups.push(Lookup { table: table.clone(), row, projection: projection.clone(), rate });
        }
    }
    check_distinct(lookups.iter().map(|lookup| &lookup.row), DUPLICATES)?;
    let lookups = Lookups { lookups, meter, max_item_bytes: MAX_READ_BYTES, max_json_bytes: MAX_READ_BYTES };
    let (items, meter) = &lookups.submit(db, call).await?.output;

    let mut responses = by_table(requested.iter().zip(items).filter_map(|(key, item)| Some((key.0, item.as_ref()?))));
    for name in tables.keys() {
        responses.entry(name).or_default();
    }
    let unprocessed = by_table(requested.drain(items.len()..)).into_iter().map(|(name, keys)| {
        let options =
            ["AttributesToGet", "ProjectionExpression", "ExpressionAttributeNames", "ConsistentRead"].into_iter();
        let options = options.filter_map(|option| Some((option, tables[name].get(option)?.clone())));
        (name, Json::from_iter(options.chain([("Keys", keys.into_iter().cloned().collect())])))
    });
    let response =
        Response::default().with("Responses", responses).with("UnprocessedKeys", Json::from_iter(unprocessed));
    Ok(response.with_optional("ConsumedCapacity", meter.list(None)).finish())
}

pub(crate) async fn batch_write_item(db: &Database, call: &Call) -> Result<Reply> {
    let tables = call.params().required_object("RequestItems")?;
    let meter = Meter::new(call.params())?;
    check_count(tables.members().len(), "requestItems", MAX_WRITES)?;
    let mut requested = Vec::new();
    for name in tables.members().keys() {
        let writes = tables.list(name)?.unwrap_or_default();
        check_count(writes.len(), &format!("requestItems.{name}.member"), MAX_WRITES)?;
        requested.extend(writes.iter().map(|write| (name, write)));
    }
    check_total(call, requested.len(), MAX_WRITES)?;

    let mut changes = Vec::new();
    for (name, write) in &requested {
        changes.push(Arc::new(parse_write(write)?.resolve(db, call, name).await?));
    }
    check_distinct(changes.iter().map(|change| &change.row), DUPLICATES)?;
    let (written, meter) = write_in_chunks(db, call, &changes, meter).await?;
    let unprocessed = requested.drain(written..).map(|(name, write)| (name, bulky::restored(write)));
    let response = Response::default().with("UnprocessedItems", by_table(unprocessed));
    Ok(response.with_optional("ConsumedCapacity", meter.list(None)).finish())
}

fn parse_write(write: &Json) -> Result<Action> {
    let write = Params::of(write, "a write request")?;
    match (write.object("PutRequest")?, write.object("DeleteRequest")?) {
        (Some(put), None) => Action::unconditional(Kind::Put, put),
        (None, Some(delete)) => Action::unconditional(Kind::Delete, delete),
        _ => Err(Error::validation("A write request must contain exactly one of PutRequest and DeleteRequest")),
    }
}

/// Applies the changes in order, and returns how many took effect. They share one transaction unless their index rows
/// make it too large.
async fn write_in_chunks(
    db: &Database,
    call: &Call,
    changes: &[Arc<Change>],
    mut meter: Meter,
) -> Result<(usize, Meter)> {
    let mut written = 0;
    let mut chunk_len = changes.len();
    while let Some(chunk) = changes[written..].chunks(chunk_len).next() {
        let (leases, rows): (Vec<_>, _) = chunk.iter().map(|change| (change.table.clone(), change.row.clone())).unzip();
        match db.run(call, &leases, Vec::new(), rows, Chunk { changes: chunk.to_vec(), meter: meter.clone() }).await {
            Ok(done) => {
                written += chunk.len();
                meter = done.output;
            }
            Err(error) => match error.cause() {
                Some(cause) if cause.is_unknown() => return Err(error),
                Some(cause) if cause.reason == Reason::BatchTooLarge && chunk.len() > 1 => chunk_len = chunk.len() / 2,
                // An error would tell the client that nothing was written. Return the rest as `UnprocessedItems`
                // instead; the client gets the error when it resends them.
                _ if written > 0 => break,
                _ => return Err(error),
            },
        }
    }
    Ok((written, meter))
}

struct Chunk {
    changes: Vec<Arc<Change>>,
    meter: Meter,
}

impl Command<Meter> for Chunk {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_kit::adapter::Result<Meter>> {
        Box::pin(async move {
            let mut meter = self.meter.clone();
            for change in &self.changes {
                let outcome = change.apply(txn, &mut meter, 1.0).await?;
                assert!(outcome.is_ok(), "only a condition or an update can fail on the stored item");
            }
            Ok(meter)
        })
    }
}

fn check_total(call: &Call, count: usize, max: usize) -> Result<()> {
    if count > max {
        return Err(Error::validation(format!("Too many items requested for the {} call", call.operation)));
    }
    Ok(())
}

fn by_table<'a, T>(entries: impl Iterator<Item = (&'a String, T)>) -> BTreeMap<&'a String, Vec<T>> {
    let mut tables = BTreeMap::<_, Vec<T>>::new();
    entries.for_each(|(name, entry)| tables.entry(name).or_default().push(entry));
    tables
}
