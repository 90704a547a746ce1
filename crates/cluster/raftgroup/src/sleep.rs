//! Lets an idle group do without heartbeats (`docs/internals/design/0043-idle-groups.md`).
//!
//! A sleeping leader's node sends *notices* instead, with one message to each peer for all such groups. A notice keeps
//! a follower from campaigning for as long as a heartbeat would, so a failure is detected as fast as in any group.
//!
//! # Invariants
//!
//! - Raft never sees a notice. The lease expires, and the leader contacts a quorum before it serves again.
//! - Sleep only delays campaigns and refuses pre-votes. Raft is safe under both, so safety does not depend on this file.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_types::{Error, NodeId};
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;
use rand::RngExt;

use crate::duties::index;
use crate::group::Group;
use crate::leadership::Leadership;

/// A term and an applied log index. A group sleeps only while all replicas that respond have the leader's.
type Position = (u64, u64);

/// Whether a leader is in use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Activity {
    /// It was used since the last poll.
    Used,
    IdleSince(Instant),
    Asleep,
    /// It sends heartbeats again, but may not have a lease yet.
    Waking,
}

impl Leadership {
    /// Resumes heartbeats, and restarts the idle time.
    pub(crate) fn wake(&self) {
        if matches!(*self.activity.borrow(), Activity::Used | Activity::Waking) {
            return;
        }
        self.activity.send_modify(|activity| match activity {
            Activity::Used | Activity::IdleSince(_) => *activity = Activity::Used,
            Activity::Asleep | Activity::Waking => *activity = Activity::Waking,
        });
    }

    pub(crate) fn is_asleep(&self) -> bool {
        *self.activity.borrow() == Activity::Asleep
    }

    fn may_lack_lease(&self) -> bool {
        matches!(*self.activity.borrow(), Activity::Asleep | Activity::Waking)
    }

    /// Waits until the leader is awake, or the leadership has ended.
    pub(crate) async fn awake(&self) {
        let mut activity = self.activity.subscribe();
        self.over.run_until_cancelled(activity.wait_for(|activity| *activity != Activity::Asleep)).await;
    }
}

/// The leader's side.
impl Group {
    /// Whether this replica leads, and sends no heartbeats because the group is idle.
    pub fn is_asleep(&self) -> bool {
        self.leadership.load().as_ref().is_some_and(|leadership| leadership.is_asleep())
    }

    pub(crate) fn wake(&self) {
        if let Some(leadership) = &*self.leadership.load() {
            leadership.wake();
        }
    }

    /// Gets a lease if sleep may have let it expire, because Raft accepts no entry without one.
    pub(crate) async fn renew_lease(&self, leadership: &Leadership, deadline: Instant) -> Result<(), Error> {
        if !leadership.may_lack_lease() || self.has_heard_from_quorum(leadership) {
            return Ok(());
        }
        Box::pin(leadership.wait_for(deadline, self.ask_raft(Duration::ZERO))).await?.map(drop)
    }

    /// Puts a leader to sleep once it has been idle for `idle_after`. While it sleeps, returns its position and the
    /// nodes that need a notice. The caller must poll at least every `election_min_ms`.
    pub fn poll_sleep(&self, idle_after: Duration, now: Instant) -> Option<(Position, Vec<NodeId>)> {
        let leadership = self.leadership.load_full()?;
        let lease = Duration::from_millis(self.options.election_max_ms);
        let silence = self.quorum_silence();
        // Notices to a minority would keep it from helping to elect a successor, as heartbeats would.
        if silence.is_none_or(|silence| silence >= 2 * lease) || self.is_withdrawn() || !leadership.pending.is_empty() {
            leadership.wake();
        }
        let acknowledged = self.raft.metrics().borrow_watched().last_quorum_acked;
        let has_lease = acknowledged.is_some_and(|at| at.into_inner().elapsed() < lease) || self.is_sole_voter();
        // A leader whose transfer has failed sends no heartbeats. It loses its lease before it could sleep.
        let is_idle = |since: Instant| now - since >= idle_after.max(2 * lease);
        leadership.activity.send_if_modified(|activity| {
            *activity = match *activity {
                Activity::Used | Activity::Waking if has_lease => Activity::IdleSince(now),
                Activity::IdleSince(since) if has_lease && is_idle(since) => Activity::Asleep,
                unchanged => unchanged,
            };
            // Tasks wait only for the end of sleep.
            false
        });
        if !leadership.is_asleep() {
            return None;
        }
        let members = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        let others = members.membership().nodes().map(|(node, _)| NodeId(*node)).filter(|node| *node != self.node);
        Some(((leadership.term, self.applied_index()), others.collect()))
    }

    /// Handles a follower's answer to the notice that stated `sent`. Heartbeats sort out any difference.
    pub fn notice_answered(&self, from: NodeId, sent: Position, answer: Position) {
        if answer == sent { self.contact.record_response(from.0) } else { self.wake() }
    }

    /// The time since a quorum last responded to a leader that sleeps or has just woken.
    pub(crate) fn silence_in_sleep(&self) -> Option<Duration> {
        self.leadership.load().as_ref().filter(|leadership| leadership.may_lack_lease())?;
        self.quorum_silence()
    }

    fn applied_index(&self) -> u64 {
        index(*self.fsm.applied_log_id().borrow())
    }
}

/// The voter's side.
impl Group {
    /// Handles a notice from the leader of `term`, which sends one every `interval`. Returns this replica's position,
    /// with term zero if it does not follow that leader.
    pub fn notice(self: &Arc<Self>, leader: NodeId, term: u64, interval: Duration, now: Instant) -> Position {
        let vote = self.raft.server_metrics().borrow_watched().vote;
        if !vote.committed || vote.leader_id.term != term || self.known_leader() != Some(leader) {
            return (0, self.applied_index());
        }
        self.heard_from_leader();
        // The leader's node may have longer timers than this one.
        let until = now + Duration::from_millis(self.options.election_max_ms).max(2 * interval);
        let is_first = self.notice_until.lock().replace(until).is_none();
        if is_first {
            self.update_candidacy();
            tokio::spawn(self.closed.clone().run_until_cancelled_owned(Arc::clone(self).campaign_after_notices()));
        }
        (term, self.applied_index())
    }

    /// Hands elections back to Raft, one random election timeout after the last notice has expired. Raft campaigns at
    /// once, unless heartbeats have resumed.
    async fn campaign_after_notices(self: Arc<Self>) {
        let current = || *self.notice_until.lock();
        while let Some(until) = current() {
            // The groups of one message share this instant, so they cost the runtime one wakeup.
            tokio::time::sleep_until((until + Duration::from_millis(self.options.election_min_ms)).into()).await;
            if current() == Some(until) {
                let spread_ms =
                    rand::rng().random_range(0..=self.options.election_max_ms - self.options.election_min_ms);
                tokio::time::sleep(Duration::from_millis(spread_ms)).await;
            }
            if self.notice_until.lock().take_if(|last| *last == until).is_some() {
                break;
            }
        }
        self.update_candidacy();
    }

    /// Handles a pre-vote, and returns whether to refuse it because a sleeping leader is alive. Without leases, any
    /// follower that restarts or loses a link would otherwise depose that leader.
    pub fn refuses_pre_vote(&self) -> bool {
        self.wake();
        let lease = Duration::from_millis(self.options.election_max_ms);
        self.silence_in_sleep().is_some_and(|silence| silence < lease)
            || self.notice_until.lock().is_some_and(|until| Instant::now() < until)
    }
}
