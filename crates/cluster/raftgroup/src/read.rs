//! The single read path: prove leadership, wait for pending writes, then read gates and data from one snapshot.
//!
//! A latest read of one key needs a timestamp only to check an expiry. A read that had to wait, covers several
//! keys, or finds an expired version runs as a snapshot read: it starts over at a fresh timestamp, with a new
//! proof. The proof follows the timestamp, so any later leader gives its writes higher timestamps. So does this leader
//! for writes that register after the timestamp was issued. A read therefore waits only once, for the writes that were
//! pending when it arrived.
//!
//! Gets and scans of a snapshot [reuse a recent proof](crate::proven), and then need no other task. The vote count of a
//! forwarded read's `sender` [counts towards its proof](crate::proof), but not once it starts over.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_fsm::{At, ReadError, ReadOutcome};
use drover_guards::{self as guards, Guard, Place};
use drover_rafttypes::VoteCount;
use drover_seams::blocking;
use drover_types::{CatalogVersion, Error, Interval, ReadOp, ReadReply, ReadSet, Reason, Timestamp, WriteKind};
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::SemaphorePermit;

use crate::arrival;
use crate::cold::ReadSize;
use crate::fair::Tenant;
use crate::group::Group;
use crate::leadership::Leadership;
use crate::load::Request;
use crate::pending::{PendingWrite, first_per_entry};
use crate::proven::Snapshot;
use crate::step::reached;

/// Reads of up to this many keys run inline, like a single-key read. Handing off the worker thread would cost more than
/// the read.
pub(crate) const MAX_INLINE_KEYS: usize = 16;

/// Runs a store read of `keys` keys and `intervals` intervals. Treats it as blocking work unless it has few keys and no
/// interval. Unlike [`Group::read_sized`], it runs `read` only once, and a cache miss takes a thread without queueing.
pub(crate) fn read_store<T>(keys: usize, intervals: usize, read: impl FnOnce() -> T) -> T {
    match (keys, intervals) {
        (..=MAX_INLINE_KEYS, 0) => read(),
        _ => blocking::here(read),
    }
}

/// Whether the leader scans ranges to check a write before it proposes it.
pub(crate) fn scans_before_proposal(kind: &WriteKind) -> bool {
    match kind {
        WriteKind::Txn(step) => step.reads().is_some_and(|reads| !reads.intervals.is_empty()),
        kind => matches!(kind, WriteKind::DeleteRange { .. }),
    }
}

