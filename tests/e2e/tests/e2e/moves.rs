//! Ranges move between groups while clients use them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_client::{
    Client, End, GroupId, Interval, JobId, JobPhase, MoveRequest, MoveWhat, RouteId, SplitJobStatus, has_ended,
};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::ledger::Ledger;
use drover_testkit::load::{Load, LoadReport};
use drover_testkit::moves::Pace;
use tokio_util::sync::CancellationToken;

use crate::registered::all_live;

/// Returns the catalog version and the route that contains `key`.
async fn route_of(client: &Client, key: &str) -> (drover_client::CatalogVersion, drover_client::Route) {
    let routes = client.routes().await.unwrap();
    let after = routes.routes.partition_point(|route| route.start.as_ref() <= key.as_bytes());
    (routes.version, routes.routes[after - 1].clone())
}

/// Starts moving the route of `key`, from that key on, to `target`.
async fn start(client: &Client, key: &'static str, target: GroupId) -> JobId {
    let (expected, route) = route_of(client, key).await;
    let end = route.end.map_or(End::Unbounded, End::Key);
    let request = MoveRequest {
        expected,
        route: RouteId(route.route_id),
        what: MoveWhat::Range(Interval::new(key, end).unwrap()),
        target,
        max_pause: Pace::RELAXED.max_pause,
        max_bytes_per_second: None,
    };
    JobId(client.start_move(&request, "test").await.unwrap().job_id)
}

/// Waits until a job has ended.
async fn wait_ended(client: &Client, job: JobId) -> SplitJobStatus {
    let waiting = async {
        loop {
            let status = client.job(job).await.unwrap();
            if has_ended(status.job.as_ref().unwrap().phase()) {
                return status;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    match tokio::time::timeout(Duration::from_secs(60), waiting).await {
        Ok(status) => status,
        Err(_) => panic!("the job does not end: {:?}", client.job(job).await),
    }
}

/// A cluster with a write load that is recorded in a ledger.
struct Traffic {
    cluster: Cluster,
    mover: Client,
    ledger: Arc<Ledger>,
    stop: CancellationToken,
}

impl Traffic {
    async fn new() -> Self {
        let cluster = Cluster::builder().start().await.unwrap();
        let mover = Client::connect(cluster.endpoints()).await.unwrap();
        all_live(&mover, cluster.nodes().len()).await;
        Self { cluster, mover, ledger: Arc::new(Ledger::new()), stop: CancellationToken::new() }
    }

    /// Writes with 16 tasks while `work` runs.
    async fn during<T>(&self, work: impl Future<Output = T>) -> (LoadReport, T) {
        let client = Client::connect(self.cluster.endpoints()).await.unwrap();
        let rows = (0u64..).map(|n| (format!("{:08}", n * 7_919 % 100_000_000).into(), Bytes::from(vec![b'v'; 100])));
        let load = Load { rows, on_row: Arc::new(|_, _| {}) };
        let working = async {
            let done = work.await;
            self.stop.cancel();
            done
        };
        tokio::join!(load.run(vec![client; 16], &self.ledger, &self.stop), working)
    }

    /// Returns a data group that does not own `key`.
    async fn other_group(&self, key: &str) -> GroupId {
        let (_, route) = route_of(&self.mover, key).await;
        self.cluster.data_groups().into_iter().find(|group| group.0 != route.group_id).unwrap()
    }

    async fn assert_intact(&self) {
        for node in self.cluster.node_ids() {
            self.ledger.audit(&self.cluster.all_rows(node).await.unwrap()).assert_clean();
        }
        self.cluster.assert_replicas_equal().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_range_moves_back_and_forth_under_writes_without_errors_or_loss() {
    move_back_and_forth(4).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_range_makes_twenty_round_trips_under_writes_without_errors_or_loss() {
    move_back_and_forth(40).await;
}

async fn move_back_and_forth(moves: usize) {
    let traffic = Traffic::new().await;
    let moving = async {
        for _ in 0..moves {
            let target = traffic.other_group("05").await;
            let job = start(&traffic.mover, "05", target).await;
            let status = wait_ended(&traffic.mover, job).await;
            assert_eq!(status.job.unwrap().phase(), JobPhase::Done);
            assert_eq!(route_of(&traffic.mover, "05").await.1.group_id, target.0);
        }
    };
    let (report, ()) = traffic.during(moving).await;
    let (acknowledged, refused, unknown) = traffic.ledger.tally();
    eprintln!(
        "{acknowledged} writes, p50 {:?} p99 {:?} p99.9 {:?} max {:?}",
        report.latency(50.0),
        report.latency(99.0),
        report.latency(99.9),
        report.latency(100.0)
    );
    assert!(acknowledged > 100, "only {acknowledged} writes");
    assert_eq!((refused, unknown), (0, 0));
    traffic.assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_range_moves_while_each_involved_leader_is_killed() {
    let traffic = Traffic::new().await;
    let moving = async {
        for n in 0..6 {
            let (_, route) = route_of(&traffic.mover, "05").await;
            let target = traffic.other_group("05").await;
            let victims = [GroupId::DEFAULT, GroupId(route.group_id), target];
            let victim = traffic.cluster.leader(victims[n % 3], TIMEOUT).await.unwrap();
            let job = start(&traffic.mover, "05", target).await;
            tokio::time::sleep(Duration::from_millis(20 * n as u64)).await;
            traffic.cluster.node(victim).kill().unwrap();
            let status = wait_ended(&traffic.mover, job).await;
            assert_eq!(status.job.unwrap().phase(), JobPhase::Done);
            traffic.cluster.node(victim).start().unwrap();
            traffic.cluster.wait_ready(TIMEOUT).await.unwrap();
            all_live(&traffic.mover, 3).await;
        }
    };
    let (_, ()) = traffic.during(moving).await;
    let (acknowledged, refused, _) = traffic.ledger.tally();
    println!("{acknowledged} writes");
    assert!(acknowledged > 100, "only {acknowledged} writes");
    assert_eq!(refused, 0);
    traffic.assert_intact().await;
}
