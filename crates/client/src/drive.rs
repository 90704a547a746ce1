//! The retry loop for one call: pick a node, send an attempt, update the topology, and decide whether to retry.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use bytes::Bytes;
use drover_txn::CommitAttempts;
use drover_types::{Certainty, Detail, Error, Idempotency, NodeId, PhysicalMs, Reason, Timestamp};
use drover_wire::proto::v1::SessionAnswer;
use drover_wire::proto::v1::session_answer::Answer;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::status_bytes_to_error;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use crate::connection::Epoch;
use crate::diagnosis::{MajorityReport, is_unavailable};
use crate::failover::{Successor, Tag};
use crate::node::{Caller, LARGE_CALL_BYTES, Node};
use crate::request::{millis, set_attempt, set_timeout, snapshot_of};
use crate::retry::final_error;
use crate::session::NoResponse;
use crate::topology::Topology;
use crate::{Class, ClientBuilder, Decision, History, IdempotencyKeys, decide};

/// The server's timeout is shorter than the caller's so that its response, possibly a definite timeout, still arrives.
/// The margin is a sixteenth of the remaining time, capped at this value.
const RESPONSE_MARGIN: Duration = Duration::from_millis(50);

/// How long to wait for a response before hedging, and for a connection before switching to another node.
const HEDGE_DELAY: Duration = Duration::from_secs(2);

/// Maximum number of concurrently hedged calls. The cap keeps hedging from overloading a cluster that is already slow.
const MAX_HEDGED_CALLS: usize = 16;

/// Maximum encoded size of a call. Leaves space for the calls that precede it in the same message.
const MAX_CALL_BYTES: usize = drover_wire::MAX_MESSAGE_BYTES - (1 << 20);

/// State shared by all clones of a client, for one cluster.
#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) settings: ClientBuilder,
    pub(crate) topology: ArcSwap<Topology>,
    /// The cluster that this client is pinned to.
    pub(crate) caller: Caller,
    /// Wakes the topology refresh task.
    pub(crate) refresh: Arc<Notify>,
    /// Set once another cluster has replaced this one.
    pub(crate) successor: OnceLock<Successor>,
    pub(crate) tag: Tag,
    /// This cluster's time when the client followed it from another.
    pub(crate) followed_at: OnceLock<Timestamp>,
    /// The keyspaces that were opened, by name.
    pub(crate) keyspace_ids: Mutex<HashMap<String, u32>>,
    in_flight: Semaphore,
    hedge_permits: Semaphore,
    began: Instant,
    /// Cluster time at client creation, in Unix milliseconds, estimated from the highest timestamp in a response. Zero
    /// until the client has seen a timestamp.
    cluster_origin_ms: AtomicU64,
}

/// The result of an attempt and its hedges.
struct AttemptResult {
    /// The node that produced `result`.
    node: Arc<Node>,
    result: Result<Answer, Error>,
    /// Number of additional attempts sent.
    hedges: u32,
    /// Whether any of the other attempts has an unknown outcome.
    unknown: bool,
}

impl Drop for Inner {
    fn drop(&mut self) {
        // Wake the refresh task so that it notices the client is gone and exits.
        self.refresh.notify_one();
    }
}

/// A call and the context needed to route and retry it.
pub(crate) struct PendingCall {
    pub(crate) call: Call,
    /// The routing key, which selects the node.
    pub(crate) key: Bytes,
    pub(crate) class: Class,
    /// Whether the idempotency key came from the caller.
    pub(crate) foreign_key: bool,
    /// For a commit, the attempts made by earlier commit calls of the same transaction.
    pub(crate) sent: Option<Arc<CommitAttempts>>,
}

impl PendingCall {
    pub(crate) fn read(call: Call, key: Bytes) -> Self {
        Self { call, key, class: Class::Read, foreign_key: false, sent: None }
    }
}

impl Inner {
    pub(crate) fn new(settings: ClientBuilder, topology: Topology, caller: Caller) -> Self {
        let in_flight = Semaphore::new(settings.max_in_flight);
        let tag = caller.history_id().and_then(|id| id.0.first_chunk().copied()).unwrap_or_else(rand::random);
        let topology = ArcSwap::from_pointee(topology);
        let refresh = Arc::new(Notify::new());
        let hedge_permits = Semaphore::new(MAX_HEDGED_CALLS);
        let began = Instant::now();
        let cluster_origin_ms = AtomicU64::new(0);
        Self {
            settings,
            topology,
            caller,
            refresh,
            successor: OnceLock::new(),
            tag,
            followed_at: OnceLock::new(),
            keyspace_ids: Mutex::default(),
            in_flight,
            hedge_permits,
            began,
            cluster_origin_ms,
        }
    }

