//! Types, methods and names of earlier releases, kept so that programs written against them still work.
//!
//! An alias whose path includes a public module is declared in that module.

mod dispatch;

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use drover_catalog::job::JobProgress;
use drover_catalog::keyspace::{KeyspaceCommand, KeyspaceRecord, Registry, ServedCommand};
use drover_catalog::{CatalogCommandKind, CatalogRefusal, CatalogReply, CatalogRow, RequestId, Route, RouteMap};
use drover_hlc::Timestamp;
use drover_keys::{CatalogVersion, Interval, JobId, KeyspaceId};
use drover_kv::{ChangesPage, Entry, Error, Outcome, Reservation, TxnId, TxnStatus, Versioned, released_methods};
use drover_raftgroup::{Group, SharedTimestamps};
use drover_wire::{CatalogPart, CommitRequest, Released, Request, mirror};
use futures::future::BoxFuture;

use crate::keyspace::{Sender, with_user_keys};
use crate::parking::{Interest, RouteStatus};
use crate::txn::{Held, LockSweep, Resolution};
use crate::watch::{Hub, WatchSpec, Watcher};
use crate::{Coordinator, CoordinatorOptions, Dispatcher, Hold, JoinOutcome, node};

pub use dispatch::{CallError, Failure};

#[doc(hidden)]
pub const NO_MAJORITY: &str = "no majority: ";

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Get { version: Option<Versioned>, read_ts: Option<Timestamp> },
    BatchGet { versions: Vec<Option<Versioned>>, read_ts: Timestamp },
    Written(Outcome),
    Scan { entries: Vec<Entry>, count: u64, cursor: Option<Bytes>, read_ts: Timestamp },
    Changes(ChangesPage),
    RangeDeleted { deleted: u64, cursor: Option<Bytes>, commit_ts: Timestamp },
    LatestCommitTs(Option<Timestamp>),
    Settled(Outcome),
    Committed(Timestamp),
}

mirror! {
    enum Answer => node::Answer {
        Get { version, read_ts }, BatchGet { versions, read_ts }, Written(; outcome), Scan { entries, count, cursor, read_ts },
        Changes(page), RangeDeleted { deleted, cursor, commit_ts }, LatestCommitTs(at), Settled(; outcome), Committed(at)
    }
}

impl Answer {
    pub fn memory_bytes(&self) -> usize {
        self.clone().into_node().memory_bytes()
    }
}

#[doc(hidden)]
impl Coordinator {
    released_methods! {
        async fn catalog(self: &Self, request_id: RequestId, actor: String, kind: CatalogCommandKind, deadline: Instant)
            -> CatalogReply = change_catalog;
        async fn dry_run_catalog(
            self: &Self, request_id: RequestId, actor: String, kind: CatalogCommandKind, deadline: Instant
        ) -> (CatalogReply, bool) = dry_run;
        async fn job_progress(self: &Self, jobs: Vec<JobId>, deadline: Instant) -> Vec<JobProgress> = read_job_progress;
        async fn read_catalog(self: &Self, part: CatalogPart, limit: u32, deadline: Instant)
            -> Vec<CatalogRow> = catalog_rows;
        async fn fresh_timestamp(self: &Self, deadline: Instant) -> Timestamp = next_timestamp;
        async fn check_history(self: &Self, deadline: Instant) -> () = require_history;
        async fn history_refusal(self: &Self, deadline: Instant) -> Option<CatalogRefusal> = history_version_refusal;
        async fn holds(self: &Self, limit: u32, deadline: Instant) -> (Timestamp, Vec<Arc<drover_catalog::Hold>>) = read_holds;
        async fn join_intervals(self: &Self, left: &Route, right: &Route, deadline: Instant)
            -> JoinOutcome = join_routes;
        async fn check_can_merge(self: &Self, deadline: Instant) -> CatalogVersion = require_merges;
        async fn current_routes(self: &Self, deadline: Instant) -> Arc<RouteMap> = confirmed_routes;
        async fn routes_with(self: &Self, keyspace: KeyspaceId, deadline: Instant) -> Arc<RouteMap> = routes_for;
        async fn keyspace_records(self: &Self, deadline: Instant)
            -> (Registry, Vec<Arc<KeyspaceRecord>>) = read_keyspaces;
        async fn keyspace_command(
            self: &Self, request_id: RequestId, actor: String, command: KeyspaceCommand, deadline: Instant
        ) -> CatalogReply = change_keyspace;
        async fn count_rows(self: &Self, interval: Interval, deadline: Instant) -> Option<u64> = row_count;
        boxed fn prepare_served(self: &Self, id: RequestId, actor: String, command: ServedCommand, deadline: Instant)
            -> CatalogCommandKind = served_command;
        async fn enforce_step(self: &Self, step: u64, deadline: Instant) -> (u64, Timestamp) = require_step;
        async fn newest_timestamp(self: &Self, deadline: Instant) -> Timestamp = latest_timestamp;
        async fn resolve_range(self: &Self, interval: &Interval, deadline: Instant) -> usize = resolve_locks_in;
        async fn resolve_txn(self: &Self, id: TxnId, force: bool, deadline: Instant) -> TxnStatus = resolve_by_id;
        async fn sweep_locks(self: &Arc<Self>, group: &Group, sweep: &mut LockSweep, deadline: Instant)
            -> () = run_lock_sweep;
        async fn txn_status_in(self: &Self, keyspace: KeyspaceId, id: TxnId, primary: &Bytes, deadline: Instant)
            -> TxnStatus = read_txn_status;
        async fn abort_in(
            self: &Self, keyspace: KeyspaceId, id: TxnId, primary: Bytes, start_ts: Timestamp, deadline: Instant
        ) -> TxnStatus = abort_txn;
        async fn keep_alive_in(self: &Self, keyspace: KeyspaceId, id: TxnId, primary: Bytes, deadline: Instant)
            -> TxnStatus = extend_txn;
        boxed fn reserve_in(self: &Self, keyspace: KeyspaceId, reservation: Reservation, deadline: Instant)
            -> bool = reserve_ranges;
        boxed fn resolve_held(self: &Self, held: Held, force: bool, deadline: Instant) -> Resolution = resolve_locks;
        async fn finish_txn(self: &Self, committed: &drover_fsm::UnfinishedTxn, deadline: Instant)
            -> () = finish_committed;
        async fn judge_catalog(self: &Self, id: RequestId, actor: String, kind: CatalogCommandKind, deadline: Instant)
            -> (CatalogReply, bool) = dry_run;
        async fn tend_locks(self: &Arc<Self>, group: &Group, sweep: &mut LockSweep, deadline: Instant)
            -> () = run_lock_sweep;
        async fn fresh(self: &Self, deadline: Instant) -> Timestamp = next_timestamp;
    }

