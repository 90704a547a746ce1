//! The coordinator, the primary's leader or a secondary's leader crashes at each step of a transaction. Other nodes
//! must resolve what it leaves behind, and no write may be lost, partial or reordered.
//!
//! [`CrashPoint::all`] lists every crash point in the code, and [`role`] assigns the role that crashes at each.
//! `replicas.rs` covers the replica lifecycle points.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use drover_checkers::history::{Recorder, Type};
use drover_checkers::isolation::Datatype;
use drover_client::{Client, GroupId};
use drover_guards::{CrashPoint, Moment, Place, TxnEntry};
use drover_testkit::Cluster;
use drover_testkit::cluster::{Node, NodeState, TIMEOUT};
use drover_testkit::wait::eventually;
use drover_workloads::check::{MultiKeyWrite, all_or_nothing};
use drover_workloads::{Bank, BankReport, Transactions, Wide};
use tokio_util::sync::CancellationToken;

use crate::size::sample;

/// The role of the node that crashes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    /// The coordinator of the transaction.
    Coordinator,
    /// The leader of the group that holds the primary key.
    Primary,
    /// The leader of another group that the transaction writes to.
    Secondary,
    /// Unrelated to transactions. `replicas.rs`, `move_crashes.rs`, `move_shapes.rs` and `drover-jepsen` cover these
    /// points.
    Other,
}

fn role(point: CrashPoint) -> Role {
    match point {
        CrashPoint::At(Place::TxnPrepared | Place::TxnTimestamped | Place::TxnRefreshed) => Role::Coordinator,
        CrashPoint::At(_) | CrashPoint::Move(..) | CrashPoint::Job(..) => Role::Other,
        CrashPoint::Txn(_, Moment::Unsent | Moment::Answered) => Role::Coordinator,
        CrashPoint::Txn(entry, Moment::Unproposed | Moment::Committed | Moment::Applied) => match entry {
            TxnEntry::Commit
            | TxnEntry::PreparePrimary
            | TxnEntry::Decide
            | TxnEntry::Rollback
            | TxnEntry::Heartbeat
            | TxnEntry::Finish => Role::Primary,
            TxnEntry::PrepareSecondary | TxnEntry::ResolveCommitted | TxnEntry::ResolveRolledBack => Role::Secondary,
        },
    }
}

/// How many times the node passes the point before it crashes, so that the crash happens under load. Rare points crash
/// the first time.
fn passes(point: CrashPoint) -> u64 {
    match point {
        CrashPoint::Txn(TxnEntry::Heartbeat | TxnEntry::Rollback | TxnEntry::ResolveRolledBack, _) => 0,
        CrashPoint::Txn(..) | CrashPoint::At(_) | CrashPoint::Move(..) | CrashPoint::Job(..) => 7,
    }
}

/// A cluster that is reused for a series of crashes.
struct Fixture {
    cluster: Cluster,
    bank: Bank,
}

/// The history and counters of the workloads around one crash.
struct Load {
    recorder: Arc<Recorder>,
    report: Arc<BankReport>,
    wide: Arc<AtomicUsize>,
}

impl Fixture {
    async fn start() -> Self {
        let cluster = Cluster::builder().data_groups(3).set("txn.lock_ttl_ms", 1_000).start().await.unwrap();
        let bank = Bank { accounts: 9, initial_balance: 100 };
        bank.fill(&cluster.client().await.unwrap()).await.unwrap();
        Self { cluster, bank }
    }

