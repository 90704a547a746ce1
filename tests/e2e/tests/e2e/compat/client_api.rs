//! The core of the Rust client's documented API. This module has no tests to run: it stops compiling if a signature
//! changes, or if an exhaustive type gains or loses a field or variant.

#![allow(unused, reason = "checked by the compiler alone")]

use std::time::Duration;

use bytes::Bytes;
use drover_client::{
    AuditEvent, BatchGot, CatalogVersion, Certainty, Class, Client, ClientBuilder, ClusterId, ClusterStatus,
    CompareAndSet, CompatAction, CompatFreeze, CompatOutcome, CompatResponse, Decision, DigestComparison, End, Entry,
    Error, Expectation, GetRouteOwnershipResponse, GroupId, GroupInfo, GroupReplica, History, Idempotency,
    IdempotencyKeys, Interval, JobAction, JobFilter, JobId, JobPhase, JobWatch, Leadership, Limits, MovePlan,
    MoveRefusal, MoveRequest, MoveWhat, NewNode, NodeId, NodeRoom, NodeStatus, Ownership, Page, PreparedPage,
    PreparedTransaction, RangeProgress, Reason, RegisteredNode, ReplicaDigest, ReplicaState, ReplicaStatus,
    RetryPolicy, Role, Route, RouteDelta, RouteEvent, RouteEventKind, RouteId, RouteSnapshotPart, RouteState,
    RouteWatch, Routes, Scan, ScanLimits, ScanQuery, Settled, Snapshot, SoftwareVersion, SplitJob, SplitJobCopyTime,
    SplitJobFailure, SplitJobPause, SplitJobProgress, SplitJobStatus, SplitRangeResponse, Timestamp, Transaction,
    TransactionContents, TransactionOptions, TransactionStatus, TxnId, Update, Versioned, WriteAnswer, WriteKind,
    WriteOptions, decide, has_ended,
};
use drover_types::*;
use futures::Stream;

/// Calls each method through a function that has its documented signature.
macro_rules! methods {
    ($type:ty:) => {};
    ($type:ty: async fn $name:ident($($arg:ident: $arg_type:ty),*) -> $result:ty; $($rest:tt)*) => {
        const _: () = { async fn call($($arg: $arg_type),*) -> $result { <$type>::$name($($arg),*).await } };
        methods!($type: $($rest)*);
    };
    ($type:ty: fn $name:ident($($arg:ident: $arg_type:ty),*) $(-> $result:ty)?; $($rest:tt)*) => {
        const _: () = { fn call($($arg: $arg_type),*) $(-> $result)? { <$type>::$name($($arg),*) } };
        methods!($type: $($rest)*);
    };
}

/// Builds each struct from its released fields.
macro_rules! structs {
    ($($type:ident { $($field:ident: $field_type:ty),* })*) => {
        $(const _: fn($($field_type),*) -> $type = |$($field),*| $type { $($field),* };)*
    };
}

/// Matches each enum exhaustively, and builds each variant from its released fields.
macro_rules! enums {
    ($($type:ident { $($variant:ident $({ $($field:tt: $field_type:ty),* })?),* })*) => {
        $(const _: fn($type) -> $type = |value| match value {
            $($type::$variant { .. } => $type::$variant { $($($field: any::<$field_type>()),*)? },)*
        };)*
    };
}

fn any<T>() -> T {
    unreachable!("never called")
}

const _: fn(JobPhase) -> bool = has_ended;
const _: fn(&RetryPolicy, Class, History, Error, Duration, f64) -> Decision = decide;

fn transactions_run_on_any_thread(client: Client) -> impl Future<Output = Result<u8, Error>> + Send {
    let work = |txn: Transaction| async move { txn.get("key").await.map(|_| 0) };
    async move { client.transaction(work).await.and(client.transaction_with(TransactionOptions::default(), work).await) }
}

methods! { ClientBuilder:
    fn endpoints(this: ClientBuilder, endpoints: impl IntoIterator<Item = impl Into<String>>) -> ClientBuilder;
    fn only_these_endpoints(this: ClientBuilder) -> ClientBuilder;
    fn deadline(this: ClientBuilder, deadline: Duration) -> ClientBuilder;
    fn retry(this: ClientBuilder, retry: RetryPolicy) -> ClientBuilder;
    fn max_in_flight(this: ClientBuilder, calls: usize) -> ClientBuilder;
    fn idempotency_keys(this: ClientBuilder, keys: IdempotencyKeys) -> ClientBuilder;
    fn settle_window(this: ClientBuilder, window: Duration) -> ClientBuilder;
    fn connect_timeout(this: ClientBuilder, timeout: Duration) -> ClientBuilder;
    fn limits(this: ClientBuilder, limits: Limits) -> ClientBuilder;
    async fn connect(this: ClientBuilder) -> Result<Client, Error>;
}

