use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use drover_fsm::OracleCeiling;
use drover_fsm::node::Command;
use drover_guards::{self as guards, Guard, Place};
use drover_hlc::{Issued, PhysicalMs, Step, Timestamp, WallClock};
use drover_keys::NodeId;
use drover_kv::Reason;
use drover_kv::node::Error;
use drover_raftgroup::{Group, Handover, Leadership, reached};
use drover_rafttypes::{ControlReply, VoteCount};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rand::seq::IndexedRandom;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::clock::{Reading, Reference};
use crate::core::{CoreError, OracleCore};
use crate::pacer::Pacer;
use crate::voters::{self, VoterClocks};

/// Timeout for transferring leadership away from a wrong clock. The ceiling is not renewed meanwhile.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether a request follows the cluster's step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spacing {
    /// Multiples of the step, whose rate is limited.
    Multiples,
    /// Ignores the step and its rate limit.
    Consecutive,
}

/// Settings of the oracle.
#[derive(Debug, Clone)]
pub struct OracleOptions {
    /// How far ahead of the clock the ceiling is committed, in milliseconds.
    pub ceiling_ahead_ms: u64,
    /// The largest jump of the clock that is followed without asking the other voters, in milliseconds.
    pub max_clock_step_ms: u64,
    /// How often the oracle checks whether the ceiling needs renewal.
    pub renew_interval: Duration,
}

impl Default for OracleOptions {
    fn default() -> Self {
        Self { ceiling_ahead_ms: 3_000, max_clock_step_ms: 60_000, renew_interval: Duration::from_secs(1) }
    }
}

/// Counters of the oracle on one node.
#[derive(Debug, Default)]
pub struct OracleStats {
    /// Timestamps issued.
    pub issued: AtomicU64,
    /// Requests served.
    pub requests: AtomicU64,
    /// Renewals in which the clock was ahead by more than the step.
    pub clock_jumps: AtomicU64,
}

/// The oracle's state for one term as leader of the default group.
#[derive(Clone)]
struct TermState {
    leadership: Arc<Leadership>,
    core: OracleCore,
    /// The instant up to which elapsed time has been reported to `core`.
    passed: Instant,
    reference: Reference,
    /// Whether the wall clock has jumped and the voters did not confirm the jump.
    clock_rejected: bool,
    /// How often a transfer has lowered the ceiling.
    surrenders: u64,
}

impl TermState {
    fn new(leadership: Arc<Leadership>, previous: PhysicalMs, ahead_ms: u64, now: Instant) -> Self {
        // The previous leader's clock when it last renewed the ceiling, or earlier if it lowered the ceiling.
        let reference = Reference { time: previous.saturating_sub_ms(ahead_ms), at: now };
        Self {
            leadership,
            core: OracleCore::new(previous),
            passed: now,
            reference,
            clock_rejected: false,
            surrenders: 0,
        }
    }

    fn read_clock(&self, wall: PhysicalMs, now: Instant, max_step_ms: u64) -> Reading {
        self.reference.read(wall, now, self.core.last().physical().max(self.core.ceiling()), max_step_ms)
    }

    fn surrender(&mut self, time: PhysicalMs, now: Instant) -> PhysicalMs {
        self.surrenders += 1;
        self.passed = now;
        self.core.surrender(time)
    }

    /// Adopts the result of a renewal, and returns whether the clock was rejected before. Ignores a renewal that began
    /// before a surrender, because the lower ceiling may follow it in the log.
    fn adopt(&mut self, renewed: &Self) -> Option<bool> {
        (self.surrenders == renewed.surrenders).then(|| {
            self.core.raise_ceiling(renewed.core.ceiling());
            self.reference = renewed.reference;
            std::mem::replace(&mut self.clock_rejected, renewed.clock_rejected)
        })
    }
}

/// The oracle on one replica of the default group. It issues timestamps only while that replica leads.
pub struct Oracle {
    group: Arc<Group>,
    clock: Arc<dyn WallClock>,
    voter_clocks: Option<Arc<dyn VoterClocks>>,
    options: OracleOptions,
    term_state: Mutex<Option<TermState>>,
    pacer: Mutex<Pacer>,
    raised: Notify,
    wanted: Notify,
    stats: OracleStats,
}

