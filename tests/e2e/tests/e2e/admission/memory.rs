use bytes::Bytes;
use drover_client::{Client, CompareAndSet, Interval, RetryPolicy, ScanQuery};
use drover_testkit::wait_for_match;
use drover_types::{Expectation, GroupId, Reason, Update};
use drover_wire::proto::v1::kv_client::KvClient;
use futures::future::join_all;

use super::*;

const MIB: usize = 1 << 20;

#[derive(Debug, Clone, Copy)]
enum Load {
    Get,
    BatchGet,
    Scan,
    FailedCompare,
    Put,
}

const LOADS: [Load; 5] = [Load::Get, Load::BatchGet, Load::Scan, Load::FailedCompare, Load::Put];

/// Sends or receives `value`, which the key "large" holds.
async fn transfer(client: &Client, load: Load, value: &Bytes) {
    let found = match load {
        Load::Get => client.get("large").await.unwrap(),
        Load::BatchGet => client.batch_get(vec!["large".into(), "z".into()], None).await.unwrap().versions.remove(0),
        Load::Scan => {
            let page = client.scan(ScanQuery::new(Interval::all())).next_page().await.unwrap();
            Some(page.unwrap().entries.remove(0).version)
        }
        Load::FailedCompare => match client.compare_and_set("large", Expectation::Absent, Update::Delete).await {
            Ok(CompareAndSet::Failed { current }) => current,
            other => panic!("{other:?}"),
        },
        Load::Put => return client.put("large", value.clone()).await.map(drop).unwrap(),
    };
    assert!(found.unwrap().value == value, "{load:?}");
}

fn small_budget() -> ClusterBuilder {
    one_node().set("limits.inflight_bytes", "4MiB").set("server.slow_client_timeout_ms", "10m")
}

async fn client_of(cluster: &Cluster, node: NodeId) -> Client {
    cluster.client_of(node).await.unwrap().with_deadline(3 * TIMEOUT)
}

/// Starts a get of "large" whose response stays on the node, because the client grants no flow control window.
fn get_without_reading(node: &Node) -> tokio::task::JoinHandle<bool> {
    let mut kv = KvClient::new(endpoint(node).initial_stream_window_size(0).connect_lazy());
    tokio::spawn(async move { kv.get(get("large")).await.is_ok() })
}

#[tokio::test(flavor = "multi_thread")]
async fn every_kind_of_request_completes_through_every_node_when_one_message_fills_a_pool() {
    let cluster = small_budget().nodes(2).data_groups(2).start().await.unwrap();
    let clients = [client_of(&cluster, FIRST).await, client_of(&cluster, NodeId(2)).await];
    let value = Bytes::from(vec![7; MIB]);
    transfer(&clients[0], Load::Put, &value).await;
    join_all((0..20).map(|n| transfer(&clients[n % 2], LOADS[n % 5], &value))).await;
    for node in cluster.nodes() {
        wait_metric(&node.admin_address(), "drover_inflight_bytes", |bytes| bytes < 1_000).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_responses_delay_large_responses_only() {
    let cluster = small_budget().start().await.unwrap();
    let node = cluster.node(FIRST);
    let client = client_of(&cluster, FIRST).await;
    let admin = node.admin_address();
    let value = Bytes::from(vec![7; MIB]);
    transfer(&client, Load::Put, &value).await;
    let unread = get_without_reading(node);
    wait_metric(&admin, "drover_inflight_bytes{pool=\"responses\"}", |bytes| bytes >= MIB as u64).await;
    let waiting = join_all(LOADS[..4].iter().map(|load| transfer(&client, *load, &value)));
    tokio::join!(waiting, async {
        wait_metric(&admin, "drover_inflight_waiting", |waiting| waiting == 4).await;
        client.put("small", "v").await.unwrap();
        assert_eq!(client.get("small").await.unwrap().unwrap().value, "v");
        unread.abort();
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_exhausts_the_budget_without_reading_is_disconnected() {
    let cluster = small_budget().set("server.slow_client_timeout_ms", 300).start().await.unwrap();
    let node = cluster.node(FIRST);
    let client = client_of(&cluster, FIRST).await;
    let value = Bytes::from(vec![7; MIB]);
    transfer(&client, Load::Put, &value).await;
    assert!(!tokio::time::timeout(TIMEOUT, get_without_reading(node)).await.unwrap().unwrap());
    transfer(&client, Load::Get, &value).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_does_not_fit_is_refused_definitely() {
    let cluster = small_budget().nodes(2).start().await.unwrap();
    let node = cluster.node(FIRST);
    let value = Bytes::from(vec![7; 2 * MIB]);
    let builder = Client::builder().endpoints([node.grpc_address()]).only_these_endpoints();
    let once = builder.retry(RetryPolicy::never()).deadline(TIMEOUT).connect().await.unwrap();
    let mut kv = KvClient::new(endpoint(node).connect_lazy());
    // Without a quorum, the node keeps retrying the first put, which holds its memory.
    cluster.node(NodeId(2)).kill().unwrap();
    let options = Some(v1::Options { idempotency_key: "id".into(), not_after: u64::MAX, ..Default::default() });
    let put = v1::PutRequest { key: "k".into(), value: value.clone(), ttl_ms: 0, options };
    let mut first = kv.clone();
    let stuck = put.clone();
    tokio::spawn(async move { first.put(stuck).await });
    wait_metric(&node.admin_address(), "drover_inflight_bytes", |bytes| bytes >= MIB as u64).await;
    let unary = drover_wire::status_to_error(&kv.put(put).await.unwrap_err());
    assert_eq!((unary.reason, unary.is_unknown()), (Reason::Overloaded, false), "{unary}");
    wait_for_match!("a refusal on a session", TIMEOUT, once.put("k", value.clone()).await.unwrap_err(),
        error if error.reason == Reason::Overloaded && !error.is_unknown());
}

fn assert_bounded(cluster: &Cluster, after: &str) {
    for node in cluster.nodes() {
        let mib = node.peak_resident_bytes().unwrap() >> 20;
        eprintln!("node {} peaked at {mib} MiB after {after}", node.id());
        assert!(mib < 768);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn large_values_from_250_clients_stay_under_768_mib() {
    let cluster = one_node().nodes(2).start().await.unwrap();
    let value = Bytes::from(vec![7; 4 * MIB]);
    transfer(&client_of(&cluster, FIRST).await, Load::Put, &value).await;
    let leader = cluster.node(cluster.leader(GroupId(2), TIMEOUT).await.unwrap());
    let unread: Vec<_> = (0..250).map(|_| get_without_reading(leader)).collect();
    wait_metric(&leader.admin_address(), "drover_inflight_waiting", |waiting| waiting > 100).await;
    unread.iter().for_each(tokio::task::JoinHandle::abort);
    assert_bounded(&cluster, "unread gets");
    let mut clients = Vec::new();
    for n in 0..250 {
        clients.push(client_of(&cluster, NodeId(1 + n % 2)).await);
    }
    for load in &LOADS[..4] {
        join_all(clients.iter().map(|client| transfer(client, *load, &value))).await;
        assert_bounded(&cluster, &format!("{load:?}"));
    }
    // These share two connections, whose windows must not fill up with refused requests.
    join_all((0..120).map(|n| transfer(&clients[n % 2], Load::Put, &value))).await;
    assert_bounded(&cluster, "Put");
}
