//! A waiter's place in the queue of a lock: an empty key that sorts by arrival, directly after the lock's key.
//!
//! Tickets only decide who tries next. Exclusion rests on the lock's key alone, so a failed write here costs at most a
//! turn or a short delay, and is logged instead of returned.

use std::time::Duration;

use bytes::Bytes;
use drover_hlc::Timestamp;
use drover_keys::{End, Interval, escape};
use drover_kv::{Error, Reason};
use futures::TryStreamExt;

use super::between;
use crate::{Client, ScanQuery};

const SEPARATOR: &[u8] = b"\0drover-waiter/";
const TTL: Duration = Duration::from_secs(60);
/// The age at which a ticket is written again, and the longest time between two checks of it.
pub(super) const REFRESH: Duration = Duration::from_secs(20);
/// How long a vacant lock is left to earlier waiters before they count as dead.
pub(super) const GRACE: Duration = Duration::from_secs(1);

/// Dropping a ticket deletes it in the background.
pub(super) struct Ticket {
    client: Client,
    key: Bytes,
    /// The keys of all earlier tickets.
    earlier: Interval,
    may_exist: bool,
}

pub(super) struct Position {
    pub is_first: bool,
    /// Whether the ticket is missing or old.
    pub needs_write: bool,
}

impl Ticket {
    /// Chooses a place without writing anything.
    pub fn new(client: Client, name: &[u8], arrival: Timestamp) -> Self {
        let prefix = [name, SEPARATOR].concat();
        let place = format!("{:016x}{:08x}", arrival.raw(), rand::random::<u32>());
        let key = Bytes::from([&prefix, place.as_bytes()].concat());
        let earlier = Interval::new(prefix, End::Key(key.clone())).expect("a key sorts after its prefix");
        Self { client, key, earlier, may_exist: false }
    }

    pub async fn position(&self, now: Timestamp) -> Result<Position, Error> {
        let query = ScanQuery::new(self.earlier.hull(&Interval::point(self.key.clone()))).reverse().limit(2);
        let tickets: Vec<_> = match self.client.scan(query).into_stream().try_collect().await {
            // No client can write a ticket for such a long name.
            Err(error) if error.reason == Reason::KeyTooLarge => Vec::new(),
            tickets => tickets?,
        };
        let own = tickets.iter().find(|ticket| ticket.key == self.key);
        Ok(Position {
            is_first: tickets.iter().all(|ticket| ticket.key == self.key),
            needs_write: own.is_none_or(|own| between(own.version.commit_ts, now) >= REFRESH),
        })
    }

    pub async fn write(&mut self) {
        self.may_exist = true;
        if let Err(error) = self.client.put_ttl(self.key.clone(), Bytes::new(), TTL).await {
            tracing::warn!(%error, ticket = %escape(&self.key), "cannot queue for a lock; other waiters may go first");
        }
    }

    /// Deletes all earlier tickets. A waiter that was only slow writes its own again, and so keeps its place.
    pub async fn evict_earlier(&self) {
        if let Err(error) = self.client.delete_range(self.earlier.clone(), |_| ()).await {
            tracing::debug!(%error, "the tickets of dead waiters were not deleted, and will expire");
        }
    }

    pub async fn leave(mut self) {
        if self.may_exist {
            delete(self.client.clone(), self.key.clone()).await;
            self.may_exist = false;
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        if self.may_exist
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(delete(self.client.clone(), self.key.clone()));
        }
    }
}

async fn delete(client: Client, key: Bytes) {
    if let Err(error) = client.with_deadline(GRACE).delete(key).await {
        tracing::debug!(%error, "a waiter's ticket was not deleted; the next waiter will evict it");
    }
}
