//! Loses a quorum in each phase of a commit, a move and a merge.
//!
//! One run pauses before each step and copies all data directories. Each image is then recovered twice. Group 2 is on
//! node 1 and group 3 on the others, so each side is in turn intact, and stale or lost.

use std::path::{Path, PathBuf};

use drover_client::{Client, End, GroupId, Interval, MergeOptions, NodeId, RouteId};
use drover_guards::{CrashPoint, JobMark, Moment, MoveEntry, TxnEntry};
use drover_recovery::Condition;
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::moves::{Pace, Shuttle};

use super::{apply_and_start, layout, plan};
use crate::registered::all_can_move;
use crate::size::sample;

/// The keys that are written before the first image. The last but one moves.
const FIRST_KEYS: [&str; 4] = ["a", "k", "e/", "z"];
/// Transaction keys. The first is the primary.
const TXN_KEYS: [&str; 2] = ["k/txn", "z/txn"];

struct Run {
    cluster: Cluster,
    client: Client,
    acknowledged: Vec<String>,
    /// The directory of each image, and the number of keys acknowledged by then.
    images: Vec<(PathBuf, usize)>,
}

fn copy(from: &Path, into: &Path) {
    assert!(std::process::Command::new("cp").arg("-r").args([from, into]).status().unwrap().success());
}

impl Run {
    async fn start() -> Self {
        let cluster = layout([&[1, 2, 3], &[1], &[2, 3]]).set("txn.lock_ttl_ms", 600_000).start().await.unwrap();
        let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
        all_can_move(&client).await;
        let mut run = Self { cluster, client, acknowledged: Vec::new(), images: Vec::new() };
        for key in FIRST_KEYS {
            run.put(key.to_owned()).await;
        }
        run
    }

    async fn put(&mut self, key: String) {
        self.client.put(key.clone(), "v").await.unwrap();
        self.acknowledged.push(key);
    }

    fn hold(&self, point: Option<CrashPoint>) {
        self.cluster.nodes().iter().for_each(|node| node.arm(None, point).unwrap());
    }

    /// Takes an image at each point. The first must be held already.
    async fn walk(&mut self, points: &[CrashPoint]) {
        for (n, &point) in points.iter().enumerate() {
            let held = self.cluster.nodes().iter().map(|node| Box::pin(node.wait_held(point, 1, TIMEOUT)));
            futures::future::select_all(held).await.0.unwrap();
            let name = format!("{}-{point}", self.images.len());
            self.put(format!("z/{name}")).await;
            match point {
                CrashPoint::Move(MoveEntry::FirstChunk | MoveEntry::Release, _) => self.put(format!("e/{name}")).await,
                CrashPoint::Txn(TxnEntry::ResolveCommitted, _) => self.acknowledged.extend(TXN_KEYS.map(str::to_owned)),
                _ => {}
            }
            self.cluster.wait_caught_up(GroupId::DEFAULT, TIMEOUT).await.unwrap();
            let image = self.cluster.dir().join(name);
            std::fs::create_dir(&image).unwrap();
            self.cluster.nodes().iter().for_each(|node| node.stop().unwrap());
            self.cluster.nodes().iter().for_each(|node| copy(node.data_dir(), &image));
            self.images.push((image, self.acknowledged.len()));
            self.hold(points.get(n + 1).copied());
            self.cluster.nodes().iter().for_each(|node| node.resume().unwrap());
        }
    }

    async fn recover_each_image(self) {
        for now in sample(0..self.images.len(), 2, 0) {
            self.recover(now, [(1, now), (2, now.saturating_sub(2))]).await;
            self.recover(now, [(2, now), (3, now)]).await;
        }
    }

