//! The transaction commit protocol.
//!
//! If one group owns every key that the transaction wrote or read, a single log entry validates and applies it.
//! Otherwise the coordinator runs these steps in order:
//!
//! 1. *Prepare*: lock the written keys in all their groups concurrently. Only a `blind` write waits for a lock.
//! 2. Fetch the *commit timestamp*.
//! 3. *Refresh*: validate the read set at that timestamp.
//! 4. *Decide*: write one entry in the primary key's group.
//! 5. Respond to the client, and resolve the locks in the other groups in the background.
//!
//! Correctness depends on this order. A read served before the locks were taken has a timestamp below the commit
//! timestamp. A write that registers after the refresh has a timestamp above it. Once the decision is in the log of the
//! primary's group, any request that hits a lock can find the outcome there.
//!
//! A transaction that exceeds the limits of a request takes these steps in `chunks`.

mod attempt;
mod blind;
mod chunks;
mod cleanup;
mod decide;
mod increments;
mod prepare;
mod refresh;
mod reserved;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::RouteMap;
use drover_catalog::keyspace::Keyspaces;
use drover_fsm::txn_fingerprint;
use drover_guards::{self as guards, Guard};
use drover_types::{
    Attempt, Error, Idempotency, Interval, KeyRole, KeyspaceId, Limits, LockInfo, Mutation, Reason, RollbackCause,
    Timestamp, TxnRef, TxnRollback, TxnUpdate, TxnWrite, WriteKind, WriteOp,
};
use drover_wire::{CommitRequest, GroupOp};
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use rand::RngExt;

use self::blind::Turns;
use self::increments::counters;
use self::reserved::MAX_RESERVATION_WAITS;
use crate::coordinator::Coordinator;
use crate::dispatch::Attempts;
use crate::keyspace::{Layout, Sender, StoredCommit, with_user_keys};
use crate::op::write::Decision;
use crate::op::{self, Op};
use crate::parking::{Interest, ParkState, WakeReason, is_fenced};
use crate::routing::Backoff;
use crate::txn::plan::Plan;

/// What a protocol's transaction does beyond the keyspace of its primary.
#[derive(Default)]
pub struct OtherKeyspaces {
    /// What it reads and writes in each.
    pub parts: Vec<((Sender, KeyspaceId), CommitRequest)>,
    /// The names of keyspaces that must not exist at its commit timestamp.
    pub missing: Vec<String>,
}

/// How long a lock holder may spend resolving another transaction's lock, or waiting for it in a prepare. Its own locks
/// block others meanwhile.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The conflict error for a transaction that does not wait for `lock`.
fn lock_conflict(lock: &LockInfo) -> Error {
    let before = format!("transaction {} is about to write ", lock.txn.id);
    Error::naming_key(Reason::TxnConflict, &before, &lock.key, "; nothing was changed; run the transaction again")
}

/// Refuses a commit timestamp above `not_after`.
fn check_not_after(not_after: Option<Timestamp>, commit_ts: Timestamp) -> Result<(), Error> {
    let is_late = not_after.is_some_and(|not_after| commit_ts > not_after);
    if is_late && guards::on(Guard::NotAfter) { Err(too_late()) } else { Ok(()) }
}

/// A conflict, as if a value that the transaction read had expired.
fn too_late() -> Error {
    let message = "the transaction could not commit by its not_after; nothing was changed; run the transaction again";
    Error::definite(Reason::TxnConflict, message)
}

/// Whether only a commit in one entry can apply the mutation. A lock holds a value, and a prepare derives only sums.
fn needs_one_group(mutation: &Mutation) -> bool {
    matches!(mutation.update, TxnUpdate::Atomic(_)) && mutation.update.increments_by().is_none()
}

fn spans_groups() -> Error {
    let message = "the atomic operations of a transaction span groups; nothing was changed; read and put the keys";
    Error::definite(Reason::TxnConflict, message)
}

