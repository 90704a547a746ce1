//! What an operator asks the port during an outage.

use std::time::Duration;

use drover_testkit::cluster::{TIMEOUT, http_get};
use drover_testkit::wait::eventually;
use drover_testkit::{Cluster, wait_for_match};
use drover_types::{GroupId, NodeId};

use super::expiry::{confine_renewals, three_nodes};
use super::port::wait_health;
use super::*;

const NO_LEADER: &str = r#"{"health":"false","reason":"RAFT NO LEADER"}"#;

/// Returns the revision that the node reports.
async fn assert_answers_without_a_leader(client: &Client, address: &str) -> i64 {
    let status = eventually("the status", async || client.call(pb::StatusRequest {}).await).await;
    assert!(status.leader == 0 && status.errors == ["etcdserver: no leader"] && status.db_size > 0, "{status:?}");
    assert_eq!(client.call(pb::AlarmRequest::default()).await.unwrap().alarms, []);
    client.call(pb::DefragmentRequest {}).await.unwrap();
    assert_eq!(client.call(pb::MemberListRequest { linearizable: false }).await.unwrap().members[0].id, 1);
    let refusal = client.call(pb::MemberListRequest { linearizable: true }).await.unwrap_err();
    assert_eq!(refusal.message(), "etcdserver: no leader");
    for (path, status, body) in [
        ("/health", 503, NO_LEADER),
        ("/readyz", 503, "[-]linearizable_read failed: "),
        ("/readyz/linearizable_read", 503, "[-]linearizable_read failed: "),
        ("/readyz?exclude=linearizable_read", 200, "ok"),
        ("/health?serializable=true", 200, r#"{"health":"true""#),
        ("/livez", 200, "ok"),
        ("/version", 200, r#"{"etcdserver""#),
    ] {
        let response = http_get(address, path).await.unwrap();
        assert!(response.status == status && response.body.starts_with(body), "{path}: {response:?}");
    }
    status.header.unwrap().revision
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_node_without_a_majority_reports_its_status_even_after_a_minute_or_a_restart() {
    let etcd = Etcd::start(Cluster::builder().data_groups(1).with_tls()).await;
    let cluster = &etcd.cluster;
    let root = etcd.client(1);
    let address = etcd.address(1);
    let [user, stranger] = ["ann", "bob"].map(|name| dial(&cluster.certs().dialer(Some(name)), &address));
    root.call(pb::AuthUserAddRequest { name: "ann".into(), ..Default::default() }).await.unwrap();
    let before = user.call(pb::StatusRequest {}).await.unwrap().header.unwrap().revision;
    for node in [2, 3] {
        cluster.node(NodeId(node)).kill().unwrap();
    }
    // The node's copy of the users is then too old for any other call.
    tokio::time::sleep(Duration::from_secs(61)).await;
    assert!(assert_answers_without_a_leader(&user, &address).await >= before);
    assert_eq!(root.call(pb::LeaseLeasesRequest {}).await.unwrap_err().code(), tonic::Code::FailedPrecondition);
    stranger.call(pb::StatusRequest {}).await.unwrap_err();

    cluster.node(NodeId(1)).kill().unwrap();
    cluster.node(NodeId(1)).start().unwrap();
    assert_eq!(assert_answers_without_a_leader(&root, &address).await, 0);
    cluster.start_all(TIMEOUT).await.unwrap();
    wait_health(&address, 200).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_lost_data_group_shows_in_the_status_but_fails_no_probe() {
    let etcd = Etcd::start(three_nodes()).await;
    let cluster = &etcd.cluster;
    let address = etcd.address(1);
    confine_renewals(&etcd).await;
    cluster.node(NodeId(3)).kill().unwrap();
    let is_reported = async || {
        let leader = cluster.leader(GroupId::DEFAULT, TIMEOUT).await.unwrap();
        let status = etcd.client(1).call(pb::StatusRequest {}).await.unwrap();
        let (health, ready) = tokio::try_join!(http_get(&address, "/health"), http_get(&address, "/readyz")).unwrap();
        let names_the_group = status.leader == leader.0 && status.errors.concat().contains("a group did not respond");
        (names_the_group && health.status == 200 && ready.status == 200)
            .then_some(())
            .ok_or(format!("{status:?} {health:?} {ready:?}"))
    };
    eventually("the lost group to be reported", is_reported).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_of_a_detached_keyspace_says_why_it_is_not_served() {
    let etcd = Etcd::start(Cluster::builder().nodes(1).data_groups(1)).await;
    etcd.native().await.detach_keyspace("etcd", "test").await.unwrap();
    wait_for_match!("the status", TIMEOUT, etcd.client(1).call(pb::StatusRequest {}).await.unwrap().errors.concat(),
        errors if errors.contains("detached"));
}
