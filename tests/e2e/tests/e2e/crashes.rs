//! Acknowledged writes survive process crashes, and refused writes never appear.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use drover_client::{Client, IdempotencyKeys, RetryPolicy};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::ledger::Ledger;
use drover_testkit::load::{Load, lettered_rows};
use drover_testkit::nemesis::{Fault, inject_faults};
use tokio_util::sync::CancellationToken;

/// Returns clients that produce every kind of outcome. Some retry with idempotency keys, and some have no keys and a
/// short deadline. One client is pinned to each node, so its writes are definitely refused while that node is down.
async fn clients(cluster: &Cluster, each: usize) -> Vec<Client> {
    let retrying = Client::builder().endpoints(cluster.endpoints()).connect().await.unwrap();
    let short_deadline = Client::builder().endpoints(cluster.endpoints()).idempotency_keys(IdempotencyKeys::Off);
    let short_deadline = short_deadline.deadline(Duration::from_millis(300));
    let mut clients = [vec![retrying; each], vec![short_deadline.clone().connect().await.unwrap(); each]].concat();
    let twice = RetryPolicy { max_attempts: Some(2), ..RetryPolicy::default() };
    for node in cluster.nodes() {
        let pinned =
            short_deadline.clone().endpoints([node.grpc_address()]).only_these_endpoints().retry(twice.clone());
        clients.push(pinned.connect().await.unwrap());
    }
    clients
}

async fn load_while(cluster: &Cluster, faults: &[Fault], seed: u64) -> Arc<Ledger> {
    let ledger = Arc::new(Ledger::new());
    let stop = CancellationToken::new();
    let load = Load { rows: lettered_rows(""), on_row: Arc::new(|_, _| {}) };
    let clients = clients(cluster, 8).await;
    let groups = cluster.groups();
    let nemesis = async {
        let injected = inject_faults(cluster, &groups, faults, seed, 500, || ledger.tally().0).await;
        stop.cancel();
        injected.unwrap();
    };
    tokio::join!(load.run(clients, &ledger, &stop), nemesis);
    ledger
}

async fn audit(cluster: &Cluster, ledger: &Ledger) {
    cluster.wait_ready(TIMEOUT).await.unwrap();
    let (acknowledged, refused, unknown) = ledger.tally();
    eprintln!("{acknowledged} acknowledged, {refused} refused, {unknown} unknown");
    assert!(acknowledged > 1000, "only {acknowledged} writes were acknowledged");
    assert!(refused > 0, "the test needs at least one refused write");
    cluster.audit(ledger).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn node_kills_lose_no_acknowledged_write_and_apply_no_refused_write() {
    let cluster = Cluster::builder().start().await.unwrap();
    let faults =
        [Fault::KillAny, Fault::KillLeader, Fault::KillAny, Fault::KillLeader, Fault::StopLeader, Fault::KillAny];
    let ledger = load_while(&cluster, &faults, 1).await;
    audit(&cluster, &ledger).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_writes_survive_killing_every_node() {
    // Flushes and purges happen between the crashes, so that recovery starts from them.
    let builder = Cluster::builder().set("storage.flush_interval_ms", 500).set("raft.log_retention_entries", 100);
    let cluster = builder.set("raft.snapshot_entries", 500).start().await.unwrap();
    let ledger = load_while(&cluster, &[Fault::KillAll; 2], 2).await;
    audit(&cluster, &ledger).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn idempotent_retries_apply_once_while_leaders_are_killed() {
    use drover_types::{Expectation, Update};

    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let groups = cluster.data_groups();
    let client = Client::builder().endpoints(cluster.endpoints()).deadline(TIMEOUT).connect().await.unwrap();
    let stop = CancellationToken::new();
    client.put("counter", "0").await.unwrap();
    let increments = AtomicUsize::new(0);
    let count = async {
        let mut value = 0u64;
        while !stop.is_cancelled() {
            // The comparison would fail if a retry of an applied attempt were evaluated again.
            let expect = Expectation::Value(value.to_string().into());
            let update = Update::Put { value: (value + 1).to_string().into(), ttl_ms: None };
            let response = client.compare_and_set("counter", expect, update).await.unwrap();
            assert!(matches!(response, drover_client::CompareAndSet::Written { .. }), "at {value}: {response:?}");
            value += 1;
            increments.fetch_add(1, Ordering::Relaxed);
        }
        value
    };
    let nemesis = async {
        let injected =
            inject_faults(&cluster, &groups, &[Fault::KillLeader; 2], 3, 50, || increments.load(Ordering::Relaxed))
                .await;
        stop.cancel();
        injected.unwrap();
    };
    let (value, ()) = tokio::join!(count, nemesis);
    let found = client.get("counter").await.unwrap().unwrap();
    assert_eq!(found.value, value.to_string());
}
