//! Fails each kind of file operation with each error that it can return, and takes each directory away, for a few seconds.
//!
//! Every fault meets every [`Phase`], on one node and on all, under a supervisor that restarts a node that exits. The
//! cluster must then serve every acknowledged write and return to full replication, without an operator.
//!
//! The deep tier runs a sample. `DISK_SWEEP=TEXT` runs the cases whose names contain that text instead.
//! `DISK_SWEEP_CLUSTERS` sets how many clusters run side by side.

use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use drover_client::{Client, GroupId, Interval, JobId, JobPhase, NodeId, ScanQuery};
use drover_testkit::Cluster;
use drover_testkit::cluster::{Node, NodeState, TIMEOUT};
use drover_testkit::ledger::{Ledger, Outcome, outcome_of};
use drover_testkit::moves::{Pace, Shuttle};
use drover_testkit::preload::Operation;
use drover_testkit::wait::{eventually, wait_until};
use futures::{FutureExt, StreamExt};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rustix::io::Errno;
use tokio::sync::Mutex;
use tokio::time::sleep;

use super::{Away, grown, log, replicas, sound};
use crate::cli::Cli;
use crate::elastic::converged;
use crate::healing::{flip, table};
use crate::size::sample;

const FAULT_TIME: Duration = Duration::from_secs(3);
const RESTART_DELAY: Duration = Duration::from_millis(500);
const SAMPLE_FAULTS: usize = 4;
const SAMPLE_CASES_PER_FAULT: usize = 2;

