use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use drover_fsm::{Command, OracleCeiling};
use drover_guards::{self as guards, Guard, Place};
use drover_raftgroup::{Group, Handover, Leadership, reached};
use drover_rafttypes::{ControlReply, VoteCount};
use drover_types::{Error, Issued, PhysicalMs, Reason, Step, Timestamp, WallClock};
use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::oracle::clock::{MajorityClock, VoterClocks};
use crate::oracle::core::{CoreError, OracleCore};
use crate::oracle::pacer::Pacer;
use crate::oracle::timing::OracleOptions;

/// The time between polls of the voters' clocks, on the leader and on a voter that has no estimate yet.
const CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The same on a follower. It polls again when it is elected.
const FOLLOWER_CLOCK_POLL_INTERVAL: Duration = Duration::from_secs(10);
/// How often a new leader without an estimate polls before it does without. It cannot insist: after all addresses have
/// changed, it finds its peers' status only once they have registered, which takes timestamps.
const FIRST_POLLS: u32 = 3;
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Whether a request follows the cluster's step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spacing {
    /// Multiples of the step, whose rate is limited.
    Multiples,
    /// Ignores the step and its rate limit.
    Consecutive,
}

/// Counters of the oracle on one node.
#[derive(Debug, Default)]
pub struct OracleStats {
    /// Timestamps issued.
    pub issued: AtomicU64,
    /// Requests served.
    pub requests: AtomicU64,
}

/// The oracle's state for one term as leader of the default group.
#[derive(Clone)]
struct TermState {
    leadership: Arc<Leadership>,
    core: OracleCore,
    /// The instant up to which elapsed time has been reported to `core`.
    passed: Instant,
    /// When time has nearly reached the previous leader's ceiling.
    opens: Instant,
    /// How often a transfer has lowered the ceiling.
    surrenders: u64,
}

impl TermState {
    fn new(leadership: Arc<Leadership>, previous: PhysicalMs, opens: Instant) -> Self {
        Self { leadership, core: OracleCore::new(previous), passed: opens, opens, surrenders: 0 }
    }

    fn surrender(&mut self, time: PhysicalMs, now: Instant) -> PhysicalMs {
        self.surrenders += 1;
        self.passed = now.max(self.opens);
        self.core.surrender(time)
    }

    /// Adopts the result of a renewal. Ignores one that began before a surrender, because the lower ceiling may follow
    /// it in the log.
    fn adopt(&mut self, renewed: &Self) {
        if self.surrenders == renewed.surrenders {
            self.core.raise_ceiling(renewed.core.ceiling());
        }
    }
}

/// The oracle on one replica of the default group. It issues timestamps only while that replica leads.
pub struct Oracle {
    group: Arc<Group>,
    clock: MajorityClock,
    options: OracleOptions,
    term_state: Mutex<Option<TermState>>,
    pacer: Mutex<Pacer>,
    raised: Notify,
    wanted: Notify,
    poll_wanted: Notify,
    stats: OracleStats,
}

