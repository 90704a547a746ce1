//! Disk and clock faults injected through the preload library.

use std::ffi::OsStr;
use std::time::{Duration, Instant};

use anyhow::Result;
use drover_testkit::preload::{Call, Clock, NORMAL_RATE};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use serde_json::{Value, json};

use super::{Attempt, Fault, Nemesis, Outcome, Undo};
use crate::cluster::{Cluster, State};

/// How long to wait for a node to make an affected call.
const WAIT_TIMEOUT: Duration = Duration::from_secs(6);
/// How long a node or replica may take to stop after a failed call.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait when stopping is optional.
const OPTIONAL_STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a digest comparison.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between changes of a strobing clock.
const STROBE: Duration = Duration::from_millis(60);
/// How long a signal may take to stop every thread. One that still ran would see its clock go back.
const STOP_DELAY: Duration = Duration::from_millis(100);
/// How long a resumed node's wall clock stays behind.
const TIME_SYNC_DELAY: Duration = Duration::from_secs(1);
/// Log fragments that show a node or replica stopping. A failed Raft log sync panics, which aborts the node.
const STOP_MESSAGES: [&str; 5] = [
    "the replica has stopped",
    "the replica is damaged",
    "the replica cannot be opened",
    "the Raft log of this node failed",
    "lifecycle::panic",
];
/// Log fragments that give an I/O error as the cause.
const IO_ERRORS: [&str; 2] = ["os error 5", "Input/output error"];

/// Clock rates in millionths, no two of which differ by one part in six. A leader's 500 ms lease on the slowest clock
/// ends before a voter counts 600 ms on the fastest.
const WITHIN: [u64; 4] = [920_000, 970_000, NORMAL_RATE, 1_080_000];
/// Clock rates outside the guarantees.
const BEYOND: [u64; 3] = [100_000, 300_000, 5_000_000];

/// The suffix of table files.
const TABLES: &str = ".sst";
/// Files that a node reads when it starts, and hardly ever after that.
const AT_START: [&str; 4] = ["/identity", "/replicas", ".raftlog", "/groups/"];

/// Chooses the call to fail and a path filter.
fn draw_call(fault: Fault, rng: &mut StdRng) -> (Call, &'static str) {
    let call = match fault {
        Fault::SyncError => Call::Sync,
        Fault::ReadError => Call::Read,
        _ if rng.random_ratio(1, 6) => Call::Allocate,
        _ => Call::Write,
    };
    // Most writes go to the Raft log, so other files are only hit if the filter excludes it.
    let only = match call {
        Call::Allocate => ".raftlog",
        Call::Read if rng.random_bool(0.5) => TABLES,
        Call::Read => AT_START[rng.random_range(0..AT_START.len())],
        // Later syncs of the file are ignored, so these exclude the files that a node simply writes again.
        Call::Sync => [".raftlog", TABLES, "MANIFEST"][rng.random_range(0..3)],
        Call::Write => ["", ".raftlog", TABLES, "MANIFEST"][rng.random_range(0..4)],
    };
    (call, only)
}

/// A node's log offset and start count before a fault.
#[derive(Debug, Clone, Copy)]
struct Since {
    logged: u64,
    starts: u64,
}

impl Nemesis {
    /// Chooses a target and returns its running nodes.
    pub(super) async fn running(&self, rng: &mut StdRng) -> Option<(&'static str, Vec<u64>)> {
        let (target, mut nodes) = self.choose(rng).await?;
        nodes.retain(|node| self.cluster.state(*node) == State::Running);
        (!nodes.is_empty()).then(|| (target.name(), nodes))
    }

