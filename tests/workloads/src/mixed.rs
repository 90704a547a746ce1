//! Runs all workloads concurrently in and around one range, and checks their results.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use drover_checkers::history::{self, Recorder};
use drover_checkers::isolation::Datatype;
use drover_checkers::{register, timestamps};
use drover_client::{Client, End, Interval};
use drover_testkit::cluster::{Cluster, ClusterError, TIMEOUT};
use drover_testkit::wait::{WaitError, wait_until};
use tokio_util::sync::CancellationToken;

use super::{
    Bank, BankReport, Gateway, IncrementReport, Increments, Mix, PairCount, PairReport, Pairs, Registers,
    SentIncrement, Sessions, Transactions, Wide,
};
use crate::check::{MultiKeyWrite, SessionEvent, all_or_nothing, counted_once, no_long_fork, own_writes_are_read};
use crate::txns::CHECK_BUDGET;

/// Client deadlines. Clients pinned to one node use the long one, and most others the short one.
const LONG_DEADLINE: Duration = Duration::from_secs(2);
const SHORT_DEADLINE: Duration = Duration::from_millis(500);
/// An audit scans all keys, so it needs more pages as a test runs, and any page may go to an isolated node. This
/// deadline leaves the client time to hedge, which it does only after two seconds.
const AUDIT_DEADLINE: Duration = Duration::from_secs(10);
/// Number of progress counters. The last one advances only if all nodes are reachable.
const KINDS: usize = 9;

/// Combines list appends, register transactions, single-key operations, transfers, full scans in both directions, wide
/// transactions, long-fork pairs, resent increments and read-your-writes sessions. Each workload touches keys inside
/// and outside [`Mixed::range`].
pub struct Mixed {
    lists: Transactions,
    registers: Transactions,
    singles: Registers,
    bank: Bank,
    wide: Wide,
    increments: Increments,
    sessions: Sessions,
    recorders: Recorders,
}

/// The histories and counters that the running workloads update.
#[derive(Default)]
struct Recorders {
    lists: Arc<Recorder>,
    registers: Arc<Recorder>,
    singles: Arc<Recorder>,
    bank: Arc<BankReport>,
    wide: Arc<AtomicUsize>,
    pairs: Arc<PairCount>,
    increments: Arc<IncrementReport>,
    session_reads: Arc<AtomicUsize>,
}

/// The results that the workloads return when they stop.
pub struct MixedResults {
    wide: Vec<MultiKeyWrite>,
    pairs: PairReport,
    increments: Vec<SentIncrement>,
    sessions: Vec<Vec<SessionEvent>>,
}

impl Mixed {
    /// Creates the workloads from a random seed.
    pub fn new(seed: u64) -> Self {
        let named = |keys: [&str; 4], what: &str| keys.map(|key| format!("{key}/{what}/")).to_vec();
        let txns = |keys, kind| Transactions { keys, kind, txns_per_key_set: 60, seed };
        Self {
            lists: txns(named(["b", "d", "h", "t"], "list"), Datatype::List),
            registers: txns(named(["a", "e", "i", "u"], "register"), Datatype::Register),
            singles: Registers { keys: named(["b", "f", "j", "v"], "single"), mix: Mix::default(), seed },
            bank: Bank { accounts: 9, initial_balance: 100 },
            wide: Wide { letters: vec!['c', 'g', 'w'], name: seed.to_string() },
            increments: Increments { tasks: 1, seed },
            sessions: Sessions { sessions: 1, seed },
            recorders: Recorders::default(),
        }
    }

    /// The range that tests should move under this workload.
    pub fn range() -> Interval {
        Interval::new("c", End::Key("k".into())).expect("c is below k")
    }

    /// Writes the initial account balances.
    ///
    /// # Errors
    /// If the transaction fails.
    pub async fn fill(&self, client: &Client) -> Result<(), drover_client::Error> {
        self.bank.fill(client).await
    }

