//! Runs one test: starts the cluster, clients and nemeses, then heals, reads all data and analyzes the history.
//!
//! A [`Test`] holds the parameters. Clients and nemeses write one history, and all other observations become [`Facts`].
//! The run's directory keeps all three, and the verdict depends on nothing else. The final reads start only after the
//! faults are healed and the clients have stopped.

mod after;
mod drive;
mod rounds;
mod setup;
mod standby;
mod worker;

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

pub(crate) use after::check_sound;
pub use after::{Comparisons, DIFFER, Interventions, LEFT};
use anyhow::{Context, Result, anyhow, ensure};
use drive::drive;
use drover_checkers::history::{self, Event, Recorder};
use rand::RngExt;
use serde::{Deserialize, Serialize};
use setup::{RemoveDir, clean_work, environment, settings, stamp};
use tokio_util::sync::CancellationToken;

use crate::analysis::{self, Results};
use crate::check::feed::Mirrored;
use crate::check::watch::Watched;
use crate::cluster::{Cluster, Exit, Plan, READY_TIMEOUT};
use crate::nemesis::{ADOPTED_PREFIX, Activity, Fault, HealMarker, Pace, Probe, SPARE_GROUPS};
use crate::net::Net;
use crate::ownership::{self, Ownership};
use crate::routes::Row;
use crate::workload::{Kind, set_splits, sparse};
use crate::{diagnostic, edn};

/// The parameters of a run, saved as `test.json`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Test {
    /// The workload names.
    pub workloads: Vec<String>,
    /// The faults to inject; may be empty.
    pub nemeses: Vec<Fault>,
    /// The number of faults active per round; `None` means all.
    #[serde(default)]
    pub at_once: Option<usize>,
    /// Whether to require a node crash in every move phase and a transaction across every cutover.
    #[serde(default)]
    pub covers_moves: bool,
    /// Whether to watch the workloads' keys.
    #[serde(default)]
    pub watch: bool,
    /// Whether a feed's consumers mirror the workloads' keys. These must not expire, and it excludes the ports.
    #[serde(default)]
    pub feed: bool,
    /// Whether files are ingested among the workloads' keys, and moves are linked splits. It needs `feed`.
    #[serde(default)]
    pub bulk: bool,
    /// Whether the workloads run among dead keys, under a hold. It excludes `watch` and the ports.
    #[serde(default)]
    pub aged: bool,
    /// Whether the fault `planner` must also gather routes and join groups.
    #[serde(default)]
    pub gather: bool,
    /// Whether a standby follows the cluster's backups. Its keys must not expire, and it excludes the ports.
    #[serde(default)]
    pub standby: bool,
    /// Whether workloads and watchers use the etcd port. It needs `watch`.
    #[serde(default)]
    pub etcd: bool,
    /// Whether workloads use the Redis port. It excludes `etcd` and `watch`.
    #[serde(default)]
    pub redis: bool,
    /// Whether workloads use the AWS port. It excludes the other ports and `watch`.
    #[serde(default)]
    pub aws: bool,
    /// Whether workloads use the S3 port. It excludes the other ports and `watch`.
    #[serde(default)]
    pub s3: bool,
    /// The duration in seconds.
    pub time_s: u64,
    /// The fewest successful operations of a valid run. The faults continue past `time_s` until there are that many.
    #[serde(default)]
    pub min_successes: usize,
    /// Total operations per second.
    pub rate: u64,
    /// The number of nodes.
    pub nodes: u64,
    /// Clients per workload.
    pub clients: u64,
    /// The random seed.
    pub seed: u64,
    /// The allowed fault targets; empty means any.
    #[serde(default)]
    pub targets: Vec<String>,
    /// The allowed crash and pause points; empty means any.
    #[serde(default)]
    pub steps: Vec<String>,
    /// The probes to run; empty means the quick ones.
    #[serde(default)]
    pub probes: Vec<String>,
    /// The activities that power failures must interrupt.
    #[serde(default)]
    pub power_during: Vec<Activity>,
    /// `netns`, `loopback` or none.
    #[serde(default)]
    pub net: Option<String>,
    /// Settings of the nodes, as `section.name=value`.
    #[serde(default)]
    pub settings: Vec<String>,
    /// Environment variables of the nodes, as `NAME=value`.
    #[serde(default)]
    pub environment: Vec<String>,
}