    /// Recovers from the given image of each survivor, and compares the rows with the report.
    async fn recover(&self, now: usize, survivors: [(u64, usize); 2]) {
        let cluster = &self.cluster;
        let (name, acknowledged) = &self.images[now];
        cluster.kill_all().unwrap();
        for (node, image) in survivors {
            std::fs::remove_dir_all(cluster.node(NodeId(node)).data_dir()).unwrap();
            copy(&self.images[image].0.join(format!("node-{node}")), cluster.dir());
        }
        let plan = plan(cluster, &survivors.map(|(node, _)| node)).await;
        let ranges: Vec<_> = plan.ranges.iter().map(|one| (&one.interval, one.group.0, one.condition)).collect();
        eprintln!("{} {survivors:?}: {ranges:?}", name.display());
        apply_and_start(cluster, &plan).await;

        let rows = cluster.all_rows(NodeId(2)).await.unwrap();
        let (kept, later) = self.acknowledged.split_at(*acknowledged);
        for key in kept.iter().filter(|key| !rows.contains_key(key.as_bytes())) {
            let mut doubted = plan.transactions.iter().filter(|txn| txn.in_doubt).flat_map(|txn| &txn.keys);
            let is_reported = match ranges.iter().find(|range| range.0.contains(key.as_bytes())).unwrap().2 {
                Condition::Intact => doubted.any(|doubted| doubted.as_ref() == key.as_bytes()),
                condition => condition == Condition::Lost || !FIRST_KEYS.contains(&key.as_str()),
            };
            assert!(is_reported, "{key} is missing: {plan:#?}");
        }
        assert!(later.iter().all(|key| !rows.contains_key(key.as_bytes())), "{rows:?}");
        assert_eq!(cluster.leftovers(true).await.unwrap(), []);
        let txn = cluster.client_of(NodeId(2)).await.unwrap().with_deadline(TIMEOUT).begin();
        FIRST_KEYS.into_iter().chain(TXN_KEYS).for_each(|key| txn.put(key, "new"));
        assert!(txn.commit().await.unwrap() > plan.ceiling);
    }

    fn shuttle(&self) -> Shuttle {
        let interval = Interval::new("e/", End::Key("e0".into())).unwrap();
        Shuttle { client: self.client.clone(), interval, groups: [GroupId(2), GroupId(3)] }
    }
}

fn move_points() -> [CrashPoint; 7] {
    use MoveEntry::*;
    let step = |entry| CrashPoint::Move(entry, Moment::Unsent);
    let mark = |mark| CrashPoint::Job(mark, Moment::Unsent);
    [
        step(FirstChunk),
        step(FenceWrites),
        step(LastChunk),
        mark(JobMark::HandOver),
        step(Activate),
        step(Release),
        mark(JobMark::Finish),
    ]
}

/// Hazard H64.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn every_loss_is_reported_in_each_phase_of_a_commit() {
    use TxnEntry::*;
    let points =
        [PrepareSecondary, Decide, ResolveCommitted, Finish].map(|entry| CrashPoint::Txn(entry, Moment::Unsent));
    let mut run = Run::start().await;
    run.hold(Some(points[0]));
    let txn = run.client.begin();
    TXN_KEYS.into_iter().for_each(|key| txn.put(key, "v"));
    tokio::join!(txn.commit(), run.walk(&points)).0.unwrap();
    run.recover_each_image().await;
}

/// Hazard H64.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn every_loss_is_reported_in_each_phase_of_a_move() {
    let mut run = Run::start().await;
    run.hold(Some(move_points()[0]));
    run.shuttle().begin(Pace { max_pause: Some(TIMEOUT), ..Pace::RELAXED }).await.unwrap();
    run.walk(&move_points()).await;
    run.recover_each_image().await;
}

/// Hazard H64.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn every_loss_is_reported_in_each_phase_of_a_merge() {
    let mut run = Run::start().await;
    run.shuttle().ended(run.shuttle().begin(Pace::RELAXED).await.unwrap(), TIMEOUT).await.unwrap();
    let routes = run.client.routes().await.unwrap().routes;
    let mut options = MergeOptions::default();
    options.max_pause = Some(TIMEOUT);
    let merge = run.client.plan_merge(RouteId(routes[0].route_id), RouteId(routes[1].route_id), options).await.unwrap();
    run.hold(Some(move_points()[0]));
    run.client.advance_merge(&merge, options, "test").await.unwrap();
    run.walk(&move_points()).await;
    run.recover_each_image().await;
}
