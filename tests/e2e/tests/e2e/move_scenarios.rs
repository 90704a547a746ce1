//! Scenarios that lead a move to each of its steps. Most steps occur in every move, but some need a failure or an
//! operator.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::job::{BaseChecksum, JobEvent};
use drover_catalog::{CatalogCommand, CatalogCommandKind, RequestId};
use drover_client::{End, GroupId, Interval, JobId, JobPhase, NodeId};
use drover_fsm::encode_catalog_command;
use drover_guards::{CrashPoint, JobMark, Moment, MoveEntry};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, Node, TIMEOUT};
use drover_testkit::moves::{Pace, Shuttle};
use drover_transport::{LeaseTerms, PeerIdentities, PeerOptions, PeerPool, Tuning};
use drover_types::{ClusterId, JobEpoch, StoreId};
use drover_wire::{GroupCall, GroupOp, decode_group_response, encode_group_request};
use drover_workloads::Mixed;
use tokio_util::sync::CancellationToken;

/// The role of the node that a fault targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The leader of the default group: it drives the job and holds the catalog.
    Migrator,
    /// The leader of the source group.
    Source,
    /// The leader of the target group.
    Target,
}

/// The path that a move takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scenario {
    /// The move completes normally.
    Forward,
    /// The maximum pause is so short that the move keeps copying new writes.
    Behind,
    /// The fence is held too long, so the driver lifts it and fences again.
    Unfenced,
    /// The move is abandoned after the source is sealed and the copy is complete.
    Abandoned,
    /// The copy does not match the source checksum in the catalog, so the move restarts.
    ChecksumMismatch,
    /// Like [`Scenario::Behind`], until the job fails and the operator retries it.
    Failing,
}

/// The driver pauses here while the fence times out or the job is abandoned.
const BEFORE_CUTOVER: CrashPoint = CrashPoint::Job(JobMark::CutOver, Moment::Unsent);
/// The driver pauses here while the test injects a wrong source checksum.
const AFTER_CHECKSUM: CrashPoint = CrashPoint::Job(JobMark::Carve, Moment::Unsent);
/// Longer than a fence may be held with [`PAUSE`].
const TOO_LONG: Duration = Duration::from_millis(2_200);
/// Long enough for seven commits, even on a busy machine.
const LONG_PAUSE: Duration = Duration::from_secs(1);
/// For the scenarios that interrupt a fence.
const PAUSE: Duration = Duration::from_millis(400);
/// Too short for any fence, unless nothing was measured yet and little is left to copy.
const TIGHT_PAUSE: Duration = Duration::from_millis(10);

/// How long a copy may lag before its job fails: effectively forever, or the minimum.
pub const LONG_CATCH_UP: Duration = Duration::from_secs(600);
pub const SHORT_CATCH_UP: Duration = Duration::from_secs(1);

/// The number of large rows. Together they exceed one chunk.
const LARGE_ROWS: u64 = 12;

impl Scenario {
    /// Returns the scenario that reaches `point`.
    pub fn reaching(point: CrashPoint) -> Scenario {
        match point {
            CrashPoint::Move(MoveEntry::ListedChunk, _) => Scenario::Behind,
            CrashPoint::Move(MoveEntry::Clear, _) | CrashPoint::Job(JobMark::Unfence, _) => Scenario::Unfenced,
            CrashPoint::Move(MoveEntry::Retire, _)
            | CrashPoint::Job(JobMark::Abandon | JobMark::Freed | JobMark::Abandoned, _) => Scenario::Abandoned,
            CrashPoint::Job(JobMark::StartOver, _) => Scenario::ChecksumMismatch,
            CrashPoint::Job(JobMark::Fail | JobMark::Retry, _) => Scenario::Failing,
            CrashPoint::At(_) | CrashPoint::Txn(..) | CrashPoint::Move(..) | CrashPoint::Job(..) => Scenario::Forward,
        }
    }