impl Test {
    /// Returns a directory name made of the workloads and faults. Long lists become counts; `test.json` has the names.
    pub fn name(&self) -> String {
        const MANY: usize = 6;
        let short = |names: &[&str], what| match names.len() {
            0 => "none".to_owned(),
            count if count >= MANY => format!("{count}-{what}"),
            _ => names.join("+"),
        };
        let workloads: Vec<&str> = self.workloads.iter().map(String::as_str).collect();
        let faults: Vec<&str> = self.nemeses.iter().map(|fault| fault.name()).collect();
        let mode = self.protocol().or(self.watch.then_some("watch")).or(self.aged.then_some("aged"));
        let mode = mode.or(self.standby.then_some("standby")).or(self.gather.then_some("gather"));
        let mode = mode.or(self.bulk.then_some("bulk")).or(self.feed.then_some("feed"));
        let mode = mode.map_or(String::new(), |mode| format!("{mode}-"));
        format!("{mode}{}-{}", short(&workloads, "workloads"), short(&faults, "faults"))
    }

    /// The protocol of the workloads, unless it is the native one.
    fn protocol(&self) -> Option<&'static str> {
        let ports = [(self.etcd, "etcd"), (self.redis, "redis"), (self.aws, "aws"), (self.s3, "s3")];
        ports.into_iter().find_map(|(is_used, name)| is_used.then_some(name))
    }

    fn adopts(&self) -> bool {
        self.nemeses.contains(&Fault::Adopt)
    }

    /// Returns the prefix of the workloads' keys in `default`.
    fn prefix(&self) -> &'static str {
        if self.adopts() { ADOPTED_PREFIX } else { "" }
    }

    /// Whether the run needs the preload library.
    fn needs_preload(&self) -> bool {
        let by_probe = |name: &String| Probe::by_name(name).is_some_and(Probe::needs_preload);
        self.nemeses.iter().any(|fault| fault.needs_preload()) || self.probes.iter().any(by_probe)
    }

    /// Whether each node needs a disk image.
    pub(crate) fn needs_disks(&self) -> bool {
        self.nemeses.iter().any(|fault| fault.needs_disks())
    }

    fn pace(&self, kinds: &[Kind]) -> Pace {
        if kinds.contains(&Kind::Sparse) {
            Pace::SPARSE
        } else if self.power_during.is_empty() {
            Pace::of(&self.nemeses, self.watch || self.feed)
        } else {
            Pace::AIMED_POWER
        }
    }

    fn checks_liveness(&self) -> bool {
        self.nemeses.iter().any(|fault| fault.checks_liveness())
    }

    /// Rejects a liveness check that would have no healthy majority, and faults that cannot run together.
    fn validate(&self) -> Result<()> {
        for fault in self.nemeses.iter().filter(|fault| fault.checks_liveness()) {
            let name = fault.name();
            let least = if *fault == Fault::PartialPartition { 5 } else { 3 };
            ensure!(self.nemeses.len() == 1, "{name} checks liveness; run it without other faults");
            ensure!(self.nodes >= least && self.nodes % 2 == 1, "{name} needs an odd number of nodes, {least} or more");
        }
        ensure!(self.power_during.is_empty() || self.nemeses.contains(&Fault::Power), "--power-during needs power");
        if self.nemeses.contains(&Fault::Certificates) {
            // Probes and joins connect in plaintext, and a wrong clock invalidates every certificate.
            use Fault::{Certificates, Clock, Damage, Probe, Replace};
            let conflicting =
                self.nemeses.iter().filter(|fault| [Certificates, Clock, Damage, Probe, Replace].contains(fault));
            ensure!(conflicting.count() == 1, "run certificates once, and without clock, damage, probe and replace");
        }
        ensure!(!self.gather || self.nemeses.contains(&Fault::Planner), "--gather needs the fault planner");
        if self.bulk {
            let has = |fault| self.nemeses.contains(&fault);
            let has_faults = has(Fault::Move) && (has(Fault::Kill) || has(Fault::Partition));
            ensure!(has_faults, "--bulk needs the fault move, and kill or partition");
            ensure!(self.nodes == 3, "--bulk needs --nodes 3, because a link stays on the nodes of its source");
        }
        if self.nemeses.contains(&Fault::Planner) {
            use Fault::{Damage, Membership, Planner, Probe, Replace};
            let placing =
                self.nemeses.iter().filter(|fault| [Planner, Membership, Replace, Damage, Probe].contains(fault));
            ensure!(placing.count() == 1, "run planner once, and without membership, replace, damage and probe");
            ensure!(self.nodes >= 5, "planner needs 5 or more nodes");
            ensure!(self.at_once.is_none(), "planner lasts for the whole run; omit --at-once");
        }
        if self.nemeses.contains(&Fault::BadDisk) {
            // Other faults would restart the node, or keep the cluster from healing.
            use Fault::{Leader, Move, Split, StaleRoutes};
            let others = self.nemeses.iter().filter(|fault| ![Leader, Move, Split, StaleRoutes].contains(fault));
            ensure!(others.count() == 1, "run bad-disk once, and only with leader, move, split and stale-routes");
            ensure!(self.nodes >= 3, "bad-disk needs 3 or more nodes");
            ensure!(self.at_once.is_none(), "bad-disk lasts for the whole run; omit --at-once");
        }
        if let Some(protocol) = self.protocol() {
            // These use other keyspaces, TLS, nodes without the port, or clocks that shorten TTLs.
            use Fault::{Adopt, Certificates, Damage, LeaseClock, LeaseClockBeyond, Planner, Probe, Replace};
            for fault in [Adopt, Planner, Probe, Certificates, Damage, Replace, LeaseClock, LeaseClockBeyond] {
                ensure!(!self.nemeses.contains(&fault), "run {} without --{protocol}", fault.name());
            }
        }
        if self.adopts() {
            // Probes and the planner's ballast use keys outside the prefix.
            use Fault::{Adopt, Planner, Probe};
            let conflicting = self.nemeses.iter().filter(|fault| [Adopt, Planner, Probe].contains(fault));
            ensure!(conflicting.count() == 1, "run adopt once, and without planner and probe");
            ensure!(self.clients >= 4, "adopt needs 4 or more clients");
            ensure!(self.at_once.is_none(), "adopt lasts for the whole run; omit --at-once");
        }
        Ok(())
    }

    fn kinds(&self) -> Result<Vec<Kind>> {
        let native = [Kind::NATIVE, &[Kind::Sparse]].concat();
        let (valid, with) = match self.protocol() {
            Some("etcd") => (Kind::ETCD, "with --etcd"),
            Some("redis") => (Kind::REDIS, "with --redis"),
            Some("s3") => (Kind::S3, "with --s3"),
            Some(_) => (Kind::AWS, "with --aws"),
            None => (&native[..], "without --etcd, --redis, --aws or --s3"),
        };
        let known = valid.iter().map(|kind| kind.name()).collect::<Vec<_>>().join(", ");
        let kinds = self.workloads.iter().map(|name| {
            let kind = Kind::by_name(name).filter(|kind| valid.contains(kind));
            kind.ok_or_else(|| anyhow!("unknown workload {name}; valid workloads {with}: {known}"))
        });
        kinds.collect()
    }
}

