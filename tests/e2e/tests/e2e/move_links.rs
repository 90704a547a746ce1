//! Moves that link the source's files into an empty group, while nodes are down, crash or lose those files.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use drover_client::{Client, CompatAction, End, GroupId, Interval, JobId, JobPhase, NodeId, SplitJob};
use drover_guards::{CrashPoint, Place};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, Split, TIMEOUT};
use drover_testkit::load::random_value;
use drover_testkit::moves::{Churn, Pace, Shuttle};
use drover_testkit::wait::eventually;

use crate::healing::{flip, healed, table};
use crate::registered::all_can_move;
use crate::replicas::stable_voters;
use crate::upgrade::{OWN_VERSION, cluster_version, mixed};

const ACTOR: &str = "test";
const SOURCE: GroupId = GroupId(2);
const TARGET: GroupId = GroupId(3);
const INSTALLED: &str = "snapshot installed";
const COPIED: &str = "the range's files cannot be linked";
/// The rows on each side of the split.
const ROWS: u64 = 10;
const VALUE_BYTES: usize = 20_000;

/// The source owns all keys, and the target none. The keys from "m" on move between them.
struct Fixture {
    cluster: Cluster,
    shuttle: Shuttle,
    rows: BTreeMap<Bytes, Bytes>,
}

