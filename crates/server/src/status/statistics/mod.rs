//! Summarizes the load and size of each route in the groups that this node leads.
//!
//! Summaries are computed on request. This file reads the inputs; the others are pure functions of a load history, the
//! ranges that the group owns now, the route map and a size estimate. Samples and rows outside the owned ranges do not
//! count, so a range that has moved away disappears at once.

mod collection;
mod load;
mod selection;
mod size;
mod summary;
#[cfg(test)]
mod tests;
mod transactions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_catalog::{Route, RouteMap};
use drover_coordinator::Replica;
use drover_raftgroup::Group;
use drover_seams::blocking;
use drover_types::{GroupId, KeyspaceId};
use drover_wire::proto::v1;
use tokio::sync::Mutex;

use super::NodeView;

/// Adds statistics to the node's status, one group at a time.
#[derive(Default)]
pub(crate) struct StatisticsReporter {
    /// The group that was summarized last. The next request continues after it, so a timeout does not always omit the
    /// same groups. The blocking task holds the lock, so abandoned requests cannot pile up threads.
    last: Arc<Mutex<Option<GroupId>>>,
}

impl StatisticsReporter {
    /// After this time the remaining groups are left unknown, because a slow disk must not make the node look silent.
    /// Together with the status timeout, it stays below the two seconds that a client allows each node.
    pub const TIMEOUT: Duration = Duration::from_millis(750);

    /// The node's status, with statistics.
    pub async fn status(&self, view: &NodeView) -> v1::NodeStatus {
        let mut summaries = BTreeMap::new();
        if tokio::time::timeout(Self::TIMEOUT, self.collect(view, &mut summaries)).await.is_err() {
            tracing::debug!(groups = summaries.len(), "statistics timed out; omitting the remaining groups");
        }
        let mut status = view.status();
        for replica in status.replicas.iter_mut().filter(|replica| replica.role() == v1::replica_status::Role::Leader) {
            replica.statistics = summaries.remove(&GroupId(replica.group_id));
        }
        status
    }

    async fn collect(&self, view: &NodeView, summaries: &mut BTreeMap<GroupId, v1::GroupStatistics>) {
        let routes = view.front.coordinator().routes();
        if !routes.is_known() {
            return;
        }
        let last = *self.last.lock().await;
        let mut replicas = view.directory.replicas();
        replicas.sort_by_key(|(id, _)| (Some(*id) <= last, *id));
        for (id, replica) in replicas {
            let group = match replica {
                Replica::Running(group) if group.is_leader() => group,
                _ => continue,
            };
            let mut turn = Arc::clone(&self.last).lock_owned().await;
            let map = routes.current();
            let summary = blocking::aside(move || {
                *turn = Some(id);
                measure(&group, &map)
            });
            // The task fails only if the runtime is shutting down.
            if let Ok(Some(summary)) = summary.await {
                summaries.insert(id, summary);
            }
        }
    }
}

/// The load per second of the busiest range of `keyspaces` that this node leads. `None` if it leads none.
pub(crate) fn busiest_range(view: &NodeView, keyspaces: &[KeyspaceId]) -> Option<u64> {
    let map = view.front.coordinator().routes().current();
    let mut histories = BTreeMap::new();
    let mut busiest = None;
    for stored in keyspaces.iter().filter_map(|id| map.keyspaces().primary(id.0)) {
        for route in map.intersecting(&stored) {
            let Some(group) = view.directory.running(route.group).filter(|group| group.is_leader()) else { continue };
            let history = histories.entry(route.group).or_insert_with(|| {
                let mut history = group.load_history()?;
                history.samples.sort_unstable_by(|a, b| a.key.cmp(&b.key));
                Some(history)
            });
            let rate = history
                .as_ref()
                .and_then(|history| load::Load::of(history, &route.interval.intersection(&stored)?).rate());
            busiest = busiest.max(Some(rate.unwrap_or(0)));
        }
    }
    busiest
}

/// Blocks on the store.
fn measure(group: &Group, map: &RouteMap) -> Option<v1::GroupStatistics> {
    // Read ownership first: an arrival is in the history before the group owns the range.
    let state = Some(group.fsm().state()).filter(|state| state.bootstrapped)?;
    let history = group.load_history()?;
    let store = group.fsm().store();
    let estimator = store
        .size_estimator()
        .inspect_err(|error| tracing::warn!(group = %group.id(), %error, "failed to estimate sizes"))
        .ok()?;
    let mut routes: Vec<&Route> = state.owned.iter().flat_map(|owned| map.intersecting(&owned.interval)).collect();
    routes.dedup_by_key(|route| route.id);
    routes.retain(|route| route.group == group.id() && state.owner_of(&route.interval).is_some());
    let estimate = |shard, interval: &_| estimator.bytes(shard, interval);
    let sizes = size::Sizes::new(state.owned.iter().map(|owned| (owned.shard, &owned.interval)), &estimate);
    // The catalog keeps the limit that the cluster was founded with, even if the setting has been raised since.
    let max_key_bytes = group.options().limits.key_bytes.min(drover_types::Limits::default().key_bytes);
    Some(summary::summarize(history, &routes, map, &sizes, max_key_bytes))
}