/// The problem of a run that a signal ended early.
pub(crate) const INTERRUPTED: &str = "interrupted";
/// Problem prefix: a move is stuck.
pub const STUCK: &str = "a move did not end within";
/// Problem prefix: a key is unavailable before any fault.
pub const UNSERVED: &str = "the cluster does not serve";
/// Problem prefix: the final reads failed.
pub const UNREAD: &str = "final reads failed for";

/// Observations outside the history, saved as `facts.json`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Facts {
    /// The kind of network used.
    pub network: String,
    /// Problems found during the run and recovery.
    pub problems: Vec<String>,
    /// Milliseconds from healing until all nodes were ready.
    pub ready_after_ms: Option<u64>,
    /// Milliseconds from healing until no jobs or locks remained.
    pub quiescent_after_ms: Option<u64>,
    /// The operator actions that moves needed after healing.
    #[serde(default)]
    pub interventions: Interventions,
    /// Counts of replica comparisons under load.
    #[serde(default)]
    pub comparisons: Comparisons,
    /// When the nemeses stopped, in nanoseconds since the run began.
    pub healed_at: u64,
    /// Counts of log lines at WARN or above, by normalized text.
    pub warnings: BTreeMap<String, u64>,
    /// Each node's log length in bytes after recovery. Times would not work, because a skewed clock may already have
    /// logged later ones.
    #[serde(default)]
    pub log_bytes_at_recovery: Vec<u64>,
    /// Each node's log length after the final checks, before shutdown.
    #[serde(default)]
    pub log_bytes_at_end: Vec<u64>,
    /// The warnings and errors logged between those two offsets.
    #[serde(default)]
    pub warnings_after_recovery: BTreeMap<String, u64>,
    /// Exits that the harness did not cause with a kill.
    #[serde(default)]
    pub exits: Vec<Exit>,
    /// The number of route map versions observed.
    pub maps_seen: u64,
    /// Route map versions that nodes skipped, summed over nodes.
    #[serde(default)]
    pub maps_skipped: u64,
    /// The number of distinct (key, acquired version) pairs observed.
    #[serde(default)]
    pub owners_seen: u64,
    /// The observed route maps by version.
    #[serde(default)]
    pub maps: BTreeMap<u64, Vec<Row>>,
    /// The result of the ownership check; `None` in saved runs that predate it.
    #[serde(default)]
    pub ownership: Option<Ownership>,
    /// What each watcher saw.
    #[serde(default)]
    pub watches: Vec<Watched>,
    /// What the feed's consumers have built.
    #[serde(default)]
    pub mirrored: Mirrored,
}

