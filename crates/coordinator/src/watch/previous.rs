//! Completes previous values while an adoption copies. The primary may not have received a key's older versions yet.

use std::time::Instant;

use drover_catalog::RouteMap;
use drover_keys::{KeyspaceId, Marker};
use drover_kv::watch::{Event, Position, SpanPage};
use drover_kv::{Error, Versioned};
use drover_wire::{ReadOptions, Request};
use futures::stream::{self, StreamExt};
use tokio::sync::SemaphorePermit;

use super::hub::Hub;
use crate::Answer;
use crate::coordinator::unexpected_response;
use crate::keyspace::Layout;

/// Lookups that a node runs at once. Their size is unknown, so no reservation covers them.
pub(super) const CONCURRENT_LOOKUPS: usize = 8;
/// Lookups per page, so that an attempt ends in time.
const MAX_LOOKUPS: usize = 128;

/// An event whose previous value may be in the fallback.
pub(super) struct Lookup {
    index: usize,
    /// The adopting keyspace. With its old prefix, a key may exceed the limit.
    keyspace: KeyspaceId,
    position: Position,
}

/// The lookups for `page`, which is shortened if there are too many.
pub(super) fn lookups(routes: &RouteMap, layout: &Layout<'_>, page: &mut SpanPage) -> Vec<Lookup> {
    let Some(marker) = routes.keyspaces().marker().and_then(|bytes| Marker::from_bytes(bytes)) else {
        return Vec::new();
    };
    let lookup = |(index, Event { position: Position { ts, key }, .. }): (usize, &Event)| {
        let location = layout.locate(key);
        location.fallback().and(location.switch_ts()).filter(|switch_ts| ts > switch_ts)?;
        let (keyspace, key) = marker.decode(&location.mapping.route_key(key))?;
        Some(Lookup { index, keyspace, position: Position { ts: *ts, key } })
    };
    let unknown = page.events.iter().enumerate().filter(|(_, event)| event.previous.is_none());
    let mut lookups: Vec<_> = unknown.filter_map(lookup).take(MAX_LOOKUPS + 1).collect();
    if let Some(extra) = lookups.get(MAX_LOOKUPS) {
        end_before(page, extra.index);
        lookups.pop();
    }
    lookups
}

/// Runs the lookups, and shortens `page` to stay within `max_bytes`.
pub(super) async fn complete(
    hub: &Hub,
    page: &mut SpanPage,
    lookups: Vec<Lookup>,
    max_bytes: usize,
    deadline: Instant,
) -> Result<(), Error> {
    let mut found = stream::iter(lookups).map(|lookup| look_up(hub, lookup, deadline)).buffered(CONCURRENT_LOOKUPS);
    let mut bytes: usize = page.events.iter().map(Event::bytes).sum();
    while let Some((index, previous, _turn)) = found.next().await.transpose()? {
        let Some(event) = page.events.get_mut(index) else { break };
        bytes += previous.as_ref().map_or(0, |version| version.value.len());
        event.previous = previous;
        while bytes > max_bytes {
            bytes -= end_before(page, page.events.len() - 1);
        }
    }
    Ok(())
}

/// Returns the size of the event at `index`.
fn end_before(page: &mut SpanPage, index: usize) -> usize {
    (page.next, page.next_bytes) = (page.events[index].position.clone(), page.events[index].bytes());
    page.events.truncate(index);
    page.next_bytes
}

async fn look_up(
    hub: &Hub,
    Lookup { index, keyspace, position }: Lookup,
    deadline: Instant,
) -> Result<(usize, Option<Versioned>, SemaphorePermit<'_>), Error> {
    let turn = hub.lookups.acquire().await.expect("the semaphore is never closed");
    let options = ReadOptions { read_ts: Some(position.resolved()), timeout_ms: None };
    match hub.coordinator.handle(Request::Get { key: position.key, options }.in_keyspace(keyspace), deadline).await? {
        Answer::Get { version, .. } => {
            Ok((index, version.filter(|version| version.expire_at.is_none_or(|at| at > position.ts)), turn))
        }
        other => Err(unexpected_response(&other)),
    }
}