    /// Runs all workloads until `stop` is cancelled.
    ///
    /// # Errors
    /// If a node is unreachable at the start.
    ///
    /// # Panics
    /// If a client observes an anomaly.
    pub async fn run(&self, cluster: &Cluster, stop: &CancellationToken) -> Result<MixedResults, ClusterError> {
        let anywhere = |deadline| cluster.client_builder().deadline(deadline).connect();
        let mut gateways = Vec::new();
        let mut short_deadline = Vec::new();
        let auditor = anywhere(AUDIT_DEADLINE).await?;
        for node in cluster.nodes() {
            let only = cluster.client_builder().endpoints([node.grpc_address()]).only_these_endpoints();
            gateways.push((node.id(), only.deadline(LONG_DEADLINE).connect().await?));
            short_deadline.push(anywhere(SHORT_DEADLINE).await?);
        }
        let pinned: Vec<Client> = gateways.iter().map(|(_, client)| client.clone()).collect();
        let of = |clients: &[Client], some: &[usize]| some.iter().map(|at| clients[*at].clone()).collect::<Vec<_>>();
        let lanes = vec![([short_deadline[0].clone(), short_deadline[1].clone()], of(&short_deadline, &[2, 0]))];
        let commits = cluster.nodes().iter().zip(&pinned);
        let commits = commits.map(|(node, client)| Gateway::new(client.clone(), &node.grpc_address())).collect();
        let (_, _, _, (), wide, pairs, increments, sessions) = tokio::join!(
            self.lists.run(of(&pinned, &[0, 1]), &self.recorders.lists, stop),
            self.registers.run(vec![pinned[2].clone(), short_deadline[0].clone()], &self.recorders.registers, stop),
            self.singles.run(vec![pinned[1].clone(), short_deadline[1].clone()], &self.recorders.singles, stop),
            self.bank.run(of(&pinned, &[0, 1]), vec![auditor], &self.recorders.bank, stop),
            self.wide.run(of(&pinned, &[2, 0]), &self.recorders.wide, stop),
            Pairs.run(lanes, &self.recorders.pairs, stop),
            self.increments.run(commits, &self.recorders.increments, stop),
            self.sessions.run(gateways, &self.recorders.session_reads, stop),
        );
        Ok(MixedResults { wide, pairs, increments, sessions })
    }

    fn done(&self) -> [usize; KINDS] {
        let recorders = &self.recorders;
        [
            recorders.lists.acknowledged(),
            recorders.registers.acknowledged(),
            recorders.singles.acknowledged(),
            recorders.bank.transfers(),
            recorders.wide.load(Ordering::SeqCst),
            recorders.bank.audits(),
            recorders.pairs.done(),
            recorders.increments.acknowledged(),
            recorders.session_reads.load(Ordering::SeqCst),
        ]
    }

    /// Waits until each workload has completed `more` further operations.
    ///
    /// # Errors
    /// If the wait times out.
    pub async fn advance(&self, more: usize) -> Result<(), WaitError> {
        self.advance_first(KINDS, more).await
    }

    /// Like [`Mixed::advance`], for use while one node is unavailable. Skips the sessions, which read through every
    /// node.
    ///
    /// # Errors
    /// If the wait times out.
    pub async fn advance_without_sessions(&self, more: usize) -> Result<(), WaitError> {
        self.advance_first(KINDS - 1, more).await
    }

    /// Waits for progress on the first `kinds` counters.
    async fn advance_first(&self, kinds: usize, more: usize) -> Result<(), WaitError> {
        let before = self.done();
        wait_until("every workload to make progress", TIMEOUT, async || {
            let now = self.done();
            match now.iter().zip(before).take(kinds).all(|(now, before)| *now >= before + more) {
                true => Ok(()),
                false => Err(format!("{now:?} after {before:?}")),
            }
        })
        .await
    }

    /// Runs the final reads through each node, and checks all histories.
    ///
    /// # Errors
    /// If a read fails.
    ///
    /// # Panics
    /// If a check fails.
    pub async fn check(&self, cluster: &Cluster, results: MixedResults) -> Result<(), ClusterError> {
        let MixedResults { wide, mut pairs, increments, mut sessions } = results;
        let client = cluster.client().await?;
        cluster.wait_unlocked(TIMEOUT).await?;
        self.lists.check(&client, &self.recorders.lists, cluster.dir()).await;
        self.registers.check(&client, &self.recorders.registers, cluster.dir()).await;
        self.singles.final_read(&client, &self.recorders.singles).await?;
        self.sessions.final_read(&client, &mut sessions).await?;
        Pairs.final_read(&client, &mut pairs).await?;
        no_long_fork(&pairs.observations).unwrap_or_else(|found| panic!("{found}"));
        let increments = self.increments.settle(&client, increments).await?;
        cluster.wait_unlocked(TIMEOUT).await?;
        let (counters, markers) = self.increments.final_read(&client).await?;
        counted_once(&increments, &counters, &markers).unwrap_or_else(|found| panic!("{found}"));
        let singles = self.recorders.singles.history();
        history::save(&cluster.dir().join("singles.jsonl"), &singles).expect("the directory is writable");
        register::check(&singles, CHECK_BUDGET).assert_valid();
        timestamps::check(&singles).assert_valid();
        for session in &sessions {
            own_writes_are_read(session).unwrap_or_else(|found| panic!("{found}"));
        }
        for node in cluster.node_ids() {
            self.bank.audit(&cluster.client_of(node).await?).await?;
        }
        let rows = cluster.rows_through_every_node().await?;
        all_or_nothing(&wide, &rows).unwrap_or_else(|found| panic!("{found}"));
        Ok(())
    }
}

impl fmt::Display for Mixed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [lists, registers, singles, transfers, wide, audits, pairs, increments, reads] = self.done();
        write!(f, "{lists} list and {registers} register transactions, {singles} single operations, ")?;
        write!(f, "{transfers} transfers, {audits} checks of their total, {wide} wide transactions, {pairs} pairs, ")?;
        write!(f, "{increments} increments, {reads} session reads")
    }
}
