use drover_checkers::bank::check_snapshot;

use super::{Property, Tick};
use crate::clients::{ACCOUNTS, INITIAL_BALANCE};
use crate::history::{EventKind, Outcome};

/// Every snapshot of the accounts has the same total, while transactions transfer money across groups.
#[derive(Default)]
pub struct Bank {
    transferred: u64,
    audited: u64,
}

impl Property for Bank {
    fn name(&self) -> &'static str {
        "the bank's total stays"
    }

    fn check_tick(&mut self, tick: &Tick<'_>) -> Result<(), String> {
        for event in tick.events {
            match &event.kind {
                EventKind::Transferred(Outcome::Done(_)) => self.transferred += 1,
                EventKind::Audited(balances) => {
                    let total = INITIAL_BALANCE * ACCOUNTS.len() as i64;
                    check_snapshot(balances, ACCOUNTS.len(), total).map_err(|(_, why)| format!("{why}: {event}"))?;
                    self.audited += 1;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn check_final(&self) -> Result<(), String> {
        let idle = self.transferred == 0 || self.audited == 0;
        if idle { Err("no transfer or no audit succeeded".to_owned()) } else { Ok(()) }
    }
}
