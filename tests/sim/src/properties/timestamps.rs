use std::time::Duration;

use drover_client::Timestamp;

use super::{Property, Tick};
use crate::history::{EventKind, Outcome};

/// Timestamps follow real time: a write that starts after any client's commit was acknowledged gets a higher timestamp.
#[derive(Default)]
pub struct Timestamps {
    /// The time at which each timestamp was known to be issued. Both ascend.
    known: Vec<(Duration, Timestamp)>,
}

impl Property for Timestamps {
    fn name(&self) -> &'static str {
        "timestamps never go back"
    }

    fn check_tick(&mut self, tick: &Tick<'_>) -> Result<(), String> {
        for event in tick.events {
            let (EventKind::WriteFinished { outcome: Outcome::Done(at), .. }
            | EventKind::Transferred(Outcome::Done(at))) = &event.kind
            else {
                continue;
            };
            let before = self.known.partition_point(|(since, _)| *since < event.began);
            if let Some((since, known)) = before.checked_sub(1).map(|last| self.known[last])
                && *at <= known
            {
                return Err(format!("commit timestamp is not above {known}, acknowledged at {since:?}: {event}"));
            }
            if self.known.last().is_none_or(|(_, highest)| highest < at) {
                self.known.push((event.ended, *at));
            }
        }
        Ok(())
    }
}
