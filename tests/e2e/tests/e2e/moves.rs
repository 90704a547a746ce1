//! Ranges move between groups while clients use them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_client::{End, GroupId, Interval, JobPhase};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::ledger::Ledger;
use drover_testkit::load::Load;
use drover_testkit::moves::{Pace, Shuttle};
use tokio_util::sync::CancellationToken;

use crate::registered::all_live;

#[tokio::test(flavor = "multi_thread")]
async fn a_range_moves_back_and_forth_under_writes_without_errors_or_loss() {
    move_back_and_forth(4).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_range_makes_twenty_round_trips_under_writes_without_errors_or_loss() {
    move_back_and_forth(40).await;
}

/// The nodes die at any moment of the move. `move_failovers.rs` kills them between its steps.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_range_moves_while_each_involved_leader_is_killed() {
    under_writes(async |cluster, shuttle| {
        for n in 0..6 {
            let (source, target) = shuttle.direction().await.unwrap();
            let victim = cluster.leader([GroupId::DEFAULT, source, target][n % 3], TIMEOUT).await.unwrap();
            let job = shuttle.begin(Pace::RELAXED).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20 * n as u64)).await;
            cluster.node(victim).kill().unwrap();
            assert_eq!(shuttle.ended(job, TIMEOUT).await.unwrap(), JobPhase::Done);
            cluster.start_all(TIMEOUT).await.unwrap();
            all_live(&shuttle.client, 3).await;
        }
    })
    .await;
}

async fn move_back_and_forth(moves: usize) {
    let unknown = under_writes(async |_, shuttle| {
        for _ in 0..moves {
            let (_, target) = shuttle.direction().await.unwrap();
            let job = shuttle.begin(Pace::RELAXED).await.unwrap();
            assert_eq!(shuttle.ended(job, TIMEOUT).await.unwrap(), JobPhase::Done);
            assert_eq!(shuttle.direction().await.unwrap().0, target);
        }
    });
    assert_eq!(unknown.await, 0);
}

/// Writes with 16 tasks while `work` moves most of their keys. Checks that no write is refused or lost, and returns how
/// many have an unknown outcome.
async fn under_writes(work: impl AsyncFnOnce(&Cluster, &Shuttle)) -> usize {
    let cluster = Cluster::builder().start().await.unwrap();
    let interval = Interval::new("05", End::Key("i".into())).unwrap();
    let shuttle = Shuttle { client: cluster.client().await.unwrap(), interval, groups: [GroupId(2), GroupId(3)] };
    all_live(&shuttle.client, 3).await;

    let ledger = Arc::new(Ledger::new());
    let stop = CancellationToken::new();
    let rows = (0u64..).map(|n| (format!("{:08}", n * 7_919 % 100_000_000).into(), Bytes::from(vec![b'v'; 100])));
    let load = Load { rows, on_row: Arc::new(|_, _| {}) };
    let clients = vec![cluster.client().await.unwrap(); 16];
    let working = async {
        work(&cluster, &shuttle).await;
        stop.cancel();
    };
    let (report, ()) = tokio::join!(load.run(clients, &ledger, &stop), working);

    let (acknowledged, refused, unknown) = ledger.tally();
    eprintln!(
        "{acknowledged} writes; p50, p99, p99.9 and max: {:?}",
        [50.0, 99.0, 99.9, 100.0].map(|p| report.latency(p))
    );
    assert!(acknowledged > 100 && refused == 0, "{acknowledged} acknowledged, {refused} refused");
    cluster.audit(&ledger).await.unwrap();
    unknown
}
