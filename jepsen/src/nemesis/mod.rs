//! Injects faults while the clients run. Each nemesis loops: wait, inject, hold, heal. Its random choices come from the
//! seed, but the affected nodes also depend on current leadership.
//!
//! Nemeses run concurrently. An attempt to inject a fault returns its outcome (installed, skipped or unclear) and the
//! action that undoes it. The history records each attempt and each undo, so the analysis can tell whether a fault
//! happened. An error makes an attempt unclear, never installed.

mod act;
mod adopt;
mod bad_disk;
mod bulk;
mod certificates;
mod crash;
mod damage;
mod fault;
mod jobs;
mod late;
mod liveness;
mod marker;
mod members;
mod merge;
mod partition;
mod planner;
mod power;
mod preload_faults;
mod probe;
mod replace;
mod routes;
mod target;
mod undo;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub use adopt::{ADOPTED_PREFIX, KEYSPACE, prepare_adoption};
use anyhow::{Result, ensure};
pub(crate) use bad_disk::{Harm, NOT_HEALED};
pub use bulk::{BulkSchedule, SPARE_GROUPS};
use bytes::Bytes;
pub use crash::{phase, points};
use drover_checkers::history::Recorder;
use drover_client::{Client, GroupId};
use drover_guards::CrashPoint;
use drover_testkit::preload::Clock;
pub use fault::Fault;
pub use jobs::{BOTH, LINKED, LONGER_PAUSE, SECOND, UNWATCHED, assist_job};
pub use liveness::LOG_QUEUE_BYTES;
pub use marker::{FaultMarker, HealMarker};
pub use planner::{AUDIT, Work, prepare_planner, start_repairs, stop_planner};
pub use power::Activity;
pub use probe::{Probe, WRONG};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
pub use replace::NOT_REPLACED;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
pub use target::Target;
use tokio::sync::RwLock;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;

/// The outcome of an attempt to inject a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// The fault took effect.
    Installed,
    /// There was nothing to act on.
    Skipped,
    /// The effect is unknown.
    Unclear,
}

/// An attempt to inject a fault, and how to undo it.
#[derive(Debug)]
struct Attempt {
    outcome: Outcome,
    what: Value,
    undo: Undo,
}

impl Attempt {
    fn installed(what: Value, undo: Undo) -> Self {
        Self { outcome: Outcome::Installed, what, undo }
    }

    fn skipped(why: &str) -> Self {
        Self { outcome: Outcome::Skipped, what: json!({"why": why}), undo: Undo::Nothing }
    }

    fn unclear(why: impl Into<String>) -> Self {
        Self { outcome: Outcome::Unclear, what: json!({"why": why.into()}), undo: Undo::Nothing }
    }
}

/// The action that undoes a fault.
#[derive(Debug)]
enum Undo {
    Nothing,
    /// Heal the whole cluster, without holding the fault any longer. Only for faults that run alone.
    Everything,
    Start(Vec<u64>),
    Resume(Vec<u64>),
    /// Resume nodes, with clocks that omit the time since this instant. Each comes with its number of starts.
    Thaw(Vec<(u64, u64)>, std::time::Instant),
    /// Release a node's tasks that are paused at these points.
    LetGo(u64, &'static [CrashPoint]),
    Network,
    Clocks(Clock, Vec<u64>),
    /// Remount the disks and start the nodes.
    Replug(Vec<u64>),
    Free(Vec<u64>),
    /// Remove I/O delays.
    ClearIo(Vec<u64>),
    /// Kill the nodes if necessary, and start them.
    Restart(Vec<u64>),
    /// Remove a replica from an enlarged group.
    Shrink {
        group: GroupId,
        leaving: u64,
    },
    /// Start the node, and check whether the leaders have purged past the end of its log.
    StartBehind {
        node: u64,
        had: Vec<(u64, u64)>,
    },
}

/// The duration and spacing of faults.
#[derive(Debug, Clone, Copy)]
pub struct Pace {
    /// Minimum and maximum duration of a fault.
    pub hold_ms: (u64, u64),
    /// Minimum and maximum time between faults.
    pub rest_ms: (u64, u64),
    /// The number of operations that must succeed between two kills, power failures, partitions or splits.
    pub operations: usize,
}

impl Pace {
    /// A fault activates many groups, which need long rests to become idle again.
    pub const SPARSE: Self = Self { hold_ms: (3_000, 6_000), rest_ms: (5_000, 20_000), operations: 0 };

