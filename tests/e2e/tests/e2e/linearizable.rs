//! Operations are linearizable, and timestamps follow real time, while leaders are killed, paused and replaced.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use drover_checkers::history::{self, Event, Recorder, Type};
use drover_checkers::{register, timestamps};
use drover_client::{Client, IdempotencyKeys, RetryPolicy, Timestamp};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterError, TIMEOUT};
use drover_testkit::nemesis::{Fault, inject_faults};
use drover_types::GroupId;
use drover_workloads::{Mix, Registers};
use tokio_util::sync::CancellationToken;

const CHECK_BUDGET: Duration = Duration::from_secs(120);

/// Returns one client pinned to each node, and two that follow the leaders with a short deadline to produce unknown
/// outcomes.
async fn clients(cluster: &Cluster) -> Vec<Client> {
    let mut clients = Vec::new();
    for node in cluster.node_ids() {
        clients.push(cluster.client_of(node).await.unwrap());
    }
    let short_deadline = Client::builder().endpoints(cluster.endpoints()).idempotency_keys(IdempotencyKeys::Off);
    let short_deadline = short_deadline.deadline(Duration::from_millis(200)).retry(RetryPolicy::never());
    clients.push(short_deadline.clone().connect().await.unwrap());
    clients.push(short_deadline.connect().await.unwrap());
    clients
}

async fn record(cluster: &Cluster, workload: Registers, groups: &[GroupId], faults: &[Fault]) -> Vec<Event> {
    let clients = clients(cluster).await;
    let seed = workload.seed;
    let nemesis =
        async |recorder: &Recorder| inject_faults(cluster, groups, faults, seed, 200, || recorder.acknowledged()).await;
    record_while(cluster, workload, clients, nemesis).await
}

/// Records a history until the nemesis finishes.
async fn record_while(
    cluster: &Cluster,
    workload: Registers,
    clients: Vec<Client>,
    nemesis: impl AsyncFnOnce(&Recorder) -> Result<(), ClusterError>,
) -> Vec<Event> {
    let recorder = Arc::new(Recorder::new());
    let stop = CancellationToken::new();
    let nemesis = async {
        let injected = nemesis(&recorder).await;
        stop.cancel();
        injected.unwrap();
    };
    tokio::join!(workload.run(clients, &recorder, &stop), nemesis);
    cluster.wait_ready(TIMEOUT).await.unwrap();
    workload.final_read(&cluster.client().await.unwrap(), &recorder).await.unwrap();
    let history = recorder.history();
    let tally = [Type::Ok, Type::Fail, Type::Info].map(|kind| recorder.count(kind));
    eprintln!("{tally:?} answered, refused, unknown");
    assert!(tally[0] > 500, "too few operations succeeded: {tally:?}");
    history::save(&cluster.dir().join("history.jsonl"), &history).unwrap();
    history
}

/// Returns keys in all data groups.
fn keys() -> Vec<String> {
    ["b", "d", "k", "n", "t", "y"].map(str::to_owned).to_vec()
}

#[tokio::test(flavor = "multi_thread")]
async fn operations_are_linearizable_while_leaders_are_killed() {
    let cluster = Cluster::builder().start().await.unwrap();
    let workload = Registers { keys: keys(), mix: Mix::default(), seed: 11 };
    let history = record(&cluster, workload, &cluster.groups(), &[Fault::KillLeader; 3]).await;
    register::check(&history, CHECK_BUDGET).assert_valid();
    timestamps::check(&history).assert_valid();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_paused_and_replaced_leader_serves_no_stale_reads() {
    let cluster = Cluster::builder().start().await.unwrap();
    let mix = Mix { read: 10, write: 4, delete: 0, cas: 0 };
    let workload = Registers { keys: keys(), mix, seed: 12 };
    let history = record(&cluster, workload, &cluster.data_groups(), &[Fault::StopLeader; 5]).await;
    register::check(&history, CHECK_BUDGET).assert_valid();
    timestamps::check(&history).assert_valid();
}

/// Messages in flight at the time of the partition arrive after the new leader has made progress.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_isolated_and_replaced_leader_serves_no_stale_reads() {
    let cluster = Cluster::builder().with_proxies().start().await.unwrap();
    let mix = Mix { read: 10, write: 4, delete: 0, cas: 0 };
    let workload = Registers { keys: keys(), mix, seed: 15 };
    let history = record(&cluster, workload, &cluster.data_groups(), &[Fault::IsolateLeader; 8]).await;
    register::check(&history, CHECK_BUDGET).assert_valid();
    timestamps::check(&history).assert_valid();
}

#[tokio::test(flavor = "multi_thread")]
async fn timestamps_strictly_increase_across_oracle_failovers() {
    let cluster = Cluster::builder().start().await.unwrap();
    let workload = Registers { keys: keys(), mix: Mix { read: 0, write: 1, delete: 0, cas: 0 }, seed: 13 };
    let faults = [Fault::KillLeader, Fault::StopLeader, Fault::KillAll];
    let history = record(&cluster, workload, &[GroupId::DEFAULT], &faults).await;
    timestamps::check(&history).assert_valid();
}

const HOUR_MS: i64 = 3_600_000;

/// The oracle fails over between nodes whose clocks differ by hours. Then all clocks are far ahead, and finally far
/// behind.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn timestamps_strictly_increase_despite_hours_of_clock_skew() {
    let cluster = Cluster::builder().set("oracle.max_clock_step_ms", "6h").prepare().unwrap();
    let shift = |hours: [i64; 3]| {
        for (node, hours) in cluster.nodes().iter().zip(hours) {
            node.shift_clock(hours * HOUR_MS);
        }
    };
    shift([0, 2, -3]);
    cluster.start_all(TIMEOUT).await.unwrap();
    // Each fault comes with the clock offsets, in hours, that the nodes use from their next start.
    let rounds = [
        (Fault::KillLeader, [4, -4, 3]),
        (Fault::KillLeader, [-5, 5, -2]),
        (Fault::StopLeader, [6, 1, -6]),
        (Fault::KillAll, [8, 7, 9]),
        (Fault::KillLeader, [-8, -7, -9]),
        (Fault::KillLeader, [-8, -7, -9]),
        (Fault::KillAll, [-8, -7, -9]),
    ];
    // Disable idempotency keys, because the client derives their expiry from its own, correct clock.
    let mut clients = Vec::new();
    for node in cluster.nodes() {
        clients.push(cluster.builder_of(node.id()).idempotency_keys(IdempotencyKeys::Off).connect().await.unwrap());
    }
    let workload = Registers { keys: keys(), mix: Mix { read: 0, write: 1, delete: 0, cas: 0 }, seed: 14 };
    let history = record_while(&cluster, workload, clients, async |recorder| {
        for (seed, (fault, hours)) in rounds.into_iter().enumerate() {
            shift(hours);
            inject_faults(&cluster, &[GroupId::DEFAULT], &[fault], seed as u64, 200, || recorder.acknowledged())
                .await?;
        }
        Ok(())
    })
    .await;
    timestamps::check(&history).assert_valid();
    let issued = history.iter().filter_map(|event| Some(Timestamp::from_raw(event.ts?).physical().unix_ms()));
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let ahead_ms = issued.max().unwrap().saturating_sub(u64::try_from(now.as_millis()).unwrap());
    assert!(ahead_ms > HOUR_MS.unsigned_abs(), "the oracle never ran on a fast clock: {ahead_ms} ms");
}
