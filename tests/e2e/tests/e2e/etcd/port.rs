//! Members, status and health while nodes start, stop and lose their quorum.

use drover_testkit::cluster::{Port, TIMEOUT, http_get};
use drover_testkit::wait::eventually;
use drover_testkit::{Cluster, wait_for_match};
use drover_types::{GroupId, NodeId};
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::raw::{Raw, framed, stalled, status};
use super::*;

/// A stream that never ends by itself.
const STREAM: &str = "/etcdserverpb.Lease/LeaseKeepAlive";

pub async fn wait_health(address: &str, expected: u16) {
    wait_for_match!("the etcd port's health", TIMEOUT, http_get(address, "/health").await,
        Ok(response) if response.status == expected);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_node_without_a_quorum_lists_the_members_and_ends_only_the_streams_that_require_a_leader() {
    let builder = Cluster::builder().nodes(3).data_groups(1).set("storage.flush_interval_ms", 200);
    let etcd = Etcd::start(builder.etcd_except(NodeId(3))).await;
    let cluster = &etcd.cluster;
    let client = etcd.client(1);
    let address = etcd.address(1);
    let lists_members = async || {
        let members = client.call(pb::MemberListRequest::default()).await.unwrap().members;
        let urls: Vec<_> = members.into_iter().map(|member| (member.id, member.client_ur_ls.concat())).collect();
        (urls == [1, 2].map(|node| (node, format!("http://{}", etcd.address(node)))))
            .then_some(())
            .ok_or(format!("{urls:?}"))
    };
    eventually("the members", lists_members).await;
    client.call(put("k", Vec::from_iter(rand::random_iter::<u8>().take(100_000)))).await.unwrap();
    let reports_status = async || {
        let leader = cluster.leader(GroupId::DEFAULT, TIMEOUT).await.unwrap();
        let status = client.call(pb::StatusRequest {}).await.unwrap();
        (status.leader == leader.0 && status.db_size > 50_000).then_some(()).ok_or(format!("{status:?}"))
    };
    eventually("the leader and the size", reports_status).await;

    wait_health(&address, 200).await;
    let mut raw = Raw::http2(&Dialer::default(), &address).await;
    let patient = raw.open(STREAM, stalled("")).await;
    raw.headers = vec![("hasleader", "true".to_owned())];
    let demanding = raw.open(STREAM, stalled("")).await;
    for node in [2, 3] {
        cluster.node(NodeId(node)).kill().unwrap();
    }
    assert_eq!(status(demanding).await.message(), "etcdserver: no leader");
    assert_eq!(raw.grpc("/etcdserverpb.KV/Put", stalled("")).await.message(), "etcdserver: no leader");
    raw.headers = vec![("grpc-timeout", "50m".to_owned())];
    assert_eq!(raw.grpc("/etcdserverpb.KV/Put", stalled("")).await.message(), "etcdserver: request timed out");
    assert_eq!(raw.grpc(STREAM, stalled("")).await.code(), Code::DeadlineExceeded);
    assert_eq!([raw.json("GET /readyz").await.0, raw.json("GET /health?serializable=true").await.0], [503, 200]);
    lists_members().await.unwrap();

    let mut health = HealthClient::new(Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy());
    let mut changes = health.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
    assert_eq!(changes.message().await.unwrap().unwrap().status(), ServingStatus::NotServing);
    cluster.node(NodeId(2)).start().unwrap();
    assert_eq!(changes.message().await.unwrap().unwrap().status(), ServingStatus::Serving);
    raw.headers = vec![("hasleader", "true".to_owned())];
    assert_eq!(raw.grpc("/etcdserverpb.Auth/AuthStatus", framed(b"")).await.code(), Code::Ok);

    assert!(cluster.node(NodeId(1)).terminate(TIMEOUT).await.unwrap().success());
    assert_eq!(status(patient).await.message(), "etcdserver: server stopped");
}

#[tokio::test(flavor = "multi_thread")]
async fn one_flag_opens_the_port_and_it_needs_tls_beyond_loopback() {
    let cluster = Cluster::builder().start_alone(None).await.unwrap();
    let port = Port::take().unwrap();
    let node = cluster.node(NodeId(1));
    node.kill().unwrap();
    node.set_flags(&["--etcd-listen", &format!("0.0.0.0:{}", port.number())]);
    node.start().unwrap();
    assert_eq!(node.wait_exit(TIMEOUT).await.unwrap().code(), Some(2));
    assert!(node.log().contains("beyond loopback"));

    node.set_flags(&["--etcd-listen", &port.address(), "--etcd-keyspace", "k8s"]);
    node.start().unwrap();
    wait_health(&port.address(), 200).await;
    dial(&Dialer::default(), &port.address()).call(put("k", "v")).await.unwrap();
    let native = cluster.client().await.unwrap().with_deadline(TIMEOUT).keyspace("k8s").await.unwrap();
    assert!(native.get("k").await.unwrap().is_some());
}
