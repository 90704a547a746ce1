//! Properties that runs must satisfy, one per file.
//!
//! After each tick, a [`Property`] receives the new client events and the replicas that applied entries. Most fail at
//! the tick of the violation. `lists` and `timestamps` collect a history, which `drover-checkers` checks at the end.
//! Properties only observe, so they never change a trace.

mod acknowledged;
mod agreement;
mod bank;
mod composed;
mod digests;
mod leftovers;
mod lists;
mod liveness;
mod one_owner;
mod queue;
mod repeatable;
mod routes_tile;
mod timestamps;

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_catalog::Catalog;
use drover_fsm::GroupState;
use drover_types::{GroupId, NodeId};

use crate::history::Event;
use crate::scenario::Scenario;

/// A replica's applied state.
#[derive(Clone)]
pub struct Replica {
    /// The node that hosts the replica.
    pub node: NodeId,
    /// The replica's group.
    pub group: GroupId,
    /// Index of the last applied entry.
    pub applied: u64,
    /// The control state at that index.
    pub state: Arc<GroupState>,
    /// The catalog, if this is the default group.
    pub catalog: Option<Arc<Catalog>>,
}

/// The observations from one tick.
pub struct Tick<'a> {
    /// Replicas that applied entries.
    pub changed: &'a [Replica],
    /// Client events.
    pub events: &'a [Event],
}

/// A property that is checked after each tick. It keeps whatever state it needs between ticks.
pub trait Property {
    /// Returns a short statement of the property.
    fn name(&self) -> &'static str;

    /// Checks one tick.
    ///
    /// # Errors
    /// Describes the violation.
    fn check_tick(&mut self, tick: &Tick<'_>) -> Result<(), String>;

    /// Checks the whole run after it ends.
    ///
    /// # Errors
    /// Describes the violation, or the activity that the run failed to exercise.
    fn check_final(&self) -> Result<(), String> {
        Ok(())
    }
}

/// Returns the properties of a scenario.
pub fn all(scenario: &Scenario, has_queue: bool) -> Vec<Box<dyn Property>> {
    let mut all: Vec<Box<dyn Property>> = vec![
        Box::<acknowledged::Acknowledged>::default(),
        Box::<one_owner::OneOwner>::default(),
        Box::<routes_tile::RoutesTile>::default(),
        Box::<composed::Composed>::default(),
        Box::<timestamps::Timestamps>::default(),
        Box::<bank::Bank>::default(),
        Box::<lists::Lists>::default(),
        Box::<repeatable::Repeatable>::default(),
        Box::<agreement::Agreement>::default(),
        match scenario {
            Scenario::Random => Box::<leftovers::Leftovers>::default(),
            Scenario::Liveness(episode) => Box::new(liveness::Liveness::new(episode)),
        },
        Box::<digests::Digests>::default(),
    ];
    if has_queue {
        all.push(Box::<queue::Queue>::default());
    }
    all
}

/// The newest state of each group observed on any replica. Applied entries are committed, so the group has reached it.
#[derive(Default)]
struct Newest(BTreeMap<GroupId, (u64, Arc<GroupState>)>);

impl Newest {
    /// Records a tick's replica states. Returns whether any group's state advanced.
    fn record(&mut self, changed: &[Replica]) -> bool {
        let mut newer = false;
        for replica in changed {
            let known = self.0.entry(replica.group).or_default();
            if replica.applied >= known.0 && !Arc::ptr_eq(&known.1, &replica.state) {
                *known = (replica.applied, Arc::clone(&replica.state));
                newer = true;
            }
        }
        newer
    }
}