    /// Returns the point at which the driver must pause while the test sets up this scenario.
    pub fn hold_point(self) -> Option<CrashPoint> {
        match self {
            Scenario::Unfenced | Scenario::Abandoned => Some(BEFORE_CUTOVER),
            Scenario::ChecksumMismatch => Some(AFTER_CHECKSUM),
            Scenario::Forward | Scenario::Behind | Scenario::Failing => None,
        }
    }

    /// Whether the scenario uses a maximum pause that is too short.
    pub fn is_tight(self) -> bool {
        matches!(self, Scenario::Behind | Scenario::Failing)
    }

    fn pace(self) -> Pace {
        let pause = if self == Scenario::Forward { LONG_PAUSE } else { PAUSE };
        Pace { max_pause: Some(if self.is_tight() { TIGHT_PAUSE } else { pause }), ..Pace::default() }
    }
}

/// Whether an operator, rather than the driver, requests this event.
pub fn is_operator_event(mark: JobMark) -> bool {
    matches!(mark, JobMark::Abandon | JobMark::Retry)
}

/// A cluster under load, with a range that moves back and forth.
pub struct Fixture {
    pub cluster: Cluster,
    pub load: Mixed,
    pub shuttle: Shuttle,
    /// Connections that use the protocol between nodes.
    unknown_peer: Arc<PeerPool>,
}

impl Fixture {
    /// Starts the cluster. A job fails if its copy lags for `catch_up`.
    pub async fn start(seed: u64, catch_up: Duration, builder: ClusterBuilder) -> Self {
        let catch_up_ms = i64::try_from(catch_up.as_millis()).unwrap();
        let builder = builder.data_groups(2).set("txn.lock_ttl_ms", 1_000).set("migration.catch_up_ms", catch_up_ms);
        // Keep transaction records, because the final check queries every outcome.
        let builder = builder.set("txn.max_age_ms", 86_400_000);
        let cluster = builder.start().await.unwrap();
        let client = cluster.client().await.unwrap();
        let load = Mixed::new(seed);
        load.fill(&client).await.unwrap();
        // Make the range larger than one chunk.
        for n in 0..LARGE_ROWS {
            client.put(format!("d/much/{n}"), vec![b'm'; 100 << 10]).await.unwrap();
        }
        let groups: [GroupId; 2] = cluster.data_groups().try_into().unwrap();
        let shuttle = Shuttle { client, interval: Mixed::range(), groups };
        let unknown_peer = unknown_peer(&cluster).await;
        Self { cluster, load, shuttle, unknown_peer }
    }

    /// Runs `faults` under load, then checks the workload's histories.
    pub async fn under_load(&self, faults: impl AsyncFnOnce()) {
        let stop = CancellationToken::new();
        let faults = async {
            self.load.advance(5).await.unwrap();
            faults().await;
            self.load.advance(5).await.unwrap();
            stop.cancel();
        };
        let (results, ()) = tokio::join!(self.load.run(&self.cluster, &stop), faults);
        eprintln!("{}", self.load);
        self.load.check(&self.cluster, results.unwrap()).await.unwrap();
        self.cluster.wait_no_leftovers(true, TIMEOUT).await.unwrap();
        self.cluster.assert_replicas_equal().await.unwrap();
        let large_rows = Interval::new("d/much/", End::Key("d/much0".into())).unwrap();
        assert_eq!(self.shuttle.client.count(large_rows, None).await.unwrap(), LARGE_ROWS);
    }

    /// Puts each role on a different node. Returns the driver, source leader and target leader of the next move.
    pub async fn spread_leaders(&self) -> [NodeId; 3] {
        let (source, target) = self.shuttle.direction().await.unwrap();
        self.cluster.spread_leaders([GroupId::DEFAULT, source, target]).await.unwrap()
    }

    /// Starts a move with the scenario's limits.
    pub async fn begin(&self, scenario: Scenario) -> JobId {
        self.shuttle.begin(scenario.pace()).await.unwrap()
    }

