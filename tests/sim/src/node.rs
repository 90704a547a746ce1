//! A simulated machine that runs a full Drover node and outlives its process.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use drover_config::{Config, Sources};
use drover_coordinator::GroupDirectory;
use drover_datadir::DataDir;
use drover_raftlog::{Delay, MemoryDisk, NodeLog};
use drover_server::lifecycle::{Shutdown, ShutdownTrigger};
use drover_server::node::{Environment, Stopped, run_in};
use drover_types::{GroupId, NodeId, PhysicalMs, WallClock};
use parking_lot::Mutex;
use rand::RngExt;

use crate::machine::now;
use crate::queue::Queue;
use crate::scenario::Scenario;

/// The gRPC port of every node.
pub const PORT: u16 = 7400;
/// Number of nodes in [`Scenario::Random`].
pub const NODES: u64 = 4;
/// Replicas per group in [`Scenario::Random`], except while one is being replaced.
pub const REPLICAS: usize = 3;
/// Number of groups besides the default group.
pub const DATA_GROUPS: u64 = 2;
/// The size of the Raft log's queue in [`Scenario::Liveness`]. It is small, so that a few writes fill it.
pub const LOG_QUEUE_BYTES: usize = 1 << 20;
/// The boundary between the two initial routes.
const SPLIT_KEY: &str = "m";
/// The routes of the watched range, which alternate between the data groups.
pub const WATCHED_PARTS: usize = 10;
/// How long a stopping node may take to drain in-flight work.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns a node's host name.
pub fn name(node: NodeId) -> String {
    format!("n{}", node.0)
}

/// A machine's wall clock, which may be skewed.
#[derive(Debug, Default)]
pub struct Clock {
    offset_ms: AtomicI64,
}

impl Clock {
    /// Sets the clock's offset from the true time.
    pub fn set_offset(&self, ms: i64) {
        self.offset_ms.store(ms, Ordering::Relaxed);
    }
}

impl WallClock for Clock {
    fn now(&self) -> PhysicalMs {
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let unix_ms = u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX);
        let shown = unix_ms.saturating_add_signed(self.offset_ms.load(Ordering::Relaxed));
        PhysicalMs::new(shown).unwrap_or(PhysicalMs::MAX)
    }
}

/// The state that survives a node's crash, plus handles to the running process.
pub struct Machine {
    /// The node that runs on this machine.
    pub node: NodeId,
    /// The machine's wall clock.
    pub clock: Arc<Clock>,
    /// The Raft log's disk. Other files are in `dir`. A crash loses whatever RocksDB has not flushed.
    disk: Mutex<MemoryDisk>,
    /// Whether the node has lost its log, and has not given up its replicas yet.
    is_log_lost: AtomicBool,
    wants_restart: AtomicBool,
    /// No write to `disk` that starts before this time completes before it.
    stalled_until: Mutex<Duration>,
    scenario: Scenario,
    seed: u64,
    dir: PathBuf,
    replicas: Mutex<Weak<GroupDirectory>>,
    stop: Mutex<Option<ShutdownTrigger>>,
    ended: Mutex<Option<Stopped>>,
}

impl Machine {
    /// Creates a machine that keeps its files under `root`.
    pub fn new(node: NodeId, scenario: &Scenario, seed: u64, root: &std::path::Path) -> Arc<Self> {
        let dir = root.join(name(node));
        Arc::new(Self {
            node,
            clock: Arc::default(),
            disk: Mutex::default(),
            is_log_lost: AtomicBool::new(false),
            wants_restart: AtomicBool::new(false),
            stalled_until: Mutex::default(),
            scenario: scenario.clone(),
            seed,
            dir,
            replicas: Mutex::default(),
            stop: Mutex::default(),
            ended: Mutex::default(),
        })
    }

    /// Stalls the Raft log's disk until the given time.
    pub fn stall_disk(&self, until: Duration) {
        *self.stalled_until.lock() = until;
    }

