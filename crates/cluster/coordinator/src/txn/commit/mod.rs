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
mod retries;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::keyspace::Keyspaces;
use drover_guards::{self as guards, Guard};
use drover_types::{
    Error, Idempotency, Interval, KeyRole, KeyspaceId, Limits, LockInfo, Mutation, Reason, RollbackCause, Timestamp,
    TxnRef, TxnRollback, TxnUpdate, TxnWrite, WriteKind, WriteOp,
};
use drover_wire::{CommitRequest, GroupOp};
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};

use crate::coordinator::Coordinator;
use crate::keyspace::{Sender, with_user_keys};
use crate::op::write::Decision;
use crate::op::{self, Op};
use crate::txn::plan::Plan;

/// What a transaction reads and writes in one keyspace.
pub struct CommitPart {
    /// The side that sends it.
    pub sender: Sender,
    /// The keyspace.
    pub keyspace: KeyspaceId,
    /// The reads and writes, in user keys.
    pub request: CommitRequest,
}

/// What a protocol's transaction does beyond the keyspace of its primary.
#[derive(Default)]
pub struct OtherKeyspaces {
    /// What it reads and writes in each.
    pub parts: Vec<CommitPart>,
    /// The names of keyspaces that must not exist at its commit timestamp.
    pub missing: Vec<String>,
}

/// A whole transaction in user keys, and the terms of its commit.
struct Commit {
    /// The part that has the primary.
    first: CommitPart,
    others: OtherKeyspaces,
    /// The highest commit timestamp allowed.
    not_after: Option<Timestamp>,
    is_chunked: bool,
    deadline: Instant,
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
    /// Each part of `others` is within `limits` too. `first` has the primary.
    ///
    /// # Errors
    /// As for any commit.
    pub fn commit_large(
        self: &Arc<Self>,
        first: CommitPart,
        others: OtherKeyspaces,
        not_after: Option<Timestamp>,
        limits: Limits,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Timestamp, Error>> {
        let keyspace = first.keyspace;
        async move {
            let request = &first.request;
            // Even a few writes may depend on more keys than one entry can validate.
            let has_many_ranges = request.reads.intervals.len() > chunks::CHUNK_RANGES;
            // A commit in one entry has no step between its timestamp and its decision to check the missing keyspaces.
            let has_others = !others.parts.is_empty() || !others.missing.is_empty();
            let is_chunked = (limits != *self.limits() && (has_many_ranges || has_others))
                || self.limits().check_txn(&request.mutations, &request.reads).is_err();
            for part in others.parts.iter().map(|part| &part.request).chain([request]) {
                limits.check_txn(&part.mutations, &part.reads)?;
            }
            self.commit_checked(Commit { first, others, not_after, is_chunked, deadline }).await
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
        let part = CommitPart { sender, keyspace, request };
        let (first, others) = match part.request.feed_acks.is_empty() {
            true => (part, OtherKeyspaces::default()),
            false => self.with_feed_acks(part, deadline).await?,
        };
        self.commit_checked(Commit { first, others, not_after, is_chunked: false, deadline }).await
    }

    async fn commit_checked(self: &Arc<Self>, commit: Commit) -> Result<Timestamp, Error> {
        let Commit { ref first, ref others, not_after, deadline, .. } = commit;
        let CommitPart { sender, keyspace, ref request } = *first;
        assert!(others.parts.is_empty() || !request.mutations.is_empty(), "the first part has the primary");
        for mutation in others.parts.iter().flat_map(|part| &part.request.mutations).chain(&request.mutations) {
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
        self.commit_with_retries(&commit).await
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