    /// A power failure of all nodes is followed by elections and expiring locks, which slow work must outlast.
    pub const AIMED_POWER: Self = Self { hold_ms: (200, 1_500), rest_ms: (2_000, 6_000), operations: 100 };

    /// Returns the pace of a run with these faults. The planner needs longer rests: it starts no split or merge while a
    /// node is silent, and each election restarts its timers or statistics. Adoptions and watches must make progress
    /// amid the faults, however slowly the machine recovers from each.
    pub fn of(faults: &[Fault], watch: bool) -> Self {
        let operations = if watch || faults.contains(&Fault::Adopt) { 60 } else { 0 };
        let rest_ms = if faults.contains(&Fault::Planner) { (4_000, 10_000) } else { (1_000, 3_000) };
        Self { hold_ms: (1_500, 4_000), rest_ms, operations }
    }
}

/// Minimum and maximum time between brief faults.
const SHORT_REST_MS: (u64, u64) = (50, 500);

/// A fault injector.
#[derive(Clone)]
pub struct Nemesis {
    /// The cluster under test.
    pub cluster: Arc<Cluster>,
    /// The client for admin requests. Its deadline bounds each call.
    pub client: Client,
    /// The history recorder.
    pub recorder: Arc<Recorder>,
    /// The allowed targets; empty means any.
    pub targets: Vec<Target>,
    /// The allowed crash and pause points; empty means any.
    pub steps: Vec<CrashPoint>,
    /// The probes to run; empty means the quick ones.
    pub probes: Vec<Probe>,
    /// What power failures interrupt; empty means that they come at random times.
    pub power_during: Vec<Activity>,
    /// Round-robin counter over the named targets, probes or liveness scenarios.
    pub turns: Arc<AtomicUsize>,
    /// The faults of the run.
    pub faults: Vec<Fault>,
    /// Whether the planner is also made to gather routes and join groups.
    pub gather: bool,
    /// Set if moves are linked splits, and kills and partitions must interrupt those and the ingestions.
    pub bulk: Option<Arc<BulkSchedule>>,
    /// The duration and spacing of faults.
    pub pace: Pace,
    /// Returns keys in current use, as split points.
    pub hot: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    /// The route-key prefixes of the workloads' keys: an empty one, or one for each side of an adoption.
    pub prefixes: Vec<Bytes>,
    /// Route keys that replace the named ones, where the keys of rows cannot be predicted.
    pub sampled: Vec<Bytes>,
    /// Round-robin counter over the prefixes.
    pub prefix_turns: Arc<AtomicUsize>,
    /// The crash points armed so far, and whether each was reached.
    pub tried: Arc<Mutex<BTreeMap<CrashPoint, bool>>>,
    /// Locking this for writing pauses the workloads.
    pub traffic: Arc<RwLock<()>>,
}

impl Nemesis {
    /// Injects and heals a fault until `stop`. `number` distinguishes nemeses of the same kind.
    pub async fn run(self, fault: Fault, number: usize, seed: u64, stop: CancellationToken) {
        let mut rng = StdRng::seed_from_u64(seed.wrapping_mul(31).wrapping_add(number as u64 * 1_000_003));
        if fault == Fault::Planner {
            return self.provoke_planner(number, &mut rng, &stop).await;
        }
        if fault == Fault::Adopt {
            return self.adopt(number, &stop).await;
        }
        let owner = format!("{}-{number}", fault.name());
        let rest_ms = if fault.is_brief() { SHORT_REST_MS } else { self.pace.rest_ms };
        while self.rest(rest_ms, &mut rng, &stop).await {
            let turn = match (&self.bulk, fault) {
                (Some(schedule), Fault::Kill | Fault::Partition) => Some(schedule.before_fault(&mut rng).await),
                _ => None,
            };
            if stop.is_cancelled() {
                break;
            }
            self.record("start", fault, number, json!({"asked": true}));
            let attempt = match fault {
                Fault::Move if let Some(schedule) = &self.bulk => self.linked_split(schedule, &mut rng, &stop).await,
                Fault::Move | Fault::Abandon | Fault::JobPause => self.moves(fault, &mut rng, &stop).await,
                Fault::Merge => self.merge(&mut rng, &stop).await,
                Fault::CrashTxn | Fault::CrashMove => self.crash(fault, &mut rng, &stop).await,
                Fault::StaleRoutes => self.keep_routes_stale(&mut rng, &stop).await,
                Fault::LateRequest | Fault::LateTxn => self.stall_at_steps(fault, &mut rng, &stop).await,
                Fault::LateMove => self.drive_late(&mut rng, &stop).await,
                Fault::Probe => self.run_probe(&mut rng, &stop).await,
                _ if fault.checks_liveness() => self.sample_liveness(fault, &owner, &mut rng).await,
                _ => self.act(fault, &owner, &mut rng).await,
            };
            let attempt = attempt.unwrap_or_else(|error| Attempt::unclear(format!("{error:#}")));
            self.record("start", fault, number, json!({"outcome": attempt.outcome, "what": attempt.what}));
            // Sometimes restart immediately, as a service supervisor would.
            let is_watched = fault == Fault::Kill && rng.random_ratio(1, 4);
            if !matches!(attempt.undo, Undo::Nothing | Undo::Everything) && !is_watched {
                self.rest(self.pace.hold_ms, &mut rng, &stop).await;
            }
            let healed = match self.undo(fault, &owner, attempt.undo).await {
                Ok(what) => what,
                Err(error) => json!({"why": format!("{error:#}")}),
            };
            self.record("stop", fault, number, healed);
            drop(turn);
            if matches!(fault, Fault::Kill | Fault::Power | Fault::Partition | Fault::Split)
                && attempt.outcome == Outcome::Installed
            {
                let wanted = self.recorder.acknowledged() + self.pace.operations;
                while self.recorder.acknowledged() < wanted && self.rest(SHORT_REST_MS, &mut rng, &stop).await {}
            }
        }
    }