    /// Empties the log's volume while the node is down. The log still opens, so the node's peers must expose the loss.
    pub fn lose_log(&self) {
        *self.disk.lock() = MemoryDisk::default();
        std::fs::remove_file(self.dir.join("data/raftlog/STAMPS")).expect("nodes exchange stamps before any fault");
        self.is_log_lost.store(true, Ordering::Relaxed);
    }

    /// Whether the node has yet to notice that it has lost its log.
    pub fn is_log_lost(&self) -> bool {
        self.is_log_lost.load(Ordering::Relaxed)
    }

    /// Takes the node's request to be restarted, for which the real binary executes itself again.
    pub fn take_restart(&self) -> bool {
        self.wants_restart.swap(false, Ordering::Relaxed)
    }

    /// Returns the disk to open. A node that rejoins has set the log's files aside, which leaves it empty.
    fn log_disk(&self) -> MemoryDisk {
        if self.dir.join("data/REVERTED").exists() {
            *self.disk.lock() = MemoryDisk::default();
            self.is_log_lost.store(false, Ordering::Relaxed);
        }
        self.disk.lock().clone()
    }

    /// Requests a graceful shutdown, like SIGTERM.
    pub fn request_stop(&self) {
        if let Some(stop) = &*self.stop.lock() {
            stop.request();
        }
    }

    /// Takes the result of a completed graceful shutdown. The caller must then kill the host's remaining tasks.
    pub fn take_stopped(&self) -> Option<Stopped> {
        self.ended.lock().take()
    }

    /// Returns the node's replicas if its process is running.
    pub fn replicas(&self) -> Option<Arc<GroupDirectory>> {
        self.replicas.lock().upgrade()
    }

