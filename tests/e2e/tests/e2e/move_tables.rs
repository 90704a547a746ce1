//! Moves whose versions travel in table files, while replicas are down, crash or lose those files.

use std::collections::BTreeMap;
use std::path::PathBuf;

use bytes::Bytes;
use drover_client::{End, GroupId, Interval, JobId, JobPhase, NodeId};
use drover_guards::{CrashPoint, Place};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT, drover_binary};
use drover_testkit::moves::{Pace, Shuttle};
use drover_testkit::wait::eventually;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

const INSTALLED: &str = "snapshot installed";

/// A range that fills about five files.
struct Fixture {
    cluster: Cluster,
    shuttle: Shuttle,
    rows: BTreeMap<Bytes, Bytes>,
}

impl Fixture {
    async fn start(builder: ClusterBuilder) -> Self {
        let cluster = builder.data_groups(2).set("migration.chunk_bytes", 16 << 10).start().await.unwrap();
        let client = cluster.client().await.unwrap();
        let mut random = StdRng::seed_from_u64(1);
        let mut rows = BTreeMap::new();
        for n in 0..60 {
            let key = Bytes::from(format!("d/{}", n % 40));
            let value: Bytes = (0..10_000).map(|_| random.random::<u8>()).collect();
            client.put(key.clone(), value.clone()).await.unwrap();
            rows.insert(key, value);
        }
        let interval = Interval::new("c", End::Key("k".into())).unwrap();
        let shuttle = Shuttle { client, interval, groups: cluster.data_groups().try_into().unwrap() };
        Self { cluster, shuttle, rows }
    }

    /// Returns the next target, and the nodes of the driver, the source's leader and the target's leader.
    async fn spread(&self) -> (GroupId, [NodeId; 3]) {
        let (source, target) = self.shuttle.direction().await.unwrap();
        (target, self.cluster.spread_leaders([GroupId::DEFAULT, source, target]).await.unwrap())
    }

    async fn begin(&self) -> JobId {
        self.shuttle.begin(Pace::RELAXED).await.unwrap()
    }

    async fn finish(&self, job: JobId) {
        assert_eq!(self.shuttle.ended(job, 2 * TIMEOUT).await.unwrap(), JobPhase::Done);
        assert_eq!(self.shuttle.status(job).await.unwrap().job.unwrap().starts, 1);
    }

    fn files(&self, node: NodeId, group: GroupId) -> Vec<PathBuf> {
        let dir = self.cluster.node(node).data_dir().join(format!("groups/{group}/tables"));
        std::fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
    }

