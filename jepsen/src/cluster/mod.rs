//! The nodes of a run: configuration, processes, signals.

mod config;
mod ending;
mod place;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::OpenOptions;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use drover_client::{Client, GroupId, IdempotencyKeys, RetryPolicy};
use drover_guards::{CRASH_FILE, CrashPoint, HOLD};
use drover_testkit::cluster::{copy_with_version, http_get, spawn};
use rustix::process::{Pid, Signal, kill_process};
use toml::Value;

use crate::disk::Disks;
use crate::net::Net;
use crate::preload::{BELOW, RIGHT, STEER, Steer};

pub use ending::Ending;

/// Where the key space is cut at the start; the data groups take turns. A cut goes through the accounts of the bank and
/// two through the set.
pub const CUTS: [&str; 5] = ["bank/4", "h", "o", "set/j", "set/r"];
/// How the keys of most workloads begin: in three ranges, of three groups.
pub const RANGES: [&str; 3] = ["c", "k", "p"];
/// Data groups at the start, besides the default group.
pub const DATA_GROUPS: u64 = 3;
/// What a replica says whose store had no space.
const FREE_AND_RESTART: &str = "free space and restart";
/// Longest time for a start or a recovery.
pub const PATIENCE: Duration = Duration::from_secs(90);

/// What a cluster is made of.
#[derive(Debug, Clone)]
pub struct Plan {
    /// How many nodes.
    pub nodes: u64,
    /// Where the key space is cut at the start, behind [`CUTS`].
    pub more_cuts: Vec<String>,
    /// The server.
    pub binary: PathBuf,
    /// Where data and logs go.
    pub dir: PathBuf,
    /// Settings of every node, as `section.name`.
    pub settings: BTreeMap<String, Value>,
    /// Variables of every node's process.
    pub environment: Vec<(String, String)>,
    /// Whether each node gets a disk of its own, which can break.
    pub own_disks: bool,
    /// Whether a library lies in front of the nodes' C library that disturbs their files and clocks.
    pub preload: bool,
}

/// What a node is doing, as far as the harness made it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum State {
    /// There is a process.
    Running,
    /// It was stopped with SIGSTOP.
    Paused,
    /// There is none.
    #[default]
    Down,
}

#[derive(Debug, Default)]
struct Process {
    state: State,
    child: Option<Child>,
    /// Whether nobody may start it now.
    is_held: bool,
    /// How often it was started.
    starts: u64,
    /// How much all before it had said, in bytes.
    since: u64,
    /// Points at which it is to end or to wait.
    armed: Vec<String>,
    /// Points at which whoever comes there waits, and how many want that.
    held_at: BTreeMap<CrashPoint, usize>,
}

/// The nodes. Dropping them kills every process.
#[derive(Debug)]
pub struct Cluster {
    plan: Plan,
    processes: Vec<Mutex<Process>>,
    /// The number that each node goes by in the cluster: its own, until another one takes its place.
    ids: Mutex<Vec<u64>>,
    /// Whether the members of groups change: a node has lost its disk and is not replaced yet, or replicas come and go.
    are_members_reserved: AtomicBool,
    /// Processes that ended by themselves.
    endings: Mutex<Vec<Ending>>,
    /// The disks, if the nodes have some of their own.
    pub disks: Option<Disks>,
    /// What steers the library in front of each node's C library, if there is one.
    steers: Vec<Steer>,
    /// The network, which goes last.
    pub net: Net,
}

