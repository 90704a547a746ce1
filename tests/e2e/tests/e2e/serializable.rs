//! Transactions are strictly serializable while leaders and coordinators are killed, crash or are paused, and
//! while ranges move.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use drover_checkers::history::{Recorder, Type};
use drover_checkers::isolation::Datatype;
use drover_client::{Client, End, Error, Interval, JobPhase, Reason};
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::moves::{Mover, Pace, Shuttle};
use drover_testkit::nemesis::{Fault, inject_faults};
use drover_testkit::{Cluster, wait_for_match};
use drover_workloads::{Bank, BankReport, Transactions};
use tokio_util::sync::CancellationToken;

const KEYS: [&str; 4] = ["b", "k", "t", "y"];
/// The minimum number of completed moves for a meaningful history.
const MOVES: usize = 10;

pub const FAULTS: [Fault; 7] = [
    Fault::KillLeader,
    Fault::CrashCoordinator,
    Fault::StopLeader,
    Fault::KillAny,
    Fault::StopAny,
    Fault::CrashCoordinator,
    Fault::KillLeader,
];

/// Returns clients pinned to each node, which fail with their coordinator, and unpinned clients with a short deadline.
async fn clients(cluster: &Cluster) -> Vec<Client> {
    let mut clients = Vec::new();
    for node in cluster.node_ids() {
        clients.push(cluster.client_of(node).await.unwrap().with_deadline(Duration::from_secs(2)));
        let short_deadline = Client::builder().endpoints(cluster.endpoints()).deadline(Duration::from_millis(500));
        clients.push(short_deadline.connect().await.unwrap());
    }
    clients
}

pub async fn cluster() -> Cluster {
    Cluster::builder().data_groups(3).set("txn.lock_ttl_ms", 1_000).start().await.unwrap()
}

/// Moves ranges during the faults, and afterwards until enough moves have completed. Then cancels `stop`.
async fn disturb(cluster: &Cluster, seed: u64, stop: &CancellationToken, done: impl Fn() -> usize) {
    let mover = Mover { client: cluster.client().await.unwrap(), groups: cluster.groups(), keys: &KEYS };
    let faults_done = CancellationToken::new();
    let injecting = async {
        inject_faults(cluster, &cluster.groups(), &FAULTS, seed, 60, &done).await.unwrap();
        faults_done.cancel();
    };
    let (moved, ()) = tokio::join!(mover.run(seed, MOVES, &faults_done), injecting);
    stop.cancel();
    eprintln!("{:?}", moved.unwrap());
}

