//! Transaction queries and manual resolution, and the background lock sweep that group leaders run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_fsm::{DueRecords, RecordClass, RemoteLocks, UnfinishedTxn};
use drover_raftgroup::Group;
use drover_seams::blocking;
use drover_types::{Attempt, End, Error, GroupId, Interval, LockInfo, Reason, Timestamp, TxnId, TxnStatus};
use futures::stream::{self, StreamExt, TryStreamExt};
use rand::seq::SliceRandom;

use crate::coordinator::Coordinator;
use crate::dispatch::{Attempts, CallError};
use crate::op;
use crate::op::read::Locks;
use crate::retry::Repeat;
use crate::routing::Backoff;
use crate::txn::held::Held;
use crate::txn::resolve::{LockStep, Resolution, lock_step};

/// A transaction that holds locks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PreparedTxn {
    /// One of the transaction's locks.
    pub lock: LockInfo,
    /// The locked keys.
    pub keys: Vec<Bytes>,
    /// The status in the primary's group, or `None` if that group is unavailable.
    pub status: Option<TxnStatus>,
}

/// One page of transactions that hold locks. It may be incomplete; see `away`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Prepared {
    /// The transactions found.
    pub transactions: Vec<PreparedTxn>,
    /// The key at which the next page starts.
    pub rest: Option<Bytes>,
    /// Groups that did not respond. Their locks are omitted.
    pub away: BTreeSet<GroupId>,
}

/// Identifies one attempt of a transaction.
type TxnName = (TxnId, Attempt);

/// The position at which the next round of [`Coordinator::run_lock_sweep`] resumes.
#[derive(Debug, Default)]
pub struct LockSweep {
    locks: Bytes,
    records: Option<DueRecords>,
}

/// Maximum number of locks read by one request and resolved by one log entry.
pub(super) const LOCKS_PER_READ: u32 = 1_000;

/// Spreads a new leader's scan of the records over several sweeps.
const RECORD_PAGES_PER_ROUND: usize = 10;
/// Number of transactions whose locks are resolved concurrently.
pub(super) const RESOLVE_CONCURRENCY: usize = 16;
/// Timeout for one lookup or one transaction's resolution, since the group it needs may be unavailable.
const STEP_TIMEOUT: Duration = Duration::from_secs(1);