    /// Returns the route keys of some workload keys. Calls alternate between the sides of an adoption.
    fn route_keys(&self, keys: &[impl AsRef<[u8]>]) -> Vec<Bytes> {
        if !self.sampled.is_empty() {
            return self.sampled.clone();
        }
        let prefix = &self.prefixes[self.prefix_turns.fetch_add(1, Ordering::Relaxed) % self.prefixes.len()];
        keys.iter().map(|key| [prefix, key.as_ref()].concat().into()).collect()
    }

    /// Whether this is the only nemesis. If so, a missing response can count as a violation.
    fn is_alone(&self) -> bool {
        self.faults.len() == 1
    }

    /// Filters `steps` by `--step`.
    fn allowed(&self, mut steps: Vec<CrashPoint>) -> Result<Vec<CrashPoint>> {
        steps.retain(|step| self.steps.is_empty() || self.steps.contains(step));
        ensure!(!steps.is_empty(), "no --step applies to this fault");
        Ok(steps)
    }

    fn record(&self, what: &str, fault: Fault, number: usize, mut value: Value) {
        if let Some(fields) = value.as_object_mut() {
            fields.insert("number".to_owned(), number.into());
        }
        self.recorder.nemesis(&format!("{what}-{}", fault.name()), value);
    }

    /// Sleeps for a random time. Returns false if `stop` fired.
    async fn rest(&self, (least, most): (u64, u64), rng: &mut StdRng, stop: &CancellationToken) -> bool {
        let pause = Duration::from_millis(rng.random_range(least..=most.max(least)));
        stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_some()
    }
}
