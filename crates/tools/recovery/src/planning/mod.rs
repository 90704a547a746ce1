//! Derives the plan from the inspections: the groups, the ranges, the keyspaces, the transactions. No I/O or clock.
//!
//! `evidence` selects the best surviving replica of each group. Their claims decide who owns each range, and the ranges
//! decide the keyspaces and the transactions.
//!
//! # Invariants
//!
//! - Each group gets one voter, and each key one owner.
//! - A range that no survivor holds is an error, unless the operator accepts it as empty.
//! - Time resumes above the survivors' stored timestamps and the median of their clocks.
//! - No snapshot is readable between the survivors' last timestamp and the time at which the cluster resumes.
//! - No credential or right that may have been revoked works again, unless the operator accepts that.
//! - The new cluster's id derives from the plan, so the same input gives the same cluster.

mod breaks;
mod evidence;
mod groups;
mod keyspaces;
#[cfg(feature = "model")]
pub mod model;
mod notes;
mod ranges;
#[cfg(test)]
mod tests;
mod transactions;
mod users;

use std::time::Duration;

use drover_guards::{self as guards, Guard};
use drover_types::Timestamp;
use evidence::Evidence;

use crate::error::{RecoveryError, refused};
use crate::inspection::Inspection;
use crate::plan::{Condition, FORMAT, Plan, Survivor};

/// The start of the year 9000, which leaves the oracle enough timestamps.
const MAX_CEILING_MS: u64 = 221_845_392_000_000;

/// The operator's choices.
#[derive(Debug, Clone, Copy)]
pub struct PlanOptions {
    /// The cluster's `oracle.ceiling_ahead_ms`.
    pub ceiling_ahead: Duration,
    /// A timestamp that the old cluster may have issued.
    pub time_above: Timestamp,
    /// Whether to recreate ranges that no survivor holds.
    pub accept_empty: bool,
    /// Whether to keep the users and credentials of a catalog that may lack a revocation.
    pub keep_users: bool,
}

impl PlanOptions {
    /// Options that accept no empty range, and no lost revocation.
    pub fn new(ceiling_ahead: Duration) -> Self {
        Self { ceiling_ahead, time_above: Timestamp::ZERO, accept_empty: false, keep_users: false }
    }
}

/// Plans a recovery from the inspections of all surviving nodes.
///
/// # Errors
/// If the inspections do not belong together, or a range is lost without [`PlanOptions::accept_empty`].
pub fn plan(inspections: &[Inspection], options: PlanOptions) -> Result<Plan, RecoveryError> {
    let evidence = Evidence::collect(inspections)?;
    let ceiling = ceiling(&evidence, options)?;
    let groups = groups::plan(&evidence)?;
    let mut next = evidence.next_ids();
    let ranges = ranges::plan(&evidence, &groups, ceiling, &mut next);
    let lost = ranges.iter().filter(|range| range.condition == Condition::Lost);
    let lost: Vec<String> = lost.map(|range| range.interval.to_string()).collect();
    if !lost.is_empty() && !options.accept_empty {
        return Err(RecoveryError::Unclaimed { ranges: lost.join(", ") });
    }
    let survivor = |one: &&Inspection| Survivor {
        node: one.node,
        address: evidence.address(one.node).map(str::to_owned),
        store: one.store,
        fingerprint: one.fingerprint,
    };
    let keyspaces::Planned { map, keyspaces, warnings } = keyspaces::plan(&evidence, &ranges, ceiling);
    let issued_until = evidence.replicas().map(|replica| replica.highest).max().unwrap_or_default();
    let keyspace_map = breaks::add(&evidence, map, issued_until, ceiling);
    let users = users::plan(&evidence, options.keep_users);
    let mut plan = Plan {
        format: FORMAT,
        old_cluster: inspections[0].cluster,
        new_cluster: inspections[0].cluster,
        ceiling,
        issued_until,
        survivors: evidence.nodes.values().map(survivor).collect(),
        lost_nodes: evidence.known_nodes().filter(|node| !evidence.nodes.contains_key(node)).collect(),
        transactions: transactions::plan(&evidence, &ranges),
        warnings: [warnings, Vec::from_iter(users.warning), notes::warnings(&evidence, &groups, ceiling)].concat(),
        unknown: notes::unknown(&evidence, &ranges),
        commands: notes::commands(&evidence, &groups),
        keeps_users: options.keep_users,
        user_commands: users.commands,
        groups,
        ranges,
        keyspaces,
        keyspace_map,
        catalog_version: evidence.next_version(),
        next,
    };
    plan.new_cluster = plan.derived_id();
    plan.check().map(|()| plan)
}

fn ceiling(evidence: &Evidence, options: PlanOptions) -> Result<Timestamp, RecoveryError> {
    let stored = evidence.replicas().map(|replica| replica.highest).filter(|_| guards::on(Guard::RecoveryTimeRises));
    let stored =
        stored.chain(evidence.keyspaces().iter().flat_map(|one| one.switch_ts.into_iter().chain([one.history_start])));
    let mappings = evidence.keyspaces().iter().filter_map(|one| one.served.as_ref()?.revisions);
    let stored = stored.chain(mappings.map(|revisions| revisions.timestamp(revisions.floor)));
    let stored =
        stored.chain(evidence.keyspaces().breaks().iter().filter(|one| !one.is_pending()).map(|one| one.oldest));
    // The median, so that one wrong clock does not move time for good. Of two it takes the later: either may be wrong,
    // and the timestamps of a lost group must not repeat.
    let mut clocks: Vec<_> = evidence.nodes.values().map(|node| node.clock).collect();
    clocks.sort_unstable();
    let highest = stored.chain(clocks.get(clocks.len() / 2).copied()).fold(options.time_above, Timestamp::max);
    let ahead_ms = u64::try_from(options.ceiling_ahead.as_millis()).unwrap_or(u64::MAX).max(1);
    match highest.physical().saturating_add_ms(ahead_ms) {
        ceiling if ceiling.unix_ms() < MAX_CEILING_MS => Ok(Timestamp::new(ceiling, 0)),
        _ => {
            Err(refused("time would resume after the year 9000", "check --time-above, --ceiling-ahead and the clocks"))
        }
    }
}
