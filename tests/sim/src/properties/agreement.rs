use std::collections::BTreeMap;
use std::sync::Arc;

use drover_fsm::GroupState;
use drover_types::{GroupId, NodeId};

use super::{Property, Tick};

/// Number of log indexes remembered per group.
const MAX_INDEXES: usize = 4_096;

/// Replicas that have applied the same entries have the same control state.
#[derive(Default)]
pub struct Agreement {
    known: BTreeMap<GroupId, BTreeMap<u64, (NodeId, Arc<GroupState>)>>,
    compared: u64,
}

impl Property for Agreement {
    fn name(&self) -> &'static str {
        "replicas agree at every entry"
    }

    fn check_tick(&mut self, tick: &Tick<'_>) -> Result<(), String> {
        for replica in tick.changed {
            let known = self.known.entry(replica.group).or_default();
            let (first, state) =
                known.entry(replica.applied).or_insert_with(|| (replica.node, Arc::clone(&replica.state)));
            if *first != replica.node {
                self.compared += 1;
            }
            if **state != *replica.state {
                return Err(format!(
                    "group {}, entry {}: node {first} has {state:?}, node {} has {:?}",
                    replica.group, replica.applied, replica.node, replica.state
                ));
            }
            if known.len() > MAX_INDEXES {
                known.pop_first();
            }
        }
        Ok(())
    }

    fn check_final(&self) -> Result<(), String> {
        if self.compared == 0 { Err("no two replicas were observed at the same index".to_owned()) } else { Ok(()) }
    }
}