    /// Picks the node for `key`, if possible another than `failed`.
    pub(crate) fn pick(&self, key: &[u8], failed: Option<&Arc<Node>>) -> Result<Arc<Node>, Error> {
        self.picked(self.topology.load().pick(key, failed))
    }

    /// Like [`Inner::pick`], for work that any node does as well as a leader.
    pub(crate) fn pick_in_turn(&self, failed: Option<&Arc<Node>>) -> Result<Arc<Node>, Error> {
        self.picked(self.topology.load().pick_preferring(None, failed))
    }

    fn picked(&self, node: Option<Arc<Node>>) -> Result<Arc<Node>, Error> {
        self.check_current()?;
        node.ok_or_else(|| Error::definite(Reason::Unavailable, "no node is known; nothing was sent or changed"))
    }

    /// Whether the client generates idempotency keys for its writes.
    pub(crate) fn uses_idempotency_keys(&self) -> bool {
        self.settings.retry.retries() && self.settings.idempotency == IdempotencyKeys::On
    }

    /// Generates an idempotency key for a write that must complete within `deadline`.
    pub(crate) fn new_idempotency(&self, deadline: Duration) -> Idempotency {
        let key = self.new_id();
        let window_ms = millis(deadline.saturating_add(self.settings.settle_window));
        // Prefer cluster time, which the servers check `not_after` against. A slow clock would get every write refused,
        // and a fast one would make the servers keep the record too long.
        let now_ms = match self.cluster_origin_ms.load(Ordering::Relaxed) {
            0 => SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64),
            origin_ms => origin_ms.saturating_add(millis(self.began.elapsed())),
        };
        let not_after = PhysicalMs::default().saturating_add_ms(now_ms).saturating_add_ms(window_ms);
        Idempotency { key: Bytes::copy_from_slice(&key), not_after: Timestamp::new(not_after, 0) }
    }

    /// Whether any response has told the cluster time.
    pub(crate) fn knows_cluster_time(&self) -> bool {
        self.cluster_origin_ms.load(Ordering::Relaxed) != 0
    }

    /// Records a timestamp issued for a request that just completed. It is a lower bound on the cluster time.
    pub(crate) fn observe_timestamp(&self, timestamp: Timestamp) {
        // Ignore changes of up to a second. Precision is not needed, and an atomic write per response is costly.
        if self.origin_ms_from(timestamp) > self.cluster_origin_ms.load(Ordering::Relaxed) + 1_000 {
            self.set_cluster_time(timestamp);
        }
    }

    /// Like [`Self::observe_timestamp`], with millisecond precision.
    pub(crate) fn set_cluster_time(&self, timestamp: Timestamp) {
        self.cluster_origin_ms.fetch_max(self.origin_ms_from(timestamp), Ordering::Relaxed);
    }

    fn origin_ms_from(&self, now: Timestamp) -> u64 {
        now.physical().unix_ms().saturating_sub(millis(self.began.elapsed()))
    }

    /// Sends the call and retries until it succeeds, fails permanently or reaches `deadline`.
    pub(crate) fn drive(&self, pending: PendingCall, deadline: Instant) -> BoxFuture<'_, Result<Answer, Error>> {
        async move {
            let PendingCall { mut call, key, class, foreign_key, sent } = pending;
            let earlier = sent.as_ref().map_or(0, |sent| sent.count());
            let unknown = sent.as_ref().is_some_and(|sent| sent.may_be_committed());
            let not_sent = |error: Error| final_error(error, unknown);
            let bytes = call.encoded_len();
            if bytes > MAX_CALL_BYTES {
                let message =
                    format!("the call is {bytes} bytes, the limit is {MAX_CALL_BYTES}; nothing was sent or changed");
                return Err(not_sent(Error::definite(Reason::BatchTooLarge, message)));
            }
            self.check_snapshot(snapshot_of(&mut call)).map_err(not_sent)?;
            let _permit = self.admit(deadline).await.map_err(not_sent)?;
            let mut history = History { foreign_key, unknown, ..History::default() };
            let mut failed: Option<Arc<Node>> = None;
            let mut majority = MajorityReport::default();
            let mut full_disks = 0;
            loop {
                let node = self.pick(&key, failed.as_ref());
                let node = node.map_err(|error| final_error(error, history.unknown && class != Class::Read))?;
                let epoch = node.epoch();
                set_timeout(&mut call, server_timeout_ms(deadline.saturating_duration_since(Instant::now())));
                if let Some(sent) = &sent {
                    let attempt = earlier + history.attempts + 1;
                    set_attempt(&mut call, attempt);
                    sent.record(attempt);
                }
                // Commits are never hedged, because a later attempt supersedes the earlier one.
                let may_be_hedged = class != Class::BlindWrite
                    && sent.is_none()
                    // A large call may be slow only because it takes long to transmit.
                    && bytes <= LARGE_CALL_BYTES;
                let max_hedges = self.settings.retry.max_attempts;
                let max_hedges = max_hedges.map_or(u32::MAX, |max| max.saturating_sub(history.attempts + 1));
                let AttemptResult { node, result, hedges, unknown } = match may_be_hedged {
                    true => self.hedged(node, &call, &key, class, max_hedges, deadline).await,
                    false => AttemptResult {
                        result: self.attempt(&node, call.clone(), &key, class, deadline).await,
                        node,
                        hedges: 0,
                        unknown: false,
                    },
                };
                let error = match result {
                    Ok(answer) => return Ok(answer),
                    Err(error) => error,
                };
                history.attempts += 1 + hedges;
                history.unknown |= unknown;
                majority.observe(&error);
                full_disks += usize::from(error.reason == Reason::DiskFull);
                if hedges < max_hedges && self.can_avoid(&error, &node, epoch, full_disks, deadline).await {
                    failed = Some(node);
                    continue;
                }
                history.fresh_target = self.is_fresh(&error, &node, history.attempts);
                let remaining = deadline.saturating_duration_since(Instant::now());
                let was_unknown = error.is_unknown();
                let hinted = error.leader_hint.is_some_and(|leader| Some(leader) != node.id());
                match decide(&self.settings.retry, class, history, error, remaining, rand::random()) {
                    Decision::Retry { after } => {
                        if !after.is_zero() {
                            tokio::time::sleep(after).await;
                        }
                    }
                    Decision::Fail(error) => return Err(majority.explain(error)),
                }
                history.unknown |= was_unknown;
                // A node that hints at another leader is healthy. Follow the hint, but do not exclude the node.
                failed = (!hinted).then_some(node);
            }
        }
        .boxed()
    }

    /// Whether a newer token or another node may avoid a refusal that waiting would not.
    async fn can_avoid(
        &self,
        error: &Error,
        node: &Arc<Node>,
        sent: Epoch,
        full_disks: usize,
        deadline: Instant,
    ) -> bool {
        let has_alternative = match error.reason {
            _ if error.is_unknown() => false,
            // A quota holds on every node.
            Reason::DiskFull if !error.is(Detail::OverQuota) => {
                node.back_off();
                let nodes = self.topology.load().nodes().len();
                full_disks < nodes || (full_disks == nodes && node.redial(sent, deadline).await)
            }
            _ => self.caller.has_newer_token(error, sent),
        };
        has_alternative && Instant::now() + RESPONSE_MARGIN < deadline
    }

    /// Picks the node for a hedge. That is `slow` itself if its address now leads to another node than in `sent`.
    async fn hedge_target(&self, slow: &Arc<Node>, sent: Epoch, key: &[u8], deadline: Instant) -> Option<Arc<Node>> {
        let other = self.topology.load().pick(key, Some(slow)).filter(|other| !Arc::ptr_eq(other, slow));
        if other.is_some() && slow.epoch().redials == sent.redials {
            // The advertised addresses may be unreachable from here.
            slow.start_redial(sent);
            return other;
        }
        slow.redial(sent, deadline).await.then(|| Arc::clone(slow))
    }

    /// Waits for an in-flight permit. Fails if no time is left, since a call sent too late can only end unknown.
    async fn admit(&self, deadline: Instant) -> Result<tokio::sync::SemaphorePermit<'_>, Error> {
        if Instant::now() >= deadline {
            let message = "the deadline passed before the call was sent; nothing was sent or changed; use a longer one";
            return Err(Error::definite(Reason::Timeout, message));
        }
        let permit = match self.in_flight.try_acquire() {
            Ok(permit) => Some(permit),
            Err(_) => tokio::time::timeout_at(deadline, self.in_flight.acquire()).await.ok().and_then(Result::ok),
        };
        permit.filter(|_| Instant::now() < deadline).ok_or_else(|| {
            let message = format!(
                "the deadline passed while the call was queued (max_in_flight is {}); nothing was sent or \
                 changed; use a longer deadline, reduce concurrency or raise max_in_flight",
                self.settings.max_in_flight
            );
            Error::definite(Reason::Timeout, message)
        })
    }

    /// Sends an attempt and, if it is slow, a hedged request through another node (Dean and Barroso, *The Tail at
    /// Scale*, 2013). The first success wins. Without hedging, a partitioned leader would use up the whole deadline.
    /// Sends at most `max_hedges` extra attempts.
    async fn hedged(
        &self,
        node: Arc<Node>,
        call: &Call,
        key: &Bytes,
        class: Class,
        max_hedges: u32,
        deadline: Instant,
    ) -> AttemptResult {
        let first_node = Arc::clone(&node);
        let epoch = node.epoch();
        let mut first = Box::pin(self.attempt(&first_node, call.clone(), key, class, deadline));
        let began = Instant::now();
        let mut hedges = 0;
        let mut unknown = false;
        loop {
            if hedges >= max_hedges {
                return AttemptResult { result: first.await, node, hedges, unknown };
            }
            let hedge_ready = async {
                tokio::time::sleep(HEDGE_DELAY).await;
                (
                    self.hedge_permits.acquire().await,
                    Box::pin(self.hedge_target(&first_node, epoch, key, deadline)).await,
                )
            };
            let (_permit, other) = tokio::select! {
                biased;
                result = &mut first => return AttemptResult { node, result, hedges, unknown },
                ready = hedge_ready => ready,
            };
            let remaining = deadline.saturating_duration_since(Instant::now());
            // A hedge sent too close to the deadline can only end unknown.
            let Some(other) = other.filter(|_| remaining > HEDGE_DELAY / 4) else { continue };
            hedges += 1;
            let mut hedge_call = call.clone();
            set_timeout(&mut hedge_call, server_timeout_ms(remaining));
            let second = Box::pin(self.attempt(&other, hedge_call, key, class, deadline));
            match select(first, second).await {
                Either::Left((Err(error), second)) => {
                    // The hedge may be about to respond. If it does not, its outcome is unknown.
                    return match tokio::time::timeout(HEDGE_DELAY, second).await {
                        Ok(Ok(answer)) => {
                            AttemptResult { node: Arc::clone(&other), result: Ok(answer), hedges, unknown }
                        }
                        Ok(Err(second)) => {
                            AttemptResult { node, result: Err(error), hedges, unknown: unknown || second.is_unknown() }
                        }
                        Err(_) => AttemptResult { node, result: Err(error), hedges, unknown: true },
                    };
                }
                Either::Left((answer, _)) => return AttemptResult { node, result: answer, hedges, unknown },
                Either::Right((Ok(answer), _)) => {
                    // The node may be a leader that only this client cannot reach, so hints would keep pointing to it.
                    node.back_off_if_silent(began);
                    return AttemptResult { node: Arc::clone(&other), result: Ok(answer), hedges, unknown };
                }
                // Every node would return this error.
                Either::Right((Err(error), _)) if is_permanent(&error) => {
                    return AttemptResult { node: Arc::clone(&other), result: Err(error), hedges, unknown: true };
                }
                Either::Right((Err(error), unfinished)) => {
                    unknown |= error.is_unknown();
                    first = unfinished;
                }
            }
        }
    }

    async fn attempt(
        &self,
        node: &Arc<Node>,
        call: Call,
        key: &Bytes,
        class: Class,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        // Leave time to try another node.
        let connected_by = Instant::now() + HEDGE_DELAY.min(deadline.saturating_duration_since(Instant::now()) / 2);
        let epoch = node.epoch();
        let answer = match node.call(call, connected_by, deadline).await {
            Ok(answer) => answer,
            Err(cause) => {
                self.refresh.notify_one();
                if let NoResponse::TimedOutSent = cause {
                    self.invalidate_leader(node, key);
                }
                node.start_redial(epoch);
                return Err(no_response_error(node.address(), class, cause));
            }
        };
        let SessionAnswer { leader_hint, answer, .. } = answer;
        match answer {
            Some(Answer::Error(bytes)) => {
                let error = status_bytes_to_error(&bytes);
                self.learn_from_error(&error, node, key);
                if is_unavailable(error.reason) || error.reason == Reason::ShuttingDown {
                    node.start_redial(epoch);
                }
                Err(error)
            }
            Some(answer) => {
                if leader_hint != 0 {
                    self.learn_leader(key, NodeId(leader_hint));
                }
                Ok(answer)
            }
            // Mark the error unknown so that the call is retried.
            None => Err(malformed(class, "an empty response").with_certainty(Certainty::Unknown)),
        }
    }

    fn learn_leader(&self, key: &[u8], leader: NodeId) {
        let known = self.topology.load().learn_leader(key, leader);
        if !known && !self.settings.only_endpoints {
            self.refresh.notify_one();
        }
    }

    /// Drops `node` as the cached leader after a timeout. Timeouts are the only symptom of a partitioned leader.
    fn invalidate_leader(&self, node: &Node, key: &[u8]) {
        if let Some(id) = node.id() {
            self.topology.load().invalidate_leader(key, id);
        }
    }

    fn learn_from_error(&self, error: &Error, node: &Node, key: &[u8]) {
        match (error.leader_hint, error.reason) {
            (Some(leader), _) => self.learn_leader(key, leader),
            (None, Reason::NotLeader | Reason::RouteMoved | Reason::CutoverPending | Reason::StaleRoute) => {
                self.refresh.notify_one();
            }
            (None, Reason::Timeout | Reason::TimeoutIndefinite) => self.invalidate_leader(node, key),
            (None, _) => {}
        }
    }

    /// Whether the next attempt goes to an untried node: the hinted leader or, after a node failure, each other node
    /// once.
    fn is_fresh(&self, error: &Error, tried: &Arc<Node>, attempts: u32) -> bool {
        let topology = self.topology.load();
        let others_left = (attempts as usize) < topology.nodes().len();
        let reachable = |leader| !self.settings.only_endpoints || topology.knows(leader);
        match error.leader_hint {
            Some(leader) => Some(leader) != tried.id() && attempts <= 2 && reachable(leader),
            None => error.reason == Reason::Unavailable && tried.is_in_backoff() && others_left,
        }
    }
}

