//! Background tasks of a replica.
//!
//! Every replica flushes its state machine, purges the log up to the flush, and sweeps garbage from its store. The
//! leader also grants a new group its initial intervals, advances the safe point, and removes expired idempotency and
//! transaction records. While the group sleeps, it logs an entry only if that has an effect.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_fsm::{Command, DueRecords, Grant, RecordClass};
use drover_guards::{self as guards, Guard, InjectedBug, Place, is_injected};
use drover_rafttypes::{ControlReply, LogId, TypeConfig};
use drover_seams::blocking;
use drover_types::{Error, GroupId, Reason, Timestamp, TxnWrite, WriteKind};
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::RaftMetrics;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::group::Group;
use crate::leadership::Leadership;
use crate::retention::{self, Follower, LagHistory};
use crate::step::reached;

/// Fetches the intervals that a new group initially owns. `None` means that the group is unknown and must not be
/// granted anything.
pub type GrantSource = Arc<dyn Fn() -> BoxFuture<'static, Result<Option<Vec<Grant>>, Error>> + Send + Sync>;

/// Asks, within a deadline, to collect garbage up to a timestamp. Returns the floor: no hold is or will be below it.
pub type FloorSource = Arc<dyn Fn(Timestamp, Instant) -> BoxFuture<'static, Result<Timestamp, Error>> + Send + Sync>;

/// How long a background task may take before it is deferred to the next round.
const DUTY_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the replica checks how much it has logged since the last flush.
const LOG_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A replica with more log since its last flush defers none.
const SMALL_LOG_BYTES: u64 = 1 << 20;
/// How many flushes in a row a replica may defer. It bounds the log that a node with many groups replays after a crash.
const MAX_DEFERRED_FLUSHES: u32 = 9;
/// A follower that has not responded for this long counts as down.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);
/// Bytes of rows that one sweep step scans for deleted and expired keys.
const SWEEP_STEP_BYTES: usize = 1 << 20;
/// Maximum number of pages, and so of log entries, that one round spends on each class of records.
const RECORD_PAGES_PER_ROUND: usize = 200;

/// The records of one class that a leader removes.
struct Records {
    due: DueRecords,
    /// The page that is being removed. It stays here for the next round if its proposal fails.
    removal: Option<Command>,
}

/// Waits until index `due` is applied. While that is far off, it does not wake up for every entry.
async fn wait_for_index(applied: &mut watch::Receiver<Option<LogId>>, due: u64) -> Result<(), watch::error::RecvError> {
    const FAR_ENTRIES: u64 = 1_000;
    const REST: Duration = Duration::from_millis(50);
    while index(*applied.borrow_and_update()) + FAR_ENTRIES < due {
        applied.changed().await?;
        tokio::time::sleep(REST).await;
    }
    applied.wait_for(|applied| index(*applied) >= due).await.map(drop)
}