methods! { Client:
    async fn connect(endpoints: impl IntoIterator<Item = impl Into<String>>) -> Result<Client, Error>;
    fn builder() -> ClientBuilder;
    fn with_deadline(this: &Client, deadline: Duration) -> Client;
    fn deadline(this: &Client) -> Duration;
    async fn get(this: &Client, key: impl Into<Bytes>) -> Result<Option<Versioned>, Error>;
    async fn get_at(this: &Client, key: impl Into<Bytes>, at: Timestamp) -> Result<Option<Versioned>, Error>;
    async fn batch_get(this: &Client, keys: Vec<Bytes>, at: Option<Timestamp>) -> Result<BatchGot, Error>;
    async fn put(this: &Client, key: impl Into<Bytes>, value: impl Into<Bytes>) -> Result<Timestamp, Error>;
    async fn put_ttl(this: &Client, key: impl Into<Bytes>, value: impl Into<Bytes>, ttl: Duration) -> Result<Timestamp,
        Error>;
    async fn delete(this: &Client, key: impl Into<Bytes>) -> Result<Timestamp, Error>;
    async fn compare_and_set(this: &Client, key: impl Into<Bytes>, expect: Expectation, update: Update) ->
        Result<CompareAndSet, Error>;
    async fn write(this: &Client, kind: WriteKind, options: WriteOptions) -> Result<WriteAnswer, Error>;
    async fn learn_time(this: &Client) -> Result<(), Error>;
    fn new_idempotency(this: &Client) -> Idempotency;
    async fn settle(this: &Client, key: impl Into<Bytes>, idempotency: &Idempotency) -> Result<Settled, Error>;
    async fn settle_continued(this: &Client, cursor: impl Into<Bytes>, idempotency: &Idempotency) -> Result<Settled,
        Error>;
    fn scan(this: &Client, query: ScanQuery) -> Scan;
    async fn count(this: &Client, interval: Interval, at: Option<Timestamp>) -> Result<u64, Error>;
    async fn delete_range(this: &Client, interval: Interval, progress: impl FnMut(&RangeProgress)) ->
        Result<RangeProgress, Error>;
    async fn latest_commit_ts(this: &Client, key: impl Into<Bytes>) -> Result<Option<Timestamp>, Error>;
    async fn status(this: &Client) -> Result<ClusterStatus, Error>;
    async fn transfer_leader(this: &Client, group: GroupId, to: NodeId) -> Result<Leadership, Error>;
    async fn compare_digests(this: &Client, group: GroupId) -> Result<DigestComparison, Error>;
    async fn start_move(this: &Client, asked: &MoveRequest, actor: &str) -> Result<SplitJob, Error>;
    async fn plan_move(this: &Client, asked: &MoveRequest, actor: &str) -> Result<MovePlan, Error>;
    async fn job(this: &Client, job: JobId) -> Result<SplitJobStatus, Error>;
    async fn jobs(this: &Client, filter: &JobFilter) -> Result<Vec<SplitJobStatus>, Error>;
    async fn watch_job(this: &Client, job: JobId) -> Result<JobWatch, Error>;
    async fn change_job(this: &Client, job: JobId, action: JobAction, actor: &str) -> Result<SplitJob, Error>;
    async fn nodes(this: &Client) -> Result<Vec<RegisteredNode>, Error>;
    async fn drain_node(this: &Client, node_id: NodeId, on: bool, actor: &str) -> Result<bool, Error>;
    async fn remove_node(this: &Client, node_id: NodeId, actor: &str) -> Result<(), Error>;
    async fn register_node(this: &Client, node: &NewNode, actor: &str) -> Result<(NodeId, ClusterId), Error>;
    async fn add_replica(this: &Client, group: GroupId, node: NodeId, actor: &str) -> Result<GroupInfo, Error>;
    async fn remove_replicas(this: &Client, group: GroupId, nodes: &[NodeId], actor: &str) -> Result<GroupInfo, Error>;
    async fn groups(this: &Client) -> Result<Vec<GroupInfo>, Error>;
    async fn audit_events(this: &Client, limit: u32) -> Result<Vec<AuditEvent>, Error>;
    async fn compat(this: &Client, action: CompatAction, actor: &str) -> Result<CompatResponse, Error>;
    async fn list_routes(this: &Client, with_sizes: bool) -> Result<Routes, Error>;
    async fn routes(this: &Client) -> Result<Routes, Error>;
    async fn route_ownership(this: &Client, key: impl Into<Bytes>) -> Result<GetRouteOwnershipResponse, Error>;
    async fn watch_routes(this: &Client, known: Option<CatalogVersion>) -> Result<RouteWatch, Error>;
    async fn split_route(this: &Client, expected: CatalogVersion, route: RouteId, key: impl Into<Bytes>, actor: &str) ->
        Result<SplitRangeResponse, Error>;
    fn begin(this: &Client) -> Transaction;
    fn begin_at(this: &Client, at: Timestamp) -> Transaction;
    fn snapshot(this: &Client, at: Option<Timestamp>) -> Snapshot;
    async fn transaction_status(this: &Client, id: TxnId, primary: impl Into<Bytes>) -> Result<TransactionStatus,
        Error>;
    async fn abort_transaction(this: &Client, id: TxnId, primary: impl Into<Bytes>, start_ts: Timestamp) ->
        Result<TransactionStatus, Error>;
    async fn keep_transaction_alive(this: &Client, id: TxnId, primary: impl Into<Bytes>) -> Result<TransactionStatus,
        Error>;
    async fn prepared_transactions(this: &Client, cursor: Option<Bytes>) -> Result<PreparedPage, Error>;
    async fn resolve_transaction(this: &Client, id: TxnId, force: bool) -> Result<TransactionStatus, Error>;
}