    /// Returns a group's leader as known to this node.
    pub fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.replicas()?.running(group)?.known_leader()
    }

    /// Runs the node's process. Returns only if the node fails; after a graceful shutdown it waits to be killed.
    ///
    /// # Errors
    /// Returns the node's fatal error.
    pub async fn run(self: Arc<Self>, queue: Option<Arc<Queue>>) -> Result<()> {
        let config = self.config()?;
        let data = DataDir::open(&config.node.data_dir, config.cluster.id, config.node.id, true)?;
        let machine = Arc::clone(&self);
        let paced = Arc::clone(&self);
        let pace = move || disk_delay(paced.stalled_until.lock().saturating_sub(now()));
        let shown = Arc::clone(&self);
        let environment = Environment {
            wall: Arc::clone(&self.clock) as Arc<dyn WallClock>,
            clock_lead: Arc::new(|| Duration::ZERO),
            open_log: Box::new(move |_, options| NodeLog::in_memory(&machine.log_disk(), options, Box::new(pace))),
            stores_in_step: true,
            observe: Box::new(move |view| {
                *shown.replicas.lock() = Arc::downgrade(&view.directory);
                if let Some(queue) = queue {
                    // Like a port, the queue waits for the cluster version.
                    tokio::spawn(view.gate.clone().then(queue.serve(name(view.node), Arc::clone(&view.front))));
                }
            }),
        };
        let shutdown = Shutdown::new(DRAIN_TIMEOUT);
        *self.stop.lock() = Some(shutdown.trigger());
        match run_in(config, data, shutdown, environment).await {
            Err(error) if error.wants_restart() && self.is_log_lost() => {
                self.wants_restart.store(true, Ordering::Relaxed)
            }
            stopped => *self.ended.lock() = Some(stopped.with_context(|| format!("node {} failed", self.node))?),
        }
        std::future::pending().await
    }

    fn config(&self) -> Result<Config> {
        let nodes: String = (1..=self.scenario.nodes())
            .map(|id| format!("[[bootstrap.nodes]]\nid = {id}\ngrpc = \"n{id}:{PORT}\"\nadmin = \"n{id}:7401\"\n"))
            .collect();
        let group = |id: u64| {
            let replicas: Vec<u64> = match self.scenario {
                // Each group omits a different node, so one node coordinates requests without a local catalog replica.
                Scenario::Random => (1..=NODES).filter(|node| node % NODES != id - 1).collect(),
                Scenario::Liveness(_) => (1..=self.scenario.nodes()).collect(),
            };
            format!("[[bootstrap.groups]]\nid = {id}\nreplicas = {replicas:?}\n")
        };
        let groups: String = (1..=1 + DATA_GROUPS).map(group).collect();
        // Verification doubles the CPU time of a run. Five is coprime to the periods of the other seeded choices.
        let scrub = if self.seed.is_multiple_of(5) { "scrub_interval_ms = 10000\n" } else { "scrub_interval_ms = 0\n" };
        let (limits, storage, disk) = match self.scenario {
            // Random stalls are short. Nodes should still withdraw during most of them.
            Scenario::Random => (String::new(), scrub.to_owned(), "stall_timeout_ms = 2000\n"),
            Scenario::Liveness(_) => (
                format!("batch_bytes = {LOG_QUEUE_BYTES}\nvalue_bytes = {}\n", LOG_QUEUE_BYTES / 2),
                format!("raftlog_queue_bytes = {LOG_QUEUE_BYTES}\n"),
                "",
            ),
        };
        let part = |part: usize| {
            let end = if part + 1 < WATCHED_PARTS { format!("end = '~{}'\n", part + 1) } else { String::new() };
            format!("[[bootstrap.routes]]\nstart = '~{part}'\n{end}group = {}\n", 2 + part % 2)
        };
        let watched = match self.scenario.watches(self.seed) {
            true => format!(
                "end = '~0'\n{}[watch]\nindex_bytes = '64KiB'\n",
                String::from_iter((0..WATCHED_PARTS).map(part))
            ),
            false => String::new(),
        };
        let text = format!(
            "[node]\nid = {}\ndata_dir = {:?}\ngrpc_listen = \"0.0.0.0:{PORT}\"\nadmin_listen = \"0.0.0.0:7401\"\n\
             [cluster]\nid = \"6e1f0a5c3b7d4d0f9a2c8e4b71d35f60\"\n\
             {nodes}{groups}\
             [[bootstrap.routes]]\nstart = ''\nend = '{SPLIT_KEY}'\ngroup = 2\n\
             [[bootstrap.routes]]\nstart = '{SPLIT_KEY}'\ngroup = 3\n{watched}\
             [raft]\nlog_retention_entries = 200\nidle_after_ms = 1000\n\
             [limits]\n{limits}default_deadline_ms = \"4s\"\n\
             [txn]\nmax_age_ms = \"4s\"\nlock_ttl_ms = \"2s\"\n\
             [storage]\nflush_interval_ms = \"1s\"\nblock_cache_bytes = \"64MiB\"\nwrite_buffer_bytes = \"32MiB\"\n\
             {storage}background_threads = 1\ngc_retention_ms = \"4s\"\n\
             [disk]\n{disk}reserve_bytes = 0\ncheck_interval_ms = \"10m\"\n",
            self.node.0,
            self.dir.join("data"),
        );
        std::fs::create_dir_all(&self.dir)?;
        let file = self.dir.join("drover.toml");
        std::fs::write(&file, text)?;
        Ok(Config::load(&Sources { file: Some(file), ..Sources::default() })?)
    }
}

/// Draws the disk latency of a log batch: usually short, occasionally long. `stall` is added to it.
fn disk_delay(stall: Duration) -> Delay {
    let mut random = rand::rng();
    let durable_ms = if random.random_bool(0.02) { random.random_range(5..60) } else { random.random_range(0..3) };
    Delay {
        durable: stall + Duration::from_millis(durable_ms),
        reported: Duration::from_millis(random.random_range(0..2)),
    }
}