impl Group {
    /// Runs the background tasks until `stop` is cancelled. `grants` supplies the group's initial intervals, which are
    /// proposed once in the group's lifetime. Garbage collection goes only as far as `floor` allows.
    pub fn perform_duties(
        self: Arc<Self>,
        grants: GrantSource,
        floor: FloorSource,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = self.housekeeping(&grants, &floor) => {}
                () = self.flush_loop() => {}
                () = self.reclaim_loop() => {}
                () = self.sweep_loop() => {}
                () = self.table_removal_loop() => {}
                () = self.link_removal_loop() => {}
                () = self.mark_expiry_loop() => {}
            }
        }
        .boxed()
    }

    async fn flush_loop(&self) {
        let mut applied = self.fsm.applied_log_id();
        let flushed = self.fsm.flushed_log_id();
        let mut lag_history = LagHistory::default();
        let mut deferred = 0;
        // A node opens all replicas at once. Spread their flushes over the interval, eight groups at a time.
        let first = tokio::time::Instant::now() + self.options.flush_interval / 64 * (self.id.0 / 8 % 64) as u32;
        let mut timer = tokio::time::interval_at(first, self.options.flush_interval);
        timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let durable = index(*flushed.borrow());
            let due = durable + self.options.flush_entries;
            tokio::select! {
                _ = timer.tick() => {
                    if deferred < MAX_DEFERRED_FLUSHES && self.can_defer_flush(durable) {
                        deferred += 1;
                        continue;
                    }
                }
                () = self.wait_for_early_flush(durable) => {}
                many = wait_for_index(&mut applied, due) => {
                    if many.is_err() {
                        return;
                    }
                }
            }
            deferred = 0;
            let is_skipped = is_injected(InjectedBug::PurgeUnflushed);
            let is_idle = index(*applied.borrow()) <= durable && !self.fsm.store().gc_awaits_flush();
            if !is_idle {
                reached(Place::StoreFlush).await;
                if !is_skipped && let Err(error) = self.fsm.flush().await {
                    tracing::warn!(group = %self.id, %error, "failed to flush the state machine; keeping the log");
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    continue;
                }
            }
            // An idle replica purges too, because the member for which it has kept the log may be back or dead.
            let durable = index(if is_skipped { *applied.borrow() } else { *flushed.borrow() });
            if self.purge(durable, is_idle, &mut lag_history).await.is_err() {
                return;
            }
        }
    }

    /// Whether a flush would only write tiny files. A move needs flushes to free its log and its table files. If a
    /// sole voter loses its log, recovery has nothing but its last flush.
    fn can_defer_flush(&self, durable: u64) -> bool {
        let state = self.fsm.state();
        let safe_point = state.owned.iter().map(|owned| owned.safe_point).max().unwrap_or_default();
        let is_moving = !(state.moves.sources.is_empty() && state.moves.imports.is_empty());
        // A sleeping leader logs a safe point in every round until a sweep has removed its garbage.
        let awaits_sweep = self.is_asleep() && self.fsm.store().has_garbage_at(safe_point);
        // The memtable says nothing of the log, because the write buffer's own flushes empty it without a purge.
        self.log.followed_by(SMALL_LOG_BYTES) <= durable
            && !awaits_sweep
            && !is_moving
            && !self.is_sole_voter()
            && self.fsm.tables().is_empty()
            && self.fsm.store().can_defer_flush(safe_point)
    }

    /// Waits until the log after index `durable` is large enough to warrant a flush, or has dropped table files.
    async fn wait_for_early_flush(&self, durable: u64) {
        // An idle replica needs no timer. The sender lives as long as `self`.
        drop(self.fsm.applied_log_id().wait_for(|applied| index(*applied) > durable).await);
        // Always sleep first: the log may be ahead of apply, in which case the last flush did not clear the condition.
        tokio::time::sleep(LOG_POLL_INTERVAL).await;
        while self.log.followed_by(self.options.log_keep_bytes / 2) <= durable && !self.fsm.store().drop_awaits_flush()
        {
            tokio::time::sleep(LOG_POLL_INTERVAL).await;
        }
    }

    /// Reports the durable index to Raft, which purges only up to its last snapshot. Returns whether a purge may follow.
    async fn prepare_purge(&self, flushed: u64) -> Result<bool, Fatal<TypeConfig>> {
        let known = |metrics: &RaftMetrics<TypeConfig>| index(metrics.snapshot) >= flushed;
        if known(&self.raft.metrics().borrow_watched()) {
            return Ok(true);
        }
        self.raft.trigger().snapshot().await?;
        let recorded = self.raft.wait(Some(DUTY_TIMEOUT)).metrics(known, "Raft has recorded the flush").await;
        Ok(recorded.is_ok())
    }

    /// Flushes and purges through an applied entry, even if followers need it. Returns whether the purge has started.
    pub(crate) async fn purge_now(&self, through: u64) -> bool {
        let applied = index(*self.fsm.applied_log_id().borrow());
        through <= applied
            && self.prepare_purge(through).await.unwrap_or(false)
            && !self.sending.any()
            && self.raft.trigger().purge_log(through).await.is_ok()
    }

    /// Purges log entries that are no longer needed. The state machine is durable up to index `flushed`.
    async fn purge(&self, flushed: u64, is_idle: bool, lag_history: &mut LagHistory) -> Result<(), Fatal<TypeConfig>> {
        if !self.prepare_purge(flushed).await? {
            return Ok(());
        }
        let metrics = self.raft.metrics().borrow_watched().clone();
        let followers = followers(&metrics, lag_history, self.options.flush_interval, Instant::now());
        let keep_bytes = self.options.log_keep_bytes;
        let read_by_all = retention::read_by_all(flushed, &followers);
        // A log that does not grow can wait for a live follower, however slow it is.
        if is_idle && read_by_all < flushed {
            return Ok(());
        }
        let mut too_long = self.log.followed_by(keep_bytes).max(self.fsm.tables().excess_through(keep_bytes));
        if self.fsm.state().moves.imports.is_empty() {
            // No limit covers the files of all groups together, so a group keeps few once its moves have ended.
            let excess = self.fsm.tables().excess_through(keep_bytes / retention::RECLAIM_KEEP_DIVISOR);
            too_long = too_long.max(excess.min(read_by_all));
        }
        self.log.evict(read_by_all);
        let held = self.hold_log(&metrics);
        let purge = retention::decide(flushed, self.options.log_keep_entries, too_long, held, &followers);
        let purged = index(metrics.purged);
        // Do not wait for a full batch if the log is over its size limit: a few large entries take a lot of space.
        let batch = if too_long > purged { 1 } else { self.options.purge_batch_entries };
        if purge.through < purged + batch {
            return Ok(());
        }
        self.raft.trigger().purge_log(purge.through).await?;
        for node in purge.left_behind {
            tracing::info!(group = %self.id, node, "log is over its size limit; the lagging follower will get a snapshot");
            self.streams.end(node);
        }
        Ok(())
    }

    /// Purges old entries that the node's log would otherwise rewrite to reclaim its files. Purges only up to the last
    /// flush, because an extra flush would also cost disk bandwidth.
    async fn reclaim_loop(&self) {
        loop {
            let held = self.log.wait_until_blocking_reclaim().await;
            let Some(kept) = retention::bytes_kept_on_reclaim(held, self.options.log_keep_bytes) else { continue };
            let metrics = self.raft.metrics().borrow_watched().clone();
            let followers = followers(&metrics, &mut LagHistory::default(), Duration::ZERO, Instant::now());
            let through = retention::read_by_all(index(metrics.snapshot), &followers).min(self.log.followed_by(kept));
            let through = through.min(self.hold_log(&metrics));
            if through <= index(metrics.purged) {
                continue;
            }
            if self.raft.trigger().purge_log(through).await.is_err() {
                return;
            }
        }
    }

    async fn sweep_loop(&self) {
        let mut flushed = self.fsm.flushed_log_id();
        let mut started = tokio::time::Instant::now();
        loop {
            // A safe point takes effect with a flush, so sweeps follow flushes, at most twice per interval. The timeout
            // covers flushes that activate rules without covering a new entry.
            tokio::time::sleep_until(started + self.options.flush_interval / 2).await;
            if let Ok(Err(_closed)) = tokio::time::timeout(self.options.flush_interval, flushed.changed()).await {
                return;
            }
            started = tokio::time::Instant::now();
            loop {
                reached(Place::StoreSweep).await;
                let _turn = self.options.sweeping.lock().await;
                match self.fsm.sweep(SWEEP_STEP_BYTES).await {
                    Ok(swept) => {
                        self.stats.versions_swept(swept.removed);
                        let takes = swept.bytes as f64 / self.options.sweep_bytes_per_second.max(1) as f64;
                        tokio::time::sleep(Duration::from_secs_f64(takes)).await;
                        if !swept.more {
                            break;
                        }
                    }
                    Err(error) => {
                        tracing::warn!(group = %self.id, %error, "failed to sweep deleted keys; they still use disk space");
                        break;
                    }
                }
            }
        }
    }

    async fn housekeeping(&self, grants: &GrantSource, floor: &FloorSource) {
        let interval = self.options.housekeeping_interval;
        loop {
            let leadership = self.led().await;
            let mut records = [RecordClass::Idempotency, RecordClass::Finished]
                .map(|class| Records { due: DueRecords::new(class), removal: None });
            while !leadership.over.is_cancelled() {
                let began = Instant::now();
                let pause = match self.housekeeping_round(&leadership, grants, floor, &mut records).await {
                    // With a backlog the leader works half the time, because clients could outpace a fixed rate.
                    Ok(true) => began.elapsed().min(interval),
                    Ok(false) => interval.saturating_sub(began.elapsed()),
                    Err(error) => {
                        tracing::debug!(group = %self.id, %error, "leader housekeeping failed; retrying");
                        Duration::from_millis(100)
                    }
                };
                leadership.over.run_until_cancelled(tokio::time::sleep(pause)).await;
            }
            tokio::task::yield_now().await;
        }
    }

    /// Runs one round of the leader's background tasks. Returns whether records remain to be removed.
    async fn housekeeping_round(
        &self,
        leadership: &Leadership,
        grants: &GrantSource,
        floor: &FloorSource,
        records: &mut [Records; 2],
    ) -> Result<bool, Error> {
        let deadline = Instant::now() + DUTY_TIMEOUT;
        // A sleeping leader has applied its log, and proves its leadership if it has something to propose.
        if !leadership.is_asleep() {
            self.confirm_leadership(leadership, deadline).await?;
        }
        if !self.fsm.state().bootstrapped || is_injected(InjectedBug::GrantAgain) {
            let Some(grants) = grants().await? else {
                return Err(Error::definite(
                    Reason::FailedPrecondition,
                    "the group is not in the catalog yet, so it owns no ranges",
                ));
            };
            *leadership.txn_horizon.lock() = Some(Timestamp::ZERO);
            let grant = Command::GrantRange(grants);
            if let ControlReply::Refused(why) = self.command(leadership, &grant, deadline).await? {
                tracing::error!(group = %self.id, %why, "the intervals of the bootstrap configuration were refused");
            }
            return Ok(false);
        }
        let now = self.timestamps.timestamps(1, deadline).await?;
        let horizon = before(now, self.options.txn_max_age);
        *leadership.txn_horizon.lock() = Some(horizon);
        self.advance_safe_point(leadership, floor, now, deadline).await?;
        if !leadership.is_asleep() {
            self.advance_txn_horizon(leadership, horizon, deadline).await?;
        }
        // Spread the removals over one interval. In a burst they would take most of apply's time, and clients that use
        // many groups would nearly always find one of them stalled. A scan or a backlog must not wait.
        let [outcomes, txns] = records;
        let pages = outcomes.due.divide(now).zip(txns.due.divide(horizon));
        let (outcome_pages, txn_pages) =
            pages.filter(|(outcomes, txns)| *outcomes.max(txns) < RECORD_PAGES_PER_ROUND).unwrap_or_default();
        let (outcomes_remain, txns_remain) = tokio::try_join!(
            self.remove_records(leadership, outcomes, now, outcome_pages),
            self.remove_records(leadership, txns, horizon, txn_pages)
        )?;
        Ok(outcomes_remain || txns_remain)
    }

    /// Advances the safe point to the end of the retention period, or to a lower floor. Every new safe point
    /// starts here: coalescing, joins and moves only copy existing ones, so they stay behind the floor too.
    async fn advance_safe_point(
        &self,
        leadership: &Leadership,
        floor: &FloorSource,
        now: Timestamp,
        deadline: Instant,
    ) -> Result<(), Error> {
        let mut safe_point = before(now, self.options.retention);
        let state = self.fsm.state();
        let may_skip = leadership.is_asleep() && !self.keeps_too_much(deadline).await?;
        if may_skip && !self.needs_safe_point(safe_point) {
            return Ok(());
        }
        // The default group keeps the catalog's floor moving while all others sleep.
        if (!state.owned.is_empty() || self.id == GroupId::DEFAULT) && guards::on(Guard::SafePointBehindFloor) {
            safe_point = safe_point.min(floor(safe_point, deadline).await?);
        }
        // A range that was cut can move as a whole only after its parts coalesce, which requires equal safe points.
        // Coalescing must not wait out a retention period that has since been increased.
        let coalesce_at = state.coalesces_at();
        let safe_point = coalesce_at.map_or(safe_point, |at| at.max(safe_point));
        // Kept history is released even while a hold stops the safe point.
        let keeps_history = !may_skip && !self.fsm.store().kept().is_empty();
        if coalesce_at.is_some() || keeps_history || state.owned.iter().any(|owned| owned.safe_point < safe_point) {
            self.raise_safe_points(leadership, &Command::AdvanceSafePoint(safe_point), deadline).await?;
        }
        Ok(())
    }

    /// Whether `safe_point` is worth an entry and a flush in a sleeping group. Without garbage, it may lag by half the
    /// retention.
    fn needs_safe_point(&self, safe_point: Timestamp) -> bool {
        let state = self.fsm.state();
        let overdue = before(safe_point, self.options.retention / 2);
        state.owned.iter().any(|owned| owned.safe_point < overdue)
            || state.coalesces_at().is_some()
            || self.fsm.store().has_garbage_at(safe_point)
    }

    /// Advances the transaction horizon, at or below which transactions are refused.
    async fn advance_txn_horizon(
        &self,
        leadership: &Leadership,
        to: Timestamp,
        deadline: Instant,
    ) -> Result<(), Error> {
        if self.fsm.state().owned.iter().any(|owned| owned.txn_horizon < to) {
            self.command(leadership, &Command::AdvanceTxnHorizon(to), deadline).await?;
        }
        Ok(())
    }

    /// Logs the horizon that the group skipped in its sleep, if that affects this write.
    pub(crate) async fn enforce_max_age(
        &self,
        leadership: &Leadership,
        kind: &WriteKind,
        deadline: Instant,
    ) -> Result<(), Error> {
        let WriteKind::Txn(step) = kind else { return Ok(()) };
        let start_ts = match step.as_ref() {
            TxnWrite::Commit(step) => step.start_ts,
            TxnWrite::Prepare(step) => step.start_ts,
            TxnWrite::Decide(step) => step.start_ts,
            TxnWrite::Rollback(step) => step.start_ts,
            TxnWrite::Resolve(_) | TxnWrite::Heartbeat(_) | TxnWrite::Finish(_) => return Ok(()),
        };
        let known = *leadership.txn_horizon.lock();
        let horizon = match known {
            Some(horizon) => horizon,
            // This leader is new, and its predecessor may have slept.
            None => before(self.timestamps.timestamps(1, deadline).await?, self.options.txn_max_age),
        };
        if start_ts <= horizon {
            Box::pin(self.advance_txn_horizon(leadership, horizon, deadline)).await.map_err(Error::for_read)?;
        }
        Ok(())
    }

    /// Removes the records that are due at `horizon`, and returns whether more remain. The horizon is logged first, so
    /// the operations that the records belong to are refused from then on.
    /// The first `pages` pages take one interval.
    async fn remove_records(
        &self,
        leadership: &Leadership,
        records: &mut Records,
        horizon: Timestamp,
        pages: usize,
    ) -> Result<bool, Error> {
        let began = tokio::time::Instant::now();
        for page in 0..RECORD_PAGES_PER_ROUND {
            if (1..pages).contains(&page) {
                let turn = began + self.options.housekeeping_interval.mul_f64(page as f64 / pages as f64);
                if leadership.over.run_until_cancelled(tokio::time::sleep_until(turn)).await.is_none() {
                    return Ok(false);
                }
            }
            if records.removal.is_none() {
                if !records.due.has_page(&self.fsm, horizon) {
                    return Ok(false);
                }
                let removal = blocking::here(|| records.due.next_removal(&self.fsm, horizon));
                records.removal = removal.map_err(|error| self.read_error(error))?;
            }
            let Some(removal) = &records.removal else { continue };
            let deadline = Instant::now() + DUTY_TIMEOUT;
            if matches!(removal, Command::RemoveTxnRecords(_)) {
                self.advance_txn_horizon(leadership, horizon, deadline).await?;
            } else if self.fsm.state().record_horizon < horizon {
                self.command(leadership, &Command::AdvanceRecordHorizon(horizon), deadline).await?;
            }
            self.command(leadership, removal, deadline).await?;
            records.removal = None;
        }
        Ok(true)
    }

    async fn command(
        &self,
        leadership: &Leadership,
        command: &Command,
        deadline: Instant,
    ) -> Result<ControlReply, Error> {
        self.propose_control(leadership, command.encode(leadership.term)?, deadline).await
    }
}

