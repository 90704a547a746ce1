//! One keyspace's writes beside the backlog of another.

use std::time::Duration;

use drover_client::{Interval, KeyspaceOptions};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::preload::Call;
use futures::TryStreamExt;
use futures::stream::FuturesUnordered;

use crate::upgrade::{OWN_VERSION, cluster_version};

const BACKLOG: usize = 400;
/// Makes writes arrive faster than they commit. A fast machine would otherwise have no backlog.
const SLOW_SYNC: Duration = Duration::from_millis(50);

#[tokio::test(flavor = "multi_thread")]
async fn a_put_through_a_follower_overtakes_the_backlog_of_another_keyspace() {
    let cluster = Cluster::builder().data_groups(1).with_preload().start().await.unwrap();
    let leader = cluster.leader(cluster.data_groups()[0], TIMEOUT).await.unwrap();
    let follower = drover_types::NodeId(leader.0 % 3 + 1);
    let busy = cluster.client_of(follower).await.unwrap().with_deadline(TIMEOUT);
    cluster_version(&busy, OWN_VERSION).await;
    busy.create_keyspace("quiet", KeyspaceOptions::default(), "test").await.unwrap();
    let quiet = cluster.client_of(follower).await.unwrap().with_deadline(TIMEOUT).keyspace("quiet").await.unwrap();
    let direct = cluster.client_of(leader).await.unwrap().with_deadline(TIMEOUT);
    // The leader limits its entries in flight only while both keyspaces have written recently.
    quiet.put("k", "v").await.unwrap();
    busy.put("k", "v").await.unwrap();

    let delay_syncs = |by| {
        for node in cluster.node_ids() {
            cluster.node(node).faults().delay(&[Call::Sync], by).unwrap();
        }
    };
    delay_syncs(SLOW_SYNC);
    let backlog: FuturesUnordered<_> = (0..BACKLOG).map(|n| busy.put(format!("b{n}"), vec![0; 128 << 10])).collect();
    let put = async {
        // Count rows and not responses: a write whose first attempt timed out is answered long after its commit.
        while direct.count(Interval::prefix("b"), None).await? < BACKLOG as u64 / 4 {
            quiet.put("k", "v").await?;
        }
        let put = quiet.put("k", "v").await;
        delay_syncs(Duration::ZERO);
        put
    };
    let (put, backlog) = tokio::try_join!(put, backlog.try_collect::<Vec<_>>()).unwrap();
    let overtaken = backlog.iter().filter(|at| **at > put).count();
    assert!(overtaken >= BACKLOG / 8, "the put overtook {overtaken} writes");
}