/// Why a commit attempt stopped early.
enum Ended {
    /// An earlier attempt committed the transaction, but its response was lost.
    Committed(Timestamp),
    /// The commit fails with this error.
    Failed(Error),
    /// A retry may succeed: the map was stale, or a blocking lock has been resolved.
    Again,
    /// A written range is fenced. The attempt gives up any locks that the fence would wait for.
    Fenced,
    /// The lock in this error blocks a blind write or the refresh. The attempt gives up its locks, and the next begins once
    /// that is gone.
    Blocked(Error),
    /// Another transaction has reserved this blind key. The commit either waits as for a lock, or fails with `conflict`.
    Reserved { key: Bytes, conflict: Error },
}

impl From<Error> for Ended {
    fn from(error: Error) -> Self {
        Ended::Failed(error)
    }
}

/// What the route keys of an attempt were translated from.
#[derive(Clone)]
struct Origin {
    sender: Sender,
    keyspace: KeyspaceId,
    /// The primary as a user key.
    primary: Bytes,
    keyspaces: Arc<Keyspaces>,
    /// See [`OtherKeyspaces::missing`].
    missing: Vec<String>,
}

/// One attempt to commit a transaction.
struct CommitAttempt<'a> {
    coordinator: &'a Arc<Coordinator>,
    /// The transaction in route keys.
    request: &'a CommitRequest,
    origin: Origin,
    txn: TxnRef,
    fingerprint: u64,
    /// The highest commit timestamp allowed.
    not_after: Option<Timestamp>,
    is_chunked: bool,
    /// How many earlier attempts ended as [`Ended::Blocked`].
    blocked: u32,
    deadline: Instant,
}

