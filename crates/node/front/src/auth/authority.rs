//! Keeps a node's policy current, and identifies callers.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use drover_coordinator::Coordinator;
use drover_guards::Guard;
use drover_tls::Certificates;
use drover_types::{Error, PhysicalMs};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use super::caller::{CONFIRM_TIMEOUT, Caller};
use super::credentials::Credentials;
use super::denials::Denials;
use super::footprint::Footprint;
use super::operation::Operation;
use super::policy::{Policy, Principal, Proof, unproven};
use super::source::{self, Reading};
use super::usage::Usage;
use crate::Ingress;
use crate::metrics::{Metrics, gauge_value};

/// The time between polls of the catalog.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The time between polls while requests wait for one. It bounds the load that denied requests put on the catalog.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How many calls may wait for a poll with their bodies unread, and so outside the memory budget.
const MAX_UNREAD_CALLS: usize = 64;

/// A node's source of [`Caller`]s.
pub struct Authority {
    pub(super) policy: watch::Sender<Option<Policy>>,
    pub(super) denials: Denials,
    pub(super) usage: Mutex<Usage>,
    pub(super) unread_calls: Semaphore,
    /// The source of the cluster key. Unset without TLS.
    pub(super) certificates: OnceLock<Arc<Certificates>>,
    enforces: bool,
    /// Asks for an early poll. Unset while nothing polls.
    pub(super) wanted: OnceLock<Notify>,
}

impl Authority {
    /// Creates an authority. Unless it `enforces`, a caller without credentials may do everything. Until its node runs,
    /// it knows only nodes and `root`.
    pub fn new(enforces: bool) -> Arc<Self> {
        let (policy, denials, usage, wanted, certificates) = Default::default();
        let unread_calls = Semaphore::new(MAX_UNREAD_CALLS);
        Arc::new(Self { policy, denials, usage, unread_calls, certificates, enforces, wanted })
    }

    /// Whether every caller must authenticate.
    pub fn enforces(&self) -> bool {
        self.enforces
    }

    /// Audits each later denial.
    pub(crate) fn audit_in(&self, ingress: Weak<Ingress>) {
        self.denials.ingress.get_or_init(|| ingress);
    }

    /// Polls the catalog until `stop`.
    pub(crate) fn start(self: &Arc<Self>, coordinator: Arc<Coordinator>, metrics: &Metrics, stop: CancellationToken) {
        self.denials.count_in(metrics.auth.denials.clone());
        self.wanted.get_or_init(Notify::new);
        let authority = Arc::clone(self);
        let started = Instant::now();
        metrics.on_scrape(move |metrics| {
            authority.sample_expiry(metrics);
            let proven = authority.policy.borrow().as_ref().map(|policy| policy.proof.at);
            if let Some(proven) = proven.or(authority.enforces.then_some(started)) {
                metrics.auth.policy_age_seconds.set(gauge_value(proven.elapsed().as_secs()));
            }
        });
        let polling = Arc::clone(self).follow(move |known| source::poll(Arc::clone(&coordinator), known));
        tokio::spawn(stop.run_until_cancelled_owned(polling));
    }

    /// Identifies and verifies the caller: by its bearer token if it sent one, and otherwise by its certificate.
    ///
    /// # Errors
    /// `UNAUTHENTICATED`, or `UNAVAILABLE` without a current policy. A node that does not enforce admits a caller that
    /// presents no credentials.
    pub async fn identify(self: &Arc<Self>, credentials: Credentials<'_>) -> Result<Caller, Error> {
        let remote = credentials.remote;
        if !self.enforces && !credentials.are_presented() {
            return Ok(Caller::anonymous());
        }
        let principal = credentials.required(self.enforces).inspect_err(|error| self.denials.record(error, remote))?;
        if !self.enforces && principal.is_built_in() {
            return Ok(Caller::new(principal, None, remote));
        }
        self.verify(principal, remote).await
    }