fn builder() -> ClusterBuilder {
    Cluster::builder().data_groups(2).split(Split::At(Vec::new()))
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

impl Fixture {
    async fn start() -> Self {
        Self::with(builder()).await
    }

    async fn with(builder: ClusterBuilder) -> Self {
        let cluster = builder.set("migration.min_link_bytes", 0).start().await.unwrap();
        let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
        cluster_version(&client, OWN_VERSION).await;
        Self::load(cluster, client).await
    }

    async fn load(cluster: Cluster, client: Client) -> Self {
        all_can_move(&client).await;
        let interval = Interval::new("m", End::Unbounded).unwrap();
        let shuttle = Shuttle { client, interval, groups: [SOURCE, TARGET] };
        let mut fixture = Self { cluster, shuttle, rows: BTreeMap::new() };
        for n in 0..ROWS {
            fixture.put(format!("a/{n}")).await;
            fixture.put(format!("x/{n}")).await;
        }
        fixture
    }

    async fn put(&mut self, key: String) {
        let value = Bytes::from(random_value(VALUE_BYTES));
        self.shuttle.client.put(key.clone(), value.clone()).await.unwrap();
        self.rows.insert(key.into(), value);
    }

    /// Returns the nodes of the driver, the source's leader and the target's leader.
    async fn spread(&self) -> [NodeId; 3] {
        self.cluster.spread_leaders([GroupId::DEFAULT, SOURCE, TARGET]).await.unwrap()
    }

    async fn begin(&self) -> JobId {
        self.shuttle.begin(Pace::RELAXED).await.unwrap()
    }

    /// Starts a move, and returns once its driver has paused at `place`.
    async fn begin_until(&self, driver: NodeId, place: Place) -> JobId {
        let node = self.cluster.node(driver);
        node.arm(None, Some(place.into())).unwrap();
        let job = self.begin().await;
        node.wait_held(place.into(), 1, TIMEOUT).await.unwrap();
        job
    }

    fn release(&self, node: NodeId) {
        self.cluster.node(node).arm(None, None).unwrap();
    }

    async fn finish(&self, job: JobId) -> SplitJob {
        assert_eq!(self.shuttle.ended(job, 2 * TIMEOUT).await.unwrap(), JobPhase::Done);
        let job = self.shuttle.status(job).await.unwrap().job.unwrap();
        assert_eq!(job.starts, 1);
        job
    }

    fn dir(&self, node: NodeId, group: GroupId) -> PathBuf {
        self.cluster.node(node).data_dir().join(format!("groups/{group}"))
    }

    /// The size of each table in a replica's stores, by inode.
    fn tables(&self, node: NodeId, group: GroupId) -> BTreeMap<u64, u64> {
        let files = entries(&self.dir(node, group)).into_iter().flat_map(|store| entries(&store));
        let tables = files.filter(|file| file.extension().is_some_and(|extension| extension == "sst"));
        tables.filter_map(|file| file.metadata().ok()).map(|file| (file.ino(), file.len())).collect()
    }

    fn has_logged(&self, text: &str) -> bool {
        self.cluster.nodes().iter().any(|node| node.log().contains(text))
    }

    async fn assert_intact(&self) {
        self.cluster.wait_ready(TIMEOUT).await.unwrap();
        self.cluster.wait_no_leftovers(true, TIMEOUT).await.unwrap();
        self.cluster.assert_replicas_equal().await.unwrap();
        assert!(self.cluster.rows_through_every_node().await.unwrap() == self.rows);
        eventually("the staged files to be removed", async || {
            let nodes = self.cluster.node_ids().into_iter();
            let staged: Vec<_> = nodes.flat_map(|node| entries(&self.dir(node, TARGET).join("links"))).collect();
            if staged.is_empty() { Ok(()) } else { Err(format!("{staged:?}")) }
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_split_into_an_empty_group_copies_no_row() {
    let fixture = Fixture::start().await;
    let job = fixture.finish(fixture.begin().await).await;
    assert!(job.linked && job.rows.is_none() && job.copied.is_none(), "{job:?}");
    assert!(!fixture.has_logged(COPIED) && !fixture.has_logged(INSTALLED));
    fixture.assert_intact().await;
    let range_bytes = ROWS * VALUE_BYTES as u64;
    for node in fixture.cluster.node_ids() {
        let of_source = fixture.tables(node, SOURCE);
        let (shared, own): (Vec<_>, Vec<_>) =
            fixture.tables(node, TARGET).into_iter().partition(|(inode, _)| of_source.contains_key(inode));
        let bytes = |tables: &[(u64, u64)]| tables.iter().map(|(_, bytes)| bytes).sum::<u64>();
        assert!(bytes(&shared) >= range_bytes, "node {node}: {shared:?}");
        assert!(bytes(&own) < range_bytes / 4, "node {node}: {own:?}");
    }
    fixture.cluster.assert_no_warnings(&[]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_watch_sees_each_write_across_a_link_a_restart_and_a_merge_back() {
    let mut fixture = Fixture::start().await;
    let [driver, ..] = fixture.spread().await;
    let mut watch = fixture.shuttle.client.watch(Interval::prefix("y/")).await.unwrap();
    fixture.put("y/1 before the move".to_owned()).await;
    let job = fixture.begin_until(driver, Place::LinkMarked).await;
    fixture.put("y/2 after the mark".to_owned()).await;
    fixture.release(driver);
    assert!(fixture.finish(job).await.linked);
    fixture.put("y/3 in the target".to_owned()).await;

    fixture.cluster.kill_all().unwrap();
    fixture.cluster.start_all(TIMEOUT).await.unwrap();
    fixture.assert_intact().await;
    // Both routes have the same shard id, but the merge still has to move one of them.
    let client = fixture.shuttle.client.clone();
    let routes = client.routes().await.unwrap().routes;
    assert_eq!(routes[0].shard_id, routes[1].shard_id);
    Churn { client: client.clone(), groups: vec![SOURCE, TARGET] }.merge(b"m").await.unwrap();
    assert_eq!(client.routes().await.unwrap().routes.len(), 1);
    fixture.put("y/4 after the merge".to_owned()).await;
    fixture.assert_intact().await;

    let written: Vec<Bytes> = fixture.rows.keys().filter(|key| key.starts_with(b"y/")).cloned().collect();
    let mut seen = Vec::new();
    while seen.len() < written.len() {
        let batch = tokio::time::timeout(TIMEOUT, watch.next()).await.unwrap().unwrap();
        seen.extend(batch.events.into_iter().map(|event| event.key));
    }
    assert_eq!(seen, written);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_link_survives_a_crash_at_each_of_its_steps() {
    let fixture = Fixture::start().await;
    // Columns: the point, the node as an index into `spread`, and whether the move links. That is open if it depends on
    // how soon the node is back.
    let cases = [
        (Place::LinkMarked, 0, None),
        (Place::LinkBuilt, 1, Some(false)),
        (Place::LinkStaged, 0, None),
        (Place::LinkSwitching, 1, Some(true)),
        (Place::LinkSwitching, 2, None),
        (Place::LinkSwitched, 1, Some(true)),
        (Place::LinkSwitched, 2, Some(true)),
        (Place::LinkImported, 0, Some(true)),
    ];
    for point in CrashPoint::all().filter(|point| point.to_string().starts_with("link.")) {
        assert!(cases.iter().any(|(place, ..)| point == CrashPoint::At(*place)), "no case crashes at {point}");
    }
    for (place, role, links) in cases {
        let victim = fixture.spread().await[role];
        let node = fixture.cluster.node(victim);
        let point = CrashPoint::At(place);
        node.arm(Some(point), None).unwrap();
        let job = fixture.begin().await;
        node.wait_crash(point, TIMEOUT).await.unwrap();
        fixture.release(victim);
        node.start().unwrap();
        let job = fixture.finish(job).await;
        assert!(links.is_none_or(|links| links == job.linked), "{point} on node {victim}: {job:?}");
        fixture.assert_intact().await;
        // The source has other keys, so the way back is a copy. It leaves the target empty again.
        assert!(!fixture.finish(fixture.begin().await).await.linked);
    }
    assert!(!fixture.has_logged(INSTALLED));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_copies_its_rows_while_a_node_is_down() {
    let fixture = Fixture::start().await;
    let [driver, down, _] = fixture.spread().await;
    fixture.cluster.node(down).kill().unwrap();
    assert!(!fixture.finish(fixture.begin().await).await.linked);
    let log = fixture.cluster.node(driver).log();
    assert!(log.lines().any(|line| line.contains(COPIED) && line.contains(&format!("node {down}"))), "{log}");
    fixture.cluster.node(down).start().unwrap();
    fixture.assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_replica_that_missed_the_entry_uses_its_files_or_gets_a_snapshot() {
    for are_lost in [false, true] {
        let mut fixture = Fixture::start().await;
        let [driver, down, _] = fixture.spread().await;
        let job = fixture.begin_until(driver, Place::LinkStaged).await;
        fixture.cluster.node(down).kill().unwrap();
        fixture.release(driver);
        assert!(fixture.finish(job).await.linked);
        fixture.put("y/later".to_owned()).await;
        if are_lost {
            std::fs::remove_dir_all(fixture.dir(down, TARGET).join("links")).unwrap();
        }
        fixture.cluster.node(down).start().unwrap();
        fixture.assert_intact().await;
        assert_eq!(fixture.cluster.node(down).log().contains(INSTALLED), are_lost);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_replica_that_joins_after_the_link_gets_a_snapshot() {
    let mut fixture = Fixture::start().await;
    assert!(fixture.finish(fixture.begin().await).await.linked);
    let new = fixture.cluster.join().await.unwrap();
    let client = &fixture.shuttle.client;
    eventually("the replica to be added", async || client.add_replica(TARGET, new, ACTOR).await).await;
    assert_eq!(stable_voters(client, TARGET).await, [1, 2, 3, 4]);
    assert!(fixture.cluster.node(new).log().contains(INSTALLED));
    fixture.assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_move_copies_its_rows_if_a_replica_joins_just_before_the_link() {
    let mut fixture = Fixture::start().await;
    let new = fixture.cluster.join().await.unwrap();
    let driver = fixture.cluster.leader(GroupId::DEFAULT, TIMEOUT).await.unwrap();
    let job = fixture.begin_until(driver, Place::LinkStaged).await;
    let client = &fixture.shuttle.client;
    eventually("the replica to be added", async || client.add_replica(TARGET, new, ACTOR).await).await;
    assert_eq!(stable_voters(client, TARGET).await, [1, 2, 3, 4]);
    fixture.release(driver);
    assert!(!fixture.finish(job).await.linked);
    assert!(fixture.has_logged("a new replica of group 3 has not linked the files"));
    fixture.assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_abandoned_link_leaves_no_files_and_no_rows() {
    let fixture = Fixture::start().await;
    for place in [Place::LinkMarked, Place::LinkStaged, Place::LinkImported] {
        let [driver, ..] = fixture.spread().await;
        let job = fixture.begin_until(driver, place).await;
        fixture.shuttle.abandon(job).await.unwrap();
        fixture.release(driver);
        assert_eq!(fixture.shuttle.ended(job, TIMEOUT).await.unwrap(), JobPhase::Abandoned);
        fixture.assert_intact().await;
    }
    assert!(fixture.finish(fixture.begin().await).await.linked);
    fixture.assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn both_replicas_that_share_a_damaged_file_are_rebuilt() {
    let fixture = Fixture::with(builder().set("storage.scrub_interval_ms", 500)).await;
    assert!(fixture.finish(fixture.begin().await).await.linked);
    fixture.assert_intact().await;
    let node = NodeId(2);
    let shared = table(fixture.cluster.node(node), TARGET);
    assert!(fixture.tables(node, SOURCE).contains_key(&shared.metadata().unwrap().ino()));
    flip(&shared, 50);

    let client = &fixture.shuttle.client;
    client.set_balance_policy("interval", "200ms", ACTOR).await.unwrap();
    client.set_balance_policy("mode", "repair", ACTOR).await.unwrap();
    for group in [SOURCE, TARGET] {
        healed(&fixture.cluster, client, group, 1).await;
    }
    fixture.assert_intact().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_small_range_is_copied() {
    let cluster = builder().start().await.unwrap();
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    cluster_version(&client, OWN_VERSION).await;
    let fixture = Fixture::load(cluster, client).await;
    assert!(!fixture.finish(fixture.begin().await).await.linked);
    assert!(fixture.has_logged("smaller than migration.min_link_bytes"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_cluster_that_is_frozen_at_the_last_release_copies() {
    let (cluster, client) = mixed::start(builder().set_on(mixed::NEW, "migration.min_link_bytes", 0)).await;
    client.compat(CompatAction::Freeze, ACTOR).await.unwrap();
    cluster.node(mixed::OLD).set_binary(None);
    cluster.node(mixed::OLD).restart().unwrap();
    cluster.wait_ready(TIMEOUT).await.unwrap();
    cluster.lead(GroupId::DEFAULT, mixed::NEW, TIMEOUT).await.unwrap();
    let fixture = Fixture::load(cluster, client).await;
    assert!(!fixture.finish(fixture.begin().await).await.linked);
    assert!(fixture.has_logged("the cluster version is below 0.9"));
    let shards: BTreeSet<u64> =
        fixture.shuttle.client.routes().await.unwrap().routes.iter().map(|route| route.shard_id).collect();
    assert_eq!(shards.len(), 2, "the last release refuses routes of two groups with one shard id");
    fixture.assert_intact().await;
}