methods! { JobWatch:
    async fn next(this: &mut JobWatch) -> Result<Option<SplitJobStatus>, Error>;
}

methods! { RetryPolicy:
    fn never() -> RetryPolicy;
    fn retries(this: &RetryPolicy) -> bool;
}

methods! { RouteWatch:
    async fn next(this: &mut RouteWatch) -> Result<Option<RouteEvent>, Error>;
}

methods! { ScanQuery:
    fn new(interval: Interval) -> ScanQuery;
    fn at(this: ScanQuery, at: Timestamp) -> ScanQuery;
    fn reverse(this: ScanQuery) -> ScanQuery;
    fn keys_only(this: ScanQuery) -> ScanQuery;
    fn count_only(this: ScanQuery) -> ScanQuery;
    fn limit(this: ScanQuery, rows: u64) -> ScanQuery;
    fn page(this: ScanQuery, rows: u64, bytes: u64) -> ScanQuery;
}

methods! { Scan:
    async fn next_page(this: &mut Scan) -> Result<Option<Page>, Error>;
    fn into_stream(this: Scan) -> impl Stream<Item = Result<Entry, Error>> + Send;
}

methods! { Transaction:
    async fn commit(this: Transaction) -> Result<Timestamp, Error>;
    fn id(this: &Transaction) -> TxnId;
    fn contents(this: &Transaction) -> TransactionContents;
    fn start_ts(this: &Transaction) -> Option<Timestamp>;
    async fn get(this: &Transaction, key: impl Into<Bytes>) -> Result<Option<Bytes>, Error>;
    async fn batch_get(this: &Transaction, keys: impl IntoIterator<Item = impl Into<Bytes>>) ->
        Result<Vec<Option<Bytes>>, Error>;
    async fn scan(this: &Transaction, interval: Interval, reverse: bool, limit: usize) -> Result<Vec<(Bytes, Bytes)>,
        Error>;
    fn put(this: &Transaction, key: impl Into<Bytes>, value: impl Into<Bytes>);
    fn put_ttl(this: &Transaction, key: impl Into<Bytes>, value: impl Into<Bytes>, ttl: Duration);
    fn write(this: &Transaction, key: impl Into<Bytes>, update: Update);
    fn delete(this: &Transaction, key: impl Into<Bytes>);
    fn discard(this: &Transaction);
    async fn update_if(this: &Transaction, key: impl Into<Bytes>, expect: Expectation, update: Update) -> Result<bool,
        Error>;
}

