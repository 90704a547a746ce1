//! Sends operations to group leaders and retries them as [`crate::retry`] allows.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_transport::{PeerPool, Sent};
use drover_types::{Error, GroupId, NodeId, Reason};
use drover_wire::{
    GroupCall, GroupDigest, GroupOp, GroupReply, decode_group_response, encode_group_request, take_newer_routes,
};
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use rand::RngExt;

use crate::attempt_timeout::AttemptTimeout;
use crate::leaders::Leaders;
use crate::op::{self, Op};
use crate::opaque::Opaque;
use crate::retry::{Failure, Next, Repeat, Suspicion, at_deadline, decide, preserve_unknown};
use crate::tenants::Tenants;
use crate::{GroupDirectory, RouteCache};

const MIN_BACKOFF: Duration = Duration::from_millis(2);
const MAX_BACKOFF: Duration = Duration::from_millis(100);

/// Retry state of an operation across all its attempts, on any group.
#[derive(Debug, Default)]
pub struct Attempts {
    /// An attempt may have been logged.
    unknown: bool,
    /// The most recent failure.
    last: Option<Failure>,
}

impl Attempts {
    /// Starts with no local attempts. `unknown` is true if an attempt made elsewhere may have been logged.
    pub fn after(unknown: bool) -> Self {
        Self { unknown, last: None }
    }

    /// Whether an attempt may have been logged.
    pub fn is_unknown(&self) -> bool {
        self.unknown
    }

    /// Whether the last attempt was past its `not_after`. The call's error hides that after an unknown outcome.
    pub(crate) fn has_expired(&self) -> bool {
        matches!(&self.last, Some(Failure::Answered(error)) if error.reason == Reason::IdempotencyExpired)
    }

    /// The error to return once the deadline has passed.
    pub fn timed_out(&self) -> Error {
        at_deadline(self.unknown, self.last.as_ref())
    }

    /// The error to return when the next attempt fails before it is sent.
    pub(crate) fn failed_before_sending(&self, error: Error) -> Error {
        match error.reason {
            Reason::Timeout if self.unknown => at_deadline(true, Some(&Failure::Answered(error))),
            _ => preserve_unknown(self.unknown, error),
        }
    }

    /// Records an error that did not come from the operation's own call.
    pub(crate) fn note(&mut self, error: Error) {
        self.last = Some(Failure::Answered(error));
    }

    /// Records that the operation is parked before being sent.
    pub(crate) fn note_parked(&mut self) {
        let why = || Failure::NotSent("writes to the range are paused for a cutover".to_owned());
        self.last.get_or_insert_with(why);
    }
}

/// Why a routed call failed.
#[derive(Debug)]
pub enum CallError {
    /// The failure is final.
    Failed(Error),
    /// The group rejected the route. The caller may route the operation again.
    Misrouted(Error),
    /// A lock blocks the operation. The error identifies the lock.
    Blocked(Error),
    /// The range is write-fenced.
    Fenced(Error),
}

impl CallError {
    pub(crate) fn into_error(self) -> Error {
        let (Self::Failed(error) | Self::Misrouted(error) | Self::Blocked(error) | Self::Fenced(error)) = self;
        error
    }
}

impl From<Error> for CallError {
    /// Classifies an error that arose before anything was sent.
    fn from(error: Error) -> Self {
        if error.reason == Reason::RouteFenced { CallError::Fenced(error) } else { CallError::Failed(error) }
    }
}

/// A leader hint and the node that gave it.
#[derive(Debug, Clone, Copy)]
struct Hint {
    leader: NodeId,
    from: NodeId,
}

/// Sends an operation to its group's leader, retrying until it gets a response or the deadline passes.
pub struct Dispatcher {
    node: NodeId,
    directory: Arc<GroupDirectory>,
    peers: Opaque<Arc<PeerPool>>,
    routes: Arc<RouteCache>,
    leaders: Leaders,
    attempt_timeout: AttemptTimeout,
    tenants: Tenants,
}

impl Dispatcher {
    /// Creates the dispatcher of `node`.
    pub fn new(node: NodeId, directory: Arc<GroupDirectory>, peers: Arc<PeerPool>, routes: Arc<RouteCache>) -> Self {
        let peers = Opaque::new(peers);
        let (leaders, attempt_timeout, tenants) = Default::default();
        Self { node, directory, peers, routes, leaders, attempt_timeout, tenants }
    }

    /// The directory of local replicas and group members.
    pub fn directory(&self) -> &Arc<GroupDirectory> {
        &self.directory
    }

    /// This node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// The connections to the other nodes.
    pub fn peers(&self) -> &PeerPool {
        &self.peers
    }

    /// The node that is believed to lead `group`.
    pub fn believed_leader(&self, group: GroupId) -> Option<NodeId> {
        match self.directory.running(group) {
            Some(replica) if !replica.is_withdrawn() => replica.known_leader(),
            Some(_) | None => self.leaders.last_leader(group),
        }
    }