async fn histories(kind: Datatype, seed: u64) {
    let cluster = cluster().await;
    let workload = Transactions { keys: KEYS.map(str::to_owned).to_vec(), kind, txns_per_key_set: 100, seed };
    let recorder = Arc::new(Recorder::default());
    let stop = CancellationToken::new();
    let nemesis = disturb(&cluster, seed, &stop, || recorder.acknowledged());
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
async fn the_bank_total_is_constant_while_accounts_move() {
    let cluster = cluster().await;
    let client = cluster.client().await.unwrap();
    let bank = Bank { accounts: 12, initial_balance: 100 };
    bank.fill(&client).await.unwrap();
    let report = Arc::new(BankReport::default());
    let stop = CancellationToken::new();
    let nemesis = disturb(&cluster, 23, &stop, || report.transfers());
    let writers = clients(&cluster).await;
    tokio::join!(bank.run(writers, vec![client.clone(); 2], &report, &stop), nemesis);
    cluster.wait_ready(TIMEOUT).await.unwrap();
    bank.audit(&client).await.unwrap();
    assert!(report.audits() > 20, "only {} checks of the total", report.audits());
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

/// Writes `own` if `other` is absent, which it checks with a get or a scan. Returns whether it wrote.
async fn write_unless(client: &Client, own: &str, other: &str, scans: bool) -> Result<bool, Error> {
    let txn = client.begin();
    let there = match scans {
        true => {
            let around = Interval::new(other.to_owned(), End::Key(format!("{other}~").into())).unwrap();
            !txn.scan(around, false, 0).await?.is_empty()
        }
        false => txn.get(other.to_owned()).await?.is_some(),
    };
    if there {
        return Ok(false);
    }
    txn.put(own.to_owned(), "1");
    txn.commit().await.map(|_| true)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn write_skew_and_phantoms_are_prevented() {
    assert_at_most_one_commits(async |cluster, commits| {
        inject_faults(cluster, &cluster.groups(), &FAULTS, 11, 10, || commits.load(Ordering::Relaxed)).await.unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn write_skew_and_phantoms_are_prevented_while_ranges_move() {
    assert_at_most_one_commits(async |cluster, commits| {
        let client = cluster.client().await.unwrap();
        let groups = cluster.data_groups();
        // The range contains one of the two keys in half of the rounds, and both in the others.
        let interval = Interval::new("b/", End::Key("c".into())).unwrap();
        let shuttle = Shuttle { client, interval, groups: [groups[0], groups[2]] };
        for _ in 0..8 {
            let before = commits.load(Ordering::Relaxed);
            let job = shuttle.begin(Pace::RELAXED).await.unwrap();
            assert_eq!(shuttle.ended(job, TIMEOUT).await.unwrap(), JobPhase::Done);
            wait_for_match!("ten commits", TIMEOUT, commits.load(Ordering::Relaxed) - before, more if more >= 10);
        }
    })
    .await;
}

/// Races pairs of transactions that each write only if the other's key is absent, and asserts that at most one of a
/// pair commits. `disturb` runs concurrently and receives the commit count.
async fn assert_at_most_one_commits(disturb: impl AsyncFnOnce(&Cluster, &AtomicUsize)) {
    let cluster = cluster().await;
    let clients = clients(&cluster).await;
    let commits = AtomicUsize::new(0);
    let stop = CancellationToken::new();
    let nemesis = async {
        disturb(&cluster, &commits).await;
        stop.cancel();
    };
    let rounds = async {
        let mut rounds = Vec::new();
        for round in 0usize.. {
            if stop.is_cancelled() {
                break;
            }
            // Alternate between one group and two.
            let left = format!("b/{round}/x");
            let right = format!("{}/{round}/y", if round % 2 == 0 { "b" } else { "y" });
            let here = &clients[round % clients.len()];
            let there = &clients[(round / 2) % clients.len()];
            let scans = round % 4 < 2;
            let (one, two) =
                tokio::join!(write_unless(here, &left, &right, scans), write_unless(there, &right, &left, scans));
            let committed = [&one, &two].into_iter().filter(|committed| matches!(committed, Ok(true))).count();
            assert!(committed < 2, "round {round}: both committed");
            commits.fetch_add(committed, Ordering::Relaxed);
            rounds.push(([left, right], [one, two]));
        }
        rounds
    };
    let (rounds, ()) = tokio::join!(rounds, nemesis);
    cluster.wait_ready(TIMEOUT).await.unwrap();
    let client = cluster.client().await.unwrap();
    // Count the rounds with a conflict, separately for gets and scans.
    let mut conflicts = [0; 2];
    for (round, (keys, outcomes)) in rounds.into_iter().enumerate() {
        let conflict =
            |outcome: &Result<bool, Error>| matches!(outcome, Err(error) if error.reason == Reason::TxnConflict);
        conflicts[usize::from(round % 4 < 2)] += usize::from(outcomes.iter().any(conflict));
        let mut written = [false; 2];
        for ((key, outcome), written) in keys.iter().zip(outcomes).zip(&mut written) {
            *written = client.get(key.clone()).await.unwrap().is_some();
            match outcome {
                Ok(committed) => assert_eq!(committed, *written, "{key}"),
                Err(error) if error.is_unknown() => {}
                Err(error) => assert!(!*written, "{key} was refused but is present: {error}"),
            }
        }
        assert_ne!(written, [true, true], "both of {keys:?} are present");
    }
    assert!(conflicts.iter().all(|rounds| *rounds > 5), "too few transactions overlapped: {conflicts:?}");
    cluster.assert_replicas_equal().await.unwrap();
}