methods! { Snapshot:
    fn read_ts(this: &Snapshot) -> Option<Timestamp>;
    async fn get(this: &Snapshot, key: impl Into<Bytes>) -> Result<Option<Bytes>, Error>;
    async fn batch_get(this: &Snapshot, keys: impl IntoIterator<Item = impl Into<Bytes>>) -> Result<Vec<Option<Bytes>>,
        Error>;
    async fn scan(this: &Snapshot, interval: Interval, reverse: bool, limit: usize) -> Result<Vec<(Bytes, Bytes)>,
        Error>;
}

methods! { PreparedPage:
    fn whole(this: PreparedPage) -> Result<Vec<PreparedTransaction>, Error>;
}

methods! { Reason:
    fn parse(text: &str) -> Option<Reason>;
}

fn an_error_has_public_fields(error: Error) -> (Reason, String, Certainty, Option<u64>, Option<NodeId>) {
    (error.reason, error.message, error.certainty, error.retry_after_ms, error.leader_hint)
}

methods! { Error:
    fn detail_name(this: &Error) -> Option<&'static str>;
    fn is_unauthenticated(this: &Error) -> bool;
    fn is_permission_denied(this: &Error) -> bool;
    fn definite(reason: Reason, message: impl Into<String>) -> Error;
    fn unknown(reason: Reason, message: impl Into<String>) -> Error;
    fn retry_after_ms(this: Error, ms: u64) -> Error;
    fn leader_hint(this: Error, node: Option<NodeId>) -> Error;
    fn is_unknown(this: &Error) -> bool;
    fn is_transient(this: &Error) -> bool;
}

methods! { Limits:
    fn check_key(this: &Limits, key: &[u8]) -> Result<(), Error>;
    fn check_value(this: &Limits, value: &[u8]) -> Result<(), Error>;
    fn check_batch(this: &Limits, bytes: usize) -> Result<(), Error>;
    fn check_read_keys(this: &Limits, keys: &[Bytes]) -> Result<(), Error>;
    fn check_interval(this: &Limits, interval: &Interval) -> Result<(), Error>;
    fn check_write(this: &Limits, kind: &WriteKind) -> Result<(), Error>;
    fn check_txn(this: &Limits, mutations: &[Mutation], reads: &ReadSet) -> Result<(), Error>;
}

methods! { WriteKind:
    fn footprint(this: &WriteKind) -> Interval;
    fn record_key(this: &WriteKind) -> &Bytes;
    fn only_deletes(this: &WriteKind) -> bool;
    fn payload_bytes(this: &WriteKind) -> usize;
}

methods! { End:
    fn is_above(this: &End, key: &[u8]) -> bool;
    fn as_key(this: &End) -> Option<&Bytes>;
}

methods! { Interval:
    fn new(start: impl Into<Bytes>, end: End) -> Result<Interval, IntervalError>;
    fn all() -> Interval;
    fn point(key: impl Into<Bytes>) -> Interval;
    fn start(this: &Interval) -> &Bytes;
    fn end(this: &Interval) -> &End;
    fn contains(this: &Interval, key: &[u8]) -> bool;
    fn covers(this: &Interval, other: &Interval) -> bool;
    fn overlaps(this: &Interval, other: &Interval) -> bool;
    fn hull(this: &Interval, other: &Interval) -> Interval;
    fn intersection(this: &Interval, other: &Interval) -> Option<Interval>;
}

methods! { Timestamp:
    fn new(physical: PhysicalMs, logical: u16) -> Timestamp;
    fn from_raw(raw: u64) -> Timestamp;
    fn raw(this: Timestamp) -> u64;
    fn physical(this: Timestamp) -> PhysicalMs;
    fn logical(this: Timestamp) -> u16;
    fn next(this: Timestamp) -> Option<Timestamp>;
    fn prev(this: Timestamp) -> Option<Timestamp>;
    fn checked_add(this: Timestamp, n: u64) -> Option<Timestamp>;
}