    /// Caches `node` as the leader of `group` for later requests.
    pub fn answered_as_leader(&self, group: GroupId, node: NodeId) {
        self.leaders.set_leader(group, node);
    }

    /// Runs an operation that has no route on the leader of `group`.
    ///
    /// # Errors
    /// The group's error or a timeout. The outcome is unknown if an attempt may have been logged.
    pub async fn send<R>(
        &self,
        group: GroupId,
        op: Op<GroupOp, R>,
        repeat: Repeat,
        deadline: Instant,
    ) -> Result<R, Error> {
        let (op, expected) = op.split();
        expected.check(self.send_untyped(group, op, repeat, deadline).await?)
    }

    /// Boxed, so that the crates that call [`Dispatcher::send`] do not compile the retry loop again.
    fn send_untyped(
        &self,
        group: GroupId,
        op: GroupOp,
        repeat: Repeat,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<GroupReply, Error>> {
        async move {
            self.send_with_retries(group, op, repeat, &mut Attempts::default(), deadline)
                .await
                .map_err(CallError::into_error)
        }
        .boxed()
    }

    /// This node's route cache.
    pub fn routes(&self) -> &Arc<RouteCache> {
        &self.routes
    }

    /// Runs `op` on the leader of `group`, which the caller chose from a route map.
    ///
    /// # Errors
    /// The group's error or a timeout. `attempts` determines whether the outcome is definite or unknown.
    pub(crate) async fn send_routed<R>(
        &self,
        group: GroupId,
        op: Op<GroupOp, R>,
        repeat: Repeat,
        attempts: &mut Attempts,
        deadline: Instant,
    ) -> Result<R, CallError> {
        let (op, expected) = op.split();
        let reply = self.send_with_retries(group, op, repeat, attempts, deadline).await?;
        expected.check(reply).map_err(CallError::Failed)
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: times attempts and sleeps between them")]
    async fn send_with_retries(
        &self,
        group: GroupId,
        op: GroupOp,
        repeat: Repeat,
        attempts: &mut Attempts,
        deadline: Instant,
    ) -> Result<GroupReply, CallError> {
        if !self.routes.is_known() && self.directory.members(group).is_empty() {
            let message = "this node has not loaded the catalog yet; nothing happened, retry or use another node";
            return Err(CallError::Misrouted(Error::definite(Reason::Unavailable, message)));
        }
        let mut hint: Option<Hint> = None;
        let mut followed = 0;
        let mut pause = MIN_BACKOFF;
        let mut timeouts = 0_u32;
        let write_timeout = self.tenants.write_timeout(&op, &self.routes.peek());
        loop {
            // The members may change, and the group may be removed, while the request is in flight.
            let members = self.directory.members(group);
            if members.is_empty() {
                let error =
                    Error::definite(Reason::UnknownGroup, format!("there is no group {group}; nothing happened"));
                return Err(CallError::Misrouted(preserve_unknown(attempts.unknown, error)));
            }
            // Check the deadline before sending. An attempt that cannot be answered in time would turn a definite
            // timeout into an unknown outcome.
            let now = Instant::now();
            if now >= deadline {
                return Err(CallError::Failed(self.explain(group, attempts.timed_out())));
            }
            let believed = self.believed_leader(group);
            let (target, pass_on) = self.choose_target(group, hint, believed, &members, now);
            let until = self.attempt_timeout.deadline(repeat, timeouts, now, deadline);
            let until = write_timeout.map_or(until, |own| until.max(own.deadline(repeat, timeouts, now, deadline)));
            let failure = match self.attempt(target, group, op.clone(), pass_on, until).await {
                Ok(answer) => {
                    if repeat != Repeat::Never {
                        let took = now.elapsed();
                        self.attempt_timeout.record(took);
                        if let Some(own) = write_timeout {
                            own.record(took);
                        }
                    }
                    // Update the cache only if the leader came from a hint or differs from the believed one.
                    if !pass_on && (hint.is_some() || believed != Some(target)) {
                        self.answered_as_leader(group, target);
                    }
                    return Ok(answer);
                }
                Err(failure) => failure,
            };
            let now = Instant::now();
            timeouts += u32::from(now >= until);
            self.note_failure(group, target, pass_on, &failure, now);
            // `attempts` outlives this call, so an unknown outcome is remembered when the caller routes the operation
            // to another group. A refusal there does not prove that this attempt had no effect.
            let next = decide(repeat, attempts.unknown, failure.clone());
            tracing::trace!(%group, %target, ?failure, ?next, "attempt failed");
            attempts.last = Some(failure);
            match next {
                Next::GiveUp(error) => return Err(CallError::Failed(error)),
                Next::Unblock(error) => return Err(CallError::Blocked(error)),
                Next::Park { error, unknown } => {
                    attempts.unknown = unknown;
                    return Err(CallError::Fenced(error));
                }
                Next::Reroute { error, unknown } => {
                    attempts.unknown = unknown;
                    return Err(CallError::Misrouted(error));
                }
                Next::Again { leader, unknown } => {
                    attempts.unknown = unknown;
                    hint = self.next_hint(group, target, leader.filter(|_| !pass_on), now);
                    // Follow a new hint immediately, but only twice in a row: two replicas may point at each other.
                    if hint.is_some() && followed < 2 {
                        followed += 1;
                        continue;
                    }
                    followed = 0;
                    let jitter = rand::rng().random_range(0.5..1.5);
                    let wake = Instant::now() + pause.mul_f64(jitter);
                    tokio::time::sleep_until(wake.min(deadline).into()).await;
                    pause = (pause * 2).min(MAX_BACKOFF);
                }
            }
        }
    }

    /// The node for the next attempt, and whether it should forward the operation to the leader.
    fn choose_target(
        &self,
        group: GroupId,
        hint: Option<Hint>,
        believed: Option<NodeId>,
        members: &[NodeId],
        now: Instant,
    ) -> (NodeId, bool) {
        match hint {
            // The node that gave the hint may be able to reach a leader that this node cannot.
            Some(hint) if self.leaders.is_unreachable(group, hint.leader, now) => (hint.from, true),
            Some(hint) => (hint.leader, false),
            None => (self.leaders.pick(group, believed, members, now), false),
        }
    }

    /// Makes later attempts avoid `target` if its failure shows that it is unreachable or does not lead.
    fn note_failure(&self, group: GroupId, target: NodeId, pass_on: bool, failure: &Failure, now: Instant) {
        let suspicion = failure.suspicion().or(pass_on.then_some(Suspicion::NotLeading));
        // A connected peer is not unreachable: the attempt just ran out of time.
        let is_likely =
            |suspicion: &Suspicion| *suspicion != Suspicion::Unreachable || !self.peers.is_connected(target);
        if let Some(suspicion) = suspicion.filter(is_likely) {
            self.leaders.suspect(group, target, suspicion, now);
        }
    }

    /// The hint to follow after `target` has named `leader`.
    fn next_hint(&self, group: GroupId, target: NodeId, leader: Option<NodeId>, now: Instant) -> Option<Hint> {
        let leader = leader.filter(|leader| *leader != target)?;
        // The local replica cannot forward to a leader that this node cannot reach.
        if target == self.node && self.leaders.is_unreachable(group, leader, now) {
            self.leaders.suspect(group, target, Suspicion::NotLeading, now);
            return None;
        }
        Some(Hint { leader, from: target })
    }

    /// Sends an operation to `target` once, whether or not it is the leader.
    ///
    /// # Errors
    /// The attempt's failure.
    pub async fn send_to<R>(
        &self,
        target: NodeId,
        group: GroupId,
        op: Op<GroupOp, R>,
        deadline: Instant,
    ) -> Result<R, Failure> {
        let (op, expected) = op.split();
        let reply = self.attempt(target, group, op, false, deadline).await?;
        expected.check(reply).map_err(Failure::Answered)
    }

    fn attempt(
        &self,
        target: NodeId,
        group: GroupId,
        op: GroupOp,
        pass_on: bool,
        deadline: Instant,
    ) -> impl Future<Output = Result<GroupReply, Failure>> {
        let call = GroupCall { group, timeout_ms: 0, pass_on, op };
        if target == self.node {
            return self.directory.execute(call, None, deadline).map_err(Failure::Answered).left_future();
        }
        async move { self.call_node(target, &call, deadline).await }.boxed().right_future()
    }

    /// Makes every replica of a group compute a digest, and returns the leader's.
    ///
    /// # Errors
    /// Same as [`Dispatcher::send`], but always definite: the only effect is one more entry in the group's log.
    pub async fn take_digest(&self, group: GroupId, deadline: Instant) -> Result<GroupDigest, Error> {
        // A retry would make every replica read all its data again.
        self.send(group, op::group::digest(0), Repeat::Never, deadline).await.map_err(Error::for_read)
    }

    async fn call_node(&self, target: NodeId, call: &GroupCall, deadline: Instant) -> Result<GroupReply, Failure> {
        let forwarded = self.tenants.forward(&call.op, &self.routes.peek());
        let overflows = forwarded.as_ref().is_some_and(|forwarded| forwarded.overflows);
        // The pool fills in the remaining timeout when it sends the request.
        match self.peers.group_call(target, encode_group_request(call), overflows, deadline.into()).await {
            Ok(mut response) => {
                // Apply the attached routes before decoding the result, which may be a routing error. The caller's
                // retry then already has the newer map.
                for delta in take_newer_routes(&mut response) {
                    // After a gap, the cache's regular feed delivers the missing routes.
                    if self.routes.advance(&Arc::new(delta)).is_err() {
                        break;
                    }
                }
                decode_group_response(response).map_err(Failure::Answered)
            }
            Err(error) if error.sent == Sent::NotSent => Err(Failure::NotSent(error.to_string())),
            Err(error) => Err(Failure::Lost(error.to_string())),
        }
    }
}
