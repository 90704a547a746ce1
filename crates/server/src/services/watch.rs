//! `drover.v1.Watch`. It bypasses tonic's codec, so that responses stay charged until they are written.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use drover_front::budget::Charge;
use drover_front::{Session, WatchCommand, WatchRequest, WatchUpdate, WatchUpdates};
use drover_types::{Error, Interval, KeyspaceId, Timestamp};
use drover_wire::proto::v1;
use drover_wire::proto::v1::watch_create::Keys;
use drover_wire::proto::v1::watch_request::Op;
use drover_wire::{WireError, decode_key_range, encode_watch_event, error_to_status, error_to_status_bytes};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use tonic::Status;

/// A stream's messages, each with the charges to keep until it is sent.
type Responses = BoxStream<'static, Result<(v1::WatchResponse, Vec<Charge>), Status>>;

/// Serves `Watch`. A request that cannot be read ends the stream with its status, after the queued responses.
pub fn watch(
    session: &Session,
    requests: BoxStream<'static, Result<v1::WatchRequest, Status>>,
) -> Result<Responses, Status> {
    let unreadable = Arc::new(OnceLock::new());
    let status = Arc::clone(&unreadable);
    let commands = requests.map(move |request| match request {
        Ok(request) => decode_command(request),
        Err(status) => {
            unreadable.get_or_init(|| status);
            Ok(WatchCommand::Close)
        }
    });
    let end = stream::iter([status]).filter_map(|status| std::future::ready(status.get().cloned().map(Err)));
    Ok(responses(session.open_watches(commands.boxed()))?.chain(end).boxed())
}

/// Serves `WatchOne`. `timeout` limits only the start.
pub async fn watch_one(
    session: &Session,
    request: v1::WatchCreate,
    timeout: Option<Duration>,
) -> Result<Responses, Status> {
    responses(session.open_watch(decode_create(request), timeout).await)
}

fn responses(updates: Result<WatchUpdates, Error>) -> Result<Responses, Status> {
    let status = |error| error_to_status(&error);
    Ok(updates.map_err(status)?.map_ok(|(update, charge)| (encode(update), vec![charge])).map_err(status).boxed())
}

fn decode_command(v1::WatchRequest { id, op }: v1::WatchRequest) -> Result<WatchCommand, Error> {
    Ok(match op.ok_or(WireError::Missing("op"))? {
        Op::Create(create) => WatchCommand::Create(id, decode_create(create)),
        Op::Cancel(_) => WatchCommand::Cancel(id),
        Op::Progress(_) => WatchCommand::Progress(id),
        Op::CreditBytes(bytes) => WatchCommand::Credit(id, bytes),
    })
}

pub(super) fn decode_create(create: v1::WatchCreate) -> WatchRequest {
    let mut request = match create.keys {
        Some(Keys::Key(key)) => WatchRequest::key(key),
        Some(Keys::Prefix(prefix)) => WatchRequest::range(Interval::prefix(prefix)),
        Some(Keys::Range(range)) => {
            decode_key_range(Some(range)).map_or_else(WatchRequest::malformed, WatchRequest::range)
        }
        None => WatchRequest::malformed(WireError::Missing("the key, prefix or range")),
    };
    request.keyspace = KeyspaceId(create.keyspace_id);
    request.after = (create.after_ts != 0).then(|| Timestamp::from_raw(create.after_ts));
    request.previous = create.previous;
    request.progress = (create.progress_ms != 0).then(|| Duration::from_millis(create.progress_ms.into()));
    request
}

fn encode(update: WatchUpdate) -> v1::WatchResponse {
    v1::WatchResponse {
        id: update.id,
        events: update.events.into_iter().map(encode_watch_event).collect(),
        resolved_ts: update.resolved.raw(),
        fragment: update.fragment,
        error: update.error.as_ref().map(error_to_status_bytes).unwrap_or_default(),
    }
}
