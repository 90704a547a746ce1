//! Keeps this node's replicas counting. Followers count too, so that an election interrupts nothing.

use std::sync::Arc;
use std::time::Duration;

use drover_catalog::RouteMap;
use drover_front::Front;
use drover_raftgroup::Group;
use drover_seams::blocking;
use drover_types::{Interval, ShardId, Timestamp};
use openraft::async_runtime::WatchReceiver;
use tokio::time::{Instant, sleep, sleep_until};

use super::parts::{Answer, Count, parts};
use super::{any_quota, has_quota};

/// How soon the counts follow a change of the routes or the replicas.
const INTERVAL: Duration = Duration::from_millis(500);

/// Never returns.
pub(super) async fn count(front: &Front) {
    let mut last_error = None;
    loop {
        let map = front.coordinator().routes().current();
        let due = Instant::now() + INTERVAL;
        for (group, parts) in replicas(front, &map) {
            let stored: Vec<_> = parts.iter().filter_map(|part| stored(&group, part)).flatten().collect();
            let store = group.fsm().store();
            let setting = Arc::clone(&store);
            // These tasks fail only if the runtime is shutting down.
            let _ =
                blocking::aside(move || setting.set_counted(stored.iter().map(|(shard, keys)| (*shard, keys)))).await;
            while !parts.is_empty() {
                let store = Arc::clone(&store);
                let started = Instant::now();
                match blocking::aside(move || store.advance_counts()).await {
                    // A step blocks apply, which gets as much time again.
                    Ok(Ok(true)) if Instant::now() < due => sleep(started.elapsed()).await,
                    Ok(Err(error)) if last_error.as_ref() != Some(&error) => {
                        tracing::warn!(group = %group.id(), %error, "cannot count a keyspace for its quota");
                        last_error = Some(error);
                        break;
                    }
                    _ => break,
                }
            }
        }
        if has_quota(&map) {
            sleep_until(due).await;
        } else {
            front.set_quota_usage(Default::default());
            any_quota(front).await;
        }
    }
}

/// The counts of this node's replicas.
pub(super) async fn report(front: &Front, now: Timestamp) -> Answer {
    let replicas = replicas(front, &front.coordinator().routes().current());
    let counts = blocking::aside(move || {
        replicas.iter().flat_map(|(group, parts)| parts.iter().filter_map(|part| read(group, part, now))).collect()
    });
    Answer { counts: counts.await.unwrap_or_default() }
}

/// The replica's applied index, once it has heard from a leader and applied an entry of its term. After a restart of all
/// nodes, every replica lacks the latest writes until then, and their counts could lift a quota.
fn current_index(group: &Group) -> Option<u64> {
    group.last_contact()?;
    let metrics = group.raft().metrics();
    let metrics = metrics.borrow_watched();
    metrics.last_applied.filter(|log_id| log_id.leader_id.term == metrics.current_term).map(|log_id| log_id.index)
}

fn read(group: &Group, part: &Interval, now: Timestamp) -> Option<Count> {
    let applied = current_index(group)?;
    let range = Some(drover_wire::encode_range(part));
    let mut count = Count { group: group.id().0, range, applied, bytes: 0, is_complete: true };
    for (shard, keys) in stored(group, part)? {
        let (bytes, is_complete) = group.fsm().store().counted_bytes(shard, &keys, now).unwrap_or_default();
        count.bytes += bytes;
        count.is_complete &= is_complete;
    }
    Some(count)
}

/// Each running replica, with its parts of the keyspaces that have a quota.
fn replicas(front: &Front, map: &RouteMap) -> Vec<(Arc<Group>, Vec<Interval>)> {
    let limited = map.keyspaces().iter().filter(|keyspace| keyspace.quota.is_some());
    let all: Vec<_> = limited.flat_map(|keyspace| parts(map, keyspace)).collect();
    let of_group = |id| all.iter().filter(|(group, _)| *group == id).map(|(_, part)| part.clone()).collect();
    let directory = front.coordinator().dispatcher().directory();
    directory.replicas().into_iter().filter_map(|(id, _)| Some((directory.running(id)?, of_group(id)))).collect()
}

/// Where a replica stores a part. `None` unless it owns all of it, so neither a move's copy nor its leftovers count.
fn stored(group: &Group, part: &Interval) -> Option<Vec<(ShardId, Interval)>> {
    let state = group.fsm().state();
    state.owner_of(part)?.iter().map(|owned| Some((owned.shard, owned.interval.intersection(part)?))).collect()
}
