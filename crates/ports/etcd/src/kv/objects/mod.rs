//! Lists, reads and reverts etcd's keys for `drover objects`, `drover revert` and the console.
//!
//! These reads ignore the compaction mark. Kubernetes compacts every five minutes, but the store still has the history
//! for its retention period, or longer if a hold on garbage collection covers it.

mod decide;
mod revert;

use std::sync::Arc;

use bytes::Bytes;
use drover_etcdtypes::row::stored_key;
use drover_kit::objects::{self as objects, Object, ObjectEntry, PAGE_BYTES, Page, Revert, RevertedObject, Snapshot};
use drover_types::{Interval, Reason};
use futures::future::{BoxFuture, TryFutureExt, ready};

use super::scan::{Scan, ScannedRow, Values};
use crate::{Call, Error, Result, Store};

type Reply<'a, T> = BoxFuture<'a, objects::Result<T>>;

struct Keys;

/// etcd's keys as objects.
pub fn view() -> &'static dyn objects::View {
    &Keys
}

impl objects::View for Keys {
    fn list<'a>(&'a self, snapshot: &'a Snapshot, rows: Interval, limit: usize) -> Reply<'a, Page<Object>> {
        reply(async move {
            let (found, end) = page(snapshot, &rows, Values::Sizes, limit).await?;
            Ok((found.iter().map(describe).collect(), end))
        })
    }

    fn read<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        name: Bytes,
        _: Option<Bytes>,
        cursor: Option<Bytes>,
        _: usize,
    ) -> Reply<'a, Option<(Object, Page<ObjectEntry>)>> {
        reply(async move {
            let call = call(snapshot)?;
            let key = stored_key(&name);
            let Some(version) = call.at(snapshot.at).get(key.clone()).await? else { return Ok(None) };
            let found = ScannedRow::from(call.store.key_value(&key, version)?);
            let start = cursor.map_or(Some(0), |offset| str::from_utf8(&offset).ok()?.parse::<usize>().ok());
            let start = start.filter(|start| *start <= found.kv.value.len()).ok_or_else(objects::bad_cursor)?;
            let end = found.kv.value.len().min(start + PAGE_BYTES);
            let part = ObjectEntry { value: Bytes::copy_from_slice(&found.kv.value[start..end]), ..Default::default() };
            Ok(Some((describe(&found), (vec![part], (end < found.kv.value.len()).then(|| end.to_string().into())))))
        })
    }

    fn history_row<'a>(&'a self, _: &'a Snapshot, name: Bytes, _: Option<Bytes>) -> Reply<'a, Bytes> {
        Box::pin(ready(Ok(stored_key(&name))))
    }

    fn revert<'a>(&'a self, revert: &'a Revert, cursor: Option<Bytes>) -> Reply<'a, Page<RevertedObject>> {
        reply(revert::step(revert, cursor))
    }
}

fn reply<'a, T: 'a>(work: impl Future<Output = Result<T>> + Send + 'a) -> Reply<'a, T> {
    Box::pin(work.map_err(|error| match error.cause {
        Some(cause) => *cause,
        None => drover_types::Error::definite(Reason::FailedPrecondition, error.message),
    }))
}

fn call(snapshot: &Snapshot) -> Result<Call> {
    let store = Store::without_port(snapshot.attachment.clone()).ok_or_else(Error::unexpected)?;
    Ok(Call::new(Arc::new(store), &snapshot.session, None))
}

/// Reads the first page of `rows`. Also returns the stored key at which the next page starts.
async fn page(snapshot: &Snapshot, rows: &Interval, values: Values, limit: usize) -> Result<Page<ScannedRow>> {
    let call = call(snapshot)?;
    let mut scan =
        Scan::new(call.at(snapshot.at), rows, values).limited(false, limit as u64).with_page_bytes(PAGE_BYTES);
    let found = scan.next(&call).await?.unwrap_or_default();
    Ok((found, scan.page_end.filter(|end| rows.contains(end))))
}

fn describe(ScannedRow { kv, unread_bytes }: &ScannedRow) -> Object {
    let numbers = [("create_revision", kv.create_revision), ("mod_revision", kv.mod_revision), ("version", kv.version)];
    // In hexadecimal, as etcdctl takes it.
    let lease = (kv.lease != 0).then(|| objects::attribute("lease", format!("{:x}", kv.lease)));
    Object {
        name: kv.key.clone(),
        kind: "key".to_owned(),
        length: Some((kv.value.len() + unread_bytes) as u64),
        expire_at: 0,
        attributes: numbers.into_iter().map(|(name, number)| objects::attribute(name, number)).chain(lease).collect(),
    }
}