impl Facts {
    /// Extracts warnings and ownership from the logs in a run's directory.
    pub(crate) fn take_logs(&mut self, dir: &Path, test: &Test, history: &[Event]) {
        self.warnings = count_warnings(dir, (1..=test.nodes).map(|node| (node, 0..u64::MAX)));
        // An interrupted run has no end offsets.
        let ends = self.log_bytes_at_end.iter().copied().chain(std::iter::repeat(u64::MAX));
        let after_recovery = self.log_bytes_at_recovery.iter().zip(ends).map(|(from, to)| *from..to);
        self.warnings_after_recovery = count_warnings(dir, (1..).zip(after_recovery));
        // Skewed clocks cannot order events across nodes.
        let clocks_agree = !test.nemeses.iter().any(|fault| matches!(fault, Fault::Clock | Fault::PauseClocks));
        let logs = ownership::read(dir, test.nodes);
        self.ownership = Some(ownership::check(&logs, &self.maps, history, clocks_agree));
    }
}

/// The paths that a run uses.
#[derive(Debug, Clone)]
pub struct Paths {
    /// The server binary.
    pub drover: PathBuf,
    /// The results directory of all runs.
    pub store: PathBuf,
    /// The directory for temporary node data.
    pub work: PathBuf,
}

/// Runs a test and returns its directory and results.
///
/// # Errors
/// If the test cannot run. Findings are not errors.
pub async fn run(test: &Test, paths: &Paths, stop: &CancellationToken) -> Result<(PathBuf, Results)> {
    test.validate()?;
    let kinds = test.kinds()?;
    let dir = paths.store.join(test.name()).join(stamp(SystemTime::now()));
    std::fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
    std::fs::write(dir.join("test.json"), serde_json::to_string_pretty(test)?)?;
    let net = Net::new(test.nodes, test.net.as_deref())?;
    let mut facts = Facts { network: net.describe(), ..Facts::default() };
    diagnostic(&format!("{}: {} nodes over {}", test.name(), test.nodes, facts.network));
    let work = paths.work.join(format!("drover-jepsen-{}", std::process::id()));
    clean_work(&paths.work);
    let _removed = RemoveDir(work.clone());
    let of_sets =
        if kinds.contains(&Kind::Set) { test.rate.saturating_mul(test.time_s) / kinds.len() as u64 } else { 0 };
    let plan = Plan {
        nodes: test.nodes,
        replicas: if test.checks_liveness() { test.nodes } else { 3 },
        extra_splits: set_splits(of_sets),
        extra_groups: if kinds.contains(&Kind::Sparse) { sparse::keys() } else { Vec::new() },
        spare_groups: if test.bulk { SPARE_GROUPS } else { 0 },
        prefix: test.prefix(),
        binary: paths.drover.clone(),
        settings: settings(test)?,
        environment: environment(test, &work)?,
        own_disks: test.needs_disks(),
        preload: test.needs_preload(),
        tls: test.nemeses.contains(&Fault::Certificates),
        protocol: test.protocol(),
        dir: work,
    };
    let cluster = Arc::new(Cluster::start(plan, net).await?);
    let recorder = Arc::new(Recorder::new());
    let halt = CancellationToken::new();
    let standby =
        test.standby.then(|| standby::run(Arc::clone(&cluster), test.seed, dir.join("standby"), halt.clone()));
    let standby = standby.map(tokio::spawn);
    let driven = drive(test, &kinds, &cluster, &recorder, &mut facts, stop).await;
    halt.cancel();
    if let Some(standby) = standby {
        facts.problems.extend(standby.await?.err().map(|error| format!("{error:#}")));
    }
    // Whatever happened, the logs and the history are kept.
    let finished = cluster.finish(&dir);
    facts.exits = cluster.exits();
    let history = recorder.history();
    facts.take_logs(&dir, test, &history);
    history::save(&dir.join("history.jsonl"), &history)?;
    edn::save(&dir.join("history.edn"), &history)?;
    if let Err(error) = driven {
        facts.problems.push(format!("{error:#}"));
    }
    std::fs::write(dir.join("facts.json"), serde_json::to_string_pretty(&facts)?)?;
    finished?;
    let results = analysis::analyze(test, &facts, &history)?;
    analysis::write(&dir, test, &results, &history)?;
    Ok((dir, results))
}