/// Returns the leader's view of each follower.
fn followers(
    metrics: &RaftMetrics<TypeConfig>,
    lag_history: &mut LagHistory,
    apart: Duration,
    now: Instant,
) -> BTreeMap<u64, Follower> {
    use openraft::Instant as _;
    let last = metrics.last_log_index.unwrap_or(0);
    let others = || metrics.replication.iter().flatten().filter(|(node, _)| **node != metrics.id);
    let behind = others().map(|(node, matched)| (*node, last.saturating_sub(index(*matched)))).collect();
    let catching_up = lag_history.catching_up(behind, apart, now);
    let since_response = |node: &u64| metrics.heartbeat.as_ref()?.get(node)?.map(|at| at.into_inner().elapsed());
    let follower = |(node, matched): (&u64, &Option<LogId>)| {
        let is_live = since_response(node).is_some_and(|ago| ago < LIVENESS_TIMEOUT);
        (*node, Follower { matched: index(*matched), is_live, is_catching_up: catching_up.contains(node) })
    };
    others().map(follower).collect()
}

pub(crate) fn index(log_id: Option<LogId>) -> u64 {
    log_id.map_or(0, |log_id| log_id.index)
}

pub(crate) fn before(at: Timestamp, by: Duration) -> Timestamp {
    Timestamp::new(at.physical().saturating_sub_ms(u64::try_from(by.as_millis()).unwrap_or(u64::MAX)), 0)
}