/// The keys that a read covers.
pub(crate) enum Scope<'a> {
    Key(&'a Bytes),
    Keys(&'a [Bytes]),
    Interval(&'a Interval),
    Reads(&'a ReadSet),
    /// No data that a pending write makes visible, so a proof of leadership is enough.
    Nothing,
}

impl Group {
    /// Serves one read from this replica if it leads. The oracle must have issued the read's timestamp. `sender` is the
    /// vote count that the forwarding node read after that.
    ///
    /// # Errors
    /// All definite: a read has no effect.
    pub fn serve_read(
        &self,
        op: ReadOp,
        observed: Option<CatalogVersion>,
        sender: Option<VoteCount>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ReadReply, Error>> {
        // These poll about once a second. A round trip for each costs less than heartbeats would.
        if !matches!(op, ReadOp::Watch(_) | ReadOp::WatchAhead { .. } | ReadOp::Locks { .. }) {
            self.wake();
        }
        async move {
            if !self.has_pending_activation() {
                return self.read_now(op, observed, sender, deadline).await;
            }
            let touched = arrival::read(&op);
            let attempt = || self.read_now(op.clone(), observed, None, deadline);
            Box::pin(self.after_activation(&touched, observed, deadline, attempt)).await
        }
        .boxed()
    }

    async fn read_now(
        &self,
        op: ReadOp,
        observed: Option<CatalogVersion>,
        sender: Option<VoteCount>,
        deadline: Instant,
    ) -> Result<ReadReply, Error> {
        match op {
            ReadOp::Get { key, read_ts } => self.get(&key, read_ts, observed, sender, deadline).await,
            ReadOp::LatestCommitTs { key } => {
                self.admit_read(&Scope::Key(&key), None, sender, deadline).await?;
                self.record_load(&Request::get(&key, None));
                let newest = self.read_keys(&key, deadline, move |fsm, key| fsm.latest_commit_ts(key, observed));
                Ok(ReadReply::LatestCommitTs(newest.await?))
            }
            ReadOp::BatchGet { keys, read_ts } => {
                self.admit_snapshot(&Scope::Keys(&keys), Snapshot { at: read_ts, observed }, sender, deadline).await?;
                let _turn = self.batch_get_turn(&keys, deadline).await?;
                let limits = self.options.limits;
                let size = ReadSize { keys: keys.len(), intervals: 0 };
                let read = self.read_sized(size, &keys, deadline, move |fsm, keys| {
                    fsm.batch_get(keys, read_ts, observed, &limits)
                });
                let versions = read.await?;
                self.record_load(&Request::batch_get(&keys, &versions));
                Ok(ReadReply::BatchGet { versions })
            }
            ReadOp::Scan(request) => {
                let snapshot = Snapshot { at: request.read_ts, observed };
                self.admit_snapshot(&Scope::Interval(&request.interval), snapshot, sender, deadline).await?;
                let _turn = self.bulk_read_turn(self.tenant(request.interval.start()), deadline).await?;
                let page = blocking::here(|| self.fsm.scan_page(&request, observed));
                let page = page.map_err(|error| self.read_error(error))?;
                self.record_load(&Request::scan(&request, &page));
                Ok(ReadReply::Scan(page))
            }
            ReadOp::Changes(query) => {
                self.admit_read(&Scope::Interval(&query.interval), Some(query.through), None, deadline).await?;
                let _turn = self.bulk_read_turn(Tenant::Background, deadline).await?;
                let page = blocking::here(|| self.fsm.changes(&query, observed));
                let page = page.map_err(|error| self.read_error(error))?;
                self.record_load(&Request::changes(&query, &page));
                Ok(ReadReply::Changes(page))
            }
            ReadOp::Watch(op) => Box::pin(self.watch(op, deadline)).await,
            ReadOp::WatchAhead { node, term } => Box::pin(self.watch_ahead(node, term, deadline)).await,
            ReadOp::Refresh { request, primary } => {
                // Wait for pending writes up to the commit timestamp before validating. One of them could otherwise
                // change the read set below that timestamp after the check had passed.
                self.admit_read(&Scope::Reads(&request.reads), Some(request.commit_ts), sender, deadline).await?;
                let keys = request.reads.keys.len();
                let intervals = request.reads.intervals.len();
                let scans = keys > MAX_INLINE_KEYS || intervals > 0;
                let _turn = self.validation_turn(self.tenant(&request), scans, deadline).await?;
                self.record_load(&Request::refresh(&request.reads, primary.as_ref()));
                let limits = self.options.validation;
                self.read_sized(ReadSize { keys, intervals }, &request, deadline, move |fsm, request| {
                    fsm.check_refresh(request, primary.as_ref(), limits, observed)
                })
                .await?;
                Ok(ReadReply::Refreshed)
            }
            ReadOp::TxnStatus { id, primary, role } => {
                self.admit_read(&Scope::Nothing, None, None, deadline).await?;
                let rows = self.read_keys(&primary, deadline, move |fsm, key| fsm.txn_rows(id, key, observed)).await?;
                Ok(match rows.other_primary(role) {
                    Some(primary) => ReadReply::TxnOtherPrimary { primary },
                    None => ReadReply::TxnStatus(rows.status(role)),
                })
            }
            // Boxed, so that they do not enlarge every read's future.
            ReadOp::PrimaryGet { .. }
            | ReadOp::PrimaryScan(_)
            | ReadOp::HasOutcome { .. }
            | ReadOp::Export(_)
            | ReadOp::Summarize { .. } => Box::pin(self.keyspace_read(op, observed, deadline)).await,
            ReadOp::Locks { interval, limit } => {
                self.admit_read(&Scope::Nothing, None, None, deadline).await?;
                let found = blocking::here(|| self.fsm.locks(&interval, limit, observed));
                let (locks, resume) = found.map_err(|error| self.read_error(error))?;
                Ok(ReadReply::Locks { locks, resume })
            }
        }
    }

    /// Waits for a turn if a request `scans` rows that it does not return. The sizes of such a request and of its
    /// response say nothing about the memory that it needs.
    pub(crate) async fn validation_turn(
        &self,
        tenant: Tenant,
        scans: bool,
        deadline: Instant,
    ) -> Result<Option<SemaphorePermit<'_>>, Error> {
        if !scans {
            return Ok(None);
        }
        let turn = Box::pin(self.sharing.validations.wait(tenant, self.options.validating.acquire()));
        let turn = self.require_leader()?.wait_for(deadline, turn).await?;
        Ok(Some(turn.expect("the semaphore is never closed")))
    }

    async fn get(
        &self,
        key: &Bytes,
        read_ts: Option<Timestamp>,
        observed: Option<CatalogVersion>,
        sender: Option<VoteCount>,
        deadline: Instant,
    ) -> Result<ReadReply, Error> {
        if let Some(at) = read_ts {
            return self.get_at(key, at, observed, sender, deadline).await;
        }
        let waited = self.admit_read(&Scope::Key(key), None, sender, deadline).await?;
        // The sender read its count before the timestamps below are issued, so it proves nothing about them.
        let sender = sender.filter(|_| !guards::on(Guard::SenderCountPrecedesTimestamp));
        // More writes may have registered during the wait. Read at a fresh timestamp, so that the result is a point in
        // timestamp order and the read waits only for writes at or below it.
        if waited && guards::on(Guard::FreshAfterWait) {
            let at = self.timestamps.timestamps(1, deadline).await?;
            return self.get_at(key, at, observed, sender, deadline).await;
        }
        let mut version = self.read_keys(key, deadline, move |fsm, key| fsm.newest(key, observed)).await?;
        if let Some(expire_at) = version.as_ref().and_then(|version| version.expire_at) {
            // A value that is alive now was alive when it was read. One that has expired may have been renewed in
            // between, so that the key was never absent.
            let now = self.timestamps.timestamps(1, deadline).await?;
            version = version.filter(|_| now < expire_at);
            if version.is_none() && guards::on(Guard::ExpiredReadAgain) {
                return self.get_at(key, now, observed, sender, deadline).await;
            }
        }
        self.record_load(&Request::get(key, version.as_ref()));
        Ok(ReadReply::Get { version, read_ts: None })
    }

    async fn get_at(
        &self,
        key: &Bytes,
        at: Timestamp,
        observed: Option<CatalogVersion>,
        sender: Option<VoteCount>,
        deadline: Instant,
    ) -> Result<ReadReply, Error> {
        self.admit_snapshot(&Scope::Key(key), Snapshot { at, observed }, sender, deadline).await?;
        let read = self.read_keys(key, deadline, move |fsm, key| fsm.get(key, At::Ts(at), observed));
        let ReadOutcome::Version(version) = read.await? else {
            let message = "a snapshot read unexpectedly required a timestamp; nothing happened";
            return Err(Error::definite(Reason::Internal, message));
        };
        self.record_load(&Request::get(key, version.as_ref()));
        Ok(ReadReply::Get { version, read_ts: Some(at) })
    }

    pub(crate) async fn batch_get_turn(
        &self,
        keys: &[Bytes],
        deadline: Instant,
    ) -> Result<Option<SemaphorePermit<'_>>, Error> {
        if keys.len() <= MAX_INLINE_KEYS {
            return Ok(None);
        }
        self.bulk_read_turn(self.tenant(&keys[0]), deadline).await.map(Some)
    }

    pub(crate) async fn bulk_read_turn(&self, tenant: Tenant, deadline: Instant) -> Result<SemaphorePermit<'_>, Error> {
        let turn = Box::pin(self.sharing.bulk_reads.wait(tenant, self.options.bulk_reads.acquire()));
        let turn = tokio::time::timeout_at(deadline.into(), turn).await;
        turn.ok().and_then(Result::ok).ok_or_else(|| {
            Error::definite(
                Reason::Overloaded,
                "too many scans and batch gets are running; nothing happened, try again later",
            )
        })
    }

    /// Converts a state machine read error into the caller's error. Also reports an unreadable store, so that the
    /// replica is replaced.
    pub(crate) fn read_error(&self, error: ReadError) -> Error {
        self.fsm.report_read_error(&error);
        match error {
            ReadError::Refused(refusal) => drover_wire::refusal_to_error(&refusal),
            ReadError::Store { why, .. } => {
                Error::definite(Reason::ReplicaStopped, format!("{why}; nothing was changed, try another replica"))
            }
            ReadError::Failed(error) => error,
        }
    }

    /// Admits a read: proves leadership and waits for the writes that were pending on arrival and may be visible at
    /// `at` (`None`: latest). If it had to wait, it proves leadership again and returns true.
    pub(crate) async fn admit_read(
        &self,
        scope: &Scope<'_>,
        at: Option<Timestamp>,
        sender: Option<VoteCount>,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let leadership = self.require_leader()?;
        self.confirm_leadership_for(&leadership, sender, deadline).await?;
        // A new leader does not have its predecessor's entries in its pending set. The proof covers those, because it
        // waits until everything committed is applied.
        let waited = self.wait_for_writes(&leadership, scope, at, deadline).await?;
        if waited {
            self.confirm_leadership_for(&leadership, sender, deadline).await?;
        }
        admitted().await;
        Ok(waited)
    }

    /// Like [`Group::admit_read`] for a read that returns only the data of `snapshot`. It needs at most one proof.
    async fn admit_snapshot(
        &self,
        scope: &Scope<'_>,
        snapshot: Snapshot,
        sender: Option<VoteCount>,
        deadline: Instant,
    ) -> Result<(), Error> {
        // A loop of reads might otherwise never yield its worker.
        tokio::task::consume_budget().await;
        // Take the time before the proof. Its expiry must count from when it began, or a slow proof could be reused
        // after the voters have elected another leader.
        let leadership = self.require_leader()?;
        let now = Instant::now();
        if !leadership.proven.covers(snapshot, now) {
            self.confirm_leadership_for(&leadership, sender, deadline).await?;
            // An isolated leader thus stops serving by the time that its voters' promises end.
            leadership.proven.record(snapshot, now, now + Duration::from_millis(self.options.lease_margin_ms));
        }
        // A reused proof does not replace this wait: it covers the applied entries, not the writes in flight.
        self.wait_for_writes(&leadership, scope, Some(snapshot.at), deadline).await?;
        admitted().await;
        Ok(())
    }

    /// Waits for the pending writes that a proven read may see. Returns whether there were any.
    async fn wait_for_writes(
        &self,
        leadership: &Leadership,
        scope: &Scope<'_>,
        at: Option<Timestamp>,
        deadline: Instant,
    ) -> Result<bool, Error> {
        reached(Place::ReadProven).await;
        // Collect the pending writes once. A read that checked again after each wait could starve on a hot key.
        let blocking = blocking(leadership, scope, at);
        let waits = !blocking.is_empty() && guards::on(Guard::ReadsWait);
        if waits {
            self.stats.read_waited();
            for write in &blocking {
                leadership.wait_for(deadline, write.resolved(at)).await?;
            }
        }
        Ok(waits)
    }
}

/// Where tests pause a read, however it was admitted.
async fn admitted() {
    reached(Place::ReadAdmitted).await;
}

fn blocking(leadership: &Leadership, scope: &Scope<'_>, at: Option<Timestamp>) -> Vec<PendingWrite> {
    match scope {
        Scope::Key(key) => leadership.pending.blocking_key(key, at),
        Scope::Keys(keys) => first_per_entry(keys.iter().flat_map(|key| leadership.pending.blocking_key(key, at))),
        Scope::Interval(interval) => leadership.pending.blocking(interval, at),
        Scope::Reads(reads) => {
            let keys = reads.keys.iter().flat_map(|key| leadership.pending.blocking_key(key, at));
            first_per_entry(keys.chain(reads.intervals.iter().flat_map(|read| leadership.pending.blocking(read, at))))
        }
        Scope::Nothing => Vec::new(),
    }
}
