//! Types, methods and names of earlier releases, kept so that programs written against them still work. The types of
//! the same names in [`crate::node`] explain them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::job::BaseChecksum;
use drover_catalog::{CatalogCommandKind, GroupDescriptor, RouteMap, Topology};
use drover_fsm::moving::{ExportRequest, Exported, ImportJob, MoveFacts};
use drover_fsm::{FsmHandle, FsmStateMachine, Grant, MoveCommand};
use drover_hlc::{Issued, Timestamp};
use drover_keys::{CatalogVersion, GroupId, Interval, JobEpoch, JobId, NodeId};
use drover_kv::node::Error as NodeError;
use drover_kv::{Error, KeyspaceStep, Outcome, ReadOp, ReadReply, Reservation, WriteOp, released_methods};
use drover_mvcc::TableId;
use drover_raftlog::GroupLog;
use drover_rafttypes::{CommandBytes, ControlReply, Node};
use drover_wire::{CatalogPart, RangeFacts, Released};
use futures::future::{BoxFuture, ok};
use futures::{FutureExt, Stream, TryFutureExt, TryStreamExt};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{AnyNetwork, ClockLead, Group, GroupOptions, Leadership, OpenError, PendingWrite, Sharing, node};

pub type GrantSource = Arc<dyn Fn() -> BoxFuture<'static, Result<Option<Vec<Grant>>, Error>> + Send + Sync>;
pub type FloorSource = Arc<dyn Fn(Timestamp, Instant) -> BoxFuture<'static, Result<Timestamp, Error>> + Send + Sync>;
pub type SharedTimestamps = Arc<dyn TimestampSource>;

pub fn granted(grants: Vec<Grant>) -> GrantSource {
    Arc::new(move || ok(Some(grants.clone())).boxed())
}

pub trait TimestampSource: Send + Sync + 'static {
    fn timestamps(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Timestamp, Error>>;

    fn issue(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Issued, Error>> {
        self.timestamps(count.max(1), deadline).map_ok(Issued::consecutive).boxed()
    }
}

impl node::TimestampSource for SharedTimestamps {
    fn timestamps(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Timestamp, NodeError>> {
        (**self).timestamps(count, deadline).err_into().boxed()
    }

    fn issue(&self, count: u32, deadline: Instant) -> BoxFuture<'static, Result<Issued, NodeError>> {
        (**self).issue(count, deadline).err_into().boxed()
    }

    fn routes(&self) -> Option<Arc<RouteMap>> {
        None
    }
}

pub trait ReplicaPlan: Send + Sync + 'static {
    fn known(&self) -> watch::Receiver<Arc<Topology>>;
    fn wanted(&self, deadline: Instant) -> BoxFuture<'_, Result<Option<GroupDescriptor>, Error>>;
    fn tell(&self, kind: CatalogCommandKind, deadline: Instant) -> BoxFuture<'_, Result<(), Error>>;
}

impl node::ReplicaPlan for Arc<dyn ReplicaPlan> {
    fn known(&self) -> watch::Receiver<Arc<Topology>> {
        (**self).known()
    }

    fn wanted(&self, deadline: Instant) -> BoxFuture<'_, Result<Option<GroupDescriptor>, NodeError>> {
        (**self).wanted(deadline).err_into().boxed()
    }

    fn tell(&self, kind: CatalogCommandKind, deadline: Instant) -> BoxFuture<'_, Result<(), NodeError>> {
        (**self).tell(kind, deadline).err_into().boxed()
    }
}

pub struct GroupParts {
    pub group: GroupId,
    pub node: NodeId,
    pub log: GroupLog,
    pub state_machine: FsmStateMachine,
    pub fsm: FsmHandle,
    pub network: AnyNetwork,
    pub timestamps: SharedTimestamps,
    pub clock_lead: ClockLead,
    pub options: GroupOptions,
}