    async fn assert_intact(&self) {
        self.cluster.wait_ready(TIMEOUT).await.unwrap();
        self.cluster.wait_no_leftovers(true, TIMEOUT).await.unwrap();
        self.cluster.assert_replicas_equal().await.unwrap();
        assert!(self.cluster.rows_through_every_node().await.unwrap() == self.rows);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_was_down_fetches_the_files_or_gets_a_snapshot() {
    let fixture = Fixture::start(Cluster::builder()).await;
    for are_lost in [false, true] {
        let (target, [driver, down, leader]) = fixture.spread().await;
        let down = fixture.cluster.node(down);
        down.kill().unwrap();
        fixture.finish(fixture.begin().await).await;
        let files = [fixture.files(driver, target), fixture.files(leader, target)].concat();
        assert!(files.len() > 2, "{files:?}");
        if are_lost {
            // A replica that has yet to apply a lost file would stop.
            fixture.cluster.lead(target, driver, TIMEOUT).await.unwrap();
            fixture.shuttle.client.get("d/0").await.unwrap();
            files.iter().for_each(|file| std::fs::remove_file(file).unwrap());
        }
        down.start().unwrap();
        fixture.assert_intact().await;
        assert_eq!(down.log().contains(INSTALLED), are_lost);
    }
}

/// Release 0.3 leaves this state behind, because it acknowledges such an entry without its file.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_replica_that_logged_entries_without_their_files_fetches_them_or_gets_a_snapshot() {
    let fixture = Fixture::start(Cluster::builder()).await;
    let point = CrashPoint::At(Place::TableIngested);
    for are_lost in [false, true] {
        let (target, [driver, late, leader]) = fixture.spread().await;
        let node = fixture.cluster.node(late);
        node.arm(Some(point), None).unwrap();
        let job = fixture.begin().await;
        node.wait_crash(point, TIMEOUT).await.unwrap();
        node.arm(None, None).unwrap();
        fixture.finish(job).await;
        fixture.cluster.lead(target, driver, TIMEOUT).await.unwrap();
        fixture.shuttle.client.get("d/0").await.unwrap();
        let losers = if are_lost { vec![late, driver, leader] } else { vec![late] };
        losers
            .into_iter()
            .flat_map(|id| fixture.files(id, target))
            .for_each(|file| std::fs::remove_file(file).unwrap());
        node.start().unwrap();
        fixture.assert_intact().await;
        assert_eq!(node.log().matches("table files are missing").count(), 1 + usize::from(are_lost));
        assert_eq!(node.log().contains(INSTALLED), are_lost);
        fixture.cluster.lead(target, late, TIMEOUT).await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_replica_that_waits_for_a_snapshot_still_counts_towards_the_majority() {
    let fixture = Fixture::start(Cluster::builder().set("storage.flush_interval_ms", "1h")).await;
    let (target, [_, late, other]) = fixture.spread().await;
    // Only the other two flush the files' rows, as they stop.
    fixture.finish(fixture.begin().await).await;
    fixture.cluster.wait_caught_up(target, TIMEOUT).await.unwrap();
    fixture.cluster.node(late).kill().unwrap();
    for node in fixture.cluster.nodes() {
        if node.id() != late {
            node.terminate(TIMEOUT).await.unwrap();
        }
        fixture.files(node.id(), target).iter().for_each(|file| std::fs::remove_file(file).unwrap());
    }
    fixture.cluster.nodes().iter().filter(|node| node.id() != other).for_each(|node| node.start().unwrap());
    fixture.cluster.node(late).wait_log("table files are missing", TIMEOUT).await.unwrap();
    fixture.shuttle.client.with_deadline(TIMEOUT).delete("d/absent").await.unwrap();
    fixture.cluster.node(other).start().unwrap();
    fixture.assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_refuses_a_directory_without_hard_links_before_it_founds_a_cluster() {
    let cluster = Cluster::builder().nodes(1).prepare_without_ids().unwrap();
    let node = &cluster.nodes()[0];
    let mut strace = tokio::process::Command::new("strace");
    strace.args(["-f", "-o", "/dev/null", "-e", "inject=linkat:error=EPERM", "timeout", "60"]);
    strace
        .arg(drover_binary().unwrap())
        .args(["server", "--listen", &node.grpc_address(), "--data"])
        .arg(node.data_dir());
    let output = strace.output().await.unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("cannot create hard links in"), "{output:?}");
    assert!(!output.status.success() && !node.data_dir().join("groups").exists());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn files_count_towards_the_log_and_are_removed_with_their_entries() {
    let builder = Cluster::builder().set("raft.log_retention_bytes", 1 << 20).set("storage.flush_interval_ms", 200);
    let fixture = Fixture::start(builder).await;
    let (target, nodes) = fixture.spread().await;
    fixture.finish(fixture.begin().await).await;
    eventually("a sixteenth of the log's limit to remain", async || {
        // A purge follows a flush of new entries.
        fixture.shuttle.client.delete("d/absent").await.map_err(|error| error.to_string())?;
        let size = |file: &PathBuf| file.metadata().map_or(0, |file| file.len());
        let bytes = nodes.map(|node| fixture.files(node, target).iter().map(size).sum::<u64>());
        bytes.iter().all(|bytes| *bytes <= 64 << 10).then_some(()).ok_or(format!("{bytes:?}"))
    })
    .await;
    fixture.cluster.kill_all().unwrap();
    fixture.cluster.start_all(TIMEOUT).await.unwrap();
    fixture.assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_survives_a_crash_of_each_node_while_it_receives_or_ingests_a_file() {
    let fixture = Fixture::start(Cluster::builder()).await;
    for point in [Place::TableReceived, Place::TableIngested].map(CrashPoint::At) {
        for role in 0..3 {
            let victim = fixture.cluster.node(fixture.spread().await.1[role]);
            victim.arm(Some(point), None).unwrap();
            let job = fixture.begin().await;
            victim.wait_crash(point, TIMEOUT).await.unwrap();
            victim.arm(None, None).unwrap();
            victim.start().unwrap();
            fixture.finish(job).await;
            fixture.assert_intact().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_driver_that_is_cut_off_from_the_target_leader_copies_through_the_log() {
    let fixture = Fixture::start(Cluster::builder().with_proxies()).await;
    let (_, [driver, _, leader]) = fixture.spread().await;
    let shuttle = Shuttle { client: fixture.cluster.client_of(driver).await.unwrap(), ..fixture.shuttle };
    let fixture = Fixture { shuttle, ..fixture };
    fixture.cluster.cut_link(driver, leader);
    fixture.finish(fixture.begin().await).await;
    fixture.cluster.heal();
    fixture.assert_intact().await;
}
