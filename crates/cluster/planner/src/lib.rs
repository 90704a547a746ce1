//! Decides how a cluster repairs, grows and balances itself.
//!
//! # Model
//!
//! A driver on the default group's leader works in rounds. It polls the nodes, adds their statuses to its
//! [`Observations`], calls [`plan`], executes each [`Action`] in order and records the outcome. `now` is always the
//! driver's monotonic time since its term began.
//!
//! Work that takes several steps is recorded in the catalog, so the next term's planner finishes it. Observations hold
//! only figures and timers, and start empty in each term.
//!
//! # Invariants
//!
//! - Unknown is neither zero nor dead. A rule that lacks a figure waits.
//! - A replica is added before the one that it replaces is removed, unless that one has stopped and no node is spare.
//! - No removal leaves a group without a live majority.
//! - No action worsens a higher [`Rule`] among those up to [`Rule::Disk`].
//! - A plan has at most one action per group, and each is safe if the others fail.
//!
//! This crate knows nothing about clocks, randomness, the network or Raft.

mod action;
mod budget;
mod checks;
mod cluster;
pub mod comparison;
mod cpu;
mod explain;
mod figures;
mod forecast;
mod observations;
mod quorum;
mod round;
mod rules;
mod targets;
mod work;

use std::time::Duration;

pub use action::{Action, Blocked, Plan, Rule, Step, Subject};
pub use checks::{check_decommission, check_retire, place_group};
use drover_catalog::{BalanceMode, Catalog, GroupState, PLANNER_ACTOR, Policy};
pub use explain::explain;
pub use figures::group_bytes;
pub use forecast::forecast;
pub use observations::Observations;
pub use quorum::Quorum;
pub use work::split_pays;

/// Plans one round under `policy`, which may differ from the catalog's for a dry run. Ignores `paused`.
pub fn plan(catalog: &Catalog, policy: &Policy, observations: &Observations, now: Duration) -> Plan {
    rules::run(&cluster::Cluster::new(catalog, policy, observations, now))
}

/// Whether the mode is `off` and no work is unfinished, so that the driver need not poll.
pub fn is_idle(catalog: &Catalog) -> bool {
    let mut placements = catalog.groups().map(|group| catalog.placement(group.id));
    catalog.policy().mode() == BalanceMode::Off
        && placements.all(|placement| placement.state == GroupState::Active && placement.replacement.is_none())
        && !catalog.nodes().any(|node| catalog.is_decommissioning(node.id))
        && !catalog.jobs().any(|job| job.actor == PLANNER_ACTOR && job.holds_range())
}
