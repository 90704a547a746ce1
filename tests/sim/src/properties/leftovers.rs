use std::collections::BTreeSet;

use drover_catalog::job::JobPhase;
use drover_types::JobId;

use super::{Newest, Property, Tick};

/// At the end of a run, no group has an unfinished move or a lock, and at least one move has completed.
#[derive(Default)]
pub struct Leftovers {
    newest: Newest,
    moved: BTreeSet<JobId>,
}

impl Property for Leftovers {
    fn name(&self) -> &'static str {
        "moves leave nothing behind"
    }

    fn check_tick(&mut self, tick: &Tick<'_>) -> Result<(), String> {
        self.newest.record(tick.changed);
        let catalogs = tick.changed.iter().filter_map(|replica| replica.catalog.as_ref());
        let done = catalogs.flat_map(|catalog| catalog.jobs()).filter(|job| job.phase == JobPhase::Done);
        self.moved.extend(done.map(|job| job.id));
        Ok(())
    }

    fn check_final(&self) -> Result<(), String> {
        for (group, (_, state)) in &self.newest.0 {
            if !state.moves.sources.is_empty() || !state.moves.imports.is_empty() {
                return Err(format!("group {group}: {:?}", state.moves));
            }
            if state.locks > 0 {
                return Err(format!("group {group}: {} locks", state.locks));
            }
        }
        if self.moved.is_empty() { Err("no range has moved".to_owned()) } else { Ok(()) }
    }
}
