use std::collections::VecDeque;

use bytes::Bytes;
use drover_types::{Error, Interval, Reason, Versioned};

use super::Holder;
use crate::{Client, Watch, WatchQuery};

/// Follows the holder of a lock or the leader of an election.
#[derive(Debug)]
pub struct Observer {
    client: Client,
    name: Bytes,
    watch: Watch,
    /// Successive values of the key that have not been examined.
    unread: VecDeque<Option<Versioned>>,
    /// Whether the watch has delivered the initial value.
    started: bool,
    /// The token last reported, or `Some(None)` for a vacancy.
    reported: Option<Option<u64>>,
}

fn query(name: &Bytes) -> WatchQuery {
    WatchQuery::new(Interval::point(name.clone())).initial().expiries()
}

impl Client {
    /// Starts to follow the holder of a lock or the leader of an election.
    ///
    /// # Errors
    /// `KEY_EMPTY`, or as for [`Client::watch`].
    pub async fn observe(&self, name: impl Into<Bytes>) -> Result<Observer, Error> {
        let this = &self.pinned();
        let name = name.into();
        if name.is_empty() {
            return Err(Error::definite(Reason::KeyEmpty, "the name is empty; nothing was sent; use at least 1 byte"));
        }
        Ok(Observer { watch: this.watch(query(&name)).await?, ..Observer::new(this.clone(), name) })
    }
}

impl Observer {
    fn new(client: Client, name: Bytes) -> Self {
        let watch = Watch::new(client.clone(), query(&name));
        Self { client, name, watch, unread: VecDeque::new(), started: false, reported: None }
    }

    /// Returns the current holder, and then each new one. `None` is a vacancy. An observer that falls behind garbage
    /// collection starts again with the current holder. Cancelling the call loses nothing.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` for a value that is not a lock, or as for [`Watch::next`].
    pub async fn next(&mut self) -> Result<Option<Holder>, Error> {
        loop {
            let Some(version) = self.unread.pop_front() else {
                self.receive().await?;
                continue;
            };
            let holder = version.map(|version| Holder::of(&self.name, &version)).transpose()?;
            let token = holder.as_ref().map(|holder| holder.token);
            if self.reported.replace(token) != Some(token) {
                return Ok(holder);
            }
        }
    }

    /// Why the observer is reconnecting, if it is.
    pub fn interruption(&self) -> Option<&Error> {
        self.watch.interruption()
    }

    async fn receive(&mut self) -> Result<(), Error> {
        match self.watch.next().await {
            Ok(batch) => {
                if !std::mem::replace(&mut self.started, true) && batch.events.is_empty() {
                    self.unread.push_back(None);
                }
                self.unread.extend(batch.events.into_iter().map(|event| event.version));
            }
            Err(error) if error.reason == Reason::SnapshotTooOld => {
                *self = Self::new(self.client.clone(), self.name.clone());
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }
}
