//! What a replica does without being asked: flush the state machine so that the log can be purged behind the flush, remove what
//! was deleted or has expired, and, while it leads, give a new group its first intervals, move the safe point, and remove records that are past their
//! time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_fsm::{Command, Grant, RecordPlace};
use drover_guards::{InjectedBug, Place, is_injected};
use drover_hlc::Timestamp;
use drover_kv::{Error, Reason};
use drover_rafttypes::{ControlReply, LogId, TypeConfig};
use drover_seams::blocking;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use tokio_util::sync::CancellationToken;

use crate::group::Group;
use crate::leadership::Leadership;
use crate::retention::{self, Distances, Follower};
use crate::step::reached;

/// Asks who is in charge what a new group owns from the start. `None`: nothing is known of the group, and nothing may be
/// granted to it.
pub type GrantSource = Arc<dyn Fn() -> BoxFuture<'static, Result<Option<Vec<Grant>>, Error>> + Send + Sync>;

/// A source that always answers with these.
pub fn granted(grants: Vec<Grant>) -> GrantSource {
    Arc::new(move || {
        let grants = grants.clone();
        async move { Ok(Some(grants)) }.boxed()
    })
}

/// How long a duty may take before it is given up until the next round.
const DUTY_TIMEOUT: Duration = Duration::from_secs(10);
/// How often it is looked how much was written since the last flush.
const LOG_LOOK: Duration = Duration::from_secs(1);
/// A replica that has not answered for longer is away.
const LIVES: Duration = Duration::from_secs(5);
/// Bytes of rows that are looked at in one go for what was deleted or has expired.
const SWEPT_BYTES: usize = 1 << 20;
/// Records looked at, and so removed, by one entry.
const RECORDS_PER_ENTRY: u64 = 2_000;
/// Entries that one round spends on removing records. What is left is left to the next round.
const RECORD_ENTRIES_PER_ROUND: usize = 200;

/// Where the removal of records goes on.
#[derive(Default)]
struct Sweeps {
    idempotency: Option<RecordPlace>,
    transactions: Option<RecordPlace>,
    /// Whether the last round has removed any.
    removed: bool,
}

impl Sweeps {
    /// How long a leader rests after a round that has taken so long. While there are records to be removed it is at work for half of the
    /// time: at a fixed pace more might be written than it removes.
    fn rest(&self, worked: Duration, interval: Duration) -> Duration {
        let is_through = self.idempotency.is_none() && self.transactions.is_none();
        if is_through || !self.removed { interval } else { worked.min(interval) }
    }
}