impl Cluster {
    /// Writes the configuration and starts every node; returns when all are ready.
    ///
    /// # Errors
    /// If one does not become ready.
    pub async fn start(plan: Plan, net: Net) -> Result<Cluster> {
        std::fs::create_dir_all(&plan.dir).with_context(|| plan.dir.display().to_string())?;
        let processes = (0..plan.nodes).map(|_| Mutex::new(Process::default())).collect();
        let disks = plan.own_disks.then(|| Disks::new(&plan.dir, plan.nodes)).transpose();
        let disks = disks.context("disks of their own for the nodes")?;
        let ids = Mutex::new((1..=plan.nodes).collect());
        let steers = (1..=plan.nodes).filter(|_| plan.preload).map(|node| Steer::create(&steer_path(&plan, node)));
        let steers = steers.collect::<Result<_>>()?;
        let (are_members_reserved, endings) = (AtomicBool::new(false), Mutex::default());
        let cluster = Cluster { plan, processes, ids, are_members_reserved, endings, disks, steers, net };
        let id: [u8; 16] = rand::random();
        let id: String = id.iter().map(|byte| format!("{byte:02x}")).collect();
        for node in cluster.nodes() {
            std::fs::write(cluster.config_path(node), cluster.config(&id, node).to_string())?;
        }
        for node in cluster.nodes() {
            cluster.start_node(node)?;
        }
        cluster.wait_ready(PATIENCE).await?;
        Ok(cluster)
    }

    /// Another cluster, of one node whose build says that it is of this version. It stores within this one's folder.
    ///
    /// # Errors
    /// If its node does not become ready.
    pub async fn another(&self, version: &'static str) -> Result<Cluster> {
        let plan = self.plan_within(version, 1)?;
        let (binary, folder) = (plan.binary.clone(), plan.dir.clone());
        let binary = tokio::task::spawn_blocking(move || copy_with_version(&binary, version, &folder)).await??;
        Cluster::start(Plan { binary, ..plan }, Net::new(1, Some("loopback"))?).await
    }

    /// The same of three nodes of this build, which may come to harm.
    ///
    /// # Errors
    /// If one does not become ready.
    pub async fn beside(&self, name: &str) -> Result<Cluster> {
        Cluster::start(self.plan_within(name, 3)?, Net::new(3, Some("loopback"))?).await
    }

    /// The plan of a cluster in an empty folder within this one's.
    fn plan_within(&self, name: &str, nodes: u64) -> Result<Plan> {
        let dir = self.plan.dir.join(name);
        if dir.exists() {
            std::fs::remove_dir_all(&dir)?;
        }
        std::fs::create_dir_all(&dir)?;
        Ok(Plan { nodes, dir, own_disks: false, preload: false, ..self.plan.clone() })
    }

    /// The numbers of the nodes.
    pub fn nodes(&self) -> Vec<u64> {
        (1..=self.plan.nodes).collect()
    }

    /// The nodes that hold a replica of a group at the start.
    pub fn replicas(&self, group: u64) -> Vec<u64> {
        config::replicas(self.plan.nodes, group)
    }

    /// The default group and the data groups.
    pub fn groups() -> Vec<GroupId> {
        (1..=1 + DATA_GROUPS).map(GroupId).collect()
    }

    /// Where the clients find a node.
    pub fn endpoint(&self, node: u64) -> String {
        self.net.addresses(node).advertise
    }

