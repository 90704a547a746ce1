//! One call that acquires a lock: it waits for a vacancy, and creates the lock's key.

use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, Interval, Reason, Timestamp};
use tokio::time::{Instant, sleep, timeout};

use super::claim::Claim;
use super::lease::{Lease, uptime};
use super::turn::{YIELD, must_yield};
use super::{Holder, LockGuard, LockOptions, RETRY_DELAY, between};
use crate::retry::is_temporary;
use crate::{Client, Watch, WatchQuery};

/// The shortest wait for an expiry. Cluster time can stand still after a failover.
const EXPIRY_POLL: Duration = Duration::from_millis(50);
/// The longest wait between two reads. Cluster time can jump past an expiry.
const MAX_POLL: Duration = Duration::from_secs(20);
/// Waiters spread their attempts over this time, so that the fastest does not always win.
const MAX_JITTER: Duration = Duration::from_millis(25);

pub(super) struct Waiter {
    client: Client,
    name: Bytes,
    options: LockOptions,
    began: Instant,
    has_waited: bool,
}

impl Waiter {
    pub fn new(client: Client, name: Bytes, options: LockOptions) -> Self {
        Self { client, name, options, began: Instant::now(), has_waited: false }
    }

    pub async fn acquire(mut self) -> Result<Option<LockGuard>, Error> {
        loop {
            // When the wait runs out, a last round tells a held lock from an unreachable cluster.
            let left = self.left();
            match self.round(left).await {
                Ok(None) if !left.is_zero() => {}
                Err(error) if is_temporary(&error) && self.outlasts_outages() => {
                    tracing::debug!(%error, "a lock was not acquired; retrying");
                    sleep(RETRY_DELAY).await;
                }
                done => return done,
            }
        }
    }

    /// A wait with a limit begins only once it has reached the cluster.
    fn outlasts_outages(&self) -> bool {
        self.options.wait == Duration::MAX || (self.has_waited && !self.left().is_zero())
    }

    fn left(&self) -> Duration {
        self.options.wait.saturating_sub(self.began.elapsed())
    }

    /// Reads the lock, then takes it or waits for it to change.
    async fn round(&mut self, left: Duration) -> Result<Option<LockGuard>, Error> {
        let (version, now) = self.client.read_lock(&self.name).await?;
        let Some(version) = version else {
            if !self.has_waited && must_yield(&self.client, &self.name, now).await? {
                sleep(YIELD).await;
            }
            return self.attempt().await.inspect(|_| self.has_waited = true);
        };
        Holder::of(&self.name, &version)?;
        if !left.is_zero() {
            self.has_waited = true;
            let expiry = version.expire_at.map_or(MAX_POLL, |at| between(now, at).clamp(EXPIRY_POLL, MAX_POLL));
            wait_for_write(&self.client, &self.name, now, expiry.min(self.left())).await?;
            sleep(MAX_JITTER.mul_f64(rand::random()).min(self.left())).await;
        }
        Ok(None)
    }

    /// The task outlives a cancelled caller, and then drops its guard, which releases the lock.
    async fn attempt(&self) -> Result<Option<LockGuard>, Error> {
        let stopped = |why| Error::unknown(Reason::Internal, format!("{why}; the lock may be blocked for one TTL"));
        tokio::spawn(claim(self.client.clone(), self.name.clone(), self.options.clone())).await.map_err(stopped)?
    }
}

/// Waits up to `limit` for a write to the key above `after`.
async fn wait_for_write(client: &Client, key: &Bytes, after: Timestamp, limit: Duration) -> Result<(), Error> {
    let mut watch = Watch::new(client.clone(), WatchQuery::new(Interval::point(key.clone())).after(after));
    match timeout(limit, watch.next()).await {
        Ok(Err(error)) if error.reason != Reason::SnapshotTooOld => Err(error),
        _ => Ok(()),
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
