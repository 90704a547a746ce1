use std::collections::BTreeSet;

use drover_types::GroupId;

use super::{Property, Tick};
use crate::history::EventKind;
use crate::node::DATA_GROUPS;

/// At the end of a run, all replicas of a group have the same digest.
#[derive(Default)]
pub struct Digests {
    equal: BTreeSet<GroupId>,
}

impl Property for Digests {
    fn name(&self) -> &'static str {
        "replicas are equal in the end"
    }

    fn check_tick(&mut self, tick: &Tick<'_>) -> Result<(), String> {
        for event in tick.events {
            match &event.kind {
                EventKind::Compared { group, equal: true, .. } => drop(self.equal.insert(*group)),
                EventKind::Compared { group, digests, .. } => return Err(format!("group {group}: {digests}")),
                _ => {}
            }
        }
        Ok(())
    }

    fn check_final(&self) -> Result<(), String> {
        let groups = 1 + DATA_GROUPS as usize;
        if self.equal.len() == groups {
            Ok(())
        } else {
            Err(format!("{} of {groups} groups were compared", self.equal.len()))
        }
    }
}