impl Oracle {
    /// Creates the oracle for this replica of the default group. The caller must also run [`Oracle::run`].
    ///
    /// This oracle cannot read other clocks, so it follows a large jump only as the sole voter.
    pub fn new(group: Arc<Group>, clock: Arc<dyn WallClock>, options: OracleOptions) -> Arc<Self> {
        Self::with_voter_clocks(group, clock, None, options)
    }

    /// Like [`Oracle::new`], with access to the clocks that can confirm a jump.
    pub fn with_voter_clocks(
        group: Arc<Group>,
        clock: Arc<dyn WallClock>,
        voter_clocks: Option<Arc<dyn VoterClocks>>,
        options: OracleOptions,
    ) -> Arc<Self> {
        Arc::new(Self {
            group,
            clock,
            voter_clocks,
            options,
            term_state: Mutex::new(None),
            pacer: Mutex::default(),
            raised: Notify::new(),
            wanted: Notify::new(),
            stats: OracleStats::default(),
        })
    }

    /// Counters.
    pub fn stats(&self) -> &OracleStats {
        &self.stats
    }

    /// Highest timestamp that this leadership has or may have issued; `None` if this replica does not lead.
    pub fn last_issued(&self) -> Option<Timestamp> {
        self.term_state.lock().as_ref().map(|term_state| term_state.core.last())
    }

    /// Whether this replica leads and can issue.
    pub fn is_leader(&self) -> bool {
        self.group.is_leader()
    }

    /// Issues `count` timestamps. With a `count` of zero, returns the newest issued one. `sender` is the vote count of
    /// the node that forwarded the request, read after all its callers had called.
    ///
    /// # Errors
    /// [`Reason::NotLeader`] with a hint, [`Reason::Timeout`] if no ceiling can be committed in time or the step's rate
    /// limit delays the request for too long, [`Reason::InvalidArgument`]; all definite, because no timestamp was used.
    pub async fn issue_spaced(
        &self,
        count: u32,
        spacing: Spacing,
        sender: Option<VoteCount>,
        deadline: Instant,
    ) -> Result<Issued, Error> {
        if count > OracleCore::MAX_COUNT {
            return Err(invalid_count(count));
        }
        match spacing {
            Spacing::Multiples => self.pace(count, deadline).await?,
            Spacing::Consecutive => self.pacer.lock().charge(count, Step::ONE, Instant::now()),
        }
        loop {
            let leadership = self.group.require_leader()?;
            if guards::on(Guard::OracleProvesLeadership) {
                self.group.confirm_leadership_for(&leadership, sender, deadline).await?;
            }
            reached(Place::OracleProven).await;
            let raised = self.raised.notified();
            tokio::pin!(raised);
            raised.as_mut().enable();
            if let Some(issued) = self.try_issue(&leadership, count, spacing) {
                self.stats.issued.fetch_add(u64::from(count), Ordering::Relaxed);
                self.stats.requests.fetch_add(1, Ordering::Relaxed);
                return Ok(issued);
            }
            self.wanted.notify_one();
            leadership.wait_for(deadline, raised).await?;
        }
    }

    /// Waits until the step's rate limit admits `count` timestamps.
    async fn pace(&self, count: u32, deadline: Instant) -> Result<(), Error> {
        let step = self.step();
        if count == 0 || step == Step::ONE {
            return Ok(());
        }
        let leadership = self.group.require_leader()?;
        let delay = self.pacer.lock().schedule(count, step, Instant::now(), deadline);
        match delay {
            Some(delay) if delay.is_zero() => Ok(()),
            Some(delay) => leadership.wait_for(deadline, tokio::time::sleep(delay)).await,
            // An early error would only make the caller retry.
            None => leadership.wait_for(deadline, std::future::pending()).await,
        }
    }

    fn step(&self) -> Step {
        self.group.fsm().timestamp_step()
    }

    /// Issues timestamps from memory. Returns `None` if the caller must wait for a renewal: the leadership is new, the
    /// ceiling is reached, or time may be about to jump, which would cut short a TTL that starts now.
    fn try_issue(&self, leadership: &Leadership, count: u32, spacing: Spacing) -> Option<Issued> {
        self.with_state(leadership, |state| {
            let reading = state.read_clock(self.clock.now(), Instant::now(), self.options.max_clock_step_ms);
            if reading.jumped && !state.clock_rejected {
                return None;
            }
            // Read under the lock, so that no response without the step follows one with it.
            let step = if spacing == Spacing::Multiples { self.step() } else { Step::ONE };
            let first = match count {
                0 => state.core.newest(reading.time, step),
                _ => state.core.issue_multiples(reading.time, count, step),
            };
            first.ok().map(|first| Issued::new(first, step))
        })?
    }

