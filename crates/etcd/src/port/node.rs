//! The running node behind the port, and whether it can serve.

use std::sync::Arc;
use std::time::Duration;

use bytes::Buf;
use drover_config::Config;
use drover_front::ServedKeyspace;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::store::Stores;
use crate::{Cluster, Error, Result};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long probes must keep failing before there is no leader. An election must not make Kubernetes list again.
const LEADERLESS_AFTER: Duration = Duration::from_secs(3);
/// How long the keyspace must be refused before the operator is warned. A new cluster has no version at first.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// What calls need of a node that has joined its cluster.
pub(crate) struct Node {
    pub stores: Stores,
    pub cluster: Box<dyn Cluster>,
    /// Whether every caller must authenticate.
    pub enforces: bool,
    configured_step: Option<u64>,
    last_probe: Mutex<Result<()>>,
    leaderless: watch::Sender<bool>,
}

impl Node {
    pub fn new(config: &Config, keyspace: ServedKeyspace, cluster: Box<dyn Cluster>) -> Self {
        Self {
            stores: Stores::new(keyspace, config.cluster.id.0.as_slice().get_u64(), config.node.id.0),
            cluster,
            enforces: config.enforces_authentication(),
            configured_step: config.etcd.timestamp_step,
            last_probe: Mutex::new(Err(Error::NO_LEADER)),
            leaderless: watch::Sender::new(false),
        }
    }

    /// Runs the background tasks. Never returns.
    pub async fn run(self: Arc<Self>) {
        tokio::join!(self.stores.maintain(), self.keep_probing(), self.log_start());
    }

    /// Why the node could not serve a read at its last probe. Health checks need no credentials, so they cause no work.
    pub fn health(&self) -> Result<()> {
        self.last_probe.lock().clone()
    }

    /// Whether group 1 has been unreachable for longer than an election takes.
    pub fn is_leaderless(&self) -> bool {
        *self.leaderless.borrow()
    }

    /// Completes when [`Node::is_leaderless`] holds.
    pub async fn leader_lost(&self) {
        // The sender outlives this call.
        let _ = self.leaderless.subscribe().wait_for(|leaderless| *leaderless).await;
    }

    /// Tells the operator what keeps the port from serving, and then which step is in force.
    async fn log_start(&self) {
        let mut warn_at = Some(Instant::now() + WARN_AFTER);
        let step = loop {
            match self.stores.current(Some(PROBE_TIMEOUT)).await {
                Ok(store) => break store.revisions.step,
                Err(error)
                    if error.code == Code::FailedPrecondition && warn_at.is_some_and(|at| at <= Instant::now()) =>
                {
                    tracing::warn!(%error, "the etcd port refuses all requests");
                    warn_at = None;
                }
                Err(_) => {}
            }
            sleep(PROBE_INTERVAL).await;
        };
        let max_timestamps_per_second = 1_000 * (u64::from(u16::MAX) + 1) / step;
        tracing::info!(step, max_timestamps_per_second, "serving etcd's API");
        if self.configured_step.is_some_and(|configured| configured != step) {
            tracing::warn!(step, "etcd.timestamp_step has no effect, because the cluster already has another step");
        }
    }

    async fn keep_probing(&self) {
        let mut unreachable_since = None;
        loop {
            let probed = self.probe().await;
            let is_unreachable = probed == Err(Error::NO_LEADER) || probed == Err(Error::TIMED_OUT);
            unreachable_since = is_unreachable.then(|| unreachable_since.unwrap_or_else(Instant::now));
            let is_leaderless = unreachable_since.is_some_and(|since| since.elapsed() >= LEADERLESS_AFTER);
            self.leaderless.send_if_modified(|known| std::mem::replace(known, is_leaderless) != is_leaderless);
            let pause = if probed.is_ok() { PROBE_INTERVAL } else { RETRY_INTERVAL };
            *self.last_probe.lock() = probed;
            sleep(pause).await;
        }
    }

    async fn probe(&self) -> Result<()> {
        let store = self.stores.current(Some(PROBE_TIMEOUT)).await?;
        store.attachment.background().newest_timestamp(Some(PROBE_TIMEOUT)).await?;
        Ok(())
    }
}