impl Group {
    /// Runs until `stop` is cancelled. `grants` tells what the group owns from the start; it is proposed once in the life
    /// of the group.
    pub fn run_duties(self: Arc<Self>, grants: GrantSource, stop: CancellationToken) -> BoxFuture<'static, ()> {
        async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = self.housekeeping(&grants) => {}
                () = self.flushing() => {}
                () = self.making_way() => {}
                () = self.sweeping() => {}
            }
        }
        .boxed()
    }

    async fn flushing(&self) {
        let mut applied = self.fsm.applied_log_id();
        let flushed = self.fsm.flushed_log_id();
        let mut distances = Distances::default();
        let mut timer = tokio::time::interval(self.options.flush_interval);
        timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let durable = index(*flushed.borrow());
            let due = durable + self.options.flush_entries;
            tokio::select! {
                _ = timer.tick() => {}
                () = self.much_is_written(durable) => {}
                many = applied.wait_for(|applied| index(*applied) >= due) => {
                    if many.is_err() {
                        return;
                    }
                }
            }
            if index(*applied.borrow()) <= durable && !self.fsm.store().gc_awaits_flush() {
                continue;
            }
            reached(Place::StoreFlush).await;
            let is_skipped = is_injected(InjectedBug::PurgeUnflushed);
            if !is_skipped && let Err(error) = self.fsm.flush().await {
                tracing::warn!(group = %self.id, %error, "the state machine could not be flushed; the log is kept");
                tokio::time::sleep(Duration::from_secs(1)).await;
                continue;
            }
            let durable = index(if is_skipped { *applied.borrow() } else { *flushed.borrow() });
            if self.purge(durable, &mut distances).await.is_err() {
                return;
            }
        }
    }

    /// Waits until so much was written behind entry `durable` that it had better be flushed.
    async fn much_is_written(&self, durable: u64) {
        // Not sooner: more may have been logged than was applied.
        tokio::time::sleep(LOG_LOOK).await;
        while self.log.followed_by(self.options.log_keep_bytes / 2) <= durable {
            tokio::time::sleep(LOG_LOOK).await;
        }
    }

    /// Removes what nobody needs any more of the log, of which the state machine has everything up to `flushed` on disk.
    async fn purge(&self, flushed: u64, distances: &mut Distances) -> Result<(), Fatal<TypeConfig>> {
        // Tells Raft what is durable: only that can be purged.
        self.raft.trigger().snapshot().await?;
        let known = |metrics: &RaftMetrics<TypeConfig>| index(metrics.snapshot) >= flushed;
        if self.raft.wait(Some(DUTY_TIMEOUT)).metrics(known, "the flush is known").await.is_err() {
            return Ok(());
        }
        // Who gets a snapshot needs the entries behind it next, and would need another snapshot without them, and so on.
        if self.sending.any() {
            return Ok(());
        }
        let metrics = self.raft.metrics().borrow_watched().clone();
        let followers = followers(&metrics, distances, self.options.flush_interval, Instant::now());
        let too_long = self.log.followed_by(self.options.log_keep_bytes);
        self.log.forget(retention::read_by_all(flushed, &followers));
        let purge = retention::decide(flushed, self.options.log_keep_entries, too_long, &followers);
        let purged = index(metrics.purged);
        // Where entries are large, a few of them are much.
        let batch = if too_long > purged { 1 } else { self.options.purge_batch_entries };
        if purge.through < purged + batch {
            return Ok(());
        }
        self.raft.trigger().purge_log(purge.through).await?;
        for node in purge.left_behind {
            tracing::info!(group = %self.id, node, "this replica does not keep up with the log, which is too long; it gets a snapshot");
            self.streams.end(node);
        }
        Ok(())
    }

    /// Purges old entries that the log of the node would otherwise write once more. Only behind the last flush: another one would
    /// take the disk as well.
    async fn making_way(&self) {
        loop {
            let held = self.log.in_the_way().await;
            let Some(kept) = retention::kept_when_in_the_way(held, self.options.log_keep_bytes) else { continue };
            let metrics = self.raft.metrics().borrow_watched().clone();
            let followers = followers(&metrics, &mut Distances::default(), Duration::ZERO, Instant::now());
            let through = retention::read_by_all(index(metrics.snapshot), &followers).min(self.log.followed_by(kept));
            if through <= index(metrics.purged) || self.sending.any() {
                continue;
            }
            if self.raft.trigger().purge_log(through).await.is_err() {
                return;
            }
        }
    }

    async fn sweeping(&self) {
        loop {
            // A safe point acts behind a flush, so there is nothing new before.
            tokio::time::sleep(self.options.flush_interval).await;
            loop {
                reached(Place::StoreSweep).await;
                let _turn = self.options.sweeping.lock().await;
                match self.fsm.sweep(SWEPT_BYTES).await {
                    Ok(swept) => {
                        self.stats.versions_swept(swept.removed);
                        let takes = swept.bytes as f64 / self.options.sweep_bytes_per_second.max(1) as f64;
                        tokio::time::sleep(Duration::from_secs_f64(takes)).await;
                        if !swept.more {
                            break;
                        }
                    }
                    Err(error) => {
                        tracing::warn!(group = %self.id, %error, "what was deleted could not be removed for good; it takes space");
                        break;
                    }
                }
            }
        }
    }

    async fn housekeeping(&self, grants: &GrantSource) {
        let mut sweeps = Sweeps::default();
        loop {
            let leadership = self.led().await;
            let began = Instant::now();
            let deadline = began + DUTY_TIMEOUT;
            if let Err(error) = self.lead(&leadership, grants, &mut sweeps, deadline).await {
                tracing::debug!(group = %self.id, %error, "a duty of the leader is put off");
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
            tokio::select! {
                () = tokio::time::sleep(sweeps.rest(began.elapsed(), self.options.housekeeping_interval)) => {}
                () = leadership.over.cancelled() => {}
            }
        }
    }

    /// One round of a leader's duties.
    async fn lead(
        &self,
        leadership: &Leadership,
        grants: &GrantSource,
        sweeps: &mut Sweeps,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.prove_leadership(leadership, deadline).await?;
        if !self.fsm.state().bootstrapped || is_injected(InjectedBug::GrantAgain) {
            let Some(grants) = grants().await? else {
                return Err(Error::definite(
                    Reason::FailedPrecondition,
                    "the catalog does not know this group; it owns nothing until it does",
                ));
            };
            let grant = Command::GrantRange(grants);
            if let ControlReply::Refused(why) = self.command(leadership, &grant, deadline).await? {
                tracing::error!(group = %self.id, %why, "the intervals of the bootstrap configuration were refused");
            }
            return Ok(());
        }
        let now = self.timestamps.timestamps(1, deadline).await?;
        let retention_ms = u64::try_from(self.options.retention.as_millis()).unwrap_or(u64::MAX);
        let safe_point = Timestamp::new(now.physical().saturating_sub_ms(retention_ms), 0);
        let state = self.fsm.state();
        // Ranges that were cut can be moved as a whole only when they are one again, with one safe point. That must not wait until a
        // retention that was made longer has passed.
        let mends_at = state.mends_at();
        let safe_point = mends_at.map_or(safe_point, |at| at.max(safe_point));
        if mends_at.is_some() || state.owned.iter().any(|owned| owned.safe_point < safe_point) {
            self.command(leadership, &Command::AdvanceSafePoint(safe_point), deadline).await?;
        }
        sweeps.removed = false;
        sweeps.removed |= self.forget_records(leadership, now, &mut sweeps.idempotency, deadline).await?;
        sweeps.removed |= self.forget_transactions(leadership, now, &mut sweeps.transactions, deadline).await?;
        Ok(())
    }

    /// Refuses transactions that are too old from now on, and removes what is recorded of them, going on at `sweep`, where the last
    /// round stopped. The horizon goes first, and rises whether there is anything to remove or not: the limit holds in a group
    /// without transactions as well. Those whose locks elsewhere may not be resolved stay until that is settled. Whether any was removed.
    async fn forget_transactions(
        &self,
        leadership: &Leadership,
        now: Timestamp,
        sweep: &mut Option<RecordPlace>,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let max_age_ms = u64::try_from(self.options.txn_max_age.as_millis()).unwrap_or(u64::MAX);
        let horizon = Timestamp::new(now.physical().saturating_sub_ms(max_age_ms), 0);
        if self.fsm.state().owned.iter().any(|owned| owned.txn_horizon < horizon) {
            self.command(leadership, &Command::AdvanceTxnHorizon(horizon), deadline).await?;
        }
        let mut removed = false;
        for _ in 0..RECORD_ENTRIES_PER_ROUND {
            let look = || self.fsm.expired_txn_records(sweep.as_ref(), horizon, RECORDS_PER_ENTRY);
            let found = blocking::here(look).map_err(|error| self.judge(error))?;
            if !found.names.is_empty() {
                removed = true;
                self.command(leadership, &Command::RemoveTxnRecords(found.names), deadline).await?;
            }
            *sweep = found.resume;
            if sweep.is_none() {
                break;
            }
        }
        Ok(removed)
    }

    /// Removes idempotency records whose time is over, going on at `sweep`, where the last round stopped. The horizon
    /// goes first: from then on the operations they belong to are refused. Whether any was removed.
    async fn forget_records(
        &self,
        leadership: &Leadership,
        now: Timestamp,
        sweep: &mut Option<RecordPlace>,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let mut removed = false;
        for _ in 0..RECORD_ENTRIES_PER_ROUND {
            let look = || self.fsm.expired_records(sweep.as_ref(), now, RECORDS_PER_ENTRY);
            let found = blocking::here(look).map_err(|error| self.judge(error))?;
            if !found.names.is_empty() {
                removed = true;
                if self.fsm.state().record_horizon < now {
                    self.command(leadership, &Command::AdvanceRecordHorizon(now), deadline).await?;
                }
                self.command(leadership, &Command::RemoveRecords(found.names), deadline).await?;
            }
            *sweep = found.resume;
            if sweep.is_none() {
                break;
            }
        }
        Ok(removed)
    }

    async fn command(
        &self,
        leadership: &Leadership,
        command: &Command,
        deadline: Instant,
    ) -> Result<ControlReply, Error> {
        self.propose(leadership, command.encode(leadership.term)?, deadline).await
    }
}