structs! {
    BatchGot { versions: Vec<Option<Versioned>>, read_ts: Timestamp }
    WriteOptions { idempotency: Option<Idempotency>, cursor: Bytes }
    Leadership { leader: NodeId, term: u64 }
    DigestComparison { index: u64, digests: Vec<ReplicaDigest>, equal: bool }
    MoveRequest { expected: CatalogVersion, route: RouteId, what: MoveWhat, target: GroupId, max_pause:
        Option<Duration>, max_bytes_per_second: Option<u64> }
    JobFilter { ended: Option<bool>, phases: Vec<JobPhase>, source: Option<GroupId>, target: Option<GroupId>, limit:
        Option<usize> }
    NewNode { store: [u8; 16], grpc_address: String, admin_address: String, version: (u16, u16), capabilities:
        Vec<String> }
    RangeProgress { deleted: u64, batches: u64, cursor: Option<Bytes> }
    RetryPolicy { max_attempts: Option<u32>, first_backoff: Duration, max_backoff: Duration }
    History { attempts: u32, unknown: bool, fresh_target: bool, foreign_key: bool }
    Routes { version: CatalogVersion, routes: Vec<Route> }
    ScanQuery { interval: Interval, at: Option<Timestamp>, reverse: bool, keys_only: bool, count_only: bool, limit: u64,
        page: ScanLimits }
    Page { entries: Vec<Entry>, count: u64, read_ts: Timestamp }
    TransactionOptions { max_runs: u32, first_backoff: Duration, max_backoff: Duration }
    PreparedTransaction { id: TxnId, start_ts: Timestamp, primary: Bytes, keys: Vec<Bytes>, status:
        Option<TransactionStatus> }
    PreparedPage { transactions: Vec<PreparedTransaction>, cursor: Option<Bytes>, away: Vec<GroupId> }
    TransactionContents { start_ts: Option<Timestamp>, writes: Vec<(Bytes, Update)>, read_keys: Vec<Bytes>,
        read_intervals: Vec<Interval> }
    Limits { key_bytes: usize, value_bytes: usize, batch_bytes: usize, idempotency_key_bytes: usize, txn_mutations:
        usize, txn_reads: usize }
    ScanLimits { rows: u64, bytes: u64 }
    Versioned { value: Bytes, commit_ts: Timestamp, expire_at: Option<Timestamp> }
    Entry { key: Bytes, version: Versioned }
    Idempotency { key: Bytes, not_after: Timestamp }
}

enums! {
    IdempotencyKeys { On, Off }
    CompareAndSet { Written { commit_ts: Timestamp }, Failed { current: Option<Versioned> } }
    WriteAnswer { Written { commit_ts: Timestamp }, Compared { 0: CompareAndSet }, RangeDeleted { deleted: u64, cursor:
        Option<Bytes>, commit_ts: Option<Timestamp> }, Settled { 0: Settled } }
    Settled { Applied { commit_ts: Timestamp }, CompareFailed, Never }
    MoveWhat { From { 0: Bytes }, Range { 0: Interval } }
    JobAction { Abandon, Retry, Pause, Resume,
        Adjust { max_pause: Option<Duration>, max_bytes_per_second: Option<u64> } }
    CompatAction { Show, Freeze, Unfreeze }
    Class { Read, NamedWrite, BlindWrite }
    Decision { Retry { after: Duration }, Fail { 0: Error } }
    TransactionStatus { Nothing, Prepared { expire_at: Timestamp }, Committed { commit_ts: Timestamp }, RolledBack {
        settled: bool } }
    Certainty { Definite, Unknown }
    Expectation { Absent, Present, Value { 0: Bytes }, Version { 0: Timestamp } }
    Update { Put { value: Bytes, ttl_ms: Option<u64> }, Delete }
    WriteKind { Put { key: Bytes, value: Bytes, ttl_ms: Option<u64> }, Delete { key: Bytes }, CompareAndSet { key:
        Bytes, expect: Expectation, update: Update }, DeleteRange { interval: Interval, resume: Option<Bytes> }, Settle
        { key: Bytes }, Txn { 0: Box<TxnWrite> }, Atomic { key: Bytes, op: Box<atomic::AtomicOp> } }
    End { Key { 0: Bytes }, Unbounded }
    Reason { KeyEmpty, KeyTooLarge, ValueTooLarge, BatchTooLarge, RangeReversed, InvalidArgument, CursorInvalid,
        UnknownGroup, UnknownNode, UnknownRoute, UnknownJob, VersionMismatch, WrongCluster, WrongNode, NotLeader,
        Unavailable, RouteMoved, CutoverPending, StaleRoute, RouteFenced, TimestampTooLow, SnapshotTooOld,
        TimestampInFuture, Locked, TxnConflict, TxnAborted, TxnTooOld, TxnReused, Timeout, TimeoutIndefinite,
        IdempotencyExpired, IdempotencySettled, IdempotencyReused, Overloaded, DiskFull, ShuttingDown, ReplicaStopped,
        FailedPrecondition, Internal }
}