#[doc(hidden)]
impl Group {
    released_methods! {
        boxed fn reserve(self: &Self, wanted: Reservation, observed: Option<CatalogVersion>, deadline: Instant)
            -> () = serve_reservation;
        async fn catalog(self: &Self, command: Bytes, deadline: Instant) -> Bytes = change_catalog;
        async fn dry_run_catalog(self: &Self, command: Bytes, deadline: Instant) -> (Bytes, bool) = dry_run;
        async fn judge_catalog(self: &Self, command: Bytes, deadline: Instant) -> (Bytes, bool) = dry_run;
        async fn read_catalog(self: &Self, part: CatalogPart, limit: u32, deadline: Instant)
            -> Vec<(Bytes, Bytes)> = catalog_rows;
        async fn describe(self: &Self, intervals: &[Interval], deadline: Instant) -> Vec<RangeFacts> = describe_ranges;
        async fn initialize(self: &Self, voters: BTreeMap<u64, Node>) -> () = initialize_voters;
        sync fn leadership(self: &Self) -> Arc<Leadership> = require_leader;
        async fn prove_leadership(self: &Self, leadership: &Leadership, deadline: Instant) -> () = confirm_leadership;
        async fn propose(self: &Self, leadership: &Leadership, command: CommandBytes, deadline: Instant)
            -> ControlReply = propose_control;
        async fn digest(self: &Self, index: u64, deadline: Instant) -> (u64, u128, u64) = digest_at;
        boxed fn keyspace_step(self: &Self, step: KeyspaceStep, observed: CatalogVersion, deadline: Instant)
            -> () = propose_keyspace_step;
        async fn move_step(self: &Self, command: MoveCommand, deadline: Instant) -> bool = propose_move_step;
        async fn forget_jobs(self: &Self, below: JobId, deadline: Instant) -> bool = forget_jobs_below;
        async fn join_intervals(self: &Self, interval: Interval, deadline: Instant) -> bool = join_owned;
        async fn import(self: &Self, command: MoveCommand, deadline: Instant) -> ImportJob = import_chunk;
        async fn observe_move(self: &Self, job: JobId, deadline: Instant) -> MoveFacts = move_facts;
        async fn checksum_range(self: &Self, job: JobId, armed_at: u64) -> BaseChecksum = base_checksum;
        async fn sum_range(self: &Self, job: JobId, armed_at: u64) -> BaseChecksum = base_checksum;
        async fn write_table(self: &Self, id: TableId, offset: u64, data: Bytes) -> u64 = write_table_part;
        async fn read_table(self: &Self, id: TableId, offset: u64, entry_index: u64) -> Bytes = read_table_part;
        sync fn slow_writers(self: &Self, job: JobId, epoch: JobEpoch, bytes_per_second: u64, duration: Duration)
            -> bool = throttle_writers;
        async fn transfer_leader(self: &Self, to: NodeId, deadline: Instant) -> u64 = transfer_leadership;
    }

    pub fn open(parts: GroupParts) -> BoxFuture<'static, Result<Arc<Self>, OpenError>> {
        let GroupParts { group, node, log, state_machine, fsm, network, timestamps, clock_lead, options } = parts;
        let (sharing, timestamps) = (Arc::new(Sharing::new(&options)), Arc::new(timestamps));
        let parts = node::GroupParts { group, node, log, state_machine, fsm, network, timestamps, clock_lead, options };
        Self::open_sharing(parts, sharing)
    }

    pub fn run_duties(self: Arc<Self>, grants: GrantSource, stop: CancellationToken) -> BoxFuture<'static, ()> {
        self.run_duties_with_floor(grants, Arc::new(|wanted, _| ok(wanted).boxed()), stop)
    }

    pub fn run_duties_with_floor(
        self: Arc<Self>,
        grants: GrantSource,
        floor: FloorSource,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        let floor: node::FloorSource = Arc::new(move |wanted, deadline| floor(wanted, deadline).err_into().boxed());
        self.perform_duties(Arc::new(move || grants().err_into().boxed()), floor, stop)
    }

    pub fn drive_membership(
        self: Arc<Self>,
        plan: Arc<dyn ReplicaPlan>,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        self.follow_plan(Arc::new(plan), stop)
    }

    pub fn export(self: Arc<Self>, request: ExportRequest) -> impl Stream<Item = Result<Exported, Error>> + Send {
        self.export_chunks(request).err_into()
    }

    pub fn write(&self, op: WriteOp, deadline: Instant) -> BoxFuture<'_, Result<Outcome, Error>> {
        Box::pin(async move { Ok(Outcome::from_node(self.serve_write(op.into_node(), deadline).await?)?) })
    }

    pub fn read(
        &self,
        op: ReadOp,
        observed: Option<CatalogVersion>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<ReadReply, Error>> {
        Box::pin(
            async move { Ok(ReadReply::from_node(self.serve_read(op.into_node(), observed, None, deadline).await?)?) },
        )
    }
}

impl Leadership {
    #[doc(hidden)]
    pub async fn wait<T>(&self, deadline: Instant, work: impl Future<Output = T>) -> Result<T, Error> {
        Ok(self.wait_for(deadline, work).await?)
    }
}

impl PendingWrite {
    #[doc(hidden)]
    pub async fn settled(&self, at: Option<Timestamp>) {
        self.resolved(at).await;
    }
}
