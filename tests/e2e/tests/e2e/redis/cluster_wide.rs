//! Subscribers and clients that are connected to different nodes.

use drover_resp::Client;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::{Cluster, wait_for_match};
use drover_types::{GroupId, NodeId};

use super::blocking::{last, next, send, wait_blocked};
use super::{Redis, pipeline, text};

async fn start() -> Redis {
    let redis = Redis::start(Cluster::builder().nodes(3).data_groups(1).with_proxies()).await;
    for group in [GroupId::DEFAULT, GroupId(2)] {
        redis.cluster.lead(group, NodeId(3), TIMEOUT).await.unwrap();
    }
    redis
}

async fn wait_receivers(publisher: &mut Client, channel: &str, expected: &str) {
    wait_for_match!("the number of receivers", TIMEOUT, text(publisher, &format!("PUBLISH {channel} m")).await,
        count if count == expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn counts_and_client_commands_cover_the_cluster() {
    let redis = start().await;
    let [asker, second, third] = &mut [redis.client(1).await, redis.client(2).await, redis.client(3).await];
    for round in 0..10 {
        assert_eq!(text(second, &format!("SUBSCRIBE c{round}")).await, format!("[subscribe, c{round}, 1]"));
        assert_eq!(text(asker, &format!("PUBSUB NUMSUB c{round}")).await, format!("[c{round}, 1]"));
        text(second, "UNSUBSCRIBE").await;
        assert_eq!(text(asker, &format!("PUBLISH c{round} m")).await, "0");
    }
    last(second, "CLIENT SETNAME second; SUBSCRIBE a; PSUBSCRIBE a*").await;
    last(third, "SELECT 1; SUBSCRIBE a; SUBSCRIBE b; PSUBSCRIBE a*").await;
    let questions =
        "PUBSUB CHANNELS; PUBSUB NUMSUB a b c; PUBSUB NUMPAT; PUBLISH a m; EVAL return(redis.call('publish','b',1)) 0";
    assert_eq!(pipeline(asker, questions).await, "[a, b]; [a, 2, b, 1, c, 0]; 1; 4; 1");
    let sharded = &mut redis.client(2).await;
    assert_eq!(last(sharded, "PSUBSCRIBE s*; SSUBSCRIBE s").await, "[ssubscribe, s, 1]");
    let questions = "PUBSUB SHARDCHANNELS; PUBSUB SHARDNUMSUB a s; SPUBLISH a m; SPUBLISH s 1; PUBLISH s 2";
    assert_eq!(pipeline(asker, questions).await, "[s]; [a, 0, s, 1]; 0; 1; 1");
    assert_eq!([next(sharded).await, next(sharded).await], ["[smessage, s, 1]", "[pmessage, s*, s, 2]"]);
    assert_eq!(pipeline(sharded, "SUNSUBSCRIBE; PUNSUBSCRIBE").await, "[sunsubscribe, s, 0]; [punsubscribe, s*, 0]");
    let listed = text(asker, "CLIENT LIST TYPE pubsub").await;
    assert!(listed.lines().count() == 2 && listed.contains(" name=second "), "{listed}");

    let worker = &mut redis.client(2).await;
    let id = text(worker, "CLIENT ID").await;
    send(worker, "BLPOP jobs 0").await;
    wait_blocked(&mut redis.client(2).await, 1).await;
    assert!(text(asker, &format!("CLIENT LIST ID {id}")).await.contains(" flags=b "));
    assert_eq!([text(asker, &format!("CLIENT UNBLOCK {id}")).await, next(worker).await], ["1", "nil"]);
    assert_eq!([text(asker, &format!("CLIENT KILL ID {id}")).await, next(worker).await], ["1", "closed"]);
    assert_eq!(pipeline(asker, &format!("CLIENT KILL ID {id}; CLIENT UNBLOCK {id}")).await, "0; 0");

    redis.cluster.node(NodeId(2)).kill().unwrap();
    wait_receivers(asker, "a", "2").await;
    assert_eq!(text(asker, "CLIENT KILL TYPE pubsub").await, "1");
    wait_receivers(asker, "a", "0").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn counts_survive_restarts_a_broken_link_and_a_frozen_node() {
    let redis = start().await;
    let subscribe = async |node, channel: &str| {
        let mut client = redis.client(node).await;
        assert_eq!(text(&mut client, &format!("SUBSCRIBE {channel}")).await, format!("[subscribe, {channel}, 1]"));
        client
    };
    let restart = async |node| {
        redis.cluster.node(NodeId(node)).restart().unwrap();
        redis.wait_serving().await;
    };
    let _lost = subscribe(2, "old").await;
    restart(2).await;
    let _kept = subscribe(2, "new").await;
    assert_eq!(pipeline(&mut redis.client(1).await, "PUBLISH old m; PUBLISH new m").await, "0; 1");
    restart(1).await;
    let publisher = &mut redis.client(1).await;
    assert_eq!(text(publisher, "PUBLISH new m").await, "1");

    redis.cluster.cut_link(NodeId(1), NodeId(2));
    let _distant = subscribe(2, "distant").await;
    wait_receivers(publisher, "distant", "1").await;
    assert_eq!(text(publisher, "CLIENT LIST TYPE pubsub").await.lines().count(), 2);
    redis.cluster.heal();

    redis.cluster.node(NodeId(2)).stop().unwrap();
    wait_receivers(publisher, "new", "0").await;
    // These would take minutes if each waited for the node.
    let publish = async {
        for _ in 0..200 {
            assert_eq!(text(publisher, "PUBLISH new m").await, "0");
        }
    };
    tokio::time::timeout(TIMEOUT, publish).await.unwrap();
    redis.cluster.node(NodeId(2)).resume().unwrap();
    let _again = subscribe(3, "after").await;
    assert_eq!(text(&mut redis.client(2).await, "PUBLISH after m").await, "1");
}
