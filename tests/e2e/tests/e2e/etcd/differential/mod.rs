//! Sends the same random requests to etcd 3.5 and to Drover, and compares the responses, errors and watch events.
//!
//! Requests name etcd's revisions. `revisions` translates them for Drover, and translates its responses back. Everything
//! must then be equal, apart from what `tolerated` lists. A run continues after a difference, and reports the shortest
//! request for each kind. `PROPTEST_RNG_SEED` selects other requests.

mod generate;
mod message;
mod pair;
mod report;
mod revisions;
mod tolerated;
mod watch;

use drover_testkit::Cluster;
use generate::{Generator, Step};
use pair::Pair;

use super::Etcd;
use crate::size::seed;

/// Stored keys that separate the lease index, the leases, and the generator's keys.
const SPLITS: [&[u8]; 4] = [b"\0\0l", b"a/", b"b", b"\xff\xff"];

async fn run(pair: &mut Pair, generator: &mut Generator, steps: usize) {
    for _ in 0..steps {
        match generator.step(pair.retained()) {
            Step::Call(request) => pair.call(request).await,
            Step::Watch(request) => pair.watch(request).await,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn random_requests_get_the_same_responses_as_from_etcd() {
    let drover = Etcd::single().await;
    let churn = drover.churn().await;
    for (key, group) in SPLITS.iter().zip(churn.groups.iter().cycle()) {
        churn.place(key, *group).await.unwrap();
    }
    let mut pair = Pair::start(vec![drover.client(1)]).await;
    run(&mut pair, &mut Generator::new(seed()), 1_200).await;
    pair.finish().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn random_requests_get_the_same_responses_as_from_etcd_while_ranges_move() {
    let drover = Etcd::start(Cluster::builder().nodes(3).data_groups(3)).await;
    let mut pair = Pair::start((1..=3).map(|node| drover.client(node)).collect()).await;
    let churning = drover.churn().await.start(&SPLITS);
    let mut generator = Generator::new(!seed());
    run(&mut pair, &mut generator, 8_000).await;
    // One more round makes sure that requests meet splits, moves and merges on any machine.
    let finished = tokio::spawn(churning.finish());
    while !finished.is_finished() {
        run(&mut pair, &mut generator, 10).await;
    }
    pair.finish().await;
    finished.await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn random_requests_get_the_same_responses_as_from_etcd_through_a_node_that_forwards_them() {
    let drover = Etcd::start(Cluster::builder().nodes(2).data_groups(1)).await;
    super::forwarding::place_leaders(&drover, &drover.client(1)).await;
    let mut pair = Pair::start(vec![drover.client(1)]).await;
    run(&mut pair, &mut Generator::new(seed()), 2_000).await;
    pair.finish().await;
}