    /// Delays file I/O on the target nodes.
    pub(super) async fn slow_disk(&self, rng: &mut StdRng) -> Result<Attempt> {
        let Some((target, nodes)) = self.running(rng).await else { return Ok(Attempt::skipped("no such node")) };
        let calls = [&Call::ALL[..], &[Call::Write], &[Call::Sync]][rng.random_range(0..3)];
        let by = Duration::from_millis([5, 40, 200, 700][rng.random_range(0..4)]);
        nodes.iter().try_for_each(|node| self.cluster.control(*node)?.delay(calls, by))?;
        let until = Instant::now() + WAIT_TIMEOUT;
        let mut delayed: Vec<u64> = Vec::new();
        while delayed.iter().all(|count| *count == 0) && Instant::now() < until {
            tokio::time::sleep(POLL_INTERVAL).await;
            delayed = nodes.iter().map(|node| self.cluster.control(*node)?.delayed()).collect::<Result<_>>()?;
        }
        if delayed.iter().all(|count| *count == 0) {
            self.clear_io_faults(&nodes)?;
            return Ok(Attempt::skipped("no call was delayed"));
        }
        let calls: Vec<&str> = calls.iter().map(|call| call.name()).collect();
        let what = json!({"target": target, "nodes": nodes, "calls": calls, "ms": by.as_millis() as u64});
        Ok(Attempt::installed(what, Undo::ClearIo(nodes)))
    }

    /// Fails one I/O call. The node or the file's replica must stop and log why. After a failed read, failing the
    /// request is enough.
    pub(super) async fn failing_disk(&self, fault: Fault, rng: &mut StdRng) -> Result<Attempt> {
        // A node reports only its last failed call, so these faults take turns.
        static TURN: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
        let _turn = TURN.lock().await;
        let Some((target, nodes)) = self.running(rng).await else { return Ok(Attempt::skipped("no such node")) };
        let (call, only) = draw_call(fault, rng);
        let since = self.fail_once(&nodes, call, only).await?;
        let mut met = Vec::new();
        let mut affected = Vec::new();
        let mut all_noticed = true;
        for (node, since) in nodes.iter().zip(since) {
            let Some(failed) = self.cluster.control(*node)?.failed()? else { continue };
            let file = failed.file.strip_prefix(self.cluster.data_dir(*node)).unwrap_or(&failed.file);
            // The power cut after a sync error affects all files.
            let alone = file.file_name().and_then(OsStr::to_str).filter(|_| fault != Fault::SyncError);
            self.mark_disk_fault(*node, fault, alone)?;
            let group = file.strip_prefix("groups").ok().and_then(|path| path.iter().next());
            let group = group.map(|group| group.to_string_lossy().into_owned());
            let applied = match &group {
                Some(group) => self.log_index(*node, "applied", group).await,
                None => None,
            };
            let mut is_needed = matches!(failed.call, Call::Write | Call::Sync) && holds_data(&file.to_string_lossy());
            let (mut noticed, mut ended) = match failed.call {
                // Preallocation is only an optimization.
                Call::Allocate => (None, false),
                _ if is_needed => self.wait_until_noticed(*node, since, STOP_TIMEOUT).await,
                _ => self.wait_until_noticed(*node, since, OPTIONAL_STOP_TIMEOUT).await,
            };
            if is_needed
                && noticed.is_none()
                && !ended
                && let Some(group) = group
                // A replica that was still opening had no metrics.
                && let Some(applied) = applied.or(self.log_index(*node, "applied", &group).await)
            {
                // Other faults may keep the replica from learning of commits.
                let committed = if self.is_alone() { self.committed(&group).await } else { None };
                (noticed, ended) = self.wait_until_noticed(*node, since, OPTIONAL_STOP_TIMEOUT).await;
                let now = self.log_index(*node, "applied", &group).await;
                is_needed = noticed.is_some() || ended || !was_idle(applied, now, committed);
            }
            all_noticed &= noticed.is_some() || !is_needed;
            met.push(json!({
                "node": node, "call": failed.call.name(), "file": file, "noticed": noticed, "ended": ended, "needed": is_needed,
                "applied": applied,
            }));
            affected.push(*node);
        }
        if affected.is_empty() {
            return Ok(Attempt::skipped(&format!("no node attempted a {} of {only:?}", call.name())));
        }
        if let (Fault::SyncError, Some(disks)) = (fault, &self.cluster.disks) {
            // Drop unsynced data now. A node that another nemesis has reserved has lost its disk anyway.
            affected.retain(|node| self.cluster.reserve(*node));
            self.cut_power(disks, &affected)?;
        }
        let undo = if fault == Fault::SyncError { Undo::Replug(affected) } else { Undo::Restart(affected) };
        Ok(Attempt { outcome: outcome(call, all_noticed), what: json!({"target": target, "calls": met}), undo })
    }

