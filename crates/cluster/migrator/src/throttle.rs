//! Throttles writes to a moving range for as long as its driver requests it.

use std::time::{Duration, Instant};

use drover_catalog::job::SplitJob;
use drover_coordinator::{Repeat, op};
use drover_types::{GroupId, JobEpoch, JobId};
use tokio::sync::watch;

use crate::cluster::Cluster;

/// How long the source leader keeps throttling without a renewal.
const LEASE_MS: u32 = 3_000;
/// Interval between lease renewals.
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for one throttle request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// A write rate limit for a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct WriteLimit {
    source: GroupId,
    epoch: JobEpoch,
    /// Zero means unlimited.
    bytes_per_second: u64,
}

/// The write limit that a job's driver currently requests.
#[derive(Debug, Clone, Default)]
pub(crate) struct Throttle(watch::Sender<Option<WriteLimit>>);

impl Throttle {
    /// Sets the write limit, in bytes per second. `None` removes it.
    pub(crate) fn set(&self, job: &SplitJob, limit: Option<u64>) {
        let wanted =
            limit.map(|bytes_per_second| WriteLimit { source: job.source, epoch: job.epoch, bytes_per_second });
        self.0.send_if_modified(|known| std::mem::replace(known, wanted) != wanted);
    }

    /// Sends the limit to the source leader whenever it changes, and renews it before its lease expires. Drop this
    /// future with the driver; the lease then expires by itself.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    pub(crate) async fn hold(&self, cluster: &Cluster, job: JobId) {
        let mut wanted = self.0.subscribe();
        let mut held = None;
        loop {
            let current = *wanted.borrow_and_update();
            let lifted = held.filter(|_| current.is_none()).map(|held| WriteLimit { bytes_per_second: 0, ..held });
            if let Some(WriteLimit { source, epoch, bytes_per_second }) = current.or(lifted) {
                let op = op::group::slow_writers(job, epoch, bytes_per_second, LEASE_MS);
                if let Err(error) = cluster.call(source, op, Repeat::Read, Instant::now() + REQUEST_TIMEOUT).await {
                    // Either the next renewal succeeds or the lease expires.
                    tracing::debug!(%job, %error, "failed to send the write limit to the source leader");
                }
            }
            held = current;
            tokio::select! {
                changed = wanted.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(RENEW_INTERVAL), if held.is_some() => {}
            }
        }
    }
}