#[derive(Debug, Clone, Copy)]
enum Fault {
    Error(Operation, &'static str, Errno),
    /// The path leads nowhere.
    Away(&'static str),
    /// The path leads to an empty directory. At a start, this is a volume that is mounted late.
    Replaced(&'static str),
    /// The path leads to a copy. A node that starts there cannot tell, so no node starts in these cases.
    Copied(&'static str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Start,
    Load,
    /// Nothing else uses the files. Verification runs in the other phases too.
    Verification,
    Snapshot,
    Move,
    Healing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scope {
    One,
    All,
}

#[derive(Debug, Clone, Copy)]
struct Case(Fault, Phase, Scope);

impl Case {
    fn name(self) -> String {
        let Case(fault, phase, scope) = self;
        match fault {
            Fault::Error(operation, error, _) => format!("{operation:?}/{error}/{phase:?}/{scope:?}"),
            Fault::Away(dir) => format!("Away/{dir}/{phase:?}/{scope:?}"),
            Fault::Copied(dir) => format!("Copied/{dir}/{phase:?}/{scope:?}"),
            Fault::Replaced(dir) => format!("Replaced/{dir}/{phase:?}/{scope:?}"),
        }
    }
}

fn faults() -> Vec<Fault> {
    use Operation::*;
    let all = [Open, Read, Write, Sync, Allocate, Stat, List, Rename, Link, Remove, MakeDir];
    let growing = [Open, Write, Sync, Allocate, Rename, Link, MakeDir];
    let errors: [(&str, Errno, &[Operation]); 7] = [
        ("EIO", Errno::IO, &all),
        ("ENOMEM", Errno::NOMEM, &all),
        ("ESTALE", Errno::STALE, &all),
        ("ENOSPC", Errno::NOSPC, &growing),
        ("EDQUOT", Errno::DQUOT, &growing),
        ("EROFS", Errno::ROFS, &[Open, Write, Sync, Allocate, Rename, Link, Remove, MakeDir]),
        ("EMFILE", Errno::MFILE, &[Open, List]),
    ];
    let errors = errors.iter().flat_map(|(name, errno, all)| all.iter().map(|one| Fault::Error(*one, name, *errno)));
    let directories =
        ["data", "raftlog", "groups"].into_iter().flat_map(|dir| [Fault::Away(dir), Fault::Replaced(dir)]);
    directories.chain(["data", "raftlog"].map(Fault::Copied)).chain(errors).collect()
}

/// The cases to run, in one list for each fault. A list shares a cluster.
fn selected() -> Vec<Vec<Case>> {
    use Phase::*;
    let cases_of = |fault| {
        let phases = [Start, Load, Verification, Snapshot, Move, Healing].into_iter();
        let phases = phases.filter(|phase| !matches!((fault, phase), (Fault::Copied(_), Start | Healing)));
        phases.flat_map(|phase| [Scope::One, Scope::All].map(|scope| Case(fault, phase, scope))).collect()
    };
    let mut lists: Vec<Vec<Case>> = faults().into_iter().map(cases_of).collect();
    let Ok(parts) = std::env::var("DISK_SWEEP") else {
        let lists = sample(lists, SAMPLE_FAULTS, 0).into_iter().zip(1..);
        return lists.map(|(cases, salt)| sample(cases, SAMPLE_CASES_PER_FAULT, salt)).collect();
    };
    let matches = |case: &Case| parts.split(',').any(|part| case.name().contains(part));
    lists.iter_mut().for_each(|cases| cases.retain(matches));
    lists.retain(|cases| !cases.is_empty());
    lists
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn the_cluster_recovers_from_every_short_fault_by_itself() {
    let number = |name, default| std::env::var(name).map_or(default, |text: String| text.parse().unwrap());
    let seed = number("PROPTEST_RNG_SEED", 1);
    let lists = selected();
    assert!(!lists.is_empty(), "DISK_SWEEP matches no case");
    let runs = lists.into_iter().zip(0..).map(|(cases, n)| {
        let runtime = tokio::runtime::Handle::current();
        tokio::task::spawn_blocking(move || runtime.block_on(run_all(cases, seed * 1_000 + n)))
    });
    let results = futures::stream::iter(runs).buffer_unordered(number("DISK_SWEEP_CLUSTERS", 2) as usize);
    let failed: Vec<String> = results.map(Result::unwrap).concat().await;
    assert!(failed.is_empty(), "these cases failed: {failed:#?}");
}

/// Returns the names of the cases that failed. The next case after a failure gets a new cluster.
async fn run_all(cases: Vec<Case>, seed: u64) -> Vec<String> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut failed = Vec::new();
    let mut cases = cases.into_iter().peekable();
    while cases.peek().is_some() {
        let world = World::start().await;
        let run = async {
            for case in cases.by_ref() {
                let began = Instant::now();
                let victim = NodeId(rng.random_range(1..=3));
                let variant = rng.random_range(0..3);
                match AssertUnwindSafe(world.run(case, victim, variant)).catch_unwind().await {
                    Ok(calls) => eprintln!("passed {}: {calls} calls failed, {:.0?}", case.name(), began.elapsed()),
                    Err(_) => {
                        world.cluster.mark_failed();
                        let name = format!("{} on node {victim}, in {}", case.name(), world.cluster.dir().display());
                        eprintln!("FAILED {name}");
                        return failed.push(name);
                    }
                }
            }
        };
        tokio::select! {
            () = run => {}
            never = world.supervise() => match never {},
        }
    }
    failed
}

/// A table with a flipped bit. Its path does not identify it, because a rebuilt replica may get a sound file of that name.
struct DamagedTable {
    path: PathBuf,
    bytes: Vec<u8>,
}

impl DamagedTable {
    /// Returns `None` if a compaction has removed the file at once.
    fn flip(path: PathBuf) -> Option<Self> {
        flip(&path, 50);
        std::fs::read(&path).ok().map(|bytes| Self { path, bytes })
    }

    fn exists(&self) -> bool {
        std::fs::read(&self.path).is_ok_and(|bytes| bytes == self.bytes)
    }
}

struct World {
    cluster: Cluster,
    client: Client,
    ledger: Ledger,
    /// Held while a node must stay down.
    supervisor: Mutex<()>,
}

impl World {
    async fn start() -> Self {
        let builder = Cluster::builder().with_preload().set("storage.scrub_interval_ms", 1_500);
        let builder = builder.set("storage.flush_interval_ms", 1_000).set("raft.snapshot_bytes_per_second", 2 << 20);
        let builder = builder.set("raft.log_retention_entries", 5).set("raft.purge_batch_entries", 1);
        let builder = builder.set("storage.raftlog_file_bytes", 1 << 20).set("storage.raftlog_max_bytes", 2 << 20);
        let (cluster, client) = grown(builder).await;
        assert_eq!(Cli::of(&cluster).run("group create --timeout 1m").await.code, 0);
        converged(&client, "the third group", |groups| groups.len() == 3 && groups[2].replicas.len() == 3).await;
        let world = Self { cluster, client, ledger: Ledger::new(), supervisor: Mutex::new(()) };
        for _ in 0..8 {
            world.write(100 << 10).await;
        }
        world
    }

    async fn supervise(&self) -> ! {
        loop {
            sleep(RESTART_DELAY).await;
            let _allowed = self.supervisor.lock().await;
            for node in self.cluster.nodes().iter().filter(|node| node.state() == NodeState::Down) {
                node.start().unwrap();
            }
        }
    }

    /// Writes a new key, and `ballast` bytes that make the log need new files.
    async fn write(&self, ballast: usize) {
        let client = self.client.clone().with_deadline(Duration::from_secs(1));
        let key = format!("ledger/{:016x}", rand::random::<u64>());
        self.ledger.attempt(key.clone(), key.clone());
        let put = client.put(key.clone(), key.clone()).await;
        self.ledger.end(key.as_bytes(), put.map_or_else(|error| outcome_of(&error), |_| Outcome::Acknowledged));
        let mut value = vec![0_u8; ballast];
        rand::fill(&mut value[..]);
        let _ = client.put("ballast", value).await;
    }

    /// Returns how many calls the fault made fail.
    async fn run(&self, Case(fault, phase, scope): Case, victim: NodeId, variant: u8) -> u64 {
        let cluster = &self.cluster;
        let node = self.cluster.node(victim);
        let targets = if scope == Scope::All { cluster.nodes() } else { std::slice::from_ref(node) };
        let before = self.client.groups().await.unwrap();
        let held = self.supervisor.lock().await;
        let mut job = None;
        let mut damaged = None;
        match phase {
            Phase::Start => targets.iter().for_each(|node| node.kill().unwrap()),
            Phase::Load | Phase::Verification => {}
            Phase::Snapshot => self.begin_snapshot(node).await,
            Phase::Move => job = Some(self.begin_move().await),
            Phase::Healing => damaged = self.begin_healing(node, variant).await,
        }
        let path =
            |node: &Node, dir| if dir == "data" { node.data_dir().to_owned() } else { node.data_dir().join(dir) };
        let begin = |node: &Node| match fault {
            Fault::Error(operation, _, errno) => {
                node.faults().begin_outage(&[operation], errno).map(|()| None).unwrap()
            }
            Fault::Away(dir) => Some(Away::moved(cluster, &path(node, dir))),
            Fault::Copied(dir) => Some(Away::copied(cluster, &path(node, dir))),
            Fault::Replaced(dir) => Some(Away::unmounted(cluster, &path(node, dir))),
        };
        let directories: Vec<Away> = targets.iter().filter_map(begin).collect();
        drop(held);
        let load = async {
            loop {
                self.write(if phase == Phase::Load { 40 << 10 } else { 0 }).await;
                sleep(Duration::from_millis(100)).await;
            }
        };
        let end = async {
            sleep(FAULT_TIME).await;
            directories.into_iter().for_each(Away::restore);
            let calls = targets.iter().map(|node| node.faults().end_outage().unwrap()).sum();
            // A write that is cancelled keeps its unknown outcome.
            sleep(RESTART_DELAY).await;
            calls
        };
        let calls = tokio::select! {
            calls = end => calls,
            () = load, if phase != Phase::Verification => unreachable!("the load has no end"),
        };
        // The node may have to find the damage again.
        let is_gone = async || damaged.as_ref().filter(|file| file.exists()).map_or(Ok(()), |_| Err("it is in use"));
        wait_until("the damaged table to go", 2 * TIMEOUT, is_gone).await.unwrap();
        self.check(job).await;
        if phase != Phase::Healing {
            assert_eq!(replicas(&self.client.groups().await.unwrap()), replicas(&before), "a replica was replaced");
        }
        calls
    }

    /// Keeps the node down until the others have purged what it lacks, and waits until one sends it a snapshot.
    async fn begin_snapshot(&self, node: &Node) {
        let others = || self.cluster.node_ids().into_iter().filter(|id| *id != node.id());
        let group = self.shuttle().direction().await.unwrap().0.0;
        let replica = async |id| {
            let status = self.cluster.node_status(id).await.unwrap();
            status.replicas.into_iter().find(|one| one.group_id == group).unwrap()
        };
        node.kill().unwrap();
        let mut last = 0;
        for id in others() {
            last = last.max(replica(id).await.last_log_index);
        }
        for id in others() {
            eventually("a purge", async || {
                self.write(0).await;
                (replica(id).await.purged_index > last).then_some(()).ok_or("the entries are there")
            })
            .await;
        }
        node.start().unwrap();
        let staging = node.data_dir().join(format!("snapshots/{group}"));
        let is_staged = async || staging.read_dir().ok().and_then(|mut all| all.next()).ok_or("nothing is staged");
        eventually("a snapshot", is_staged).await.unwrap();
    }

    fn shuttle(&self) -> Shuttle {
        Shuttle { client: self.client.clone(), interval: Interval::all(), groups: [GroupId(2), GroupId(3)] }
    }

    async fn begin_move(&self) -> JobId {
        let pace = Pace { max_pause: Some(Duration::from_secs(5)), max_bytes_per_second: Some(2 << 20) };
        self.shuttle().begin(pace).await.unwrap()
    }

    /// Makes the node rewrite its log, replace a replica, or give up all of them. Returns any table that it has damaged.
    async fn begin_healing(&self, node: &Node, variant: u8) -> Option<DamagedTable> {
        let since = node.log().len();
        let finding = match variant {
            0 => "the Raft log is damaged",
            1 => "the replica is damaged",
            _ => {
                node.kill().unwrap();
                std::fs::write(node.data_dir().join("REVERTED"), "outdated Raft log: a test").unwrap();
                node.start().unwrap();
                " starting "
            }
        };
        let group = self.shuttle().direction().await.unwrap().0;
        let mut log_file: Option<PathBuf> = None;
        let mut damaged: Option<DamagedTable> = None;
        eventually(finding, async || {
            let is_found = node.log()[since..].contains(finding);
            // A purge or a compaction may remove the file before anything has read the damage.
            match variant {
                _ if is_found => {}
                0 if !log_file.as_deref().is_some_and(Path::exists) => log_file = Some(log::flip(node)),
                1 if !damaged.as_ref().is_some_and(DamagedTable::exists) => {
                    damaged = DamagedTable::flip(table(node, group));
                }
                _ => {}
            }
            is_found.then_some(()).ok_or("not yet")
        })
        .await;
        damaged
    }

    async fn check(&self, job: Option<JobId>) {
        let cluster = &self.cluster;
        let client = &self.client;
        loop {
            sound(cluster).await.unwrap();
            let groups =
                converged(client, "full replication", |all| all.iter().all(|one| one.replicas.len() == 3)).await;
            client.put("after", "v").await.unwrap();
            sound(cluster).await.unwrap();
            if replicas(&client.groups().await.unwrap()) == replicas(&groups) {
                break;
            }
        }
        if let Some(job) = job {
            let ended = wait_until("the move", 2 * TIMEOUT, async || {
                let job = client.job(job).await.map_err(|error| error.to_string())?.job.unwrap();
                if job.phase() == JobPhase::Done { Ok(()) } else { Err(format!("{job:?}")) }
            });
            ended.await.unwrap();
        }
        let mut scan = client.scan(ScanQuery::new(Interval::prefix("ledger/")));
        let mut rows = Default::default();
        while let Some(page) = scan.next_page().await.unwrap() {
            Extend::extend(&mut rows, page.entries.into_iter().map(|entry| (entry.key, entry.version.value)));
        }
        self.ledger.audit(&rows).assert_clean();
        cluster.assert_replicas_equal().await.unwrap();
    }
}