    /// Sets up the scenario while the driver is paused, resumes the driver with `release`, and returns the job's final
    /// phase.
    pub async fn follow(&self, scenario: Scenario, driver: &Node, job: JobId, release: impl FnOnce()) -> JobPhase {
        if let Some(hold_point) = scenario.hold_point() {
            driver.wait_held(hold_point, 1, TIMEOUT).await.unwrap();
            match scenario {
                Scenario::ChecksumMismatch => self.inject_wrong_checksum(job).await,
                Scenario::Abandoned => {
                    self.assert_move_state_visible().await;
                    self.shuttle.abandon(job).await.unwrap();
                }
                Scenario::Forward | Scenario::Behind | Scenario::Unfenced | Scenario::Failing => {
                    self.assert_move_state_visible().await;
                    tokio::time::sleep(TOO_LONG).await;
                }
            }
            release();
        }
        if self.shuttle.ended_or_failed(job, TIMEOUT).await.unwrap() == JobPhase::Failed {
            assert_eq!(scenario, Scenario::Failing);
            self.shuttle.retry(job).await.unwrap();
        }
        self.shuttle.ended(job, TIMEOUT).await.unwrap()
    }

    /// Asserts that the leftover check detects the state of a running move.
    async fn assert_move_state_visible(&self) {
        let leftovers = self.cluster.leftovers(false).await.unwrap();
        for what in ["leaving", "fenced", "arriving"] {
            assert!(leftovers.iter().any(|leftover| leftover.line.contains(what)), "nothing is {what}: {leftovers:?}");
        }
    }

    /// Records a wrong checksum for the job's range in the catalog.
    async fn inject_wrong_checksum(&self, job: JobId) {
        let status = self.shuttle.status(job).await.unwrap().job.unwrap();
        let checksum = BaseChecksum { armed_at: 1, hash: 7, rows: 7 };
        let kind = CatalogCommandKind::JobEvent {
            job,
            epoch: Some(JobEpoch(status.epoch)),
            event: JobEvent::Scanned(checksum),
        };
        let request_id = RequestId(rand::random());
        let actor = "test".to_owned();
        let command = CatalogCommand::new(request_id, actor, kind);
        let op = GroupOp::Catalog { command: encode_catalog_command(&command).unwrap() };
        let leader = self.cluster.leader(GroupId::DEFAULT, TIMEOUT).await.unwrap();
        let request = encode_group_request(&GroupCall { group: GroupId::DEFAULT, timeout_ms: 0, pass_on: false, op });
        let response =
            self.unknown_peer.group_call(leader, request, false, (Instant::now() + TIMEOUT).into()).await.unwrap();
        decode_group_response(response).unwrap();
    }

    /// Waits until the job has ended. First relaxes a maximum pause that is too short, and retries the job if it fails.
    pub async fn finish(&self, job: JobId, scenario: Scenario) -> JobPhase {
        if scenario.is_tight() {
            self.shuttle.adjust(job, Scenario::Forward.pace()).await.unwrap();
        }
        let until = Instant::now() + 2 * TIMEOUT;
        loop {
            match self.shuttle.ended_or_failed(job, TIMEOUT).await.unwrap() {
                // On a slow machine, the copy may fail to catch up even with the longer pause.
                JobPhase::Failed => {
                    assert!(scenario == Scenario::Failing && Instant::now() < until, "job {job} failed");
                    self.shuttle.retry(job).await.unwrap();
                }
                ended => return ended,
            }
        }
    }
}

/// Creates a peer pool for a node that the cluster does not know.
async fn unknown_peer(cluster: &Cluster) -> Arc<PeerPool> {
    let seen_from = cluster.nodes()[0].id();
    let cluster_id: ClusterId = cluster.status(seen_from).await.unwrap().cluster_id.parse().unwrap();
    let options = PeerOptions {
        cluster_id,
        node_id: NodeId(99),
        store_id: StoreId([99; 16]),
        version: "test".to_owned(),
        grpc_address: String::new(),
        admin_address: String::new(),
        lease: LeaseTerms { promise_ms: 600, trust_ms: 500 },
        tuning: Tuning::default(),
    };
    let pool =
        PeerPool::new(options, PeerIdentities::open(cluster.dir().join("stranger")).unwrap(), Default::default());
    for node in cluster.nodes() {
        pool.set_address(node.id(), &node.grpc_address());
    }
    pool
}