    /// Crashes a node at `point` under load, restarts it, and checks the results.
    async fn crash(&self, round: u64, point: CrashPoint) {
        let began = Instant::now();
        let nodes = self.cluster.nodes();
        let of = |offset: u64| &nodes[usize::try_from((round + offset) % 3).unwrap()];
        let victim = of(0);
        let steady = of(1);
        let stalled = of(2);
        victim.crash_at(Some(&format!("{point}:{}", passes(point))));
        victim.restart().unwrap();
        self.cluster.wait_ready(TIMEOUT).await.unwrap();
        let groups = self.cluster.data_groups();
        let group = |offset: u64| groups[usize::try_from((round + offset) % 3).unwrap()];
        // A restarted node leads nothing, so the victim leads only the group assigned here.
        let gateways = match role(point) {
            Role::Coordinator => [victim, steady],
            Role::Primary | Role::Secondary => {
                self.cluster.lead(group(0), victim.id(), TIMEOUT).await.unwrap();
                [steady, stalled]
            }
            Role::Other => unreachable!("{point} has nothing to do with transactions"),
        };
        let lists = Transactions {
            keys: ["b", "k", "t", "y"].map(|letter| format!("{letter}/list/{round}/")).to_vec(),
            kind: Datatype::List,
            txns_per_key_set: 60,
            seed: round,
        };
        let wide = Wide { letters: vec!['c', 'm', 'w'], name: round.to_string() };
        // Some clients retry until the node is back. Others time out with an unknown outcome.
        let long_deadline = self.clients(gateways, Duration::from_secs(5)).await;
        let short_deadline = self.clients(gateways, Duration::from_millis(400)).await;
        let load = Load { recorder: Arc::default(), report: Arc::default(), wide: Arc::default() };
        let stop = CancellationToken::new();
        let crash = async {
            if let CrashPoint::Txn(TxnEntry::Heartbeat, _) = point {
                // Stall one group, so that transactions wait and send heartbeats for their locks in other groups. The
                // group soon elects a new leader, so repeat until a waiting transaction has its primary on the victim.
                let stalls = async {
                    loop {
                        let leaders =
                            [(group(0), victim), (group(1), stalled), (group(2), steady), (GroupId::DEFAULT, steady)];
                        for (group, leader) in leaders {
                            self.cluster.lead(group, leader.id(), TIMEOUT).await.unwrap();
                        }
                        load.advance(3).await;
                        stalled.stop().unwrap();
                        tokio::time::sleep(Duration::from_secs(2)).await;
                        stalled.resume().unwrap();
                    }
                };
                tokio::select! {
                    crashed = victim.wait_crash(point, TIMEOUT) => crashed.unwrap(),
                    () = stalls => {}
                }
                if stalled.state() == NodeState::Stopped {
                    stalled.resume().unwrap();
                }
            } else {
                victim.wait_crash(point, TIMEOUT).await.unwrap();
            }
            // The other nodes make progress despite the locks that the victim left.
            load.advance(5).await;
            victim.crash_at(None);
            victim.start_and_wait().await.unwrap();
            load.advance(15).await;
            stop.cancel();
        };
        let (_, (), written, ()) = tokio::join!(
            lists.run([long_deadline.clone(), short_deadline.clone()].concat(), &load.recorder, &stop),
            self.bank.run(long_deadline.clone(), vec![long_deadline[1].clone()], &load.report, &stop),
            wide.run([&short_deadline[..], &long_deadline[1..]].concat(), &load.wide, &stop),
            crash
        );
        let crashed_after = began.elapsed();
        self.check(&lists, &load, &written).await;
        eprintln!("{point}: recovered after {crashed_after:?}, {:?} in total; {load}", began.elapsed());
    }

    /// Returns one client pinned to each of `nodes`.
    async fn clients(&self, nodes: [&Node; 2], deadline: Duration) -> Vec<Client> {
        let mut clients = Vec::new();
        for node in nodes {
            clients.push(self.cluster.builder_of(node.id()).deadline(deadline).connect().await.unwrap());
        }
        clients
    }

    async fn check(&self, lists: &Transactions, load: &Load, written: &[MultiKeyWrite]) {
        self.cluster.wait_unlocked(TIMEOUT).await.unwrap();
        lists.check(&self.cluster.client().await.unwrap(), &load.recorder, self.cluster.dir()).await;
        for node in self.cluster.node_ids() {
            self.bank.audit(&self.cluster.client_of(node).await.unwrap()).await.unwrap();
        }
        let rows = self.cluster.rows_through_every_node().await.unwrap();
        all_or_nothing(written, &rows).unwrap_or_else(|found| panic!("{found}"));
        self.cluster.assert_replicas_equal().await.unwrap();
    }
}

impl Load {
    /// Waits until each workload has committed `more` further transactions.
    async fn advance(&self, more: usize) {
        let now = || [self.recorder.acknowledged(), self.report.transfers(), self.wide.load(Ordering::SeqCst)];
        let before = now();
        eventually("transactions to be committed", async || match now() {
            now if now.iter().zip(before).all(|(now, before)| *now >= before + more) => Ok(()),
            now => Err(format!("{now:?} after {before:?}")),
        })
        .await;
    }
}

impl std::fmt::Display for Load {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [ok, fail, info] = [Type::Ok, Type::Fail, Type::Info].map(|kind| self.recorder.count(kind));
        write!(f, "lists {ok} committed, {fail} refused, {info} unknown; ")?;
        write!(f, "{} transfers, {} wide committed", self.report.transfers(), self.wide.load(Ordering::SeqCst))
    }
}

async fn every_crash_of(role_of: Role, which: impl Fn(CrashPoint) -> bool) {
    let fixture = Fixture::start().await;
    let points = CrashPoint::all().filter(|point| role(*point) == role_of && which(*point));
    for (round, point) in sample((0..).zip(points), 3, role_of as u64) {
        fixture.crash(round, point).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_coordinator_crash_before_or_between_entries_leaves_nothing_behind() {
    every_crash_of(Role::Coordinator, |point| !matches!(point, CrashPoint::Txn(_, Moment::Answered))).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_coordinator_crash_after_an_entry_leaves_nothing_behind() {
    every_crash_of(Role::Coordinator, |point| matches!(point, CrashPoint::Txn(_, Moment::Answered))).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn transactions_stay_atomic_when_the_primary_leader_crashes() {
    every_crash_of(Role::Primary, |_| true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn transactions_stay_atomic_when_a_secondary_leader_crashes() {
    every_crash_of(Role::Secondary, |_| true).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn transactions_stay_atomic_when_a_node_crashes_around_the_commit_point() {
    let fixture = Fixture::start().await;
    for (round, moment) in (0..).zip([Moment::Unsent, Moment::Committed, Moment::Answered]) {
        fixture.crash(round, CrashPoint::Txn(TxnEntry::Decide, moment)).await;
    }
}
