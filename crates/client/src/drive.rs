//! The retry loop around one call: pick a node, try, learn, decide.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use bytes::Bytes;
use drover_hlc::{PhysicalMs, Timestamp};
use drover_keys::NodeId;
use drover_kv::{Certainty, Error, Idempotency, Reason};
use drover_wire::proto::v1::SessionAnswer;
use drover_wire::proto::v1::session_answer::Answer;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::status_bytes_to_error;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use tokio::sync::{Notify, Semaphore};
use tokio::time::Instant;

use crate::node::{LARGE_CALL_BYTES, Meant, Node};
use crate::request::{set_attempt, set_timeout};
use crate::retry::given_up;
use crate::session::NoAnswer;
use crate::topology::Topology;
use crate::{Class, ClientBuilder, Decision, History, IdempotencyKeys, decide};

/// The server is told to give up this much before the caller does, so that its answer (a definite timeout perhaps)
/// still arrives: a sixteenth of what is left, and not more than this.
const ANSWER_MARGIN: Duration = Duration::from_millis(50);

/// After how long without an answer another node is asked as well, and without a connection instead.
const HEDGE: Duration = Duration::from_secs(2);

/// Calls that are asked of two nodes at the same time. When everything is slow, that makes it no slower.
const HEDGED: usize = 16;

/// The largest call that is sent, as it is encoded. The calls that stand in front of it in one message fit besides.
const LARGEST_CALL: usize = drover_wire::MAX_MESSAGE_BYTES - (1 << 20);

/// What all handles of a client share.
#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) settings: ClientBuilder,
    pub(crate) topology: ArcSwap<Topology>,
    /// The cluster that all of this is about.
    pub(crate) meant: Meant,
    /// Wakes the task that learns the topology.
    pub(crate) refresh: Arc<Notify>,
    in_flight: Semaphore,
    hedged: Semaphore,
    began: Instant,
    /// What time it was in the cluster when this client began, by the highest timestamp that an answer carried; zero: none did.
    /// Milliseconds since 1970.
    cluster_began_ms: AtomicU64,
}

/// What came of an attempt, and of others beside it.
struct Tried {
    /// Whose answer it is.
    node: Arc<Node>,
    result: Result<Answer, Error>,
    /// How many others there were.
    others: u32,
    /// Whether nobody knows what one of these has done.
    unknown: bool,
}

impl Drop for Inner {
    fn drop(&mut self) {
        // The task that learns the topology finds nobody to learn for, and ends.
        self.refresh.notify_one();
    }
}

/// One call, ready to be tried.
pub(crate) struct Attempted {
    pub(crate) call: Call,
    /// The key that decides which node is asked.
    pub(crate) key: Bytes,
    pub(crate) class: Class,
    /// Whether the idempotency key came from the caller.
    pub(crate) foreign_key: bool,
    /// Of a commit: how the transaction was sent by earlier calls.
    pub(crate) sent: Option<Arc<Sent>>,
}

/// How often a transaction was sent, over all calls that commit it. They come one after the other.
#[derive(Debug, Default)]
pub(crate) struct Sent {
    attempts: AtomicU32,
    /// Whether one of them may have been committed.
    unknown: AtomicBool,
}

impl Sent {
    fn again(&self, attempt: u32) {
        self.attempts.store(attempt, Ordering::Relaxed);
        self.unknown.store(true, Ordering::Relaxed);
    }

    /// One of them may have been committed: only the cluster can tell what became of the transaction.
    pub(crate) fn may_be_committed(&self) -> bool {
        self.unknown.load(Ordering::Relaxed)
    }

    /// None of them has changed anything, nor ever will.
    pub(crate) fn came_to_nothing(&self) {
        self.unknown.store(false, Ordering::Relaxed);
    }
}

impl Attempted {
    pub(crate) fn read(call: Call, key: Bytes) -> Self {
        Self { call, key, class: Class::Read, foreign_key: false, sent: None }
    }
}

