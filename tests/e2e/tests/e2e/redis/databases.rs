//! The numbered databases and their keyspaces.

use drover_testkit::Cluster;
use drover_testkit::wait::eventually;
use drover_types::NodeId;

use super::transactions::commits;
use super::{Redis, pipeline, text};
use crate::cli::Cli;

async fn keyspaces(redis: &Redis) -> Vec<String> {
    let listed = redis.native().await.keyspaces(false).await.unwrap().keyspaces;
    listed.into_iter().map(|keyspace| keyspace.name).filter(|name| name != "default").collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_database_appears_on_its_first_write() {
    let redis = Redis::single().await;
    let mut one = redis.client(1).await;
    let mut two = redis.client(1).await;
    let reads =
        "SET k 0; SELECT 15; GET k; DEL k; SCAN 0; FLUSHDB; BLPOP k 0.01; EVAL return(1) 1 k; MULTI; LPOP k; EXEC";
    assert_eq!(pipeline(&mut one, reads).await, "OK; OK; nil; 0; [0, []]; OK; nil; 1; OK; QUEUED; [nil]");
    assert_eq!(pipeline(&mut two, "SELECT 15; WATCH result").await, "OK; OK");
    assert_eq!(text(&mut one, "WATCH result").await, "OK");
    assert_eq!(keyspaces(&redis).await, ["redis"]);

    assert!(commits(&mut one).await && !commits(&mut two).await);
    assert_eq!(keyspaces(&redis).await, ["redis", "redis-15"]);
    assert_eq!(pipeline(&mut one, "KEYS *; WATCH k; SELECT 0; KEYS *").await, "[result]; OK; OK; [k]");
    assert!(pipeline(&mut one, "MULTI; DEL k; EXEC; GET k").await.ends_with("keys of another database; 0"));

    assert_eq!(text(&mut two, "WATCH result").await, "OK");
    let cli = Cli::of(&redis.cluster);
    assert_eq!(cli.run("keyspace detach redis-15 --timeout 1m").await.code, 0);
    assert!(text(&mut two, "GET result").await.contains("drover keyspace attach redis-15"));
    assert_eq!(cli.run("keyspace drop redis-15 --yes --timeout 1m").await.code, 0);
    assert_eq!(text(&mut two, "GET result").await, "nil");
    assert!(!commits(&mut two).await);
    assert_eq!(keyspaces(&redis).await, ["redis"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_isolated_node_does_not_take_a_new_database_for_an_empty_one() {
    let redis = Redis::start(Cluster::builder().data_groups(1).with_proxies()).await;
    let mut writer = redis.client(1).await;
    let mut reader = redis.client(3).await;
    assert_eq!(pipeline(&mut reader, "SELECT 4; GET k").await, "OK; nil");
    redis.cluster.isolate(NodeId(3));
    let write = async || (pipeline(&mut writer, "SELECT 4; SET k 1").await == "OK; OK").then_some(()).ok_or("refused");
    eventually("the first write", write).await;
    let mut reply = text(&mut reader, "GET k").await;
    assert!(reply.starts_with("LOADING"), "{reply}");
    redis.cluster.heal();
    while reply.starts_with("LOADING") {
        reply = text(&mut reader, "GET k").await;
    }
    assert_eq!(reply, "1");
}