/// What a leader knows of the others.
fn followers(
    metrics: &RaftMetrics<TypeConfig>,
    distances: &mut Distances,
    apart: Duration,
    now: Instant,
) -> BTreeMap<u64, Follower> {
    use openraft::Instant as _;
    let last = metrics.last_log_index.unwrap_or(0);
    let others = || metrics.replication.iter().flatten().filter(|(node, _)| **node != metrics.id);
    let behind = others().map(|(node, matched)| (*node, last.saturating_sub(index(*matched)))).collect();
    let nearer = distances.nearer(behind, apart, now);
    let answered = |node: &u64| metrics.heartbeat.as_ref()?.get(node)?.map(|at| at.into_inner().elapsed());
    let follower = |(node, matched): (&u64, &Option<LogId>)| {
        let lives = answered(node).is_some_and(|ago| ago < LIVES);
        (*node, Follower { matched: index(*matched), lives, nears: nearer.contains(node) })
    };
    others().map(follower).collect()
}

fn index(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index)
}

#[cfg(test)]
mod tests {
    use drover_mvcc::RecordKind;

    use super::*;

    #[test]
    fn a_leader_with_records_left_to_remove_rests_no_longer_than_it_works() {
        let ms = Duration::from_millis;
        let place = |kind| Some(RecordPlace { route_key: "k".into(), kind, name: "n".into() });
        let (names, outcomes) = (|| place(RecordKind::Idempotency), || place(RecordKind::TxnOutcome));
        // Where each removal goes on, whether there was any, milliseconds of the last round, of the rest.
        let table = [
            (None, None, true, 40, 10_000),
            (names(), None, true, 40, 40),
            (None, outcomes(), true, 40, 40),
            (names(), outcomes(), true, 12_000, 10_000),
            (names(), outcomes(), false, 40, 10_000),
        ];
        for (idempotency, transactions, removed, worked, expect) in table {
            let sweeps = Sweeps { idempotency, transactions, removed };
            assert_eq!(sweeps.rest(ms(worked), ms(10_000)), ms(expect));
        }
    }
}
