//! A model of range moves and merges, explored exhaustively by the `stateright` model checker.
//!
//! Production code makes the decisions: the catalog and its commands (`drover_catalog::Catalog`), the job and its next
//! step (`SplitJob`, `next_step`), the effect of each step on a group (`drover_fsm::moving::apply_step`), the gates
//! (`drover_fsm::gate`, `admit`), the safe point and the garbage collection rules. The model supplies the environment:
//! in-memory rows ([`rows`]), a network that delays, duplicates and drops messages ([`network`]), migrators that act on
//! stale observations ([`migrator`], [`world`]), and clients with stale route maps and low timestamps ([`client`]).
//!
//! ```text
//!            migrators ──messages──▶ network ──delay, repeat, drop─▶ catalog, two groups ◀── clients
//!                ▲                                                        │
//!                └────────────── observations, fresh or stale ────────────┘
//! ```
//!
//! # Invariants
//!
//! - The model leaves a decision to production code wherever a production function makes it.
//! - A state is a value. States are equal if they differ only in data that affects no decision.
//! - The modelled cluster cannot see the ghost state that the checks use ([`ghost`]).
//!
//! `docs/internals/model.md` describes the coverage, the limits and how to run the model.

pub mod adoption;
pub mod blind;
pub mod callers;
pub mod catalog;
pub mod client;
pub mod expiry;
pub mod ghost;
pub mod group;
pub mod healing;
pub mod history;
pub mod identity;
pub mod ingestion;
pub mod latest;
pub mod links;
pub mod liveness;
pub mod merge;
pub mod migrator;
pub mod network;
pub mod properties;
pub mod proven;
pub mod recovery;
pub mod revisions;
pub mod rows;
pub mod scenario;
pub mod scope;
pub mod shared;
pub mod tables;
pub mod vote_counts;
pub mod world;

use drover_catalog::job::JobPhase;
use stateright::{Model, Property};

use crate::liveness::{EVERY_JOB_ENDS, LivenessCache};
use crate::scenario::{Build, Scenario};
use crate::world::{Action, World};

/// The move model for one scenario.
#[derive(Debug)]
pub struct MoveModel {
    scenario: Scenario,
    liveness: LivenessCache,
}

impl MoveModel {
    /// Creates the model with the scenario's bounds.
    pub fn new(scenario: Scenario) -> Self {
        Self { scenario, liveness: LivenessCache::default() }
    }
}

/// Some reachable state has a completed move.
pub const DONE: &str = "a job is done";
/// Some reachable state has an abandoned job.
pub const ABANDONED: &str = "a job is abandoned";
/// Some reachable state has the range back in one route with its left neighbour.
pub const MERGED: &str = "the routes are merged";

fn any_job_is(world: &World, phase: JobPhase) -> bool {
    world.catalog.jobs().any(|job| job.phase == phase)
}

impl Model for MoveModel {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(&self.scenario)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        world.actions(&self.scenario, actions);
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        world.after(&self.scenario, &action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(properties::NOTHING_STALE, |_, world| properties::nothing_stale(world)),
            Property::always(properties::ONE_SERVER, |_, world| properties::one_server(world)),
            Property::always(properties::TILING, |_, world| properties::tiling(world)),
            Property::always(properties::COMPOSED, |_, world| properties::composed(world)),
            Property::always(properties::NOTHING_STUCK, |_, world| properties::nothing_stuck(world)),
            Property::always(properties::NO_ORPHANED_LOCK, |_, world| properties::no_orphaned_lock(world)),
            Property::always(properties::NO_UNSAFE_SETTLE, |_, world| properties::no_unsafe_settle(world)),
        ];
        if self.scenario.build == Build::Current {
            properties.push(Property::sometimes(DONE, |_, world| any_job_is(world, JobPhase::Done)));
        }
        // After a stale cutover event, the catalog names an owner that correctly refuses the range. Only an operator
        // can recover from that.
        if self.scenario.stale_cutovers == 0 {
            properties.extend([
                Property::always(properties::NOTHING_LOST, |_, world| properties::nothing_lost(world)),
                Property::always(properties::STEPS_IN_ORDER, |_, world| properties::steps_in_order(world)),
                Property::always(EVERY_JOB_ENDS, |model: &Self, world| {
                    model.liveness.check(world, model.scenario.chunk)
                }),
            ]);
        }
        if self.scenario.losses == 0 && self.scenario.strays == 0 {
            properties.push(Property::always(properties::COPY_EQUAL, |_, world| properties::copy_equal(world)));
        }
        if self.scenario.merges {
            properties.extend([
                Property::always(properties::MOVABLE, |_, world| properties::movable(world)),
                Property::always(properties::NO_STRAY_ROWS, |_, world| properties::no_stray_rows(world)),
                Property::sometimes(MERGED, |_, world: &World| {
                    world.catalog.route().interval.contains(&catalog::beside())
                }),
            ]);
        }
        if self.scenario.abandons {
            properties.push(Property::sometimes(ABANDONED, |_, world| any_job_is(world, JobPhase::Abandoned)));
        }
        properties
    }

    fn within_boundary(&self, world: &World) -> bool {
        // Abandoning the job in its last epoch takes one more epoch. Explore no further.
        world.catalog.jobs().all(|job| job.epoch.0 <= self.scenario.epochs + 1)
    }
}