    /// Checks that the policy knows `principal`.
    pub(super) async fn verify(
        self: &Arc<Self>,
        principal: Principal,
        remote: Option<SocketAddr>,
    ) -> Result<Caller, Error> {
        let caller = Caller::new(principal, Some(Arc::clone(self)), remote);
        caller.authorize_unread(Footprint::Nothing).await?;
        caller.hold_token();
        Ok(caller)
    }

    /// Checks that the caller may run `operation`, by the last known policy if there is no current one.
    pub(crate) async fn require_last_known(
        self: &Arc<Self>,
        credentials: Credentials<'_>,
        operation: Operation,
    ) -> Result<(), Error> {
        let allows = |user: &Principal| {
            let policy = self.policy.borrow();
            policy.as_ref().is_some_and(|policy| policy.allows(user, Footprint::Operation(operation), Instant::now()))
        };
        if let Some(user) = credentials.required(self.enforces).ok().filter(allows) {
            self.note_use(&user);
            return Ok(());
        }
        self.identify(credentials).await?.authorize_operation(operation).await
    }

    /// Estimates cluster time from the last poll, however old that is. Waits for the first.
    pub(crate) async fn cluster_time(&self) -> Result<PhysicalMs, Error> {
        if self.policy.borrow().is_none() {
            let _waiting = self.unread_calls.try_acquire().map_err(|_| unproven())?;
            Box::pin(self.refresh(Instant::now() + CONFIRM_TIMEOUT)).await;
        }
        self.policy.borrow().as_ref().map(|policy| policy.cluster_time(Instant::now())).ok_or_else(unproven)
    }

    /// Waits for a policy that includes every change made before this call. Returns false at `deadline`, or at once if
    /// the catalog has long been unreachable.
    pub(super) async fn refresh(&self, deadline: Instant) -> bool {
        let since = Instant::now();
        let mut policy = self.policy.subscribe();
        let is_stale = policy.borrow().as_ref().is_some_and(|policy| policy.is_stale(since));
        let Some(wanted) = self.wanted.get().filter(|_| !is_stale) else { return false };
        wanted.notify_one();
        let proven = policy.wait_for(|policy| policy.as_ref().is_some_and(|policy| policy.proof.at > since));
        timeout_at(deadline, proven).await.is_ok_and(|proven| proven.is_ok())
    }

    /// Calls `poll` with the known revision, for ever. A node that does not enforce starts when it first needs a policy.
    pub(super) async fn follow<F>(self: Arc<Self>, poll: impl Fn(Option<u64>) -> F)
    where
        F: Future<Output = Result<Reading, Error>>,
    {
        let Some(wanted) = self.wanted.get() else { return };
        if !self.enforces {
            wanted.notified().await;
        }
        let mut was_stale = false;
        loop {
            let at = Instant::now();
            let known = self.policy.borrow().as_ref().map(|policy| policy.access.revision);
            let polled = poll(known).await.map(|reading| self.install(reading, at));
            let is_stale = self.policy.borrow().as_ref().is_some_and(|policy| policy.is_stale(Instant::now()));
            match (&polled, was_stale, is_stale) {
                (Err(error), false, true) => {
                    tracing::warn!(%error, "cannot read the users; serving only root and nodes")
                }
                (_, true, false) => tracing::info!("serving all users again"),
                _ => {}
            }
            was_stale = is_stale;
            self.review_usage();
            // After a failure, requests may still be waiting.
            let interval = if polled.is_ok() { POLL_INTERVAL } else { POLL_INTERVAL / 10 };
            let _ = timeout_at(at + interval, wanted.notified()).await;
            sleep_until(at + MIN_POLL_INTERVAL).await;
        }
    }

    fn install(&self, reading: Reading, at: Instant) {
        let proof = Proof { at, cluster_time: reading.cluster_time };
        match reading.access {
            Some((mut access, keyspaces)) => {
                if !drover_guards::on(Guard::RevokedKeyForgotten) {
                    access.tokens.extend(self.policy.borrow().iter().flat_map(|old| old.access.tokens.clone()));
                }
                self.policy.send_replace(Some(Policy::new(access, keyspaces, proof)));
            }
            None => self.policy.send_modify(|policy| policy.iter_mut().for_each(|policy| policy.proof = proof)),
        }
    }
}
