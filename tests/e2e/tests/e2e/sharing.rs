//! One keyspace's writes beside the backlog of another.

use drover_client::{Interval, KeyspaceOptions};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use futures::TryStreamExt;
use futures::stream::FuturesUnordered;

use crate::upgrade::{OWN_VERSION, cluster_version};

const BACKLOG: usize = 400;

#[tokio::test(flavor = "multi_thread")]
async fn a_put_through_a_follower_overtakes_the_backlog_of_another_keyspace() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let leader = cluster.leader(cluster.data_groups()[0], TIMEOUT).await.unwrap();
    let follower = drover_keys::NodeId(leader.0 % 3 + 1);
    let busy = cluster.client_of(follower).await.unwrap().with_deadline(TIMEOUT);
    cluster_version(&busy, OWN_VERSION).await;
    busy.create_keyspace("quiet", KeyspaceOptions::default(), "test").await.unwrap();
    let quiet = cluster.client_of(follower).await.unwrap().with_deadline(TIMEOUT).keyspace("quiet").await.unwrap();
    quiet.put("k", "v").await.unwrap();

    let direct = cluster.client_of(leader).await.unwrap().with_deadline(TIMEOUT);
    let backlog: FuturesUnordered<_> = (0..BACKLOG).map(|n| busy.put(format!("b{n}"), vec![0; 128 << 10])).collect();
    let put = async {
        // Writes arrive faster than they commit, so the rest is queued by then. Count rows and not responses: a write
        // whose first attempt timed out is answered long after its commit.
        while direct.count(Interval::prefix("b"), None).await? < BACKLOG as u64 / 2 {}
        quiet.put("k", "v").await
    };
    let (put, backlog) = tokio::try_join!(put, backlog.try_collect::<Vec<_>>()).unwrap();
    let overtaken = backlog.iter().filter(|at| **at > put).count();
    assert!(overtaken >= BACKLOG / 8, "the put overtook {overtaken} writes");
}
