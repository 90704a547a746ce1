//! The time that the oracle reads. It advances with the monotonic clock, and polls of the voters' wall clocks correct it.
//!
//! Followers poll too. After a failover, the two remaining voters of three may disagree, and only an earlier estimate
//! shows which of them is right.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_raftgroup::Group;
use drover_types::{NodeId, PhysicalMs, WallClock};
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;

use crate::oracle::majority::{Clocks, Sample};
use crate::oracle::pause::PauseWatch;

/// How long a poll waits for the other voters once it can decide without them.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(100);
/// If a voter's wall clock gains this much, time may be about to jump.
pub const JUMP_MS: u64 = 80;
/// A wall clock that is off by this much is logged.
const WRONG_MS: u64 = 1_000;

/// Reads the wall clocks of other nodes.
pub trait VoterClocks: Send + Sync + 'static {
    /// Returns the clock of `node`, or `None` if the node does not report it within about a second.
    fn read(&self, node: NodeId) -> BoxFuture<'_, Option<PhysicalMs>>;
}

/// The answers to one poll.
pub struct Poll {
    sent: Instant,
    readings: Vec<Reading>,
}

/// A voter's wall clock, read between two instants.
struct Reading {
    node: NodeId,
    time: PhysicalMs,
    sent: Instant,
    received: Instant,
}

impl Reading {
    fn at(&self, now: Instant) -> Sample {
        // Both the clock and the duration are rounded down.
        let latest = self.time.saturating_add_ms(millis(now - self.sent) + 2);
        Sample { node: self.node, earliest: self.time.saturating_add_ms(millis(now - self.received)), latest }
    }
}

/// A time that advances with the monotonic clock.
#[derive(Debug, Clone, Copy)]
pub struct Estimate {
    pub time: PhysicalMs,
    pub at: Instant,
}

impl Estimate {
    pub fn at(self, now: Instant) -> PhysicalMs {
        self.time.saturating_add_ms(millis(now - self.at))
    }
}

#[derive(Default)]
struct State {
    estimate: Option<Estimate>,
    /// Whether the last poll left the wall clock ahead of the estimate. Its jumps then hold up no request.
    ignores_wall: bool,
    is_wall_wrong: bool,
    pauses: PauseWatch,
}

/// One voter's estimate of the majority's time.
pub struct MajorityClock {
    group: Arc<Group>,
    wall: Arc<dyn WallClock>,
    /// Without them, the wall clock counts as a majority.
    others: Option<Arc<dyn VoterClocks>>,
    max_step_ms: u64,
    state: Mutex<State>,
}

impl MajorityClock {
    pub fn new(
        group: Arc<Group>,
        wall: Arc<dyn WallClock>,
        others: Option<Arc<dyn VoterClocks>>,
        max_step_ms: u64,
    ) -> Self {
        Self { group, wall, others, max_step_ms, state: Mutex::default() }
    }

    /// The time, once a poll has succeeded.
    pub fn now(&self) -> Option<PhysicalMs> {
        Some(self.state.lock().estimate?.at(Instant::now()))
    }

    /// Like [`MajorityClock::now`], but `None` from a jump of a voter's wall clock until the next poll. If a majority
    /// confirms the jump, it would cut short a TTL that starts now.
    pub fn steady_now(&self) -> Option<PhysicalMs> {
        let mut state = self.state.lock();
        let wall = self.wall.now();
        let now = Instant::now();
        let estimate = state.estimate?;
        self.group.take_follower_clocks(|node, unix_ms| {
            state.pauses.observe(node, PhysicalMs::default().saturating_add_ms(unix_ms), estimate, now);
        });
        let time = estimate.at(now);
        let is_own_steady = state.ignores_wall || wall <= time.saturating_add_ms(JUMP_MS);
        (is_own_steady && !state.pauses.is_in_doubt()).then_some(time)
    }

    /// Whether another voter's clock has jumped since the last poll began.
    pub fn is_in_doubt(&self) -> bool {
        self.state.lock().pauses.is_in_doubt()
    }

    fn me(&self) -> NodeId {
        NodeId(*self.group.raft().node_id())
    }