/// Heals all faults and waits for readiness. Marks the logs, so that earlier faults do not excuse later disk errors.
async fn heal(cluster: &Cluster) -> Result<()> {
    cluster.heal()?;
    cluster.wait_ready(READY_TIMEOUT).await?;
    cluster.nodes().into_iter().try_for_each(|node| cluster.note(node, &HealMarker { fault: None }.line()))
}

/// Counts the warnings and errors in the given byte range of each node's log.
fn count_warnings(dir: &Path, nodes: impl Iterator<Item = (u64, Range<u64>)>) -> BTreeMap<String, u64> {
    let mut warnings = BTreeMap::new();
    for (node, part) in nodes {
        let Ok(log) = std::fs::read(dir.join(format!("n{node}.log"))) else { continue };
        let [from, to] = [part.start, part.end].map(|at| usize::try_from(at).unwrap_or(usize::MAX).min(log.len()));
        let text = String::from_utf8_lossy(log.get(from..to).unwrap_or_default());
        analysis::warnings(&text).into_iter().for_each(|line| *warnings.entry(line).or_default() += 1);
    }
    warnings
}

pub(crate) fn millis(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}

/// Returns a token that the first SIGINT or SIGTERM cancels, allowing cleanup. A second signal exits immediately.
pub fn stop_by_signal() -> Result<CancellationToken> {
    let token = CancellationToken::new();
    let signalled = Arc::new(AtomicBool::new(false));
    for signal in [signal_hook::consts::SIGINT, signal_hook::consts::SIGTERM] {
        signal_hook::flag::register_conditional_shutdown(signal, 1, Arc::clone(&signalled))?;
        signal_hook::flag::register(signal, Arc::clone(&signalled))?;
    }
    let stop = token.clone();
    tokio::spawn(async move {
        while !signalled.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        stop.cancel();
    });
    Ok(token)
}

/// Returns a random seed.
pub fn any_seed() -> u64 {
    rand::rng().random_range(0..1_000_000)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_liveness_fault_needs_a_healthy_majority() {
        let is_valid = |nemeses, nodes| Test { nemeses, nodes, ..Test::default() }.validate().is_ok();
        assert!(is_valid(vec![Fault::StalledDisk], 3));
        assert!(!is_valid(vec![Fault::StalledDisk, Fault::Kill], 3));
        assert_eq!([3, 5, 6].map(|nodes| is_valid(vec![Fault::PartialPartition], nodes)), [false, true, false]);
    }

    #[test]
    fn the_planner_needs_spare_nodes_and_sole_control_of_replicas() {
        let is_valid =
            |other, nodes| Test { nemeses: vec![Fault::Planner, other], nodes, ..Test::default() }.validate().is_ok();
        assert!(is_valid(Fault::Kill, 5) && !is_valid(Fault::Kill, 3) && !is_valid(Fault::Replace, 5));
    }

    #[test]
    fn an_adoption_happens_once_and_needs_clients_on_both_sides() {
        let is_valid =
            |other, clients| Test { nemeses: vec![Fault::Adopt, other], clients, ..Test::default() }.validate().is_ok();
        assert!(is_valid(Fault::Kill, 4) && !is_valid(Fault::Kill, 2) && !is_valid(Fault::Adopt, 4));
    }

    #[test]
    fn warnings_are_counted_from_a_log_offset() {
        let dir = tempfile::tempdir().unwrap();
        let before = "WARN a: early\n";
        let after = "INFO b: well\nWARN a: late\n";
        std::fs::write(dir.path().join("n1.log"), format!("{before}{after}")).unwrap();
        std::fs::write(dir.path().join("n2.log"), before).unwrap();
        let warnings = |from: [u64; 3]| count_warnings(dir.path(), (1..).zip(from.map(|from| from..1_000)));
        assert_eq!(warnings([0, 0, 0]), BTreeMap::from([("WARN a: early".into(), 2), ("WARN a: late".into(), 1)]));
        assert_eq!(warnings([before.len() as u64, 1_000, 0]), BTreeMap::from([("WARN a: late".into(), 1)]));
    }
}
