//! Completes previous values while an adoption copies. The primary may not have received a key's older versions yet.

use std::time::{Duration, Instant};

use drover_catalog::RouteMap;
use drover_types::watch::{Event, Position, SpanPage};
use drover_types::{Error, KeyspaceId, Marker, Versioned};
use drover_wire::ReadOptions;
use futures::stream::{FuturesOrdered, StreamExt};
use tokio::sync::SemaphorePermit;

use super::hub::Hub;
use super::link::READ_TIMEOUT;
use crate::keyspace::Layout;
use crate::op;

/// Lookups that a node runs at once. Their size is unknown, so no reservation covers them.
pub(super) const CONCURRENT_LOOKUPS: usize = 8;
/// How long a page may keep starting lookups.
const PAGE_TIME: Duration = Duration::from_secs(1);

/// An event whose previous value may be in the fallback.
pub(super) struct Lookup {
    index: usize,
    /// The adopting keyspace. With its old prefix, a key may exceed the limit.
    keyspace: KeyspaceId,
    position: Position,
}

/// The lookups for `page`.
pub(super) fn lookups(routes: &RouteMap, layout: &Layout<'_>, page: &SpanPage) -> Vec<Lookup> {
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
    unknown.filter_map(lookup).collect()
}

/// Runs the first lookups, and ends `page` before the others. Also shortens it to stay within `max_bytes`.
#[expect(clippy::disallowed_methods, reason = "I/O driver: limits the time for one page")]
pub(super) async fn complete(
    hub: &Hub,
    page: &mut SpanPage,
    lookups: Vec<Lookup>,
    max_bytes: usize,
) -> Result<(), Error> {
    let mut waiting = lookups.into_iter();
    let ends_at = Instant::now() + PAGE_TIME;
    let mut running: FuturesOrdered<_> =
        waiting.by_ref().take(CONCURRENT_LOOKUPS).map(|lookup| look_up(hub, lookup)).collect();
    let mut bytes: usize = page.events.iter().map(Event::bytes).sum();
    while let Some((index, previous, _turn)) = running.next().await.transpose()? {
        let Some(event) = page.events.get_mut(index) else { break };
        bytes += previous.as_ref().map_or(0, |version| version.value.len());
        event.previous = previous;
        while bytes > max_bytes {
            bytes -= end_before(page, page.events.len() - 1);
        }
        if Instant::now() < ends_at {
            running.extend(waiting.next().map(|lookup| look_up(hub, lookup)));
        }
    }
    if let Some(next) = waiting.next().filter(|next| next.index < page.events.len()) {
        end_before(page, next.index);
    }
    Ok(())
}

/// Returns the size of the event at `index`.
fn end_before(page: &mut SpanPage, index: usize) -> usize {
    page.next = page.events[index].position.clone();
    page.next_bytes = page.events[index].bytes();
    page.events.truncate(index);
    page.next_bytes
}

#[expect(clippy::disallowed_methods, reason = "I/O driver: sets the deadline of a read")]
async fn look_up(
    hub: &Hub,
    Lookup { index, keyspace, position }: Lookup,
) -> Result<(usize, Option<Versioned>, SemaphorePermit<'_>), Error> {
    let turn = hub.lookups.acquire().await.expect("the semaphore is never closed");
    // The wait for other watches does not count, or enough of them would make every lookup time out.
    let deadline = Instant::now() + READ_TIMEOUT;
    let options = ReadOptions { read_ts: Some(position.resolved()), timeout_ms: None };
    let get = op::request::get(position.key, options).in_keyspace(keyspace);
    let version = hub.coordinator.call(get, deadline).await?.version;
    Ok((index, version.filter(|version| version.expire_at.is_none_or(|at| at > position.ts)), turn))
}