    /// Adds this node's clock to `readings`, and passes them to `work` with the instant that they refer to.
    fn with_clocks<T>(&self, readings: &[Reading], work: impl FnOnce(&Clocks<'_>, Instant) -> T) -> T {
        let sent = Instant::now();
        let time = self.wall.now();
        let now = Instant::now();
        let own = Reading { node: self.me(), time, sent, received: now };
        let samples = [&own].into_iter().chain(readings).map(|reading| reading.at(now)).collect();
        let is_quorum = |nodes: &[NodeId]| match self.others {
            Some(_) => self.group.is_quorum(|node| nodes.contains(&node)),
            None => !nodes.is_empty(),
        };
        work(&Clocks { samples, is_quorum: &is_quorum }, now)
    }

    /// Reads the clocks of the other voters.
    pub async fn poll(&self) -> Poll {
        let sent = Instant::now();
        let is_in_doubt = self.is_in_doubt();
        let Some(others) = &self.others else { return Poll { sent, readings: Vec::new() } };
        let voters = self.group.raft().voter_ids().map(NodeId).filter(|node| *node != self.me());
        let read = |node| async move {
            let time = others.read(node).await?;
            Some(Reading { node, time, sent, received: Instant::now() })
        };
        let mut pending: FuturesUnordered<_> = voters.map(read).collect();
        let mut readings = Vec::new();
        let has_estimate = self.now().is_some();
        let can_decide = |clocks: &Clocks<'_>, _: Instant| match has_estimate {
            true => clocks.are_enough(),
            false => clocks.confirmed_own().is_some(),
        };
        // After a pause, this node's clock and one other would make a majority that leaves the estimate as it is.
        while (is_in_doubt || !self.with_clocks(&readings, can_decide))
            && let Some(reading) = pending.next().await
        {
            readings.extend(reading);
        }
        let deadline = Instant::now() + STRAGGLER_TIMEOUT;
        while let Ok(Some(reading)) = tokio::time::timeout_at(deadline.into(), pending.next()).await {
            readings.extend(reading);
        }
        Poll { sent, readings }
    }

    /// Corrects the estimate, and returns whether a majority had responded. The cluster is known to have `reached` a
    /// time, which is zero if it is new.
    pub fn correct(&self, poll: &Poll, reached: PhysicalMs) -> bool {
        let mut state = self.state.lock();
        self.with_clocks(&poll.readings, |clocks, now| {
            let wall = clocks.samples[0].earliest;
            let expected = state.estimate.map(|estimate| estimate.at(now));
            let agreed = clocks.time(expected, reached, self.max_step_ms);
            state.ignores_wall = agreed.or(expected).is_some_and(|time| wall > time.saturating_add_ms(JUMP_MS / 2));
            if let Some(time) = agreed.or(expected) {
                let times = [expected.unwrap_or(time), time].map(|time| Estimate { time, at: now });
                state.pauses.polled(&clocks.samples[1..], poll.sent, times, now);
            }
            let Some(time) = agreed else { return false };
            // An estimate that still holds is kept, since each new one is rounded down.
            if agreed != expected {
                state.estimate = Some(Estimate { time, at: now });
            }
            let lead_ms = wall.unix_ms().cast_signed() - time.unix_ms().cast_signed();
            let is_wrong = lead_ms.unsigned_abs() > WRONG_MS;
            match (std::mem::replace(&mut state.is_wall_wrong, is_wrong), is_wrong) {
                (false, true) => tracing::warn!(
                    lead_ms,
                    "no majority of group 1 confirms this node's clock; timestamps ignore it; check the time \
                     synchronisation of all nodes"
                ),
                (true, false) => tracing::info!("this node's clock agrees with the majority again"),
                _ => {}
            }
            true
        })
    }

    /// Lets a leader begin although no majority reports its clocks. Unless it has an estimate, it follows its wall
    /// clock between the time `reached` and the previous `ceiling`, where a wrong one does little harm.
    pub fn assume(&self, reached: PhysicalMs, ceiling: PhysicalMs) {
        let mut state = self.state.lock();
        let wall = self.wall.now();
        let now = Instant::now();
        if state.estimate.is_none_or(|estimate| estimate.at(now) < reached) {
            let time = if ceiling.unix_ms() == 0 { wall } else { wall.clamp(reached, ceiling) };
            state.estimate = Some(Estimate { time, at: now });
            state.ignores_wall = true;
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
