//! One call that acquires a lock: it queues, waits for its turn, and creates the lock's key.

use std::time::Duration;

use bytes::Bytes;
use drover_hlc::Timestamp;
use drover_keys::Interval;
use drover_kv::{Error, Reason};
use tokio::time::{Instant, sleep, timeout};

use super::claim::Claim;
use super::lease::{Lease, uptime};
use super::ticket::{GRACE, REFRESH, Ticket};
use super::{Holder, LockGuard, LockOptions, RETRY_DELAY, between};
use crate::retry::is_temporary;
use crate::{Client, Watch, WatchQuery};

/// The shortest wait for an expiry. Cluster time can stand still after a failover.
const EXPIRY_POLL: Duration = Duration::from_millis(50);

pub(super) struct Waiter {
    client: Client,
    name: Bytes,
    options: LockOptions,
    began: Instant,
    /// Set by the first read, whose timestamp is the place in the queue.
    ticket: Option<Ticket>,
    has_waited: bool,
}

impl Waiter {
    pub fn new(client: Client, name: Bytes, options: LockOptions) -> Self {
        Self { client, name, options, began: Instant::now(), ticket: None, has_waited: false }
    }

    pub async fn acquire(mut self) -> Result<Option<LockGuard>, Error> {
        let result = loop {
            // When the wait runs out, a last round tells a held lock from an unreachable cluster.
            let left = self.left();
            match self.round(left).await {
                Ok(None) if !left.is_zero() => {}
                Err(error) if self.has_waited && is_temporary(&error) && !self.left().is_zero() => {
                    tracing::debug!(%error, "a lock was not acquired; retrying");
                    sleep(RETRY_DELAY).await;
                }
                done => break done,
            }
        };
        if let Some(ticket) = self.ticket {
            ticket.leave().await;
        }
        result
    }

    fn left(&self) -> Duration {
        self.options.wait.saturating_sub(self.began.elapsed())
    }

    /// Reads the lock and its queue, then takes the lock or waits for it to change.
    async fn round(&mut self, left: Duration) -> Result<Option<LockGuard>, Error> {
        let (version, now) = self.client.read_lock(&self.name).await?;
        let is_held = version.as_ref().map(|version| Holder::of(&self.name, version)).transpose()?.is_some();
        if is_held && left.is_zero() {
            return Ok(None);
        }
        self.has_waited |= is_held;
        let ticket = self.ticket.get_or_insert_with(|| Ticket::new(self.client.clone(), &self.name, now));
        let position = ticket.position(now).await?;
        if !is_held && position.is_first {
            return self.attempt().await;
        }
        self.has_waited = true;
        if position.needs_write && !left.is_zero() {
            ticket.write().await;
        }
        if let Some(version) = version {
            let expiry = version.expire_at.map_or(REFRESH, |at| between(now, at).clamp(EXPIRY_POLL, REFRESH));
            changes(&self.client, &self.name, now, expiry.min(self.left())).await?;
            return Ok(None);
        }
        // This may outlast the caller's wait, so that a dead waiter never makes a vacant lock look busy.
        if changes(&self.client, &self.name, now, GRACE).await? {
            return Ok(None);
        }
        ticket.evict_earlier().await;
        self.attempt().await
    }

    /// The task outlives a cancelled caller, and then drops its guard, which releases the lock.
    async fn attempt(&self) -> Result<Option<LockGuard>, Error> {
        let stopped = |why| Error::unknown(Reason::Internal, format!("{why}; the lock may be blocked for one TTL"));
        tokio::spawn(claim(self.client.clone(), self.name.clone(), self.options.clone())).await.map_err(stopped)?
    }
}

/// Waits up to `limit` for a write to the key above `after`, and returns whether there may have been one.
async fn changes(client: &Client, key: &Bytes, after: Timestamp, limit: Duration) -> Result<bool, Error> {
    let mut watch = Watch::new(client.clone(), WatchQuery::new(Interval::point(key.clone())).after(after));
    match timeout(limit, watch.next()).await {
        Ok(Err(error)) if error.reason != Reason::SnapshotTooOld => Err(error),
        ended => Ok(ended.is_ok()),
    }
}

async fn claim(client: Client, name: Bytes, options: LockOptions) -> Result<Option<LockGuard>, Error> {
    let mut lease = Lease::new(options.ttl, uptime());
    let Some(claim) = Claim::create(client, name, &options).await? else { return Ok(None) };
    if lease.until_renewal(uptime()).is_zero() {
        // The write was slow. The caller has not relied on its lease yet, so a new one can replace it.
        lease = Lease::new(options.ttl, uptime());
        if !claim.renew().await? {
            return Ok(None);
        }
    }
    Ok(Some(LockGuard::keep(claim, lease)))
}
