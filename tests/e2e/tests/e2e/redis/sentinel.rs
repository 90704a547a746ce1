//! Sentinel mode.

use std::collections::BTreeSet;

use drover_client::Grant;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::eventually;
use drover_testkit::{Cluster, wait_for_match};
use drover_types::NodeId;

use super::blocking::{last, next};
use super::{Redis, dial, pipeline, text};

const ASK: &str = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster";

pub fn port(redis: &Redis, node: u64) -> String {
    redis.address(node).rsplit(':').next().unwrap().to_owned()
}

/// Waits until `nodes` see each other, and all name the same one among them.
pub async fn agreed(redis: &Redis, nodes: &[u64]) -> u64 {
    let poll = async || {
        let mut answers = BTreeSet::new();
        for node in nodes {
            answers
                .insert(pipeline(&mut redis.client(*node).await, &format!("{ASK}; SENTINEL CKQUORUM mymaster")).await);
        }
        let naming = |node| format!("[127.0.0.1, {}]; OK {} usable Sentinels", port(redis, node), nodes.len());
        nodes.iter().copied().find(|node| answers == BTreeSet::from([naming(*node)])).ok_or(format!("{answers:?}"))
    };
    eventually("the nodes to agree", poll).await
}

async fn wait_reply(redis: &Redis, node: u64, line: &str, part: &str) {
    wait_for_match!(line, TIMEOUT, text(&mut redis.client(node).await, line).await, reply if reply.contains(part));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_nodes_name_one_master_and_announce_its_successor_to_any_user() {
    let redis = Redis::start(Cluster::builder().data_groups(1).with_tls()).await;
    let admin = redis.cluster.client().await.unwrap().with_deadline(TIMEOUT);
    admin.create_role("app", &[Grant::ReadIn("redis".into(), "app:".into())]).await.unwrap();
    admin.create_user("app", &["app"]).await.unwrap();
    let old = agreed(&redis, &[1, 2, 3]).await;
    let others = Vec::from_iter((1..=3).filter(|node| *node != old));
    let root = &mut redis.client(others[0]).await;
    let app = &mut dial(&redis.cluster.certs().dialer(Some("app")), &redis.address(others[0])).await;
    let master = format!("[[name, mymaster, ip, 127.0.0.1, port, {}, ", port(&redis, old));
    for (line, expected) in [
        ("SENTINEL MASTERS", master.as_str()),
        ("INFO server", "redis_mode:sentinel"),
        ("ROLE", "[master, 0, []]"),
        ("SENTINEL REPLICAS mymaster", "[]"),
        ("SENTINEL GET-MASTER-ADDR-BY-NAME other", "nil"),
        ("SENTINEL MASTER other", "No such master"),
        ("SENTINEL MASTER", "wrong number"),
        ("SENTINEL FAILOVER mymaster", "NOPERM"),
        ("HELLO 3; SENTINEL SENTINELS mymaster", "flags: sentinel}, {"),
        ("SUBSCRIBE +sentinel; SUBSCRIBE +switch-master", "[subscribe, +switch-master, 2]"),
    ] {
        let reply = last(app, line).await;
        assert!(reply.contains(expected), "{line}: {reply}");
    }
    assert!(last(root, "PUBLISH +sentinel secret; PUBLISH +switch-master forged").await.contains("only nodes"));
    assert!(last(root, "SENTINEL MASTERS; INFO server").await.contains("redis_mode:standalone"));

    let victim = redis.cluster.node(NodeId(old));
    victim.kill().unwrap();
    let announced = next(app).await;
    assert!(
        announced
            .starts_with(&format!("[message, +switch-master, mymaster 127.0.0.1 {} 127.0.0.1 ", port(&redis, old))),
        "{announced}"
    );
    let new = agreed(&redis, &others).await;
    assert_eq!(text(root, "SENTINEL FAILOVER mymaster").await, "OK");
    assert_ne!(agreed(&redis, &others).await, new);

    let mut config: toml::Table = std::fs::read_to_string(victim.config_path()).unwrap().parse().unwrap();
    config.remove("redis");
    std::fs::write(victim.config_path(), config.to_string()).unwrap();
    victim.start().unwrap();
    wait_reply(&redis, new, "SENTINEL MASTERS", "num-other-sentinels, 1,").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_settings_give_the_name_and_the_address() {
    let builder = Cluster::builder().nodes(1).data_groups(1).set("redis.advertise", "[::1]:7");
    let redis = Redis::start(builder.set("redis.sentinel_name", "Jobs")).await;
    wait_reply(&redis, 1, "SENTINEL GET-MASTER-ADDR-BY-NAME Jobs", "[::1, 7]").await;
    assert!(text(&mut redis.client(1).await, "SENTINEL FAILOVER Jobs").await.starts_with("NOGOODSLAVE"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_isolated_master_drops_its_clients_and_its_return_changes_nothing() {
    let redis = Redis::start(Cluster::builder().data_groups(1).with_proxies()).await;
    let old = agreed(&redis, &[1, 2, 3]).await;
    let idle = &mut redis.client(old).await;
    assert_eq!(text(idle, "PING").await, "PONG");
    redis.cluster.isolate(NodeId(old));
    assert_eq!(next(idle).await, "closed");
    assert_eq!(text(&mut redis.client(old).await, ASK).await, "nil");
    let new = agreed(&redis, &Vec::from_iter((1..=3).filter(|node| *node != old))).await;
    redis.cluster.heal();
    assert_eq!(agreed(&redis, &[1, 2, 3]).await, new);
}