    /// Runs `work` on the state of `leadership`, if it is initialized.
    fn with_state<T>(&self, leadership: &Leadership, work: impl FnOnce(&mut TermState) -> T) -> Option<T> {
        self.term_state.lock().as_mut().filter(|state| state.leadership.term == leadership.term).map(work)
    }

    /// Keeps the ceiling ahead of the clock while this replica leads. Runs until `stop` is cancelled.
    pub fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = self.renew_forever() => {}
            }
        }
        .boxed()
    }

    async fn renew_forever(self: &Arc<Self>) {
        loop {
            let leadership = self.group.led().await;
            let deadline = Instant::now() + Duration::from_secs(5);
            if let Err(error) = self.renew(&leadership, deadline).await {
                tracing::debug!(%error, "failed to raise the oracle's ceiling; retrying");
                tokio::time::sleep(Duration::from_millis(20)).await;
                continue;
            }
            tokio::select! {
                () = tokio::time::sleep(self.options.renew_interval) => {}
                () = self.wanted.notified() => {}
                () = leadership.over.cancelled() => *self.term_state.lock() = None,
            }
        }
    }

    /// Checks the clock, and commits a higher ceiling if one is due.
    async fn renew(self: &Arc<Self>, leadership: &Arc<Leadership>, deadline: Instant) -> Result<(), Error> {
        self.begin(leadership, deadline).await?;
        // Work on a copy, so that a confirmed jump takes effect together with the ceiling that covers it.
        let copy = self.with_state(leadership, |state| {
            let elapsed = state.passed.elapsed();
            state.passed += elapsed;
            state.core.pass(elapsed);
            state.clone()
        });
        let Some(mut next) = copy else { return Ok(()) };
        let (now, successor) = self.check_clock(&mut next).await;
        let ahead_ms = self.options.ceiling_ahead_ms;
        if next.core.wants_ceiling(now, ahead_ms) {
            let (ceiling, _) = next.core.next_ceiling(now, ahead_ms, u64::MAX);
            self.commit_ceiling(leadership, ceiling, deadline).await?;
            next.core.raise_ceiling(ceiling);
        }
        self.publish(&next);
        if let Some(to) = successor
            && let Err(error) = self.group.transfer_leadership(to, Instant::now() + TRANSFER_TIMEOUT).await
        {
            tracing::info!(%to, %error, "cannot transfer the oracle to a node with a correct clock; will retry");
        }
        Ok(())
    }

    /// Returns the time to follow and, if a majority contradicts this node's clock, one of its voters.
    async fn check_clock(&self, state: &mut TermState) -> (PhysicalMs, Option<NodeId>) {
        let (wall, at, step_ms) = (self.clock.now(), Instant::now(), self.options.max_clock_step_ms);
        let mut agreeing = Vec::new();
        if state.read_clock(wall, at, step_ms).jumped {
            let is_new_cluster = state.reference.time.unix_ms() == 0 && state.core.last().physical().unix_ms() == 0;
            self.stats.clock_jumps.fetch_add(u64::from(!is_new_cluster), Ordering::Relaxed);
            match voters::poll(&self.group, self.voter_clocks.as_deref(), wall, at, step_ms).await {
                Some(agreed) => (state.reference, agreeing) = (Reference { time: agreed.time, at }, agreed.voters),
                // There is no earlier time to continue from.
                None if is_new_cluster => state.reference = Reference { time: wall, at },
                None => {}
            }
        }
        let reading = state.read_clock(wall, at, step_ms);
        state.clock_rejected = reading.jumped;
        if !reading.jumped {
            state.reference = Reference { time: wall, at };
        }
        (reading.time, agreeing.choose(&mut rand::rng()).copied().filter(|_| reading.jumped))
    }

    async fn commit_ceiling(
        &self,
        leadership: &Leadership,
        ceiling: PhysicalMs,
        deadline: Instant,
    ) -> Result<(), Error> {
        if !guards::on(Guard::CeilingCommitted) {
            self.with_state(leadership, |state| state.core.raise_ceiling(ceiling));
            self.raised.notify_waiters();
        }
        reached(Place::OracleCeiling).await;
        let command = Command::SetCeiling(ceiling).encode(leadership.term)?;
        match self.group.propose_control(leadership, command, deadline).await? {
            ControlReply::Done => {}
            // An unchanged ceiling is valid only if it was set in this term.
            ControlReply::AlreadyDone if self.group.fsm().state().oracle_ceiling.term == leadership.term => {}
            reply @ (ControlReply::AlreadyDone
            | ControlReply::Refused(_)
            | ControlReply::Catalog(_)
            | ControlReply::Gated(_)) => {
                let message = format!("the ceiling was not raised: {reply:?}; nothing was issued");
                return Err(Error::definite(Reason::Unavailable, message));
            }
        }
        Ok(())
    }

    /// Makes a renewal's ceiling and clock check visible to requests.
    fn publish(&self, next: &TermState) {
        let was_rejected = self.with_state(&next.leadership, |state| state.adopt(next)).flatten();
        self.raised.notify_waiters();
        match (was_rejected, next.clock_rejected) {
            (Some(false), true) => tracing::warn!(
                now_ms = self.clock.now().unix_ms(),
                ceiling_ms = next.core.ceiling().unix_ms(),
                "this node's clock is far ahead of the timestamps issued so far, and no majority of group 1 confirms \
                 it; timestamps ignore this clock; check the time synchronisation of all nodes"
            ),
            (Some(true), false) => tracing::info!("timestamps follow this node's clock again"),
            _ => {}
        }
    }

    /// Initializes a new leadership from the replicated ceiling. The proof ensures that everything earlier leaders
    /// committed is applied here.
    async fn begin(self: &Arc<Self>, leadership: &Arc<Leadership>, deadline: Instant) -> Result<(), Error> {
        if self.with_state(leadership, |_| ()).is_some() {
            return Ok(());
        }
        self.group.confirm_leadership(leadership, deadline).await?;
        let previous = self.group.fsm().state().oracle_ceiling.physical;
        let state = TermState::new(Arc::clone(leadership), previous, self.options.ceiling_ahead_ms, Instant::now());
        *self.term_state.lock() = Some(state);
        leadership.on_transfer(Arc::<Self>::downgrade(self));
        Ok(())
    }
}

