//! Breaks things while the clients work. Each nemesis goes through: wait, break, hold, mend; what it draws comes from the seed,
//! whom it meets depends on who leads what by then.

mod act;
mod crash;
mod damage;
mod fault;
mod jobs;
mod late;
mod members;
mod mend;
mod note;
mod partition;
mod probe;
mod replace;
mod routes;
mod steered;
mod target;

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, ensure};
use drover_client::{Client, GroupId};
use drover_guards::CrashPoint;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

pub use crash::{phase, points};
pub use fault::Fault;
pub use jobs::{BOTH, LONGER_PAUSE, SECOND, UNWATCHED, push_on};
pub use note::{Mended, Note};
pub use probe::{Probe, WRONG};
pub use replace::NOT_REPLACED;
pub use target::Target;

use crate::cluster::Cluster;
use crate::event::Recorder;
use crate::preload::Clock;

/// What became of an attempt to break something.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Outcome {
    /// It is broken.
    Installed,
    /// There was nothing to break.
    Skipped,
    /// Nobody knows.
    Unclear,
}

/// What came of an attempt, and what is to be mended.
#[derive(Debug)]
struct Broken {
    outcome: Outcome,
    what: Value,
    mend: Mend,
}

impl Broken {
    fn installed(what: Value, mend: Mend) -> Self {
        Self { outcome: Outcome::Installed, what, mend }
    }

    fn skipped(why: &str) -> Self {
        Self { outcome: Outcome::Skipped, what: json!({"why": why}), mend: Mend::Nothing }
    }

    fn unclear(why: impl Into<String>) -> Self {
        Self { outcome: Outcome::Unclear, what: json!({"why": why.into()}), mend: Mend::Nothing }
    }
}

/// What has to be done to mend something.
#[derive(Debug)]
enum Mend {
    Nothing,
    Start(Vec<u64>),
    Resume(Vec<u64>),
    /// Let those go on who wait at points on a node.
    LetGo(u64, &'static [CrashPoint]),
    Network,
    Clocks(Clock, Vec<u64>),
    /// Mount the disks again, and start.
    Replug(Vec<u64>),
    Free(Vec<u64>),
    /// Nothing is slow any more.
    Calm(Vec<u64>),
    /// Kill, if that is needed, and start.
    Restart(Vec<u64>),
    /// Take a replica from a group that was given another one.
    Shrink {
        group: GroupId,
        goes: u64,
    },
    /// Start, and look whether the node's log had ended behind what the leaders still have.
    StartBehind {
        node: u64,
        had: Vec<(u64, u64)>,
    },
}

/// How long things are broken, and how long they are not.
#[derive(Debug, Clone, Copy)]
pub struct Pace {
    /// Shortest and longest time that something stays broken.
    pub hold_ms: (u64, u64),
    /// Shortest and longest time between.
    pub rest_ms: (u64, u64),
}

impl Default for Pace {
    fn default() -> Self {
        Self { hold_ms: (1_500, 4_000), rest_ms: (1_000, 3_000) }
    }
}

/// Shortest and longest time between faults that are over in a moment.
const SHORT_REST_MS: (u64, u64) = (50, 500);

/// Everything a nemesis works with.
#[derive(Clone)]
pub struct Nemesis {
    /// The nodes.
    pub cluster: Arc<Cluster>,
    /// Asks for changes of the cluster. Its deadline bounds how long one call may take.
    pub client: Client,
    /// Where everything is taken down.
    pub recorder: Arc<Recorder>,
    /// Whom kills and pauses may meet; empty: anybody.
    pub targets: Vec<Target>,
    /// At which steps nodes crash or stand still; empty: at all.
    pub steps: Vec<CrashPoint>,
    /// What is asked; empty: everything that is quick.
    pub probes: Vec<Probe>,
    /// How often somebody was chosen of those that were named: they take turns.
    pub turns: Arc<AtomicUsize>,
    /// Whether nothing else breaks: then an answer that does not come is a wrong one.
    pub is_alone: bool,
    /// How fast.
    pub pace: Pace,
    /// Keys that the clients use, to divide routes at.
    pub hot: Arc<dyn Fn() -> Vec<String> + Send + Sync>,
    /// Steps at which a node was to end itself so far, and whether one did.
    pub tried: Arc<Mutex<BTreeMap<CrashPoint, bool>>>,
}

impl Nemesis {
    /// Breaks and mends until `stop`. `number` tells nemeses of one kind apart.
    pub async fn run(self, fault: Fault, number: usize, seed: u64, stop: CancellationToken) {
        let mut rng = StdRng::seed_from_u64(seed.wrapping_mul(31).wrapping_add(number as u64 * 1_000_003));
        let owner = format!("{}-{number}", fault.name());
        let rest_ms = if fault.is_over_soon() { SHORT_REST_MS } else { self.pace.rest_ms };
        while self.rest(rest_ms, &mut rng, &stop).await {
            self.record("start", fault, number, json!({"asked": true}));
            let broken = match fault {
                Fault::Move | Fault::Abandon | Fault::JobPause => self.moves(fault, &mut rng, &stop).await,
                Fault::CrashTxn | Fault::CrashMove => self.crash(fault, &mut rng, &stop).await,
                Fault::StaleRoutes => self.keep_routes_stale(&mut rng, &stop).await,
                Fault::LateRequest | Fault::LateTxn => self.stand_still_at_steps(fault, &mut rng, &stop).await,
                Fault::LateMove => self.drive_late(&mut rng, &stop).await,
                Fault::Probe => self.ask(&mut rng, &stop).await,
                _ => self.act(fault, &owner, &mut rng).await,
            };
            let broken = broken.unwrap_or_else(|error| Broken::unclear(format!("{error:#}")));
            self.record("start", fault, number, json!({"outcome": broken.outcome, "what": broken.what}));
            // Some are started again at once, as by who watches over services.
            let is_watched = fault == Fault::Kill && rng.random_ratio(1, 4);
            if !matches!(broken.mend, Mend::Nothing) && !is_watched {
                self.rest(self.pace.hold_ms, &mut rng, &stop).await;
            }
            let mended = match self.mend(fault, &owner, broken.mend).await {
                Ok(what) => what,
                Err(error) => json!({"why": format!("{error:#}")}),
            };
            self.record("stop", fault, number, mended);
        }
    }

    /// Those of these steps that are allowed.
    fn allowed(&self, mut steps: Vec<CrashPoint>) -> Result<Vec<CrashPoint>> {
        steps.retain(|step| self.steps.is_empty() || self.steps.contains(step));
        ensure!(!steps.is_empty(), "none of the steps that are allowed is one of this fault");
        Ok(steps)
    }

    fn record(&self, what: &str, fault: Fault, number: usize, mut value: Value) {
        if let Some(fields) = value.as_object_mut() {
            fields.insert("number".to_owned(), number.into());
        }
        self.recorder.nemesis(&format!("{what}-{}", fault.name()), value);
    }

    /// Whether there is time left.
    async fn rest(&self, (least, most): (u64, u64), rng: &mut StdRng, stop: &CancellationToken) -> bool {
        let pause = Duration::from_millis(rng.random_range(least..=most.max(least)));
        stop.run_until_cancelled(tokio::time::sleep(pause)).await.is_some()
    }
}
