//! Buffers the events that only this node knows, such as failed logins, until they are written to its audit file.
//!
//! Recording never waits for the file. Equal events share an entry, and those that find no space are only counted. Each
//! action has its own space and each address a share of that, so one caller cannot hide the events of another.

use std::net::{IpAddr, SocketAddr};
use std::time::SystemTime;

use parking_lot::Mutex;

const MAX_PER_ACTION: usize = 100;
const MAX_PER_ADDRESS: usize = 10;
const MAX_TEXT_BYTES: usize = 256;

/// An event that is not in the catalog. Its fields mean the same as those of the catalog's events.
#[derive(Debug, Clone, PartialEq)]
pub struct LocalEvent {
    pub address: Option<IpAddr>,
    pub action: &'static str,
    pub actor: String,
    pub subject: String,
    pub details: String,
}

/// The events since the last [`LocalEvents::take`].
#[derive(Debug, Default)]
pub struct Batch {
    /// Each event, when it first happened, and how often.
    pub events: Vec<(LocalEvent, SystemTime, u64)>,
    /// The number of events that found no space.
    pub lost: u64,
}

/// A node's buffer.
#[derive(Debug, Default)]
pub struct LocalEvents(Mutex<Batch>);

impl LocalEvents {
    /// Records that `port` refused the credentials of a caller that claimed to be `user`. `why` must quote no secret.
    pub fn failed_login(&self, port: &str, remote: Option<SocketAddr>, user: &str, why: &str) {
        let address = remote.map(|remote| remote.ip());
        let details = cause(why);
        self.record(LocalEvent { address, action: "login-failed", actor: cut(user), subject: port.into(), details });
    }

    pub(crate) fn record(&self, event: LocalEvent) {
        let Batch { events, lost } = &mut *self.0.lock();
        let rivals = events.iter().filter(|(other, ..)| other.action == event.action);
        let neighbours = rivals.clone().filter(|(other, ..)| other.address.is_some() && other.address == event.address);
        let has_space = rivals.count() < MAX_PER_ACTION && neighbours.count() < MAX_PER_ADDRESS;
        match events.iter_mut().find(|(other, ..)| *other == event) {
            Some((.., count)) => *count += 1,
            None if has_space => events.push((event, SystemTime::now(), 1)),
            None => *lost += 1,
        }
    }

    /// Empties the buffer.
    pub fn take(&self) -> Batch {
        std::mem::take(&mut self.0.lock())
    }
}

/// The start of an error message. The rest is advice for the caller.
pub(crate) fn cause(message: &str) -> String {
    cut(message.split("; nothing was changed").next().unwrap_or(message))
}

fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(MAX_TEXT_BYTES)].to_owned()
}
