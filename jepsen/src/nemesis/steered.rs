//! Disks that are slow or fail, and clocks that drift or are wrong: by the library that lies in front of the nodes' C library.

use std::ffi::OsStr;
use std::time::{Duration, Instant};

use anyhow::Result;
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use serde_json::{Value, json};

use super::{Broken, Fault, Mend, Nemesis, Outcome};
use crate::cluster::{Cluster, State};
use crate::preload::{Call, Clock, RIGHT};

/// How long a node may take to come to a call that is slow or fails.
const COMES: Duration = Duration::from_secs(6);
/// How long a node may take to stop, or the replica whose file it is, when a call has failed.
const STOPS: Duration = Duration::from_secs(10);
/// How long it may if it need not.
const MAY_STOP: Duration = Duration::from_secs(2);
/// How long a look at all replicas of a group may take.
const DIGEST: Duration = Duration::from_secs(1);
/// Between two looks.
const LOOK: Duration = Duration::from_millis(20);
/// How long a rate stays that does not stay.
const STROBE: Duration = Duration::from_millis(60);
/// How a node says that it ends, or that a replica does. The Raft log panics when it cannot be synced, which ends the node.
const ENDS: [&str; 4] =
    ["the replica has stopped", "the replica cannot be opened", "the Raft log of this node failed", "lifecycle::panic"];
/// How it says that this is because it cannot write, sync or read: what the operating system says.
const BECAUSE: [&str; 2] = ["os error 5", "Input/output error"];

/// The rates of clocks, in millionths, of which no two differ by as much as one part in six: a leader that counts 500 ms by the
/// slowest is done before a voter has counted 600 ms by the fastest.
const WITHIN: [u64; 4] = [920_000, 970_000, RIGHT, 1_080_000];
/// Rates that nothing is promised for.
const BEYOND: [u64; 3] = [100_000, 300_000, 5_000_000];

/// How the names of tables end.
const TABLES: &str = ".sst";
/// Files that a node reads when it starts, and hardly ever after that.
const AT_START: [&str; 4] = ["/identity", "/replicas", ".raftlog", "/groups/"];

/// Which call fails, and what is in the paths of the files that it fails for.
fn draw_call(fault: Fault, rng: &mut StdRng) -> (Call, &'static str) {
    let call = match fault {
        Fault::SyncError => Call::Sync,
        Fault::ReadError => Call::Read,
        _ if rng.random_ratio(1, 6) => Call::Room,
        _ => Call::Write,
    };
    // The log is written to most of all; the others get their turn if it is left out.
    let only = match call {
        Call::Room => ".raftlog",
        Call::Read if rng.random_bool(0.5) => TABLES,
        Call::Read => AT_START[rng.random_range(0..AT_START.len())],
        Call::Write | Call::Sync => ["", ".raftlog", TABLES, "MANIFEST"][rng.random_range(0..4)],
    };
    (call, only)
}

/// What a node had said, and how often it had been started, before something was done to it.
#[derive(Debug, Clone, Copy)]
struct Since {
    said: u64,
    starts: u64,
}

impl Nemesis {
    /// Whom it meets, of those that run.
    pub(super) async fn running(&self, rng: &mut StdRng) -> Option<(&'static str, Vec<u64>)> {
        let (target, mut nodes) = self.choose(rng).await?;
        nodes.retain(|node| self.cluster.state(*node) == State::Running);
        (!nodes.is_empty()).then(|| (target.name(), nodes))
    }

    /// Disks take their time.
    pub(super) async fn slow_disk(&self, rng: &mut StdRng) -> Result<Broken> {
        let Some((target, nodes)) = self.running(rng).await else { return Ok(Broken::skipped("no such node")) };
        let calls = [&Call::ALL[..], &[Call::Write], &[Call::Sync]][rng.random_range(0..3)];
        let by = Duration::from_millis([5, 40, 200, 700][rng.random_range(0..4)]);
        nodes.iter().try_for_each(|node| self.cluster.steer(*node)?.delay(calls, by))?;
        let until = Instant::now() + COMES;
        let mut delayed: Vec<u64> = Vec::new();
        while delayed.iter().all(|count| *count == 0) && Instant::now() < until {
            tokio::time::sleep(LOOK).await;
            delayed = nodes.iter().map(|node| self.cluster.steer(*node)?.delayed()).collect::<Result<_>>()?;
        }
        if delayed.iter().all(|count| *count == 0) {
            self.calm(&nodes)?;
            return Ok(Broken::skipped("nobody came to a call that would have been slow"));
        }
        let calls: Vec<&str> = calls.iter().map(|call| call.name()).collect();
        let what = json!({"target": target, "nodes": nodes, "calls": calls, "ms": by.as_millis() as u64});
        Ok(Broken::installed(what, Mend::Calm(nodes)))
    }