impl Oracle {
    /// Creates the oracle for this replica of the default group. The caller must also run [`Oracle::run`].
    ///
    /// It follows the clocks of a majority of the voters, or its own without `voter_clocks`.
    pub fn new(
        group: Arc<Group>,
        clock: Arc<dyn WallClock>,
        voter_clocks: Option<Arc<dyn VoterClocks>>,
        options: OracleOptions,
    ) -> Arc<Self> {
        Arc::new(Self {
            clock: MajorityClock::new(Arc::clone(&group), clock, voter_clocks, options.max_clock_step_ms),
            group,
            options,
            term_state: Mutex::new(None),
            pacer: Mutex::default(),
            raised: Notify::new(),
            wanted: Notify::new(),
            poll_wanted: Notify::new(),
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
                return Ok(issued.fenced(self.is_fenced()));
            }
            // A request that waits for a poll of the clocks needs no renewal, which would only wake it again.
            if self.clock.steady_now().is_some() {
                self.wanted.notify_one();
            }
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

    /// Call this after issuing. If there is still no fence, the timestamps precede every write of a standby's follower.
    fn is_fenced(&self) -> bool {
        self.group.fsm().catalog().borrow().fence().is_some()
    }

    fn step(&self) -> Step {
        self.group.fsm().timestamp_step()
    }

    /// Issues timestamps from memory. Returns `None` if the caller must wait for a renewal: the leadership is new, the
    /// ceiling is reached, or time may be about to jump, which would cut short a TTL that starts now.
    fn try_issue(&self, leadership: &Leadership, count: u32, spacing: Spacing) -> Option<Issued> {
        self.with_state(leadership, |state| {
            let Some(now) = self.clock.steady_now() else {
                self.poll_wanted.notify_one();
                return None;
            };
            // Read under the lock, so that no response without the step follows one with it.
            let step = if spacing == Spacing::Multiples { self.step() } else { Step::ONE };
            let first = match count {
                0 => state.core.newest(now, step),
                _ => state.core.issue_multiples(now, count, step),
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
                () = self.poll_clocks_forever() => {}
            }
        }
        .boxed()
    }

    /// Runs beside the renewals, so that a voter that does not respond delays none.
    async fn poll_clocks_forever(&self) {
        loop {
            let poll = self.clock.poll().await;
            self.clock.correct(&poll, self.options.reached(self.replicated_ceiling()));
            if self.clock.is_in_doubt() {
                continue;
            }
            self.raised.notify_waiters();
            let is_follower = !self.is_leader() && self.clock.now().is_some();
            let interval = if is_follower { FOLLOWER_CLOCK_POLL_INTERVAL } else { CLOCK_POLL_INTERVAL };
            tokio::select! {
                () = tokio::time::sleep(interval) => {}
                () = self.poll_wanted.notified() => {}
            }
        }
    }

    fn replicated_ceiling(&self) -> PhysicalMs {
        self.group.fsm().state().oracle_ceiling.physical
    }

    async fn renew_forever(self: &Arc<Self>) {
        loop {
            let leadership = self.group.led().await;
            let began = Instant::now();
            if let Err(error) = self.renew(&leadership, began + Duration::from_secs(5)).await {
                tracing::debug!(%error, "failed to raise the oracle's ceiling; retrying");
                tokio::time::sleep(Duration::from_millis(20)).await;
                continue;
            }
            tokio::select! {
                () = tokio::time::sleep_until((began + self.options.interval()).into()) => {}
                () = self.wanted.notified() => {}
                () = leadership.over.cancelled() => *self.term_state.lock() = None,
            }
        }
    }

    /// Commits a higher ceiling if one is due.
    async fn renew(self: &Arc<Self>, leadership: &Arc<Leadership>, deadline: Instant) -> Result<(), Error> {
        self.begin(leadership, deadline).await?;
        // Work on a copy, so that a surrender in the meantime can void the result.
        let copy = self.with_state(leadership, |state| {
            let elapsed = state.passed.elapsed();
            state.passed += elapsed;
            state.core.pass(elapsed);
            state.clone()
        });
        let Some((mut next, now)) = copy.zip(self.clock.now()) else { return Ok(()) };
        let ahead_ms = self.options.ahead_ms();
        if next.core.wants_ceiling(now, ahead_ms) {
            let (ceiling, _) = next.core.next_ceiling(now, ahead_ms, u64::MAX);
            self.commit_ceiling(leadership, ceiling, deadline).await?;
            next.core.raise_ceiling(ceiling);
        }
        if Instant::now() < next.opens {
            leadership.wait_for(deadline, tokio::time::sleep_until(next.opens.into())).await?;
        }
        self.with_state(leadership, |state| state.adopt(&next));
        self.raised.notify_waiters();
        Ok(())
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
            ControlReply::Done => Ok(()),
            // An unchanged ceiling is valid only if it was set in this term.
            ControlReply::AlreadyDone if self.group.fsm().state().oracle_ceiling.term == leadership.term => Ok(()),
            reply @ (ControlReply::AlreadyDone | ControlReply::Refused(_) | ControlReply::Gated(_)) => {
                let message = format!("the ceiling was not raised: {reply:?}; nothing was issued");
                Err(Error::definite(Reason::Unavailable, message))
            }
        }
    }

    /// Initializes a new leadership from the replicated ceiling. The proof ensures that everything earlier leaders
    /// committed is applied here.
    async fn begin(self: &Arc<Self>, leadership: &Arc<Leadership>, deadline: Instant) -> Result<(), Error> {
        if self.with_state(leadership, |_| ()).is_some() {
            return Ok(());
        }
        let (proof, poll) = tokio::join!(self.group.confirm_leadership(leadership, deadline), self.clock.poll());
        proof?;
        let previous = self.replicated_ceiling();
        let reached = self.options.reached(previous);
        let mut is_agreed = self.clock.correct(&poll, reached);
        for _ in 1..FIRST_POLLS {
            if self.clock.now().is_none() {
                tokio::time::sleep(FIRST_POLL_INTERVAL).await;
                is_agreed = self.clock.correct(&self.clock.poll().await, reached);
            }
        }
        if !is_agreed {
            tracing::info!("no majority of group 1 reports its clocks; continuing from the last known time");
            self.clock.assume(reached, previous);
        }
        let wait = self.clock.now().map_or(Duration::ZERO, |now| self.options.wait(previous, now));
        if !wait.is_zero() {
            tracing::info!(wait_ms = wait.as_millis(), "timestamps wait until time nears the previous ceiling");
        }
        *self.term_state.lock() = Some(TermState::new(Arc::clone(leadership), previous, Instant::now() + wait));
        // End the longer interval of a follower.
        self.poll_wanted.notify_one();
        leadership.on_transfer(Arc::<Self>::downgrade(self));
        Ok(())
    }
}

pub(crate) fn invalid_count(count: u32) -> Error {
    Error::definite(Reason::InvalidArgument, CoreError::TooMany { count, max: OracleCore::MAX_COUNT }.to_string())
}

impl Handover for Oracle {
    /// Stops issuing and lowers the ceiling to the present. If the transfer fails, the next renewal resumes service.
    fn last_command(&self, leadership: &Leadership) -> Option<drover_fsm::Command> {
        if !OracleCeiling::can_fall(&self.group.fsm().catalog().borrow()) {
            return None;
        }
        let now = self.clock.now()?;
        self.with_state(leadership, |state| drover_fsm::Command::SetCeiling(state.surrender(now, Instant::now())))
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
        let mut state = TermState::new(Leadership::begin(LeaderId::new(1, 1), None), ms(1_000), Instant::now());
        state.core.raise_ceiling(ms(4_000));
        let early = renewal(&state);
        assert_eq!(state.surrender(ms(2_000), Instant::now()), ms(2_000));
        state.adopt(&early);
        assert_eq!(state.core.issue(ms(2_000), 1), Err(CoreError::CeilingReached));
        state.adopt(&renewal(&state));
        assert_eq!(state.core.issue(ms(2_000), 1), Ok(Timestamp::new(ms(2_001), 0)));
    }
}