pub(crate) fn invalid_count(count: u32) -> Error {
    Error::definite(Reason::InvalidArgument, CoreError::TooMany { count, max: OracleCore::MAX_COUNT }.to_string())
}

#[allow(deprecated, reason = "`Handover` has a released signature")]
impl Handover for Oracle {
    /// Stops issuing and lowers the ceiling to the present. If the transfer fails, the next renewal resumes service.
    fn last_command(&self, leadership: &Leadership) -> Option<drover_fsm::Command> {
        if !OracleCeiling::can_fall(&self.group.fsm().catalog().borrow()) {
            return None;
        }
        self.with_state(leadership, |state| {
            let now = Instant::now();
            let reading = state.read_clock(self.clock.now(), now, self.options.max_clock_step_ms);
            drover_fsm::Command::SetCeiling(state.surrender(reading.time, now))
        })
    }
}

#[cfg(test)]
mod tests {
    use openraft::impls::leader_id_std::LeaderId;
    use openraft::vote::RaftLeaderId;

    use super::*;

    /// Hazard H29.
    #[test]
    fn only_a_renewal_that_began_after_a_surrender_resumes_service() {
        let ms = |n| PhysicalMs::new(n).unwrap();
        let renewal = |state: &TermState| {
            let mut next = state.clone();
            next.core.raise_ceiling(ms(5_000));
            next
        };
        let mut state = TermState::new(Leadership::begin(LeaderId::new(1, 1)), ms(1_000), 3_000, Instant::now());
        state.core.raise_ceiling(ms(4_000));
        let early = renewal(&state);
        assert_eq!(state.surrender(ms(2_000), Instant::now()), ms(2_000));
        state.adopt(&early);
        assert_eq!(state.core.issue(ms(2_000), 1), Err(CoreError::CeilingReached));
        state.adopt(&renewal(&state));
        assert_eq!(state.core.issue(ms(2_000), 1), Ok(Timestamp::new(ms(2_001), 0)));
    }
}
