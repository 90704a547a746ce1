//! Reads a range at one revision. The responses have no header yet.

use drover_etcdtypes::row::stored_range;
use drover_keys::{End, Interval};

use super::select::{Selection, has_filters, memory_bytes, owned};
use super::state::Row;
use crate::pb::range_request::{SortOrder, SortTarget};
use crate::{Result, View, pb};

/// `changes` are the earlier writes of the same Txn within the range, in key order.
pub(super) async fn read(view: View<'_>, request: &pb::RangeRequest, changes: &[Row<'_>]) -> Result<pb::RangeResponse> {
    let Some(keys) = stored_range(&request.key, &request.range_end) else { return Ok(Default::default()) };
    if !changes.is_empty() {
        Box::pin(whole(view, request, &keys, changes)).await
    } else if request.range_end.is_empty() {
        let found = view.get(keys.start().clone()).await?;
        one(view, request, found.map(|version| view.call.store.key_value(keys.start(), version)).transpose()?)
    } else if request.count_only {
        Ok(pb::RangeResponse { count: Box::pin(view.count(&keys)).await?.cast_signed(), ..Default::default() })
    } else if request.sort_target() == SortTarget::Key && !has_filters(request) {
        Box::pin(page(view, request, &keys)).await
    } else {
        Box::pin(whole(view, request, &keys, &[])).await
    }
}

/// The response for a single key that has been read.
pub(super) fn one(view: View<'_>, request: &pb::RangeRequest, kv: Option<pb::KeyValue>) -> Result<pb::RangeResponse> {
    let mut selection = Selection::new(request);
    view.call.hold(kv.map_or(0, |kv| selection.add(kv)))?;
    Ok(selection.finish())
}

/// Reads every row, because any of them may belong in the response.
async fn whole(
    view: View<'_>,
    request: &pb::RangeRequest,
    keys: &Interval,
    changes: &[Row<'_>],
) -> Result<pb::RangeResponse> {
    let mut selection = Selection::new(request);
    let scan = view.scan(keys, false, 0, |mut entries| {
        entries.retain(|entry| changes.binary_search_by_key(&&entry.key, |(key, _)| key).is_err());
        entries
            .into_iter()
            .try_for_each(|entry| view.call.hold(selection.add(view.call.store.key_value(&entry.key, entry.version)?)))
    });
    scan.await?;
    changes.iter().filter_map(|(_, kv)| kv.as_ref()).try_for_each(|kv| view.call.hold(selection.add(kv.clone())))?;
    Ok(selection.finish())
}

/// Reads rows up to the limit, and only counts the others.
async fn page(view: View<'_>, request: &pb::RangeRequest, keys: &Interval) -> Result<pb::RangeResponse> {
    let (store, reverse) = (&view.call.store, request.sort_order() == SortOrder::Descend);
    let (mut kvs, mut last) = (Vec::new(), None);
    let scan = view.scan(keys, reverse, request.limit.max(0).cast_unsigned(), |entries| {
        let first = kvs.len();
        kvs.reserve(entries.len());
        for entry in entries {
            let kv = store.key_value(&entry.key, entry.version)?;
            kvs.push(if request.keys_only { owned(kv, false) } else { kv });
            last = Some(entry.key);
        }
        view.call.hold(kvs[first..].iter().map(memory_bytes).sum())
    });
    let may_have_more = scan.await?;
    let rest = last.filter(|_| may_have_more).and_then(|last| match reverse {
        true => Interval::new(keys.start().clone(), End::Key(last)).ok(),
        false => Interval::new([&last[..], &[0]].concat(), keys.end().clone()).ok(),
    });
    let (read, mut left) = (kvs.len() as u64, 0);
    if let Some(rest) = rest {
        left = match store.counts.get(view.at, keys) {
            Some(count) => count - read,
            None => view.count(&rest).await?,
        };
        store.counts.insert(view.at, keys, read + left);
        store.counts.insert(view.at, &rest, left);
    }
    Ok(pb::RangeResponse { header: None, kvs, more: left > 0, count: (read + left).cast_signed() })
}
