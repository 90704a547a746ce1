use super::{Property, Tick};
use crate::history::EventKind;

/// Repeating a read at the same timestamp returns the same result.
#[derive(Default)]
pub struct Repeatable {
    repeated: u64,
}

impl Property for Repeatable {
    fn name(&self) -> &'static str {
        "snapshots stay as they are"
    }

    fn check_tick(&mut self, tick: &Tick<'_>) -> Result<(), String> {
        for event in tick.events {
            let EventKind::ReadAgain { first, again, .. } = &event.kind else { continue };
            self.repeated += 1;
            if first != again {
                return Err(event.to_string());
            }
        }
        Ok(())
    }

    fn check_final(&self) -> Result<(), String> {
        if self.repeated == 0 { Err("no snapshot was read twice".to_owned()) } else { Ok(()) }
    }
}
