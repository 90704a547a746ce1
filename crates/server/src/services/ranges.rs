//! Describes routes to clients, with what their groups report about them.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use drover_catalog::{Route, RouteMap};
use drover_coordinator::Repeat;
use drover_front::{Front, op};
use drover_types::{CatalogVersion, Error, GroupId, Interval, Reason};
use drover_wire::proto::v1;
use drover_wire::{RangeFacts, encode_route};

/// Timeout for a group to describe its ranges. A listing may incur it on every page.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Fetches facts about the routes from their groups' leaders, concurrently. A group that does not respond within a
/// second yields `None`, because operators need the listing most when a group is down.
pub(super) async fn facts(front: &Front, routes: &[Route], deadline: Instant) -> Vec<Option<RangeFacts>> {
    let until = deadline.min(Instant::now() + DESCRIBE_TIMEOUT);
    let mut by_group: BTreeMap<GroupId, Vec<usize>> = BTreeMap::new();
    for (index, route) in routes.iter().enumerate() {
        by_group.entry(route.group).or_default().push(index);
    }
    let requested = by_group.into_iter().map(|(group, indexes)| async move {
        let intervals = indexes.iter().map(|index| routes[*index].interval.clone()).collect();
        let facts = describe(front, group, intervals, until).await;
        let facts = facts.inspect_err(|error| tracing::debug!(%group, %error, "a group failed to describe its ranges"));
        (indexes, facts.unwrap_or_default())
    });
    let mut found = vec![None; routes.len()];
    for (indexes, facts) in futures::future::join_all(requested).await {
        for (index, facts) in indexes.into_iter().zip(facts) {
            found[index] = Some(facts);
        }
    }
    found
}

/// Requests facts about `intervals` from a group's leader. The results are in input order.
pub(super) async fn describe(
    front: &Front,
    group: GroupId,
    intervals: Vec<Interval>,
    deadline: Instant,
) -> Result<Vec<RangeFacts>, Error> {
    front.coordinator().dispatcher().send(group, op::group::describe(intervals), Repeat::Read, deadline).await
}

/// Encodes a route with its group's leader hint.
pub(super) fn route_message(front: &Front, route: &Route) -> v1::Route {
    encode_route(route, front.coordinator().dispatcher().believed_leader(route.group))
}

pub(super) fn version_mismatch(wanted: CatalogVersion, map: &RouteMap) -> Error {
    let known = map.version();
    let message = format!(
        "this node knows version {known} of the catalog, not {wanted}; nothing was changed, read the routes again"
    );
    Error::definite(Reason::VersionMismatch, message)
}