    /// A call fails. The node has to stop, or the replica whose file it is; and to say so. Of a read it is enough if whoever asked gets no
    /// answer.
    pub(super) async fn failing_disk(&self, fault: Fault, rng: &mut StdRng) -> Result<Broken> {
        let Some((target, nodes)) = self.running(rng).await else { return Ok(Broken::skipped("no such node")) };
        let (call, only) = draw_call(fault, rng);
        let since = self.fail_once(&nodes, call, only).await?;
        let (mut met, mut hurt, mut all_noticed) = (Vec::new(), Vec::new(), true);
        for (node, since) in nodes.iter().zip(since) {
            let Some(failed) = self.cluster.steer(*node)?.failed()? else { continue };
            let file = failed.file.strip_prefix(self.cluster.data_dir(*node)).unwrap_or(&failed.file);
            // A disk that loses its power harms all of them.
            let alone = file.file_name().and_then(OsStr::to_str).filter(|_| fault != Fault::SyncError);
            self.note_harm(*node, fault, alone)?;
            let group = file.strip_prefix("groups").ok().and_then(|path| path.iter().next());
            let group = group.map(|group| group.to_string_lossy().into_owned());
            let applied = match &group {
                Some(group) => self.log_index(*node, "applied", group).await,
                None => None,
            };
            let (mut noticed, mut ended) = match failed.call {
                // Room is set aside for speed alone.
                Call::Room => (None, false),
                Call::Read => self.wait_until_noticed(*node, since, MAY_STOP).await,
                Call::Write | Call::Sync => self.wait_until_noticed(*node, since, STOPS).await,
            };
            let mut is_needed = matches!(failed.call, Call::Write | Call::Sync);
            if is_needed
                && noticed.is_none()
                && !ended
                && let Some(group) = group
                // A replica that was still being opened had no figures.
                && let Some(applied) = applied.or(self.log_index(*node, "applied", &group).await)
            {
                // Where other things break, it may not hear of what the others have committed.
                let committed = if self.is_alone { self.committed(&group).await } else { None };
                (noticed, ended) = self.wait_until_noticed(*node, since, MAY_STOP).await;
                let now = self.log_index(*node, "applied", &group).await;
                is_needed = noticed.is_some() || ended || !was_idle(applied, now, committed);
            }
            all_noticed &= noticed.is_some() || !is_needed;
            met.push(json!({
                "node": node, "call": failed.call.name(), "file": file, "noticed": noticed, "ended": ended, "needed": is_needed,
                "applied": applied,
            }));
            hurt.push(*node);
        }
        if hurt.is_empty() {
            return Ok(Broken::skipped(&format!("nobody came to a {} of {only:?}", call.name())));
        }
        if let (Fault::SyncError, Some(disks)) = (fault, &self.cluster.disks) {
            // What was not synced is lost now at the latest. Whom somebody else holds has lost its disk anyway.
            hurt.retain(|node| self.cluster.reserve(*node));
            self.cut_power(disks, &hurt)?;
        }
        let mend = if fault == Fault::SyncError { Mend::Replug(hurt) } else { Mend::Restart(hurt) };
        Ok(Broken { outcome: outcome(call, all_noticed), what: json!({"target": target, "calls": met}), mend })
    }

    /// Lets one call of this kind fail on each of the nodes, of files whose path contains `only`, and waits for a while until they have come
    /// to it. What they had said before.
    async fn fail_once(&self, nodes: &[u64], call: Call, only: &str) -> Result<Vec<Since>> {
        let wants_tables = call == Call::Read && only == TABLES;
        let is_at_start = call == Call::Read && !wants_tables;
        if is_at_start {
            nodes.iter().try_for_each(|node| self.cluster.kill(*node))?;
        }
        let said: Vec<u64> = nodes.iter().map(|node| self.cluster.has_said(*node)).collect();
        nodes.iter().try_for_each(|node| self.cluster.steer(*node)?.fail(call, 1, only))?;
        if is_at_start {
            nodes.iter().try_for_each(|node| self.cluster.start_node(*node))?;
        }
        let since = nodes.iter().zip(said).map(|(node, said)| Since { said, starts: self.cluster.starts(*node) });
        let since: Vec<Since> = since.collect();
        let until = Instant::now() + COMES;
        while Instant::now() < until && !self.all_have_failed(nodes)? {
            if wants_tables {
                self.read_tables().await;
            }
            tokio::time::sleep(LOOK).await;
        }
        self.calm(nodes)?;
        Ok(since)
    }

    /// Has somebody want what is in the tables: digests want all.
    async fn read_tables(&self) {
        let client = self.client.with_deadline(DIGEST);
        for group in Cluster::groups() {
            let _ = client.compare_digests(group).await;
        }
    }