    /// Where the clients find the nodes.
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes().into_iter().map(|node| self.endpoint(node)).collect()
    }

    /// A client of all nodes, or one that sends everything to one of them.
    ///
    /// # Errors
    /// If nobody answers.
    pub async fn client(&self, only: Option<u64>, deadline: Duration) -> Result<Client> {
        let builder = Client::builder().deadline(deadline);
        let builder = match only {
            Some(node) => builder.endpoints([self.endpoint(node)]).only_these_endpoints(),
            None => builder.endpoints(self.endpoints()),
        };
        builder.connect().await.map_err(|error| anyhow!("no client: {error}"))
    }

    /// A client of one node that names nothing by itself and sends nothing twice.
    ///
    /// # Errors
    /// If nobody answers.
    pub async fn plain_client(&self, node: u64, deadline: Duration) -> Result<Client> {
        let builder = Client::builder().endpoints([self.endpoint(node)]).only_these_endpoints().deadline(deadline);
        let builder = builder.idempotency_keys(IdempotencyKeys::Off).retry(RetryPolicy::never());
        builder.connect().await.map_err(|error| anyhow!("no client: {error}"))
    }

    fn config_path(&self, node: u64) -> PathBuf {
        self.plan.dir.join(format!("n{node}.toml"))
    }

    /// Where a node stores.
    pub fn data_dir(&self, node: u64) -> PathBuf {
        self.plan.dir.join(format!("n{node}")).join("data")
    }

    /// What a node says.
    pub fn log_path(&self, node: u64) -> PathBuf {
        self.plan.dir.join(format!("n{node}.log"))
    }

    /// The end of what a node says.
    pub fn last_words(&self, node: u64) -> String {
        let log = self.said_since(node, 0);
        let lines: Vec<&str> = log.lines().rev().take(10).collect();
        lines.into_iter().rev().collect::<Vec<_>>().join("\n")
    }

    /// What disturbs the files and clocks of a node.
    ///
    /// # Errors
    /// If nothing lies in front of its C library.
    pub fn steer(&self, node: u64) -> Result<&Steer> {
        let at = usize::try_from(node - 1).expect("nodes are few");
        self.steers.get(at).context("no library lies in front of the nodes' C library")
    }

    fn process(&self, node: u64) -> std::sync::MutexGuard<'_, Process> {
        let at = usize::try_from(node - 1).expect("nodes are few");
        self.processes[at].lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// What a node is doing. One that ended by itself is down.
    pub fn state(&self, node: u64) -> State {
        let mut process = self.process(node);
        if let Some(Ok(Some(status))) = process.child.as_mut().map(Child::try_wait) {
            (process.state, process.child) = (State::Down, None);
            self.has_ended(node, process.since, status);
        }
        process.state
    }

    /// How often a node was started.
    pub fn starts(&self, node: u64) -> u64 {
        self.process(node).starts
    }

    /// Starts a node that is down; does nothing if it is not, or if somebody holds it. Returns before it is ready.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn start_node(&self, node: u64) -> Result<()> {
        self.start_node_with(node, &[])
    }

    /// As [`Cluster::start_node`], with more arguments than its configuration.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn start_node_with(&self, node: u64, arguments: &[&str]) -> Result<()> {
        if self.state(node) != State::Down || self.process(node).is_held {
            return Ok(());
        }
        if let Some(folder) = self.data_dir(node).parent() {
            std::fs::create_dir_all(folder)?;
        }
        let path = self.log_path(node);
        let log = OpenOptions::new().create(true).append(true).open(&path);
        let log = log.with_context(|| path.display().to_string())?;
        let copy = log.try_clone()?;
        let mut command = self.net.command(node, &self.plan.binary)?;
        command.arg("server").arg("--config").arg(self.config_path(node)).args(arguments);
        if self.process(node).starts == 0 {
            command.arg("--found");
        }
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("DROVER_")) {
            command.env_remove(name);
        }
        command.envs(self.plan.environment.iter().cloned()).env(CRASH_FILE, self.points_path(node));
        if self.plan.preload {
            // As the kernel calls it.
            let below = self.data_dir(node).parent().map(std::fs::canonicalize).transpose()?.unwrap_or_default();
            command.env(STEER, steer_path(&self.plan, node)).env(BELOW, below.join("data"));
        }
        command.stdin(Stdio::null()).stdout(log).stderr(copy);
        let since = self.has_said(node);
        let mut process = self.process(node);
        let child = spawn(command).with_context(|| format!("starting node {node}"))?;
        self.net.runs_as(node, Some(child.id()));
        (process.state, process.child) = (State::Running, Some(child));
        (process.starts, process.since) = (process.starts + 1, since);
        Ok(())
    }

    /// Kills a node with SIGKILL; does nothing if it is down.
    ///
    /// # Errors
    /// If it cannot be killed.
    pub fn kill(&self, node: u64) -> Result<()> {
        let mut process = self.process(node);
        if let Some(mut child) = process.child.take() {
            process.state = State::Down;
            self.net.runs_as(node, None);
            if let Ok(Some(status)) = child.try_wait() {
                self.has_ended(node, process.since, status);
                return Ok(());
            }
            child.kill().with_context(|| format!("killing node {node}"))?;
            child.wait().with_context(|| format!("waiting for node {node}"))?;
        }
        Ok(())
    }

    /// Stops a running node with SIGSTOP; whether there was one.
    ///
    /// # Errors
    /// If the signal cannot be sent.
    pub fn pause(&self, node: u64) -> Result<bool> {
        self.signal(node, State::Running, State::Paused, Signal::STOP)
    }

    /// Lets a stopped node go on; whether it was.
    ///
    /// # Errors
    /// If the signal cannot be sent.
    pub fn resume(&self, node: u64) -> Result<bool> {
        self.signal(node, State::Paused, State::Running, Signal::CONT)
    }

    fn signal(&self, node: u64, from: State, to: State, signal: Signal) -> Result<bool> {
        let mut process = self.process(node);
        let Process { state, child: Some(child), .. } = &mut *process else { return Ok(false) };
        if *state != from {
            return Ok(false);
        }
        kill_process(Pid::from_child(child), signal).with_context(|| format!("a signal to node {node}"))?;
        *state = to;
        Ok(true)
    }

    /// Mends the network, lets every node go on, starts those that are down.
    ///
    /// # Errors
    /// If that cannot be done.
    pub fn heal(&self) -> Result<()> {
        self.net.change(crate::net::Faults::heal_all)?;
        for node in self.nodes() {
            self.resume(node)?;
            self.process(node).held_at.clear();
            self.let_go(node, &[])?;
            if let Some(steer) = self.steers.get(usize::try_from(node - 1).expect("nodes are few")) {
                steer.calm()?;
                steer.run_clock(RIGHT, Duration::ZERO)?;
                steer.set_day(0, RIGHT)?;
            }
            if let Some(disks) = &self.disks {
                disks.free(node)?;
            }
            self.start_node(node)?;
        }
        Ok(())
    }

    /// Waits until every node says that it is ready. One that says it has to be restarted, as there was no space, is.
    ///
    /// # Errors
    /// If one ends, or is not in time.
    pub async fn wait_ready(&self, bound: Duration) -> Result<()> {
        let (until, mut restarted) = (Instant::now() + bound, BTreeSet::new());
        for node in self.nodes() {
            let admin = self.net.addresses(node).admin;
            loop {
                let seen = match http_get(&admin, "/readyz").await {
                    Ok(answer) if answer.status == 200 => break,
                    Ok(answer) => format!("{} {}", answer.status, answer.body),
                    Err(error) => error.to_string(),
                };
                ensure!(self.state(node) != State::Down, "node {node} has ended by itself: {}", self.last_words(node));
                if Instant::now() > until {
                    bail!("node {node} is not ready within {} s: {seen}", bound.as_secs());
                }
                self.restart_full(&mut restarted).await?;
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        Ok(())
    }

    /// Restarts the nodes that ask for it as there was no space, each once.
    ///
    /// # Errors
    /// If one cannot be killed or started.
    pub async fn restart_full(&self, restarted: &mut BTreeSet<u64>) -> Result<()> {
        for node in self.nodes().into_iter().filter(|node| self.state(*node) == State::Running) {
            let answer = http_get(&self.net.addresses(node).admin, "/readyz").await;
            if answer.is_ok_and(|answer| answer.body.contains(FREE_AND_RESTART)) && restarted.insert(node) {
                self.kill(node)?;
                self.start_node(node)?;
            }
        }
        Ok(())
    }

    /// What a node says of itself.
    ///
    /// # Errors
    /// If it does not answer.
    pub async fn metrics(&self, node: u64) -> Result<String> {
        let answer = http_get(&self.net.addresses(node).admin, "/metrics").await;
        Ok(answer.with_context(|| format!("the metrics of node {node}"))?.body)
    }

    /// Who leads a group, as the nodes believe.
    pub async fn leader(&self, client: &Client, group: GroupId) -> Option<u64> {
        let groups = client.groups().await.ok()?;
        let leader = groups.iter().find(|info| info.group_id == group.0)?.leader;
        let at = self.ids().into_iter().position(|id| id == leader)?;
        Some(at as u64 + 1)
    }

    /// Lets a node end itself at points, or wait there, from now on; each line as the server reads it.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn arm(&self, node: u64, lines: &[String]) -> Result<()> {
        let mut process = self.process(node);
        process.armed = lines.to_vec();
        self.write_points(node, &process)
    }

    /// Lets whoever comes to these points on a node wait there, until [`Cluster::let_go`] was called as often.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn hold_at(&self, node: u64, points: &[CrashPoint]) -> Result<()> {
        let mut process = self.process(node);
        points.iter().for_each(|point| *process.held_at.entry(*point).or_default() += 1);
        self.write_points(node, &process)
    }

    /// Lets those go on who wait at these points on a node, unless somebody else wants them to wait.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn let_go(&self, node: u64, points: &[CrashPoint]) -> Result<()> {
        let mut process = self.process(node);
        for point in points {
            if let Some(many) = process.held_at.get_mut(point) {
                *many = many.saturating_sub(1);
            }
        }
        process.held_at.retain(|_, many| *many > 0);
        self.write_points(node, &process)
    }

    fn write_points(&self, node: u64, process: &Process) -> Result<()> {
        let path = self.points_path(node);
        // As a whole: half a name would be none.
        let whole = path.with_extension("points-new");
        let held = process.held_at.keys().map(|point| format!("{HOLD}{point}\n"));
        let text: String = process.armed.iter().map(|line| format!("{line}\n")).chain(held).collect();
        std::fs::write(&whole, text)
            .and_then(|()| std::fs::rename(&whole, &path))
            .with_context(|| path.display().to_string())
    }

    fn points_path(&self, node: u64) -> PathBuf {
        self.plan.dir.join(format!("n{node}.points"))
    }

    /// How much a node has said, in bytes.
    pub fn has_said(&self, node: u64) -> u64 {
        std::fs::metadata(self.log_path(node)).map_or(0, |data| data.len())
    }

    /// What a node has said behind so many bytes.
    pub fn said_since(&self, node: u64, from: u64) -> String {
        let mut bytes = Vec::new();
        // A log that cannot be read says nothing, which whoever waits for something finds out.
        if let Ok(mut log) = std::fs::File::open(self.log_path(node)) {
            let _ = log.seek(SeekFrom::Start(from)).and_then(|_| log.read_to_end(&mut bytes));
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Adds a line to what a node says.
    ///
    /// # Errors
    /// If its log cannot be written.
    pub fn note(&self, node: u64, line: &str) -> Result<()> {
        let path = self.log_path(node);
        // The node may have been killed in the middle of a line.
        let line = format!("\n{line}\n");
        let written = OpenOptions::new().append(true).open(&path).and_then(|mut log| log.write_all(line.as_bytes()));
        written.with_context(|| path.display().to_string())
    }

    /// Kills every process and copies the logs and configurations to a folder.
    ///
    /// # Errors
    /// If a file cannot be copied.
    pub fn finish(&self, store: &Path) -> Result<()> {
        for node in self.nodes() {
            self.kill(node)?;
        }
        for node in self.nodes() {
            for path in [self.log_path(node), self.config_path(node)] {
                let name = path.file_name().context("a file has a name")?;
                std::fs::copy(&path, store.join(name)).with_context(|| path.display().to_string())?;
            }
        }
        Ok(())
    }
}

fn steer_path(plan: &Plan, node: u64) -> PathBuf {
    plan.dir.join(format!("n{node}.steer"))
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in self.nodes() {
            let _ = self.kill(node);
        }
    }
}
