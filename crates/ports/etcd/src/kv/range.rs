//! Reads a range at one revision. The responses have no header yet, and may have placeholders for [`Deferred`] rows.

use bytes::Bytes;
use drover_etcdtypes::row::{stored_key, stored_range};
use drover_types::{End, Interval};

use super::Deferred;
use super::scan::{Scan, ScannedRow, Values};
use super::select::{Selection, has_filters};
use super::state::Row;
use crate::pb::range_request::{SortOrder, SortTarget};
use crate::{Result, View, pb};

/// `changes` are the earlier writes of the same Txn within the range, in key order.
pub(super) async fn read(view: View<'_>, request: &pb::RangeRequest, changes: &[Row<'_>]) -> Result<pb::RangeResponse> {
    let Some(keys) = stored_range(&request.key, &request.range_end) else { return Ok(Default::default()) };
    if !changes.is_empty() {
        Box::pin(whole(view, request, &keys, changes)).await
    } else if request.range_end.is_empty() {
        get(view, request, keys.start()).await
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
    view.call.hold(kv.map_or(0, |kv| selection.add(kv.into())))?;
    let (response, rows) = selection.finish();
    Ok(pb::RangeResponse { kvs: rows.into_iter().map(|row| row.kv).collect(), ..response })
}

async fn get(view: View<'_>, request: &pb::RangeRequest, key: &Bytes) -> Result<pb::RangeResponse> {
    let mut selection = Selection::new(request);
    if let Some(version) = view.get(key.clone()).await? {
        selection.add(view.call.store.key_value(key, version)?.into());
    }
    let (mut response, rows) = selection.finish();
    for row in rows {
        let is_kept = request.keys_only || view.call.keep(row.memory_bytes())?;
        response.kvs.push(if is_kept { row.kv } else { view.call.defer(Deferred::of_rows(view.at, &[row]))? });
    }
    Ok(response)
}

/// Scans the whole range, as sorting, filtering or overlaying `changes` requires. Unless it sorts by value, it reads
/// long values only for the rows that end up in the response.
async fn whole(
    view: View<'_>,
    request: &pb::RangeRequest,
    keys: &Interval,
    changes: &[Row<'_>],
) -> Result<pb::RangeResponse> {
    let values = if request.sort_target() == SortTarget::Value { Values::Whole } else { Values::Sizes };
    let call = view.call;
    let mut scan = Scan::new(view, keys, values);
    let mut selection = Selection::new(request);
    let is_stored = |row: &ScannedRow| changes.binary_search_by_key(&&stored_key(&row.kv.key), |(key, _)| key).is_err();
    while let Some(rows) = scan.next(call).await? {
        call.hold(rows.into_iter().filter(is_stored).map(|row| selection.add(row)).sum())?;
    }
    call.hold(changes.iter().filter_map(|(_, kv)| kv.as_ref()).map(|kv| selection.add(kv.clone().into())).sum())?;

    let (mut response, rows) = selection.finish();
    for run in rows.chunk_by(|a, b| is_stored(a) && is_stored(b)) {
        if run.iter().all(|row| row.unread_bytes == 0) {
            response.kvs.extend(run.iter().map(|row| row.kv.clone()));
            continue;
        }
        let mut unread = Deferred::of_rows(view.at, run);
        if call.keep(unread.bytes)? {
            while let Some(kvs) = unread.next(call).await? {
                response.kvs.extend(kvs);
            }
        } else {
            response.kvs.push(call.defer(unread)?);
        }
    }
    Ok(response)
}

/// Reads rows up to the limit, and only counts the others.
async fn page(view: View<'_>, request: &pb::RangeRequest, keys: &Interval) -> Result<pb::RangeResponse> {
    let counts = &view.call.store.counts;
    let reverse = request.sort_order() == SortOrder::Descend;
    let values = if request.keys_only { Values::Omitted } else { Values::Whole };
    let scan = Scan::new(view, keys, values).limited(reverse, request.limit.max(0).cast_unsigned());
    let Listed { kvs, read, stopped_at } = match list(view, scan.clone()).await? {
        Some(listed) => listed,
        None => defer(view, scan).await?,
    };
    let rest = stopped_at.as_ref().map(stored_key).and_then(|last| match reverse {
        true => Interval::new(keys.start().clone(), End::Key(last)).ok(),
        false => Interval::new([&last[..], &[0]].concat(), keys.end().clone()).ok(),
    });
    let mut left = 0;
    if let Some(rest) = rest {
        left = match counts.get(view.at, keys) {
            Some(count) => count - read,
            None => view.count(&rest).await?,
        };
        counts.insert(view.at, keys, read + left);
        counts.insert(view.at, &rest, left);
    }
    Ok(pb::RangeResponse { header: None, kvs, more: left > 0, count: (read + left).cast_signed() })
}

struct Listed {
    kvs: Vec<pb::KeyValue>,
    read: u64,
    /// The last key, if more may follow it.
    stopped_at: Option<Bytes>,
}

/// Reads the scan's rows into memory. Returns `None` if they do not fit and must be deferred.
async fn list(view: View<'_>, mut scan: Scan) -> Result<Option<Listed>> {
    let mut kvs = Vec::new();
    let mut kept_bytes = 0;
    while let Some(rows) = scan.next(view.call).await? {
        let bytes = rows.iter().map(ScannedRow::memory_bytes).sum();
        if bytes > 0 && !view.call.keep(bytes)? {
            view.call.release(kept_bytes);
            return Ok(None);
        }
        kept_bytes += bytes;
        kvs.extend(rows.into_iter().map(|row| row.kv));
    }
    let stopped_at = kvs.last().filter(|_| scan.may_have_more()).map(|last| last.key.clone());
    Ok(Some(Listed { read: kvs.len() as u64, kvs, stopped_at }))
}

/// Measures the scan's rows without reading their values, and returns a placeholder for them.
async fn defer(view: View<'_>, scan: Scan) -> Result<Listed> {
    let mut sizing = scan.clone();
    let mut read = 0;
    let mut bytes = 0;
    let mut last = None;
    if scan.values == Values::Whole {
        sizing.values = Values::Sizes;
    }
    while let Some(mut rows) = sizing.next(view.call).await? {
        read += rows.len() as u64;
        bytes += rows.iter().map(ScannedRow::encoded_bytes).sum::<usize>();
        last = rows.pop().map(|row| row.detached().kv.key).or(last);
        view.call.check_response(bytes)?;
    }
    let kvs = vec![view.call.defer(Deferred::of_scan(scan, bytes))?];
    Ok(Listed { kvs, read, stopped_at: last.filter(|_| sizing.may_have_more()) })
}