impl Coordinator {
    /// Commits a protocol's transaction within `limits`. These may exceed a request's, and the caller accounts for
    /// the memory.
    ///
    /// Each part of `others` is within `limits` too. `request` has the primary.
    ///
    /// # Errors
    /// As for any commit.
    pub fn commit_large(
        self: &Arc<Self>,
        (sender, keyspace): (Sender, KeyspaceId),
        request: CommitRequest,
        others: OtherKeyspaces,
        not_after: Option<Timestamp>,
        limits: Limits,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Timestamp, Error>> {
        async move {
            // Even a few writes may depend on more keys than one entry can validate.
            let has_many_ranges = request.reads.intervals.len() > chunks::CHUNK_RANGES;
            // A commit in one entry has no step between its timestamp and its decision to check the missing keyspaces.
            let has_others = !others.parts.is_empty() || !others.missing.is_empty();
            let is_chunked = (limits != *self.limits() && (has_many_ranges || has_others))
                || self.limits().check_txn(&request.mutations, &request.reads).is_err();
            for part in others.parts.iter().map(|(_, part)| part).chain([&request]) {
                limits.check_txn(&part.mutations, &part.reads)?;
            }
            self.commit_checked((sender, keyspace), request, &others, not_after, is_chunked, deadline).await
        }
        .map_err(move |error| with_user_keys(&self.routes().peek(), keyspace, error))
        .boxed()
    }

    /// Checks that no keyspace has one of these names. One that is created later has only versions above every timestamp
    /// that was issued before the call.
    ///
    /// # Errors
    /// [`Reason::TxnConflict`] if one exists, or as [`Coordinator::confirmed_routes`].
    pub async fn check_missing(&self, names: &[String], deadline: Instant) -> Result<(), Error> {
        if names.is_empty() {
            return Ok(());
        }
        let routes = self.confirmed_routes(deadline).boxed().await?;
        let Some(name) = names.iter().find(|name| routes.keyspaces().named(name).is_some()) else { return Ok(()) };
        let message = format!("keyspace {name} was created meanwhile; nothing was changed; run the transaction again");
        Err(Error::definite(Reason::TxnConflict, message))
    }

    /// Commits a transaction and returns its commit timestamp. A read-only transaction commits at its snapshot. Poll
    /// the future to completion: dropping it leaves locks behind until they expire.
    ///
    /// # Errors
    /// [`Reason::TxnConflict`] if the read set has changed, [`Reason::TxnAborted`] if the transaction was rolled back,
    /// [`Reason::TxnTooOld`], [`Reason::TxnReused`], [`Reason::Overloaded`], or the same errors as a write. After an
    /// unknown outcome, the client may resend the request with a higher attempt number or query the status.
    pub(crate) async fn commit_in(
        self: &Arc<Self>,
        sender: Sender,
        keyspace: KeyspaceId,
        mut request: CommitRequest,
        not_after: Option<Timestamp>,
        deadline: Instant,
    ) -> Result<Timestamp, Error> {
        // Validation would scan and count the rows of each range, such as each page of a scan that starts over.
        Interval::join_overlapping(&mut request.reads.intervals);
        self.limits().check_txn(&request.mutations, &request.reads)?;
        let ((scope, request), others) = match request.feed_acks.is_empty() {
            true => (((sender, keyspace), request), OtherKeyspaces::default()),
            false => self.with_feed_acks(((sender, keyspace), request), deadline).await?,
        };
        self.commit_checked(scope, request, &others, not_after, false, deadline).await
    }

    async fn commit_checked(
        self: &Arc<Self>,
        (sender, keyspace): (Sender, KeyspaceId),
        request: CommitRequest,
        others: &OtherKeyspaces,
        not_after: Option<Timestamp>,
        is_chunked: bool,
        deadline: Instant,
    ) -> Result<Timestamp, Error> {
        assert!(others.parts.is_empty() || !request.mutations.is_empty(), "the first part has the primary");
        for mutation in others.parts.iter().flat_map(|(_, part)| &part.mutations).chain(&request.mutations) {
            match mutation.update {
                TxnUpdate::Put { ttl_ms, .. } => self.check_ttl_ms(ttl_ms)?,
                TxnUpdate::Atomic(_) if mutation.update.increments_by().is_some() => {
                    self.check_increment(mutation.update.ttl_ms(), deadline).await?
                }
                TxnUpdate::Atomic(_) if !matches!(sender, Sender::Protocol { .. }) => {
                    let message = "only a protocol may commit an atomic operation; nothing was changed";
                    return Err(Error::definite(Reason::InvalidArgument, message));
                }
                TxnUpdate::PutUntil { .. } | TxnUpdate::Atomic(_) | TxnUpdate::Delete => {}
            }
        }
        // Refuse a snapshot that the oracle has not issued. No version would be newer than it, so validation would miss
        // every conflict.
        self.admit(Some(request.start_ts), deadline).await?;
        check_not_after(not_after, request.start_ts)?;
        if request.mutations.is_empty() {
            return self.routes_for(keyspace, deadline).await.map(|_| request.start_ts);
        }
        self.commit_with_retries((sender, keyspace), &request, others, not_after, is_chunked, deadline).await
    }

    async fn commit_with_retries(
        self: &Arc<Self>,
        (sender, keyspace): (Sender, KeyspaceId),
        request: &CommitRequest,
        others: &OtherKeyspaces,
        not_after: Option<Timestamp>,
        is_chunked: bool,
        deadline: Instant,
    ) -> Result<Timestamp, Error> {
        // The top bit is clear so that this coordinator can increment the value for each retry.
        let mut attempt = Attempt { number: request.number, coordinator: rand::rng().random::<u64>() >> 1 };
        // This coordinator does not know the outcome of the client's earlier attempts.
        let mut attempts = Attempts::after(request.number > 1);
        let mut backoff = Backoff::default();
        let mut first = true;
        let mut park_state = ParkState::default();
        let mut wake_reason = WakeReason::RoutesChanged;
        // The fingerprint in the locks that earlier attempts may have left. No other one can replace them.
        let mut locked_as = None;
        let mut turns = Turns::default();
        let mut blocked = 0;
        let mut reservation_waits = 0;
        loop {
            let (routes, stored) = self
                .translate(((sender, keyspace), request), others, is_chunked, &mut park_state, &mut attempts, deadline)
                .await?;
            if counters(&request.mutations).next().is_some()
                && let Err(error) = self.copy_counters(&routes, keyspace, &request.mutations, deadline).await
            {
                let retry = self.before_retry(error, routes.version(), &mut backoff, &mut attempts, deadline);
                Box::pin(retry).await.map_err(|error| attempts.failed_before_sending(error))?;
                continue;
            }
            let primary = request.mutations[0].key.clone();
            let keyspaces = Arc::clone(routes.keyspaces());
            let missing = others.missing.clone();
            let origin = Origin { sender, keyspace, primary, keyspaces, missing };
            let request = &*stored.request;
            let fingerprint = txn_fingerprint(request.start_ts, &request.mutations);
            let plan = Plan::new(&routes, &request.mutations, &request.reads);
            // Refuse for overload only before the first attempt. A later one may have to replace locks or settle an
            // outcome that its predecessor left.
            if first {
                self.backlog.admit(&plan.written_groups())?;
            }
            let txn = TxnRef { id: request.id, attempt };
            let this = CommitAttempt {
                coordinator: self,
                request,
                origin,
                txn,
                fingerprint,
                not_after,
                is_chunked,
                blocked,
                deadline,
            };
            let held = wake_reason == WakeReason::RoutesChanged
                && this.keys_written().any(|key| is_fenced(routes.route_of(key)));
            let ended = match plan.single().filter(|_| !is_chunked) {
                _ if stored.is_pinned || locked_as.is_some_and(|earlier| earlier != fingerprint) => {
                    Box::pin(this.end_after_switch(&plan, attempts.is_unknown())).await
                }
                // The attempt holds no locks yet, so it can park.
                _ if held => {
                    attempts.note_parked();
                    Err(Ended::Fenced)
                }
                Some(_) => this.commit_single_group(&plan, &mut attempts).await,
                None if request.mutations.iter().any(needs_one_group) => {
                    Box::pin(this.end(spans_groups(), attempts.is_unknown(), &plan)).await
                }
                None => {
                    counters(&request.mutations).for_each(|key| turns.want(key));
                    if !turns.take(&self.contended, deadline).await {
                        let late = attempts.timed_out();
                        return Err(if late.is_unknown() { this.unknown(late, &plan) } else { late });
                    }
                    locked_as = Some(fingerprint);
                    this.commit_multi_group(&plan, first && request.number <= 1, attempts.is_unknown()).await
                }
            };
            turns.release(match &ended {
                Err(Ended::Blocked(locked)) => locked.lock.as_ref().map(|lock| &lock.key),
                _ => None,
            });
            let ended = match ended {
                Err(Ended::Reserved { key, conflict }) => {
                    reservation_waits += 1;
                    attempts.note(conflict.clone());
                    let may_wait = reservation_waits <= MAX_RESERVATION_WAITS;
                    if may_wait && Box::pin(this.outwait_reservation(&plan, &key)).await.is_ok() {
                        Err(Ended::Again)
                    } else {
                        Box::pin(this.end(conflict, attempts.is_unknown(), &plan)).await
                    }
                }
                ended => ended,
            };
            match ended {
                Ok(commit_ts) => {
                    self.note_issued(commit_ts);
                    return Ok(commit_ts);
                }
                Err(Ended::Committed(commit_ts)) => return Ok(commit_ts),
                Err(Ended::Failed(error) | Ended::Reserved { conflict: error, .. }) => return Err(error),
                Err(Ended::Again) => {
                    if let Err(error) = self.newer_routes(plan.version, &mut backoff, &attempts, deadline).await {
                        return Err(if error.is_unknown() { this.unknown(error, &plan) } else { error });
                    }
                }
                Err(Ended::Blocked(locked)) => {
                    blocked += 1;
                    attempts.note(locked.clone());
                    locked.lock.iter().for_each(|lock| turns.want(&lock.key));
                    if let Err(error) = Box::pin(self.outwait(&locked, &mut backoff, &attempts, deadline)).await {
                        return Err(if error.is_unknown() { this.unknown(error, &plan) } else { error });
                    }
                }
                Err(Ended::Fenced) => {
                    let interest = Interest::new(this.keys_written(), &routes);
                    match self.park(interest, this.bytes_parked(), &mut park_state, &attempts, deadline).await {
                        Ok(why) => wake_reason = why,
                        Err(error) => return Err(if error.is_unknown() { this.unknown(error, &plan) } else { error }),
                    }
                    if held {
                        continue;
                    }
                }
            }
            // Retry as a higher attempt. The previous one's rollback may still be running in the background, and would
            // remove the new locks if they had the same attempt.
            attempt.coordinator += 1;
            first = false;
        }
    }

    /// Translates a transaction by the current map. Parks it while a switch of its keys is paused.
    async fn translate<'r>(
        &self,
        (scope, request): ((Sender, KeyspaceId), &'r CommitRequest),
        others: &OtherKeyspaces,
        is_chunked: bool,
        park_state: &mut ParkState,
        attempts: &mut Attempts,
        deadline: Instant,
    ) -> Result<(Arc<RouteMap>, StoredCommit<'r>), Error> {
        // Only chunks must fit a message.
        let limits = if is_chunked { Limits { batch_bytes: usize::MAX, ..*self.limits() } } else { *self.limits() };
        loop {
            let routes = self.routes().current();
            let layout = |(sender, keyspace): (Sender, KeyspaceId)| -> Result<_, Error> {
                sender.check(&routes, keyspace)?;
                Layout::new(&routes, keyspace)
            };
            let translated = layout(scope).and_then(|first| {
                let mut stored = StoredCommit::new(&first, request, &limits)?;
                for (scope, part) in &others.parts {
                    // A native client may read a keyspace that it may not write.
                    let only_reads = matches!(scope.0, Sender::Native) && part.mutations.is_empty();
                    let other = if only_reads { Layout::new(&routes, scope.1)? } else { layout(*scope)? };
                    stored.append(StoredCommit::new(&other, part, &limits)?);
                }
                Ok(stored)
            });
            match translated {
                Ok(stored) => return Ok((routes, stored)),
                Err(error) if error.reason == Reason::RouteFenced => attempts.note(error),
                Err(error) => return Err(attempts.failed_before_sending(error)),
            }
            let bytes = request.mutations.iter().map(Mutation::payload_bytes).sum();
            self.park_for_switch(&routes, bytes, park_state, attempts, deadline).await?;
        }
    }
}

impl CommitAttempt<'_> {
    fn rollback(&self, primary: &Bytes) -> Op<TxnWrite, Decision> {
        let txn = self.txn;
        let start_ts = self.request.start_ts;
        let primary = primary.clone();
        let rollback = TxnRollback { txn, start_ts, primary, cause: RollbackCause::Asked, role: KeyRole::Primary };
        op::write::roll_back(rollback)
    }

