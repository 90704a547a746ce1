//! Direct checks of what strict serializability guarantees to clients, while leaders and coordinators are killed, crash
//! or are paused.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use drover_client::{Client, NodeId};
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::ledger::Outcome;
use drover_testkit::nemesis::inject_faults;
use drover_workloads::check::{counted_once, no_long_fork, own_writes_are_read};
use drover_workloads::{Gateway, IncrementReport, Increments, PairCount, Pairs, Sessions};
use tokio_util::sync::CancellationToken;

use crate::serializable::{FAULTS, cluster};

/// How long a client waits for a response.
const DEADLINE: Duration = Duration::from_secs(2);

/// Returns one client pinned to each node.
async fn clients(cluster: &Cluster, deadline: Duration) -> Vec<(NodeId, Client)> {
    let mut clients = Vec::new();
    for node in cluster.nodes() {
        clients.push((node.id(), cluster.builder_of(node.id()).deadline(deadline).connect().await.unwrap()));
    }
    clients
}

/// Injects faults during `running`, waiting for `progress` successes between them, and then cancels `stop`.
async fn under_faults<T>(
    cluster: &Cluster,
    seed: u64,
    progress: usize,
    successes: impl Fn() -> usize,
    stop: CancellationToken,
    running: impl Future<Output = T>,
) -> T {
    let nemesis = async {
        let injected = inject_faults(cluster, &cluster.groups(), &FAULTS, seed, progress, successes).await;
        stop.cancel();
        injected.unwrap();
    };
    let (results, ()) = tokio::join!(running, nemesis);
    cluster.wait_ready(TIMEOUT).await.unwrap();
    cluster.wait_unlocked(TIMEOUT).await.unwrap();
    results
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn two_writes_are_seen_in_one_order_by_all_readers() {
    let cluster = cluster().await;
    let of = async |deadline| clients(&cluster, deadline).await.into_iter().map(|(_, client)| client).collect();
    // A pair waits for all its readers, so they use a short deadline in case their node is paused.
    let writers: Vec<Client> = of(DEADLINE).await;
    let readers: Vec<Client> = of(Duration::from_millis(300)).await;
    let count = Arc::new(PairCount::default());
    let stop = CancellationToken::new();
    // The two writers of a lane go through different nodes.
    let lanes = [(0, 1), (1, 2), (2, 0), (1, 0), (2, 1), (0, 2)];
    let lanes = lanes.map(|(x, y)| ([writers[x].clone(), writers[y].clone()], readers.clone())).into_iter();
    let running = Pairs.run(lanes.collect(), &count, &stop);
    let mut report = under_faults(&cluster, 21, 15, || count.done(), stop.clone(), running).await;
    Pairs.final_read(&cluster.client().await.unwrap(), &mut report).await.unwrap();
    eprintln!("{} pairs, {} one-sided reads of {}", report.written.len(), count.one_sided(), report.observations.len());
    assert!(count.one_sided() > 50, "only {} reads saw one write without the other", count.one_sided());
    no_long_fork(&report.observations).unwrap_or_else(|found| panic!("{found}"));
    let last = report.observations.iter().rev().zip(report.written.iter().rev());
    for (observation, (pair, outcomes)) in last {
        assert_eq!(observation.pair, *pair);
        for (seen, outcome) in observation.seen.into_iter().zip(outcomes) {
            let valid = match outcome {
                Outcome::Acknowledged => seen,
                Outcome::Refused => !seen,
                Outcome::Unknown => true,
            };
            assert!(valid, "pair {pair}: {outcomes:?}, {observation:?}");
        }
    }
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_session_reads_its_writes_through_every_node() {
    let cluster = cluster().await;
    let reads = Arc::new(AtomicUsize::new(0));
    let stop = CancellationToken::new();
    let sessions = Sessions { sessions: 6, seed: 22 };
    let running = sessions.run(clients(&cluster, DEADLINE).await, &reads, &stop);
    let done = || reads.load(Ordering::SeqCst);
    let mut events = under_faults(&cluster, 22, 150, done, stop.clone(), running).await;
    sessions.final_read(&cluster.client().await.unwrap(), &mut events).await.unwrap();
    eprintln!("{} reads", done());
    for session in &events {
        own_writes_are_read(session).unwrap_or_else(|found| panic!("{found}"));
    }
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_commit_resent_through_any_node_applies_once() {
    let cluster = cluster().await;
    let gateways = clients(&cluster, DEADLINE).await.into_iter();
    let gateways = gateways.map(|(node, client)| Gateway::new(client, &cluster.node(node).grpc_address()));
    let report = Arc::new(IncrementReport::default());
    let stop = CancellationToken::new();
    let increments = Increments { tasks: 6, seed: 23 };
    let running = increments.run(gateways.collect(), &report, &stop);
    let tried = under_faults(&cluster, 23, 40, || report.acknowledged(), stop.clone(), running).await;
    let acknowledged = report.acknowledged();
    let repeated = report.repeated();
    let unknown = report.unknown();
    let client = cluster.client().await.unwrap();
    let settled = increments.settle(&client, tried).await.unwrap();
    let of = |outcome| settled.iter().filter(|increment| increment.outcome == outcome).count();
    eprintln!("{acknowledged} acknowledged, {repeated} responses to resends, {unknown} initially unknown");
    eprintln!("after settling: {} committed, {} refused", of(Outcome::Acknowledged), of(Outcome::Refused));
    assert!(repeated > 50 && unknown > 0, "too few resends ({repeated}) or unknown outcomes ({unknown})");
    cluster.wait_unlocked(TIMEOUT).await.unwrap();
    let (counters, markers) = increments.final_read(&client).await.unwrap();
    counted_once(&settled, &counters, &markers).unwrap_or_else(|found| panic!("{found}"));
    cluster.assert_replicas_equal().await.unwrap();
}