impl Coordinator {
    /// Lists transactions that hold locks at or after route key `from`, reading up to `limit` locks (at least 1). Skips
    /// unavailable groups.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    pub async fn prepared(&self, from: Bytes, limit: u32, deadline: Instant) -> Prepared {
        let mut found: BTreeMap<TxnName, PreparedTxn> = BTreeMap::new();
        let mut rest = Some(from);
        let mut left = limit.clamp(1, LOCKS_PER_READ);
        let mut unreachable = BTreeSet::new();
        // Each unavailable group costs a timeout. Stop early enough to report them before the caller's deadline.
        let began = Instant::now();
        let due = deadline.saturating_duration_since(Instant::now()) / 2;
        while let Some(start) = rest.clone().filter(|_| left > 0 && (unreachable.is_empty() || began.elapsed() < due)) {
            let route = self.routes().current().route_of(&start).clone();
            let route_end = route.interval.end().as_key().cloned();
            let soon = deadline.min(Instant::now() + STEP_TIMEOUT);
            let listed =
                if unreachable.contains(&route.group) { None } else { self.locks(start, left, soon).await.ok() };
            let (locks, next) = listed.unwrap_or_else(|| {
                unreachable.insert(route.group);
                (Vec::new(), route_end)
            });
            left -= u32::try_from(locks.len()).unwrap_or(left).min(left);
            for lock in locks {
                let name = (lock.txn.id, lock.txn.attempt);
                if let Some(known) = found.get_mut(&name) {
                    known.keys.push(lock.key);
                    continue;
                }
                let primary_group = self.routes().current().route_of(&lock.primary).group;
                let soon = deadline.min(Instant::now() + STEP_TIMEOUT);
                let status = match unreachable.contains(&primary_group) {
                    true => None,
                    false => self.stored_status(lock.txn.id, &lock.primary, soon).await.ok(),
                };
                if status.is_none() {
                    unreachable.insert(primary_group);
                }
                found.insert(name, PreparedTxn { keys: vec![lock.key.clone()], status, lock });
            }
            rest = next;
        }
        Prepared { transactions: found.into_values().collect(), rest, away: unreachable }
    }

    /// Like [`Coordinator::resolve_locks`], for `lock` and nearby locks of the same attempt.
    pub(crate) async fn resolve_around(&self, lock: &LockInfo, deadline: Instant) -> Result<Resolution, Error> {
        let mut keys = vec![lock.key.clone()];
        let route_start = self.routes().current().route_of(&lock.key).interval.start().clone();
        // Search after the lock, for forward scans. If that finds none, search from the route's start, for reverse
        // scans.
        for start in [lock.key.clone(), route_start] {
            let (near, _) = self.locks(start, LOCKS_PER_READ, deadline).await?;
            let same = near.into_iter().filter(|other| other.txn == lock.txn && other.key != lock.key);
            keys.extend(same.map(|other| other.key));
            if keys.len() > 1 {
                break;
            }
        }
        self.resolve_locks(Held { lock: lock.clone(), keys }, false, deadline).await
    }

    /// Reads locks from `start` to the end of its route. Also returns the key at which to continue.
    pub(super) async fn locks(
        &self,
        start: Bytes,
        limit: u32,
        deadline: Instant,
    ) -> Result<(Vec<LockInfo>, Option<Bytes>), Error> {
        let mut backoff = Backoff::default();
        let mut attempts = Attempts::default();
        loop {
            let routes = self.routes().current();
            let route = routes.route_of(&start).clone();
            let version = routes.version();
            drop(routes);
            let interval = Interval::new(start.clone(), route.interval.end().clone())
                .map_err(|error| Error::definite(Reason::Internal, error.to_string()))?;
            let op = op::read::locks(interval, limit).routed_by(version);
            match self.dispatcher().send_routed(route.group, op, Repeat::Read, &mut attempts, deadline).await {
                Ok(Locks { locks, resume }) => {
                    return Ok((locks, resume.or(route.interval.end().as_key().cloned())));
                }
                Err(CallError::Failed(error) | CallError::Blocked(error)) => return Err(error),
                Err(CallError::Misrouted(_) | CallError::Fenced(_)) => {
                    self.newer_routes(version, &mut backoff, &attempts, deadline).await?
                }
            }
        }
    }

    /// Resolves the locks in `interval` whose transactions have ended or expired. Returns the number of locks left,
    /// whose transactions may still be running.
    ///
    /// # Errors
    /// A required group did not respond in time. Locks that were already resolved stay resolved.
    pub async fn resolve_locks_in(&self, interval: &Interval, deadline: Instant) -> Result<usize, Error> {
        let mut from = Some(interval.start().clone());
        let mut left = 0;
        while let Some(start) = from {
            let (locks, next) = self.locks(start, LOCKS_PER_READ, deadline).await?;
            let within = Held::by_attempt(locks.into_iter().filter(|lock| interval.contains(&lock.key)));
            let resolved = stream::iter(within).map(|held| async move {
                let locks = held.keys.len();
                let resolution = self.resolve_locks(held, false, deadline).await?;
                Ok::<_, Error>(if let Resolution::Pending(_) = resolution { locks } else { 0 })
            });
            left +=
                resolved.buffer_unordered(RESOLVE_CONCURRENCY).try_fold(0, |sum, n| async move { Ok(sum + n) }).await?;
            from = next.filter(|next| interval.contains(next));
        }
        Ok(left)
    }

    /// Settles a transaction that holds locks and returns its status. `force` rolls it back before its TTL expires.
    ///
    /// # Errors
    /// [`Reason::FailedPrecondition`] if the transaction holds no lock or has not expired, or the same errors as a
    /// write.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    pub async fn resolve_by_id(&self, id: TxnId, force: bool, deadline: Instant) -> Result<TxnStatus, Error> {
        let mut from = Some(Bytes::new());
        let mut last = None;
        // An unavailable group must not prevent resolving the locks in other groups.
        let mut unreachable: BTreeMap<GroupId, Error> = BTreeMap::new();
        while let Some(start) = from {
            let route = self.routes().current().route_of(&start).clone();
            let route_end = route.interval.end().as_key().cloned();
            if unreachable.contains_key(&route.group) {
                from = route_end;
                continue;
            }
            let listed = self.locks(start, LOCKS_PER_READ, deadline.min(Instant::now() + STEP_TIMEOUT)).await;
            let (locks, next) = listed.unwrap_or_else(|error| {
                unreachable.insert(route.group, error);
                (Vec::new(), route_end)
            });
            for held in Held::by_attempt(locks.into_iter().filter(|lock| lock.txn.id == id)) {
                let lock = held.lock.clone();
                match self.resolve_locks(held, force, deadline).await {
                    Ok(Resolution::Resolved(_)) => last = Some(lock),
                    Ok(Resolution::Pending(until)) => {
                        let message = format!(
                            "transaction {id} may still be active until {until}; nothing was changed; wait, or force it"
                        );
                        return Err(Error::definite(Reason::FailedPrecondition, message));
                    }
                    Err(error) => {
                        let message = format!("transaction {id} may have been rolled back, check its status: {error}");
                        return Err(Error::unknown(Reason::TimeoutIndefinite, message).caused_by(&error));
                    }
                }
            }
            from = next;
        }
        match (last, unreachable.pop_first()) {
            (Some(lock), _) => self
                .stored_status(id, &lock.primary, deadline.max(Instant::now() + STEP_TIMEOUT))
                .await
                .map_err(|error| {
                    let message = format!("transaction {id} was settled, check its status: {error}");
                    Error::unknown(Reason::TimeoutIndefinite, message).caused_by(&error)
                }),
            (None, Some((_, error))) => Err(error),
            (None, None) => {
                let message = format!("transaction {id} holds no lock; nothing was changed");
                Err(Error::definite(Reason::FailedPrecondition, message))
            }
        }
    }

    /// Sweeps a group that this node leads: resolves expired locks, and finishes committed transactions that left locks
    /// in other groups. `sweep` holds the position where the last round stopped. Transactions are handled concurrently,
    /// in any order and for at most a second each, so that an unresolvable one cannot block the rest.
    ///
    /// # Errors
    /// The oracle's error, or the last resolution error. The next round handles the remaining locks.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    pub async fn run_lock_sweep(
        self: &Arc<Self>,
        group: &Group,
        sweep: &mut LockSweep,
        deadline: Instant,
    ) -> Result<(), Error> {
        let now = self.next_timestamp(deadline).await?;
        let mut ended = Ok(());
        let mut has_more = self.may_have_abandoned_locks(group, now, deadline).await;
        while has_more {
            let mut expired = Held::by_attempt(self.expired_locks(group, &mut sweep.locks, now));
            expired.shuffle(&mut rand::rng());
            let mut resolved = stream::iter(expired)
                .map(|held| self.resolve_locks(held, false, deadline.min(Instant::now() + STEP_TIMEOUT)))
                .buffer_unordered(RESOLVE_CONCURRENCY);
            while let Some(resolved) = resolved.next().await {
                ended = resolved.and(ended);
            }
            has_more = !sweep.locks.is_empty() && Instant::now() < deadline;
        }
        let old = Timestamp::new(now.physical().saturating_sub_ms(self.lock_ttl_ms()), 0);
        let records = sweep.records.get_or_insert_with(|| DueRecords::new(RecordClass::Unfinished));
        for _ in 0..RECORD_PAGES_PER_ROUND {
            if !records.has_page(group.fsm(), old) || Instant::now() >= deadline {
                break;
            }
            // The replica reports its own storage errors.
            let Ok(page) = blocking::here(|| records.next_unfinished(group.fsm(), old)) else {
                records.rescan();
                break;
            };
            ended = self.finish_page(page, deadline).await.and(ended);
        }
        ended
    }

    /// Whether the sweep must read the group's locks. Heartbeats renew only a primary lock, so the others of a large
    /// transaction look expired while it runs. One read of its status spares reading them all.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    async fn may_have_abandoned_locks(&self, group: &Group, now: Timestamp, deadline: Instant) -> bool {
        let Some(holders) = group.fsm().lock_holders() else { return true };
        for (lock, count) in holders {
            if now < lock.expire_at {
                continue;
            }
            if count <= u64::from(LOCKS_PER_READ) {
                return true;
            }
            let status =
                self.stored_status(lock.txn.id, &lock.primary, deadline.min(Instant::now() + STEP_TIMEOUT)).await;
            if !matches!(status.map(|status| lock_step(&lock, &status)), Ok(LockStep::RollBackAfter(at)) if now < at) {
                return true;
            }
        }
        false
    }

    /// Finishes committed transactions, and returns the last error.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    async fn finish_page(self: &Arc<Self>, page: Vec<UnfinishedTxn>, deadline: Instant) -> Result<(), Error> {
        let mut ended = Ok(());
        let mut finished = stream::iter(page)
            .map(|committed| async move {
                // A scan of spans starts over in each round, so it gets the whole round.
                let until = match RemoteLocks::decode(&committed.primary, &committed.remote) {
                    RemoteLocks::Spans(_) => deadline,
                    RemoteLocks::Keys(_) => deadline.min(Instant::now() + STEP_TIMEOUT),
                };
                self.finish_committed(&committed, until).await
            })
            .buffer_unordered(RESOLVE_CONCURRENCY);
        while let Some(finished) = finished.next().await {
            ended = finished.and(ended);
        }
        ended
    }

    /// Reads the next batch of locks at route key `from`, advances `from`, and returns the locks expired at `now`.
    fn expired_locks(&self, group: &Group, from: &mut Bytes, now: Timestamp) -> Vec<LockInfo> {
        let state = group.fsm().state();
        let mut expired = Vec::new();
        let from_here = std::mem::take(from);
        if state.locks == 0 {
            return expired;
        }
        let rest = Interval::new(from_here, End::Unbounded).unwrap_or_else(|_| Interval::all());
        for owned in &state.owned {
            let Some(part) = owned.interval.intersection(&rest) else { continue };
            let version = Some(self.routes().current().version());
            let read = || group.fsm().locks(&part, LOCKS_PER_READ, version);
            let (locks, resume) = match blocking::here(read) {
                Ok(found) => found,
                Err(error) => {
                    tracing::info!(group = %group.id(), ?error, "failed to read the locks of an owned range");
                    continue;
                }
            };
            expired.extend(locks.into_iter().filter(|lock| lock.expire_at <= now));
            if let Some(next) = resume {
                *from = next;
                break;
            }
        }
        expired
    }

    /// The groups that this node leads.
    pub fn led_here(&self) -> Vec<(GroupId, Arc<Group>)> {
        let directory = self.dispatcher().directory();
        let running = directory.groups().into_iter().filter_map(|id| Some((id, directory.running(id)?)));
        running.filter(|(_, group)| group.is_leader()).collect()
    }
}