    pub fn new(dispatcher: Arc<Dispatcher>, timestamps: SharedTimestamps, options: CoordinatorOptions) -> Self {
        Self::with(dispatcher, Arc::new(timestamps), options)
    }

    pub async fn txn_status(&self, id: TxnId, primary: &Bytes, deadline: Instant) -> Result<TxnStatus, Error> {
        self.txn_status_in(KeyspaceId::DEFAULT, id, primary, deadline).await
    }

    pub async fn abort(
        &self,
        id: TxnId,
        primary: Bytes,
        start_ts: Timestamp,
        deadline: Instant,
    ) -> Result<TxnStatus, Error> {
        self.abort_in(KeyspaceId::DEFAULT, id, primary, start_ts, deadline).await
    }

    pub async fn keep_alive(&self, id: TxnId, primary: Bytes, deadline: Instant) -> Result<TxnStatus, Error> {
        self.keep_alive_in(KeyspaceId::DEFAULT, id, primary, deadline).await
    }

    pub fn reserve(&self, reservation: Reservation, deadline: Instant) -> BoxFuture<'_, Result<bool, Error>> {
        self.reserve_in(KeyspaceId::DEFAULT, reservation, deadline)
    }

    pub fn handle(self: &Arc<Self>, request: Request, deadline: Instant) -> BoxFuture<'_, Result<Answer, Error>> {
        self.handle_within(request, deadline, &|_| Ok(()))
    }

    pub fn handle_within<'a>(
        self: &'a Arc<Self>,
        request: Request,
        deadline: Instant,
        hold: Hold<'a>,
    ) -> BoxFuture<'a, Result<Answer, Error>> {
        self.handle_from(Sender::Native, request, deadline, hold)
    }

    pub fn handle_from<'a>(
        self: &'a Arc<Self>,
        sender: Sender,
        request: Request,
        deadline: Instant,
        hold: Hold<'a>,
    ) -> BoxFuture<'a, Result<Answer, Error>> {
        self.handle_by(sender, request, None, deadline, hold)
    }

    pub fn handle_by<'a>(
        self: &'a Arc<Self>,
        sender: Sender,
        request: Request,
        commit_by: Option<Timestamp>,
        deadline: Instant,
        hold: Hold<'a>,
    ) -> BoxFuture<'a, Result<Answer, Error>> {
        let answer = self.execute(sender, request.into_node(), commit_by, deadline, hold);
        Box::pin(async { Ok(Answer::from_node(answer.await?)?) })
    }

    pub async fn commit(self: &Arc<Self>, request: CommitRequest, deadline: Instant) -> Result<Timestamp, Error> {
        let committed = self.commit_in(Sender::Native, KeyspaceId::DEFAULT, request.into_node(), None, deadline).await;
        committed.map_err(|error| with_user_keys(&self.routes().peek(), KeyspaceId::DEFAULT, error).into())
    }
}

#[doc(hidden)]
impl Hub {
    pub fn watch(
        self: &Arc<Self>,
        spec: WatchSpec,
        after: Option<Timestamp>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Watcher, Error>> {
        Box::pin(async move { Ok(self.open_watch_at(spec, after, None, deadline).await?) })
    }

    pub async fn cut_off(&self) -> Error {
        self.until_cut_off().await.into()
    }
}

#[doc(hidden)]
impl Watcher {
    released_methods! {
        async fn advance(self: &mut Self) -> () = read_more;
    }
}

#[doc(hidden)]
impl Interest {
    pub fn look(&mut self, routes: &RouteMap) -> RouteStatus {
        self.observe(routes)
    }
}
