//! What clients are doing: the result of every command, the slow ones, and the load of each user.
//!
//! # Model
//!
//! A port runs each command in a [`trace::Command`]. Its end feeds the protocol's metrics, its user's account in `clients`
//! and, past a threshold, the `slow` log. `gather` merges the last two across nodes.
//!
//! # Invariants
//!
//! - A command below the threshold allocates nothing here, and takes no lock that other connections use, unless its
//!   connection changes its user.
//! - No value, argument or error message is recorded, and a key leaves only for a node or for a caller who may read it.
//! - Memory is bounded, whatever clients send.

mod clients;
mod gather;
mod slow;
#[cfg(test)]
mod tests;
pub mod trace;

use std::sync::OnceLock;
use std::time::Duration;

use clients::Accounts;
pub(crate) use clients::Client;
pub use slow::SlowLog;

use crate::metrics::{Metrics, PortSeries};

/// The records of one node.
#[derive(Default)]
pub(crate) struct Activity {
    /// Commands of other protocols are not recorded.
    meters: OnceLock<Vec<Meter>>,
    accounts: Accounts,
    slow: SlowLog,
}

struct Meter {
    series: PortSeries,
    /// That of the protocol's first database.
    keyspace: String,
}

impl Activity {
    pub fn configure(&self, metrics: &Metrics, served: &[(&'static str, &str)], threshold: Duration, entries: usize) {
        let all = [(trace::NATIVE, "")].into_iter().chain(served.iter().copied());
        let meters =
            all.map(|(protocol, keyspace)| Meter { series: metrics.ports.of(protocol), keyspace: keyspace.into() });
        self.meters.get_or_init(|| meters.collect());
        self.slow.set_threshold(Some(threshold));
        self.slow.set_capacity(entries);
    }
}

/// Text that a client chooses, cut to a length that bounds an entry.
fn label(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(64)]).into_owned()
}
