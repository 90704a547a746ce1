use super::{Property, Tick};
use crate::history::{EventKind, Outcome};

/// The sum of all balances, before and after every transfer.
pub const TOTAL: i64 = 600;

/// Every snapshot of the accounts has the same total, while transactions transfer money across groups.
#[derive(Default)]
pub struct Bank {
    transferred: u64,
    counted: u64,
}

impl Property for Bank {
    fn name(&self) -> &'static str {
        "the bank's total stays"
    }

    fn check_tick(&mut self, tick: &Tick<'_>) -> Result<(), String> {
        for event in tick.events {
            match &event.kind {
                EventKind::Transferred(Outcome::Done(_)) => self.transferred += 1,
                EventKind::Counted(total) if *total == TOTAL => self.counted += 1,
                EventKind::Counted(total) => {
                    return Err(format!("the accounts total {total}, expected {TOTAL}: {event}"));
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn check_final(&self) -> Result<(), String> {
        let idle = self.transferred == 0 || self.counted == 0;
        if idle { Err("no transfer or no audit succeeded".to_owned()) } else { Ok(()) }
    }
}