    fn write<R>(&self, plan: &Plan, step: Op<TxnWrite, R>) -> Op<GroupOp, R> {
        step.wrap(|step| {
            let kind = WriteKind::Txn(Box::new(step));
            // Only a one-entry commit gets its timestamp from the leader.
            let not_after = self.not_after.filter(|_| kind.is_txn_commit());
            let idempotency = not_after.map(|not_after| Idempotency { key: self.txn.id.0.to_vec().into(), not_after });
            GroupOp::Write(WriteOp { kind, observed_version: Some(plan.version), idempotency })
        })
    }

    fn primary(&self) -> &Bytes {
        &self.request.mutations[0].key
    }

    fn has_read(&self, key: &Bytes) -> bool {
        self.request.reads.keys.contains(key) || self.request.reads.intervals.iter().any(|range| range.contains(key))
    }

    fn keys_written(&self) -> impl Iterator<Item = &[u8]> {
        self.request.mutations.iter().map(|mutation| mutation.key.as_ref())
    }

    fn bytes_written(&self) -> usize {
        self.request.mutations.iter().map(Mutation::payload_bytes).sum()
    }

    /// A large transaction has its own budget.
    fn bytes_parked(&self) -> usize {
        if self.is_chunked { 0 } else { self.bytes_written() }
    }

    /// The written keys besides the primary.
    fn secondaries(&self) -> Vec<Bytes> {
        self.request.mutations[1..].iter().map(|mutation| mutation.key.clone()).collect()
    }
}
