//! Does the reads that a watch request needs, and turns it into an input of the state machine.

use drover_etcdtypes::row::stored_range;
use drover_guards::{self as guards, Guard};
use drover_types::Interval;
use tonic::Code;

use super::watches::{Input, Options, Source};
use crate::pb::watch_create_request::FilterType;
use crate::pb::watch_request::RequestUnion;
use crate::{Call, Error, Result, View, pb};

pub(super) async fn prepare(call: Call, request: RequestUnion) -> Result<Input> {
    let now = call.now().await?;
    let revision = now.revision();
    match request {
        RequestUnion::CreateRequest(request) => match create(now, request).await {
            Err(error) if !matches!(error.code, Code::Unavailable | Code::ResourceExhausted) => {
                Ok(Input::Refuse { reason: cancel_reason(&error), revision })
            }
            result => result,
        },
        RequestUnion::CancelRequest(request) => Ok(Input::Cancel { id: request.watch_id, revision }),
        RequestUnion::ProgressRequest(_) => Ok(Input::Progress { revision }),
    }
}

async fn create(now: View<'_>, request: pb::WatchCreateRequest) -> Result<Input> {
    let revision = now.revision();
    let start = request.start_revision;
    if start < 0 {
        return Err(Error::COMPACTED);
    }
    let Some(keys) = stored_range(&request.key, &request.range_end) else {
        return Ok(Input::Refuse { reason: "mvcc: watcher range is empty".into(), revision });
    };
    now.call.check(std::slice::from_ref(&keys), &[]).await?;
    let mark = async { if start == 0 || start > revision { Ok(0) } else { now.mark().await } };
    let (mark, known) = futures::future::try_join(mark, unchanged(now, &keys, &request)).await?;
    let source = if start < mark {
        Source::Compacted(compact_revision(now, &keys, mark.max(1)).await?)
    } else if let Some(events) = known {
        Source::Unchanged { keys, previous: request.prev_kv, events }
    } else {
        Source::Keys { keys, previous: request.prev_kv }
    };
    let keeps = |filter: FilterType| !request.filters.contains(&filter.into());
    let options = Options {
        id: request.watch_id,
        start,
        puts: keeps(FilterType::Noput),
        deletes: keeps(FilterType::Nodelete),
        notifies: request.progress_notify,
        fragments: request.fragment,
    };
    Ok(Input::Create { options, source, revision })
}

/// A shortcut that lets a watch of one key start in the past without reading history. If the key was last written at or
/// before the start revision, this returns the events so far: that write, or none.
///
/// Returns `None` if the history is needed. That includes an absent key, whose tombstone may have been garbage
/// collected.
async fn unchanged(now: View<'_>, keys: &Interval, request: &pb::WatchCreateRequest) -> Result<Option<Vec<pb::Event>>> {
    let store = &now.call.store;
    let start = request.start_revision;
    if !request.range_end.is_empty() || !(1..=now.revision()).contains(&start) {
        return Ok(None);
    }
    let version = match now.get(keys.start().clone()).await {
        Ok(Some(version)) => version,
        Err(error) if error.code != Code::Unavailable => return Err(error),
        // If the key's Raft group is unavailable, fall back to an ordinary watch, which waits for it. An error would
        // end the stream's other watches too.
        Ok(None) | Err(_) => return Ok(None),
    };
    let written = store.revisions.revision(version.commit_ts);
    if written != start {
        return Ok((written < start || !guards::on(Guard::WatchedKeyUnchanged)).then(Vec::new));
    }
    let kv = store.key_value(keys.start(), version)?;
    let needs_previous = request.prev_kv && kv.version > 1 && kv.mod_revision == start;
    Ok((!needs_previous).then(|| vec![pb::Event { kv: Some(kv), ..Default::default() }]))
}

/// The `compact_revision` to report, at which clients start a new watch. It is the compaction mark, or the current
/// revision if the history at the mark has been garbage collected.
async fn compact_revision(now: View<'_>, keys: &Interval, mark: i64) -> Result<i64> {
    let before = now.call.at(now.call.store.revisions.timestamp(mark - 1));
    match before.get(keys.start().clone()).await {
        Err(error) if error == Error::COMPACTED => Ok(now.revision()),
        result => result.map(|_| mark),
    }
}

/// The `cancel_reason` for an error. Authentication and permission errors are formatted like a Go gRPC status, because
/// clients match that exact text.
pub(super) fn cancel_reason(error: &Error) -> String {
    match error.code {
        Code::PermissionDenied | Code::Unauthenticated => {
            format!("rpc error: code = {:?} desc = {}", error.code, error.message)
        }
        _ => error.to_string(),
    }
}