/// Whether every node would refuse the call for this reason.
fn is_permanent(error: &Error) -> bool {
    !error.is_unknown() && !error.is_transient() && !matches!(error.reason, Reason::Timeout | Reason::DiskFull)
}

/// The timeout to send to the server.
pub(crate) fn server_timeout_ms(remaining: Duration) -> u32 {
    let budget = remaining - RESPONSE_MARGIN.min(remaining / 16);
    u32::try_from(budget.as_millis()).unwrap_or(u32::MAX).max(1)
}

fn no_response_error(at: &str, class: Class, cause: NoResponse) -> Error {
    let effect = effect(class);
    let not_sent = |why: &str| {
        Error::definite(Reason::Unavailable, format!("{at} cannot be reached ({why}); nothing was sent or changed"))
    };
    match cause {
        NoResponse::NotSent(why) => not_sent(&why),
        NoResponse::Refused(error) => *error,
        NoResponse::Unusable(cause) => not_sent(&cause.message).caused_by(&cause),
        NoResponse::Lost(why) => Error::unknown(
            Reason::Unavailable,
            format!("the connection to {at} was lost before the response ({why}); {effect}"),
        ),
        NoResponse::Unconnected | NoResponse::TimedOutUnsent => {
            Error::definite(Reason::Unavailable, format!("timed out connecting to {at}; nothing was sent or changed"))
        }
        NoResponse::TimedOutSent => {
            Error::unknown(Reason::Unavailable, format!("{at} did not respond before the deadline; {effect}"))
        }
    }
}

