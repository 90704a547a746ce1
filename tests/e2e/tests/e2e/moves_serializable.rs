//! Transactions stay strictly serializable while ranges move, leaders and coordinators are killed, and nodes are
//! paused.

use std::sync::Arc;
use std::time::Duration;

use drover_checkers::history::{Recorder, Type};
use drover_checkers::isolation::Datatype;
use drover_client::Client;
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::moves::{Mover, MoverReport};
use drover_testkit::nemesis::{Fault, inject_faults};
use drover_workloads::{Bank, BankReport, Transactions};
use tokio_util::sync::CancellationToken;

const KEYS: [&str; 4] = ["b", "k", "t", "y"];
/// The minimum number of completed moves for a meaningful history.
const MOVES: usize = 10;

const FAULTS: [Fault; 6] =
    [Fault::KillLeader, Fault::CrashCoordinator, Fault::StopLeader, Fault::KillAny, Fault::StopAny, Fault::KillLeader];

async fn cluster() -> Cluster {
    Cluster::builder().data_groups(3).set("txn.lock_ttl_ms", 1_000).start().await.unwrap()
}

/// Returns clients pinned to each node, and unpinned clients with a short deadline.
async fn clients(cluster: &Cluster) -> Vec<Client> {
    let mut clients = Vec::new();
    for node in cluster.node_ids() {
        let only = Client::builder().endpoints([cluster.node(node).grpc_address()]).only_these_endpoints();
        clients.push(only.deadline(Duration::from_secs(2)).connect().await.unwrap());
        let short_deadline = Client::builder().endpoints(cluster.endpoints()).deadline(Duration::from_millis(500));
        clients.push(short_deadline.connect().await.unwrap());
    }
    clients
}

/// Moves ranges during the faults, and afterwards until enough moves have completed.
async fn move_under_faults(
    cluster: &Cluster,
    seed: u64,
    stop: &CancellationToken,
    successes: impl Fn() -> usize,
) -> MoverReport {
    let mover = Mover { client: cluster.client().await.unwrap(), groups: cluster.groups(), keys: &KEYS };
    let faults_done = CancellationToken::new();
    let injecting = async {
        inject_faults(cluster, &cluster.groups(), &FAULTS, seed, 60, &successes).await.unwrap();
        faults_done.cancel();
    };
    let (moved, ()) = tokio::join!(mover.run(seed, MOVES, &faults_done), injecting);
    stop.cancel();
    let moved = moved.unwrap();
    eprintln!("{moved:?}");
    moved
}

async fn histories(kind: Datatype, seed: u64) {
    let cluster = cluster().await;
    let keys = KEYS.map(str::to_owned).to_vec();
    let workload = Transactions { keys, kind, txns_per_key_set: 100, seed };
    let (recorder, stop) = (Arc::new(Recorder::default()), CancellationToken::new());
    let nemesis = move_under_faults(&cluster, seed, &stop, || recorder.acknowledged());
    tokio::join!(workload.run(clients(&cluster).await, &recorder, &stop), nemesis);
    cluster.wait_ready(TIMEOUT).await.unwrap();
    workload.check(&cluster.client().await.unwrap(), &recorder, cluster.dir()).await;
    let tally = [Type::Ok, Type::Fail, Type::Info].map(|kind| recorder.count(kind));
    eprintln!("{tally:?} committed, refused, unknown");
    assert!(tally[0] > 300, "too few transactions committed: {tally:?}");
    cluster.assert_replicas_equal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn lists_are_strictly_serializable_while_their_ranges_move() {
    histories(Datatype::List, 21).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn registers_are_strictly_serializable_while_their_ranges_move() {
    histories(Datatype::Register, 22).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_bank_total_is_constant_while_accounts_move() {
    let cluster = cluster().await;
    let client = cluster.client().await.unwrap();
    let bank = Bank { accounts: 12, initial_balance: 100 };
    bank.fill(&client).await.unwrap();
    let (report, stop) = (Arc::new(BankReport::default()), CancellationToken::new());
    let nemesis = move_under_faults(&cluster, 23, &stop, || report.transfers());
    let writers = clients(&cluster).await;
    tokio::join!(bank.run(writers, vec![client.clone(); 2], &report, &stop), nemesis);
    cluster.wait_ready(TIMEOUT).await.unwrap();
    bank.audit(&client).await.unwrap();
    assert!(report.audits() > 20, "only {} checks of the total", report.audits());
    cluster.assert_replicas_equal().await.unwrap();
}