impl Inner {
    pub(crate) fn new(settings: ClientBuilder, topology: Topology, meant: Meant) -> Self {
        let in_flight = Semaphore::new(settings.max_in_flight);
        let (topology, refresh) = (ArcSwap::from_pointee(topology), Arc::new(Notify::new()));
        let (hedged, began, cluster_began_ms) = (Semaphore::new(HEDGED), Instant::now(), AtomicU64::new(0));
        Self { settings, topology, meant, refresh, in_flight, hedged, began, cluster_began_ms }
    }

    /// Whether a write of this client carries an idempotency key of its own accord.
    pub(crate) fn names_writes(&self) -> bool {
        self.settings.retry.retries() && self.settings.idempotency == IdempotencyKeys::On
    }

    /// A new name for one intention that is to be carried out within `deadline`.
    pub(crate) fn new_idempotency(&self, deadline: Duration) -> Idempotency {
        let key: [u8; 16] = rand::random();
        let window = deadline.saturating_add(self.settings.settle_window);
        let window_ms = u64::try_from(window.as_millis()).unwrap_or(u64::MAX);
        // By the clock that it is judged by, if that is known. By one that is behind, every write would be refused; by one that is ahead,
        // its record would be kept for too long.
        let now_ms = match self.cluster_began_ms.load(Ordering::Relaxed) {
            0 => SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64),
            began_ms => began_ms.saturating_add(self.lives_ms()),
        };
        let not_after = PhysicalMs::default().saturating_add_ms(now_ms).saturating_add_ms(window_ms);
        Idempotency { key: Bytes::copy_from_slice(&key), not_after: Timestamp::new(not_after, 0) }
    }

    /// Takes note of a timestamp that was issued for what has just been answered: the cluster's time is at least this.
    pub(crate) fn saw(&self, timestamp: Timestamp) {
        // Whole seconds only: exactness is not needed, and a write per answer would be felt.
        if self.cluster_began_by(timestamp) > self.cluster_began_ms.load(Ordering::Relaxed) + 1_000 {
            self.now_is(timestamp);
        }
    }

    /// The same, to the millisecond.
    pub(crate) fn now_is(&self, timestamp: Timestamp) {
        self.cluster_began_ms.fetch_max(self.cluster_began_by(timestamp), Ordering::Relaxed);
    }

    fn cluster_began_by(&self, now: Timestamp) -> u64 {
        now.physical().unix_ms().saturating_sub(self.lives_ms())
    }

    fn lives_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Makes the call, again if need be, until it has an answer or `deadline` has passed.
    pub(crate) fn drive(&self, attempted: Attempted, deadline: Instant) -> BoxFuture<'_, Result<Answer, Error>> {
        async move {
            let Attempted { mut call, key, class, foreign_key, sent } = attempted;
            let earlier = sent.as_ref().map_or(0, |sent| sent.attempts.load(Ordering::Relaxed));
            let unknown = sent.as_ref().is_some_and(|sent| sent.may_be_committed());
            let bytes = call.encoded_len();
            if bytes > LARGEST_CALL {
                let message =
                    format!("the call has {bytes} bytes, a message holds {LARGEST_CALL}; nothing was sent or changed");
                return Err(given_up(Error::definite(Reason::BatchTooLarge, message), unknown));
            }
            let _permit = self.admit(deadline).await.map_err(|error| given_up(error, unknown))?;
            let mut history = History { foreign_key, unknown, ..History::default() };
            let mut failed: Option<Arc<Node>> = None;
            loop {
                let node = self.topology.load().pick(&key, failed.as_ref()).ok_or_else(no_nodes)?;
                set_timeout(&mut call, server_timeout_ms(deadline.saturating_duration_since(Instant::now())));
                if let Some(sent) = &sent {
                    let attempt = earlier + history.attempts + 1;
                    set_attempt(&mut call, attempt);
                    sent.again(attempt);
                }
                // Of a transaction a later attempt takes the place of the one before.
                let may_be_hedged = class != Class::BlindWrite
                    && sent.is_none()
                    // It may be the way there that takes so long.
                    && bytes <= LARGE_CALL_BYTES;
                let most = self.settings.retry.max_attempts;
                let most = most.map_or(u32::MAX, |max| max.saturating_sub(history.attempts + 1));
                let Tried { node, result, others, unknown } = match may_be_hedged {
                    true => self.hedged(node, &call, &key, class, most, deadline).await,
                    false => Tried {
                        result: self.attempt(&node, call.clone(), &key, class, deadline).await,
                        node,
                        others: 0,
                        unknown: false,
                    },
                };
                let error = match result {
                    Ok(answer) => return Ok(answer),
                    Err(error) => error,
                };
                history.attempts += 1 + others;
                history.unknown |= unknown;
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
                    Decision::Fail(error) => return Err(error),
                }
                history.unknown |= was_unknown;
                // A node that names another one works: it is avoided only by following its hint.
                failed = (!hinted).then_some(node);
            }
        }
        .boxed()
    }

    /// Waits for the call's turn. Afterwards there is still time: what is sent too late can only end unknown.
    async fn admit(&self, deadline: Instant) -> Result<tokio::sync::SemaphorePermit<'_>, Error> {
        let permit = match self.in_flight.try_acquire() {
            Ok(permit) => Some(permit),
            Err(_) => tokio::time::timeout_at(deadline, self.in_flight.acquire()).await.ok().and_then(Result::ok),
        };
        permit.filter(|_| Instant::now() < deadline).ok_or_else(|| {
            let message = format!(
                "the deadline passed before the call's turn came, with {} allowed to be under way; nothing was sent or \
                 changed; give it a longer deadline, send fewer at once or raise max_in_flight",
                self.settings.max_in_flight
            );
            Error::definite(Reason::Timeout, message)
        })
    }

    /// One attempt. When it takes its time there is another one beside it, through another node, and the first answer counts: a hedged
    /// request (Dean and Barroso, *The Tail at Scale*, 2013). A node that leads as far as it knows, and does not reach the others, uses up
    /// all the time that it is given. There are at most `most` others.
    async fn hedged(
        &self,
        node: Arc<Node>,
        call: &Call,
        key: &Bytes,
        class: Class,
        most: u32,
        deadline: Instant,
    ) -> Tried {
        let asked = Arc::clone(&node);
        let mut first = Box::pin(self.attempt(&asked, call.clone(), key, class, deadline));
        let (began, mut others, mut unknown) = (Instant::now(), 0, false);
        loop {
            if others >= most {
                return Tried { result: first.await, node, others, unknown };
            }
            let its_turn = async {
                tokio::time::sleep(HEDGE).await;
                self.hedged.acquire().await
            };
            let turn = tokio::select! {
                biased;
                result = &mut first => return Tried { node, result, others, unknown },
                turn = its_turn => turn,
            };
            let remaining = deadline.saturating_duration_since(Instant::now());
            let other = self.topology.load().pick(key, Some(&node)).filter(|other| !Arc::ptr_eq(other, &node));
            // What is sent too late can only end unknown.
            let Some(other) = other.filter(|_| remaining > HEDGE / 4) else {
                drop(turn);
                return Tried { result: first.await, node, others, unknown };
            };
            others += 1;
            let mut again = call.clone();
            set_timeout(&mut again, server_timeout_ms(remaining));
            let second = Box::pin(self.attempt(&other, again, key, class, deadline));
            match select(first, second).await {
                Either::Left((Err(error), second)) => {
                    // The other one may be about to answer. If it says nothing, nobody knows what it has done.
                    return match tokio::time::timeout(HEDGE, second).await {
                        Ok(Ok(answer)) => Tried { node: Arc::clone(&other), result: Ok(answer), others, unknown },
                        Ok(Err(second)) => {
                            Tried { node, result: Err(error), others, unknown: unknown || second.is_unknown() }
                        }
                        Err(_) => Tried { node, result: Err(error), others, unknown: true },
                    };
                }
                Either::Left((answer, _)) => return Tried { node, result: answer, others, unknown },
                Either::Right((Ok(answer), _)) => {
                    // It may lead all the same, and only this client does not reach it: others go on naming it.
                    node.keep_away(began);
                    return Tried { node: Arc::clone(&other), result: Ok(answer), others, unknown };
                }
                // It would be the same anywhere.
                Either::Right((Err(error), _)) if is_for_good(&error) => {
                    return Tried { node: Arc::clone(&other), result: Err(error), others, unknown: true };
                }
                Either::Right((Err(error), still)) => {
                    unknown |= error.is_unknown();
                    first = still;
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
        // There has to be time left for another node.
        let connected_by = Instant::now() + HEDGE.min(deadline.saturating_duration_since(Instant::now()) / 2);
        let answer = match node.call(call, connected_by, deadline).await {
            Ok(answer) => answer,
            Err(none) => {
                self.refresh.notify_one();
                if let NoAnswer::TimedOutSent = none {
                    self.doubt(node, key);
                }
                return Err(without_answer(node.address(), class, none));
            }
        };
        let SessionAnswer { leader_hint, answer, .. } = answer;
        match answer {
            Some(Answer::Error(bytes)) => {
                let error = status_bytes_to_error(&bytes);
                self.learn_from_error(&error, node, key);
                Err(error)
            }
            Some(answer) => {
                if leader_hint != 0 {
                    self.learn_leader(key, NodeId(leader_hint));
                }
                Ok(answer)
            }
            // Another attempt may be answered better.
            None => Err(Error { certainty: Certainty::Unknown, ..malformed(class, "an empty answer") }),
        }
    }

    fn learn_leader(&self, key: &[u8], leader: NodeId) {
        let known = self.topology.load().learn_leader(key, leader);
        if !known && !self.settings.only_endpoints {
            self.refresh.notify_one();
        }
    }

    /// A node that leads as far as it knows, and cannot reach the others, says nothing but that time has run out.
    fn doubt(&self, node: &Node, key: &[u8]) {
        if let Some(id) = node.id() {
            self.topology.load().doubt_leader(key, id);
        }
    }

    fn learn_from_error(&self, error: &Error, node: &Node, key: &[u8]) {
        match (error.leader_hint, error.reason) {
            (Some(leader), _) => self.learn_leader(key, leader),
            (None, Reason::NotLeader | Reason::RouteMoved | Reason::CutoverPending | Reason::StaleRoute) => {
                self.refresh.notify_one();
            }
            (None, Reason::Timeout | Reason::TimeoutIndefinite) => self.doubt(node, key),
            (None, _) => {}
        }
    }

    /// Whether the next attempt goes somewhere that has not been tried: to the hinted leader, or, after the loss of a
    /// node, to one of the others, each once.
    fn is_fresh(&self, error: &Error, tried: &Arc<Node>, attempts: u32) -> bool {
        let topology = self.topology.load();
        let others_left = (attempts as usize) < topology.nodes().len();
        let reachable = |leader| !self.settings.only_endpoints || topology.knows(leader);
        match error.leader_hint {
            Some(leader) => Some(leader) != tried.id() && attempts <= 2 && reachable(leader),
            None => error.reason == Reason::Unavailable && tried.is_resting() && others_left,
        }
    }
}

/// Whether any node would refuse the call for this reason.
fn is_for_good(error: &Error) -> bool {
    !error.is_unknown() && !error.is_transient() && !matches!(error.reason, Reason::Timeout | Reason::DiskFull)
}

/// What is told to the server as its timeout.
fn server_timeout_ms(remaining: Duration) -> u32 {
    let budget = remaining - ANSWER_MARGIN.min(remaining / 16);
    u32::try_from(budget.as_millis()).unwrap_or(u32::MAX).max(1)
}

fn without_answer(at: &str, class: Class, none: NoAnswer) -> Error {
    let effect = effect(class);
    match none {
        NoAnswer::NotSent(why) => {
            Error::definite(Reason::Unavailable, format!("{at} cannot be reached ({why}); nothing was sent or changed"))
        }
        NoAnswer::Refused(error) => *error,
        NoAnswer::Lost(why) => Error::unknown(
            Reason::Unavailable,
            format!("the connection to {at} was lost before the answer ({why}); {effect}"),
        ),
        NoAnswer::Unconnected | NoAnswer::TimedOutUnsent => Error::definite(
            Reason::Unavailable,
            format!("there was no connection to {at} in time; nothing was sent or changed"),
        ),
        NoAnswer::TimedOutSent => {
            Error::unknown(Reason::Unavailable, format!("{at} did not answer before the deadline; {effect}"))
        }
    }
}

fn no_nodes() -> Error {
    Error::definite(Reason::Unavailable, "no node is known; nothing was sent or changed")
}

/// What a call has done of which nothing more is known than that it was sent.
fn effect(class: Class) -> &'static str {
    match class {
        Class::Read => "nothing was changed",
        Class::NamedWrite | Class::BlindWrite => "the request may have been carried out",
    }
}

/// The server has answered with something that is no answer.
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
    fn what_was_sent_and_not_answered_may_have_been_carried_out_unless_it_is_a_read() {
        for none in [NoAnswer::Lost("reset".into()), NoAnswer::TimedOutSent] {
            let told = |class| without_answer("n:1", class, none.clone()).message;
            assert!(told(Class::Read).ends_with("; nothing was changed"), "{none:?}");
            for class in [Class::NamedWrite, Class::BlindWrite] {
                assert!(told(class).ends_with("; the request may have been carried out"), "{none:?}");
            }
        }
        let (read, write) = (malformed(Class::Read, "noise"), malformed(Class::NamedWrite, "noise"));
        assert_eq!((read.is_unknown(), read.message.as_str()), (false, "the server sent noise; nothing was changed"));
        assert!(write.is_unknown() && write.message.ends_with("may have been carried out"), "{write}");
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
    async fn a_turn_that_comes_at_the_deadline_comes_too_late() {
        let inner = Inner::new(ClientBuilder::default(), Topology::default(), Meant::default());
        let late = inner.admit(Instant::now()).await.unwrap_err();
        assert_eq!((late.reason, late.certainty), (Reason::Timeout, drover_kv::Certainty::Definite));
        let _permit = inner.admit(Instant::now() + Duration::from_secs(60)).await.unwrap();
    }

    #[tokio::test]
    async fn a_call_that_is_not_sent_leaves_open_what_was_open_before() {
        let inner = Inner::new(ClientBuilder::default(), Topology::default(), Meant::default());
        for was_sent in [false, true] {
            let sent = Sent::default();
            if was_sent {
                sent.again(1);
            }
            let call = Call::Commit(drover_wire::proto::v1::TxnCommitRequest::default());
            let class = Class::NamedWrite;
            let attempted = Attempted { class, sent: Some(Arc::new(sent)), ..Attempted::read(call, "k".into()) };
            let late = inner.drive(attempted, Instant::now()).await.unwrap_err();
            assert_eq!(late.is_unknown(), was_sent, "{late}");
        }
    }

    #[test]
    fn the_name_of_an_intention_outlives_its_deadline_by_the_margin_on_the_clock_of_the_cluster() {
        let settings = ClientBuilder { settle_window: Duration::from_secs(60), ..ClientBuilder::default() };
        let own_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
        let year_ms = 365 * 24 * 3_600_000;
        for cluster_ms in [own_ms - year_ms, own_ms + year_ms] {
            let mut inner = Inner::new(settings.clone(), Topology::default(), Meant::default());
            let after = |inner: &Inner, now_ms: u64| {
                let not_after = inner.new_idempotency(Duration::from_secs(5)).not_after.physical().unix_ms();
                // The test takes its time as well.
                (now_ms + 65_000..now_ms + 125_000).contains(&not_after)
            };
            assert!(after(&inner, own_ms));
            inner.saw(Timestamp::new(PhysicalMs::new(cluster_ms).unwrap(), 9));
            assert!(after(&inner, cluster_ms));
            // For ten minutes no answer comes.
            inner.began -= Duration::from_secs(600);
            assert!(after(&inner, cluster_ms + 600_000));
        }
        let inner = Inner::new(settings, Topology::default(), Meant::default());
        let (one, other) = (inner.new_idempotency(Duration::ZERO), inner.new_idempotency(Duration::ZERO));
        assert!(one.key.len() == 16 && one.key != other.key);
    }
}