/// Describes the possible effect of a call that was sent but got no usable response.
fn effect(class: Class) -> &'static str {
    match class {
        Class::Read => "nothing was changed",
        Class::NamedWrite | Class::BlindWrite => "the request may have been applied",
    }
}

pub(crate) fn malformed(class: Class, what: &str) -> Error {
    let message = format!("the server sent {what}; {}", effect(class));
    match class {
        Class::Read => Error::definite(Reason::Internal, message),
        Class::NamedWrite | Class::BlindWrite => Error::unknown(Reason::Internal, message),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_write_may_have_applied_but_a_lost_read_has_not() {
        for cause in [NoResponse::Lost("reset".into()), NoResponse::TimedOutSent] {
            let message = |class| no_response_error("n:1", class, cause.clone()).message;
            assert!(message(Class::Read).ends_with("; nothing was changed"), "{cause:?}");
            for class in [Class::NamedWrite, Class::BlindWrite] {
                assert!(message(class).ends_with("; the request may have been applied"), "{cause:?}");
            }
        }
        let read = malformed(Class::Read, "noise");
        let write = malformed(Class::NamedWrite, "noise");
        assert_eq!((read.is_unknown(), read.message.as_str()), (false, "the server sent noise; nothing was changed"));
        assert!(write.is_unknown() && write.message.ends_with("may have been applied"), "{write}");
    }

    #[test]
    fn a_refused_session_passes_its_detail_to_the_call() {
        let cause = Error::definite(Reason::Unavailable, "x").with_detail(Detail::RightsUnconfirmed);
        let error = no_response_error("n:1", Class::NamedWrite, NoResponse::Unusable(Box::new(cause)));
        assert_eq!((error.detail_name(), error.is_unknown()), (Some("RIGHTS_UNCONFIRMED"), false));
    }

    #[test]
    fn the_server_gives_up_a_little_before_the_caller() {
        let table = [(10_000, 9_950), (160, 150), (16, 15), (1, 1), (0, 1)];
        for (remaining_ms, expect) in table {
            assert_eq!(server_timeout_ms(Duration::from_millis(remaining_ms)), expect, "{remaining_ms}");
        }
        assert_eq!(server_timeout_ms(Duration::MAX), u32::MAX);
    }

    #[tokio::test]
    async fn admission_at_the_deadline_times_out() {
        let inner = Inner::new(ClientBuilder::default(), Topology::default(), Caller::default());
        let late = inner.admit(Instant::now()).await.unwrap_err();
        assert_eq!((late.reason, late.certainty), (Reason::Timeout, drover_types::Certainty::Definite));
        let _permit = inner.admit(Instant::now() + Duration::from_secs(60)).await.unwrap();
    }

    #[tokio::test]
    async fn an_unsent_commit_keeps_an_earlier_unknown_outcome() {
        let inner = Inner::new(ClientBuilder::default(), Topology::default(), Caller::default());
        for was_sent in [false, true] {
            let sent = CommitAttempts::default();
            if was_sent {
                sent.record(1);
            }
            let call = Call::Commit(drover_wire::proto::v1::TxnCommitRequest::default());
            let class = Class::NamedWrite;
            let pending = PendingCall { class, sent: Some(Arc::new(sent)), ..PendingCall::read(call, "k".into()) };
            let late = inner.drive(pending, Instant::now()).await.unwrap_err();
            assert_eq!(late.is_unknown(), was_sent, "{late}");
        }
    }

    #[test]
    fn idempotency_keys_expire_after_deadline_and_settle_window_in_cluster_time() {
        let settings = ClientBuilder { settle_window: Duration::from_secs(60), ..ClientBuilder::default() };
        let own_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
        let year_ms = 365 * 24 * 3_600_000;
        for cluster_ms in [own_ms - year_ms, own_ms + year_ms] {
            let mut inner = Inner::new(settings.clone(), Topology::default(), Caller::default());
            let after = |inner: &Inner, now_ms: u64| {
                let not_after = inner.new_idempotency(Duration::from_secs(5)).not_after.physical().unix_ms();
                // Allow for the test's own run time.
                (now_ms + 65_000..now_ms + 125_000).contains(&not_after)
            };
            assert!(after(&inner, own_ms));
            inner.observe_timestamp(Timestamp::new(PhysicalMs::new(cluster_ms).unwrap(), 9));
            assert!(after(&inner, cluster_ms));
            // Simulate ten minutes without a response.
            inner.began -= Duration::from_secs(600);
            assert!(after(&inner, cluster_ms + 600_000));
        }
        let inner = Inner::new(settings, Topology::default(), Caller::default());
        let one = inner.new_idempotency(Duration::ZERO);
        let other = inner.new_idempotency(Duration::ZERO);
        assert!(one.key.len() == 16 && one.key != other.key);
    }
}
