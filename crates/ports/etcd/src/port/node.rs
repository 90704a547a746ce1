//! The running node behind the port, and whether it can serve.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};
use std::time::Duration;

use drover_config::{Config, EtcdVersion};
use drover_front::ServedKeyspace;
use drover_front::metrics::Metrics;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tonic::Code;

use crate::store::Stores;
use crate::{Cluster, Error, Result};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long probes must keep failing before the node reports `no leader`. It outlasts an ordinary election, because
/// that error ends Kubernetes' watches and makes it list everything again.
const LEADERLESS_AFTER: Duration = Duration::from_secs(3);
/// The time between polls of the members.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(5);
/// How long the port may be unable to serve its keyspace before it logs a warning. A short failure is normal, as
/// during an election.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// What calls need of a node that has joined its cluster.
pub(crate) struct Node {
    pub keyspace: String,
    pub stores: Stores,
    pub cluster: Box<dyn Cluster>,
    /// Whether every caller must authenticate.
    pub enforces: bool,
    pub version: EtcdVersion,
    configured_step: Option<u64>,
    last_probe: Mutex<Result<()>>,
    leaderless: watch::Sender<bool>,
    last_revision: AtomicI64,
    last_size_bytes: AtomicU64,
}

impl Node {
    pub fn new(config: &Config, keyspace: ServedKeyspace, cluster: Box<dyn Cluster>) -> Self {
        Self {
            keyspace: config.etcd_keyspace().to_owned(),
            stores: Stores::new(config, keyspace),
            cluster,
            enforces: config.enforces_authentication(),
            version: config.etcd.version,
            configured_step: config.etcd.timestamp_step,
            last_probe: Mutex::new(Err(Error::NO_LEADER)),
            leaderless: watch::Sender::new(false),
            last_revision: 0.into(),
            last_size_bytes: 0.into(),
        }
    }

    /// Runs the background tasks. Never returns.
    pub async fn run(self: Arc<Self>, metrics: Arc<Metrics>) {
        tokio::join!(
            self.stores.maintain(&metrics),
            self.keep_probing(),
            self.keep_polling_members(),
            self.log_start()
        );
    }

    /// The result of the last background probe. Health checks return this cached result, so that unauthenticated
    /// callers cannot create load.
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

    /// The current revision. Fails with `no leader` as soon as the node is known to have none.
    pub async fn confirm_revision(&self, deadline: std::time::Instant) -> Result<i64> {
        tokio::select! {
            biased;
            () = self.leader_lost() => Err(Error::NO_LEADER),
            revision = self.probe(deadline.into()) => revision,
        }
    }

    /// The newest revision that group 1 has confirmed to this process, or zero.
    pub fn last_revision(&self) -> i64 {
        self.last_revision.load(Relaxed)
    }

    /// Updates [`Node::last_size_bytes`], and returns whether that succeeded.
    pub async fn measure(&self, deadline: std::time::Instant) -> bool {
        let Some(store) = self.stores.cached() else { return false };
        let size = self.cluster.size(store.attachment.id(), deadline).await;
        size.inspect(|bytes| self.last_size_bytes.store(*bytes, Relaxed)).is_some()
    }

    /// The last measured size of the keyspace, or zero.
    pub fn last_size_bytes(&self) -> u64 {
        self.last_size_bytes.load(Relaxed)
    }

    /// Logs why the port cannot serve, if that lasts. Once it can, logs the timestamp step between revisions.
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
            let probed = self.probe(Instant::now() + PROBE_TIMEOUT).await.map(drop);
            let is_unreachable = probed == Err(Error::NO_LEADER);
            unreachable_since = is_unreachable.then(|| unreachable_since.unwrap_or_else(Instant::now));
            let is_leaderless = unreachable_since.is_some_and(|since| since.elapsed() >= LEADERLESS_AFTER);
            self.leaderless.send_if_modified(|known| std::mem::replace(known, is_leaderless) != is_leaderless);
            let pause = if probed.is_ok() { PROBE_INTERVAL } else { RETRY_INTERVAL };
            *self.last_probe.lock() = probed;
            sleep(pause).await;
        }
    }

    async fn keep_polling_members(&self) {
        loop {
            sleep(MEMBERS_INTERVAL).await;
            // Refresh the cached list. A member that is down can be listed only if it was seen while it was up.
            self.cluster.members().await;
        }
    }

    async fn probe(&self, deadline: Instant) -> Result<i64> {
        let timeout = || Some(deadline.saturating_duration_since(Instant::now()));
        let reword = |error| if error == Error::TIMED_OUT { Error::NO_LEADER } else { error };
        let store = self.stores.current(timeout()).await.map_err(reword)?;
        let newest = store.attachment.background().latest_timestamp(timeout()).await;
        let revision = store.revisions.revision(newest.map_err(Error::from).map_err(reword)?);
        store.origin.observe(store.revisions.timestamp(revision));
        self.last_revision.fetch_max(revision, Relaxed);
        Ok(revision)
    }
}