    /// Arms one failure of `call` per node, for paths containing `only`, and waits a bounded time for it. Returns each
    /// node's prior log offset and start count.
    async fn fail_once(&self, nodes: &[u64], call: Call, only: &str) -> Result<Vec<Since>> {
        let wants_tables = call == Call::Read && only == TABLES;
        let is_at_start = call == Call::Read && !wants_tables;
        if is_at_start {
            nodes.iter().try_for_each(|node| self.cluster.kill(*node))?;
        }
        let logged: Vec<u64> = nodes.iter().map(|node| self.cluster.log_len(*node)).collect();
        nodes.iter().try_for_each(|node| self.cluster.control(*node)?.fail(call, 1, only))?;
        if is_at_start {
            nodes.iter().try_for_each(|node| self.cluster.start_node(*node))?;
        }
        let since = nodes.iter().zip(logged).map(|(node, logged)| Since { logged, starts: self.cluster.starts(*node) });
        let since: Vec<Since> = since.collect();
        let until = Instant::now() + WAIT_TIMEOUT;
        while Instant::now() < until && !self.all_have_failed(nodes)? {
            if wants_tables {
                self.read_tables().await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.clear_io_faults(nodes)?;
        Ok(since)
    }

    /// Forces reads of all tables by requesting digests.
    async fn read_tables(&self) {
        let client = self.client.with_deadline(DIGEST_TIMEOUT);
        for group in Cluster::groups() {
            let _ = client.compare_digests(group).await;
        }
    }

    fn all_have_failed(&self, nodes: &[u64]) -> Result<bool> {
        for node in nodes {
            if self.cluster.control(*node)?.failed()?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Waits for a node to react to a failure. Returns its log line and whether it exited.
    async fn wait_until_noticed(&self, node: u64, since: Since, bound: Duration) -> (Option<String>, bool) {
        let until = Instant::now() + bound;
        loop {
            let logged = self.cluster.log_since(node, since.logged);
            let line = disk_stop_line(&logged).map(str::to_owned);
            // Another nemesis may have started it again.
            let ended = self.cluster.state(node) == State::Down || self.cluster.starts(node) != since.starts;
            if line.is_some() || ended || Instant::now() > until {
                return (line, ended);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Reads one of a replica's log index metrics.
    async fn log_index(&self, node: u64, metric: &str, group: &str) -> Option<u64> {
        let metrics = self.cluster.metrics(node).await.ok()?;
        let line = format!("drover_replica_{metric}_index{{group=\"{group}\"}} ");
        metrics.lines().find_map(|text| text.strip_prefix(&line)?.parse().ok())
    }

    /// Returns the highest commit index among a group's replicas.
    async fn committed(&self, group: &str) -> Option<u64> {
        let mut farthest: Option<u64> = None;
        for node in self.cluster.nodes() {
            farthest = farthest.max(self.log_index(node, "committed", group).await);
        }
        farthest
    }

    pub(super) fn clear_io_faults(&self, nodes: &[u64]) -> Result<()> {
        nodes.iter().try_for_each(|node| self.cluster.control(*node)?.clear_io_faults())
    }

    /// Drifts the monotonic clocks that measure leases, within or beyond the tolerated bound.
    pub(super) async fn drift(&self, fault: Fault, rng: &mut StdRng) -> Result<Attempt> {
        let Some(nodes) = self.choose_several(rng).await else { return Ok(Attempt::skipped("no such node")) };
        // Sometimes strobe the rate.
        let changes = [1, 20][usize::from(rng.random_ratio(1, 4))];
        for _ in 1..changes {
            self.change_rates(fault, &nodes, rng)?;
            tokio::time::sleep(STROBE).await;
        }
        let last = self.change_rates(fault, &nodes, rng)?;
        self.wait_for_clock_read(Clock::Monotonic, json!({"changes": changes, "last": last}), nodes).await
    }

    fn change_rates(&self, fault: Fault, nodes: &[u64], rng: &mut StdRng) -> Result<Vec<Value>> {
        let mut what: Vec<Value> = Vec::new();
        for node in nodes.iter().copied() {
            let (rate, ahead) = match fault {
                Fault::LeaseClock => (WITHIN[rng.random_range(0..WITHIN.len())], Duration::ZERO),
                _ => (BEYOND[rng.random_range(0..BEYOND.len())], Duration::from_millis(rng.random_range(0..1_000))),
            };
            self.cluster.control(node)?.run_clock(rate, ahead)?;
            what.push(json!({"node": node, "millionths": rate, "ahead_ms": ahead.as_millis() as u64}));
        }
        Ok(what)
    }

    /// Pauses nodes. [`Nemesis::thaw`] hides the pause from their clocks.
    pub(super) async fn freeze(&self, rng: &mut StdRng) -> Result<Attempt> {
        let Some((target, nodes)) = self.choose(rng).await else { return Ok(Attempt::skipped("no such node")) };
        let mut paused = Vec::new();
        for node in nodes {
            if self.cluster.pause(node)? {
                paused.push(node);
            }
        }
        if paused.is_empty() {
            return Ok(Attempt::skipped("no target node is running"));
        }
        let starts = paused.iter().map(|node| (*node, self.cluster.starts(*node))).collect();
        tokio::time::sleep(STOP_DELAY).await;
        Ok(Attempt::installed(json!({"target": target.name(), "nodes": paused}), Undo::Thaw(starts, Instant::now())))
    }

    /// Resumes nodes with the clocks that they had, and later corrects their wall clocks, as NTP would.
    pub(super) async fn thaw(&self, paused: &[(u64, u64)], since: Instant) -> Result<Value> {
        let mut nodes = Vec::new();
        for (node, starts) in paused.iter().copied() {
            // Another fault may have restarted the node.
            if self.cluster.state(node) == State::Paused && self.cluster.starts(node) == starts {
                self.cluster.control(node)?.frozen(since.elapsed())?;
                self.cluster.resume(node)?;
                nodes.push(node);
            }
        }
        tokio::time::sleep(TIME_SYNC_DELAY).await;
        self.reset_clocks(Clock::Day, &nodes)?;
        Ok(json!({"nodes": nodes}))
    }

    /// Offsets, strobes or speeds up wall clocks.
    pub(super) async fn clocks(&self, rng: &mut StdRng) -> Result<Attempt> {
        let nodes = match self.targets.is_empty() {
            true => {
                let mut nodes = self.cluster.nodes();
                nodes.shuffle(rng);
                nodes.truncate(rng.random_range(1..=nodes.len()));
                nodes
            }
            false => match self.choose(rng).await {
                Some((_, nodes)) => nodes,
                None => return Ok(Attempt::skipped("no such node")),
            },
        };
        // Sometimes strobe the clocks.
        let changes = [1, 20][usize::from(rng.random_ratio(1, 4))];
        for _ in 1..changes {
            self.set_clocks(&nodes, rng)?;
            tokio::time::sleep(STROBE).await;
        }
        let last = self.set_clocks(&nodes, rng)?;
        self.wait_for_clock_read(Clock::Day, json!({"changes": changes, "last": last}), nodes).await
    }

    fn set_clocks(&self, nodes: &[u64], rng: &mut StdRng) -> Result<Vec<Value>> {
        let mut what = Vec::new();
        for node in nodes {
            let (ahead_ms, rate) = match rng.random_range(0..4) {
                0 => (rng.random_range(1_000..60_000), NORMAL_RATE),
                1 => (-rng.random_range(1_000..60_000), NORMAL_RATE),
                2 => (0, rng.random_range(1_100_000..1_900_000)),
                _ => (rng.random_range(100..900), NORMAL_RATE),
            };
            self.cluster.control(*node)?.set_day(ahead_ms, rate)?;
            what.push(json!({"node": node, "ahead_ms": ahead_ms, "millionths": rate}));
        }
        Ok(what)
    }

    /// Waits until a node reads its changed clock. Only then does the fault count.
    async fn wait_for_clock_read(&self, clock: Clock, what: Value, nodes: Vec<u64>) -> Result<Attempt> {
        let until = Instant::now() + WAIT_TIMEOUT;
        loop {
            let seen =
                nodes.iter().map(|node| self.cluster.control(*node)?.has_seen(clock)).collect::<Result<Vec<_>>>()?;
            if seen.contains(&true) {
                return Ok(Attempt::installed(what, Undo::Clocks(clock, nodes)));
            }
            if Instant::now() > until {
                self.reset_clocks(clock, &nodes)?;
                return Ok(Attempt::skipped("no node read the clock"));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) fn reset_clocks(&self, clock: Clock, nodes: &[u64]) -> Result<()> {
        nodes.iter().map(|node| self.cluster.control(*node)).try_for_each(|control| match clock {
            Clock::Monotonic => control?.run_clock(NORMAL_RATE, Duration::ZERO),
            Clock::Day => control?.set_day(0, NORMAL_RATE),
        })
    }
}

/// Whether a file belongs to the log or to a store. A node writes any other file again in full after a failure.
fn holds_data(file: &str) -> bool {
    file.contains("/store-") || (file.starts_with("raftlog/") && !file.contains("STAMPS"))
}

/// Classifies the outcome of failed calls of one kind.
fn outcome(call: Call, all_noticed: bool) -> Outcome {
    match call {
        // A failed preallocation is harmless, so it does not count as a fault.
        Call::Allocate => Outcome::Skipped,
        Call::Write | Call::Sync | Call::Read if all_noticed => Outcome::Installed,
        Call::Write | Call::Sync | Call::Read => Outcome::Unclear,
    }
}

/// Whether a replica had nothing to write since the failure and so could not detect it: it applied nothing new, and its
/// group had `committed` nothing new shortly before.
fn was_idle(applied: u64, now: Option<u64>, committed: Option<u64>) -> bool {
    now == Some(applied) && committed.is_none_or(|committed| committed <= applied)
}

/// Returns the line that reports a stopped node or replica, if some line gives an I/O error as the cause. These can be
/// different lines, because the first component to notice may not know the cause.
fn disk_stop_line(logged: &str) -> Option<&str> {
    let of = |line: &&str, words: &[&str]| words.iter().any(|words| line.contains(words));
    let because = logged.lines().any(|line| !line.contains("\"WARN\"") && of(&line, &IO_ERRORS));
    logged.lines().find(|line| because && of(line, &STOP_MESSAGES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_must_stop_and_log_the_cause() {
        let stopped = r#"{"level":"ERROR","message":"the replica has stopped","why":"channel closed"}"#;
        let why = r#"{"level":"ERROR","message":"RaftCore: IO error: Input/output error"}"#;
        let warned = r#"{"level":"WARN","message":"failed to flush the state machine","error":"Input/output error"}"#;
        let failed = "drover server: the Raft log of this node failed: raftlog: write failed: pwrite: Input/output error (os error 5)";
        let panicked = r#"{"panic":"\"fdatasync: Input/output error (os error 5)\" }","target":"drover_server::lifecycle::panic"}"#;
        assert_eq!(disk_stop_line(failed), Some(failed));
        assert_eq!(disk_stop_line(panicked), Some(panicked));
        assert_eq!(disk_stop_line(&format!("{why}\n{stopped}\n")), Some(stopped));
        assert_eq!(disk_stop_line(&format!("{warned}\n{stopped}\n")), None, "it stopped and did not say why");
        assert_eq!(disk_stop_line(&format!("{warned}\n{why}\n")), None, "it kept running");
    }

    #[test]
    fn a_stalled_replica_is_idle_only_if_its_group_is() {
        // Applied index before and after, the group's commit index, whether the replica was idle.
        let table = [
            (7, Some(7), Some(7), true),
            (7, Some(7), None, true),
            (7, Some(7), Some(8), false),
            (7, Some(8), Some(8), false),
            (7, None, Some(7), false),
        ];
        for (applied, now, committed, expect) in table {
            assert_eq!(was_idle(applied, now, committed), expect, "{applied} {now:?} {committed:?}");
        }
    }

    #[test]
    fn a_failed_preallocation_counts_as_skipped() {
        for all_noticed in [true, false] {
            assert_eq!(outcome(Call::Allocate, all_noticed), Outcome::Skipped);
        }
        assert_eq!([true, false].map(|noticed| outcome(Call::Write, noticed)), [Outcome::Installed, Outcome::Unclear]);
    }

    #[test]
    fn clock_rates_match_the_lease_bound() {
        // The defaults are a 500 ms lease and a `raft.election_max_ms` of 600.
        let fits =
            |slow: u64, fast: u64| 500 * NORMAL_RATE * NORMAL_RATE / slow < 600 * NORMAL_RATE * NORMAL_RATE / fast;
        assert!(WITHIN.iter().all(|slow| WITHIN.iter().all(|fast| fits(*slow, *fast))));
        assert!(!fits(BEYOND[0], BEYOND[2]));
    }
}