    fn all_have_failed(&self, nodes: &[u64]) -> Result<bool> {
        for node in nodes {
            if self.cluster.steer(*node)?.failed()?.is_none() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// What a node says of a failure, and whether it has ended.
    async fn wait_until_noticed(&self, node: u64, since: Since, bound: Duration) -> (Option<String>, bool) {
        let until = Instant::now() + bound;
        loop {
            let said = self.cluster.said_since(node, since.said);
            let line = end_for_the_disk(&said).map(str::to_owned);
            // Another nemesis may have started it again.
            let ended = self.cluster.state(node) == State::Down || self.cluster.starts(node) != since.starts;
            if line.is_some() || ended || Instant::now() > until {
                return (line, ended);
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    /// How far a replica has come with the log of its group, by a figure of its node.
    async fn log_index(&self, node: u64, figure: &str, group: &str) -> Option<u64> {
        let metrics = self.cluster.metrics(node).await.ok()?;
        let line = format!("drover_replica_{figure}_index{{group=\"{group}\"}} ");
        metrics.lines().find_map(|text| text.strip_prefix(&line)?.parse().ok())
    }

    /// How much of its log a group has committed, as far as any of its replicas knows.
    async fn committed(&self, group: &str) -> Option<u64> {
        let mut farthest: Option<u64> = None;
        for node in self.cluster.nodes() {
            farthest = farthest.max(self.log_index(node, "committed", group).await);
        }
        farthest
    }

    pub(super) fn calm(&self, nodes: &[u64]) -> Result<()> {
        nodes.iter().try_for_each(|node| self.cluster.steer(*node)?.calm())
    }

    /// The clocks by which leases are measured run at rates of their own: within what the guarantees allow for, or beyond.
    pub(super) async fn drift(&self, fault: Fault, rng: &mut StdRng) -> Result<Broken> {
        let Some(nodes) = self.choose_several(rng).await else { return Ok(Broken::skipped("no such node")) };
        // Sometimes a rate stays for a moment only.
        let changes = [1, 20][usize::from(rng.random_ratio(1, 4))];
        for _ in 1..changes {
            self.change_rates(fault, &nodes, rng)?;
            tokio::time::sleep(STROBE).await;
        }
        let last = self.change_rates(fault, &nodes, rng)?;
        self.read_wrong(Clock::Monotonic, json!({"changes": changes, "last": last}), nodes).await
    }

    fn change_rates(&self, fault: Fault, nodes: &[u64], rng: &mut StdRng) -> Result<Vec<Value>> {
        let mut what: Vec<Value> = Vec::new();
        for node in nodes.iter().copied() {
            let (rate, ahead) = match fault {
                Fault::LeaseClock => (WITHIN[rng.random_range(0..WITHIN.len())], Duration::ZERO),
                _ => (BEYOND[rng.random_range(0..BEYOND.len())], Duration::from_millis(rng.random_range(0..1_000))),
            };
            self.cluster.steer(node)?.run_clock(rate, ahead)?;
            what.push(json!({"node": node, "millionths": rate, "ahead_ms": ahead.as_millis() as u64}));
        }
        Ok(what)
    }

    /// The time of day is wrong: by an amount, in jumps, ever more.
    pub(super) async fn clocks(&self, rng: &mut StdRng) -> Result<Broken> {
        let nodes = match self.targets.is_empty() {
            true => {
                let mut nodes = self.cluster.nodes();
                nodes.shuffle(rng);
                nodes.truncate(rng.random_range(1..=nodes.len()));
                nodes
            }
            false => match self.choose(rng).await {
                Some((_, nodes)) => nodes,
                None => return Ok(Broken::skipped("no such node")),
            },
        };
        // Sometimes they change again and again.
        let changes = [1, 20][usize::from(rng.random_ratio(1, 4))];
        for _ in 1..changes {
            self.set_clocks(&nodes, rng)?;
            tokio::time::sleep(STROBE).await;
        }
        let last = self.set_clocks(&nodes, rng)?;
        self.read_wrong(Clock::Day, json!({"changes": changes, "last": last}), nodes).await
    }

    fn set_clocks(&self, nodes: &[u64], rng: &mut StdRng) -> Result<Vec<Value>> {
        let mut what = Vec::new();
        for node in nodes {
            let (ahead_ms, rate) = match rng.random_range(0..4) {
                0 => (rng.random_range(1_000..60_000), RIGHT),
                1 => (-rng.random_range(1_000..60_000), RIGHT),
                2 => (0, rng.random_range(1_100_000..1_900_000)),
                _ => (rng.random_range(100..900), RIGHT),
            };
            self.cluster.steer(*node)?.set_day(ahead_ms, rate)?;
            what.push(json!({"node": node, "ahead_ms": ahead_ms, "millionths": rate}));
        }
        Ok(what)
    }

    /// Waits until one of the nodes has read its clock, which was changed. A clock that nobody reads is not wrong.
    async fn read_wrong(&self, clock: Clock, what: Value, nodes: Vec<u64>) -> Result<Broken> {
        let until = Instant::now() + COMES;
        loop {
            let seen =
                nodes.iter().map(|node| self.cluster.steer(*node)?.has_seen(clock)).collect::<Result<Vec<_>>>()?;
            if seen.contains(&true) {
                return Ok(Broken::installed(what, Mend::Clocks(clock, nodes)));
            }
            if Instant::now() > until {
                self.mend_clocks(clock, &nodes)?;
                return Ok(Broken::skipped("nobody has read a clock"));
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    pub(super) fn mend_clocks(&self, clock: Clock, nodes: &[u64]) -> Result<()> {
        nodes.iter().map(|node| self.cluster.steer(*node)).try_for_each(|steer| match clock {
            Clock::Monotonic => steer?.run_clock(RIGHT, Duration::ZERO),
            Clock::Day => steer?.set_day(0, RIGHT),
        })
    }
}

/// What came of calls of one kind that have failed.
fn outcome(call: Call, all_noticed: bool) -> Outcome {
    match call {
        // Nobody needs the room, so nothing had to be borne.
        Call::Room => Outcome::Skipped,
        Call::Write | Call::Sync | Call::Read if all_noticed => Outcome::Installed,
        Call::Write | Call::Sync | Call::Read => Outcome::Unclear,
    }
}

/// Whether a replica had nothing to write since its disk failed, and so could not find out: it has applied no more than before, and
/// its group had `committed` no more a while ago.
fn was_idle(applied: u64, now: Option<u64>, committed: Option<u64>) -> bool {
    now == Some(applied) && committed.is_none_or(|committed| committed <= applied)
}

/// The line by which a node says that it ends, or that a replica does, if some line says that it is for a disk that fails: who
/// hears of a replica's end first may know no more than that.
fn end_for_the_disk(said: &str) -> Option<&str> {
    let of = |line: &&str, words: &[&str]| words.iter().any(|words| line.contains(words));
    let because = said.lines().any(|line| !line.contains("\"WARN\"") && of(&line, &BECAUSE));
    said.lines().find(|line| because && of(line, &ENDS))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_who_ends_and_says_why_has_noticed() {
        let stopped = r#"{"level":"ERROR","message":"the replica has stopped","why":"channel closed"}"#;
        let why = r#"{"level":"ERROR","message":"RaftCore: IO error: Input/output error"}"#;
        let warned =
            r#"{"level":"WARN","message":"the state machine could not be flushed","error":"Input/output error"}"#;
        let failed = "drover server: the Raft log of this node failed: raftlog: write failed: pwrite: Input/output error (os error 5)";
        let panicked = r#"{"panic":"\"fdatasync: Input/output error (os error 5)\" }","target":"drover_server::lifecycle::panic"}"#;
        assert_eq!(end_for_the_disk(failed), Some(failed));
        assert_eq!(end_for_the_disk(panicked), Some(panicked));
        assert_eq!(end_for_the_disk(&format!("{why}\n{stopped}\n")), Some(stopped));
        assert_eq!(end_for_the_disk(&format!("{warned}\n{stopped}\n")), None, "it stopped and did not say why");
        assert_eq!(end_for_the_disk(&format!("{warned}\n{why}\n")), None, "it went on");
    }

    #[test]
    fn a_replica_that_stands_still_is_idle_only_if_its_group_is() {
        // How far it had come, how far it has now, what its group has committed, whether it was idle.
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
    fn room_that_cannot_be_set_aside_is_not_the_fault_that_was_asked_for() {
        for all_noticed in [true, false] {
            assert_eq!(outcome(Call::Room, all_noticed), Outcome::Skipped);
        }
        assert_eq!([true, false].map(|noticed| outcome(Call::Write, noticed)), [Outcome::Installed, Outcome::Unclear]);
    }

    #[test]
    fn the_rates_of_clocks_are_within_what_is_promised_or_beyond() {
        // `raft.election_max_ms` and the lease that a leader trusts, by their defaults.
        let fits = |slow: u64, fast: u64| 500 * RIGHT * RIGHT / slow < 600 * RIGHT * RIGHT / fast;
        assert!(WITHIN.iter().all(|slow| WITHIN.iter().all(|fast| fits(*slow, *fast))));
        assert!(!fits(BEYOND[0], BEYOND[2]));
    }
}
