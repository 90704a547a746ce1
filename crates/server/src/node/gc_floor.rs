//! Connects garbage collection to the catalog's holds.
//!
//! A group's leader reads the floor before it advances its safe point, and asks the catalog to raise it if necessary.
//! It relies on nothing cached, so a node that is cut off from the catalog collects nothing.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::{RequestId, features};
use drover_coordinator::Coordinator;
use drover_front::op;
use drover_raftgroup::{FloorSource, Group, GroupOptions};
use drover_types::{Error, Timestamp};
use futures::FutureExt;

use super::millis;
use crate::status::VersionGate;

/// Timeout for one attempt to store the first floor, and the delay before the next.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// The floor for a group with these options.
pub fn source(coordinator: Arc<Coordinator>, gate: VersionGate, options: &GroupOptions) -> FloorSource {
    let slack = options.housekeeping_interval.min(options.retention / 10);
    Arc::new(move |wanted, deadline| {
        let coordinator = Arc::clone(&coordinator);
        let gate = gate.clone();
        async move {
            // The catalog of an old cluster may have no floor, and refuses to store one until its version has risen.
            if tokio::time::timeout_at(deadline.into(), gate.opened()).await.is_err() {
                return Ok(Timestamp::ZERO);
            }
            let (floor, oldest) = coordinator.read_holds(1, deadline).await?;
            let oldest = oldest.first().filter(|hold| hold.keyspaces.is_empty());
            match should_advance(floor, oldest.map(|hold| hold.at), wanted, slack) {
                true => advance(&coordinator, wanted, deadline).await,
                false => Ok(floor),
            }
        }
        .boxed()
    })
}

/// Whether raising the floor is worth a log entry. Groups accept a floor that lags by `slack`, so that they share
/// entries.
fn should_advance(floor: Timestamp, oldest_hold: Option<Timestamp>, wanted: Timestamp, slack: Duration) -> bool {
    floor.physical().saturating_add_ms(millis(slack)) < wanted.physical() && oldest_hold.is_none_or(|at| floor < at)
}

/// Stores the first floor as soon as the cluster version allows, because older snapshots can never be held. `group` is
/// the default group.
pub async fn initialize(group: Arc<Group>, coordinator: Arc<Coordinator>) {
    let mut catalog = group.fsm().catalog();
    while catalog.wait_for(|seen| seen.at_least(features::BASELINE)).await.is_ok_and(|seen| seen.gc_floor().is_none()) {
        if group.is_leader()
            && let Err(error) = advance(&coordinator, Timestamp::ZERO, Instant::now() + ATTEMPT_TIMEOUT).await
        {
            tracing::debug!(%error, "the first garbage collection floor was not stored; retrying");
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn advance(coordinator: &Coordinator, to: Timestamp, deadline: Instant) -> Result<Timestamp, Error> {
    let command = op::catalog::advance_floor(to);
    coordinator.change_catalog(RequestId::default(), "drover-gc".to_owned(), command, deadline).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recent_or_held_floor_costs_no_log_entry() {
        let ms = |ms: u64| Timestamp::from_raw(ms << 16);
        let table =
            [(None, 50, false), (None, 110, false), (None, 111, true), (Some(100), 500, false), (Some(101), 500, true)];
        for (hold, wanted, expect) in table {
            assert_eq!(should_advance(ms(100), hold.map(ms), ms(wanted), Duration::from_millis(10)), expect);
        }
    }
}
