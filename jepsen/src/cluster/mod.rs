//! The nodes of a run: configuration, processes, signals.
//!
//! Each node is a `drover server` process with its own data directory and log, at an address from [`crate::net`]. The
//! initial splits spread the workloads' keys over the data groups. An exit that no kill caused is recorded for the
//! analysis, and dropping the [`Cluster`] kills every process.

mod config;
mod exit;
mod replace;

use std::collections::BTreeMap;
use std::fs::OpenOptions;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use drover_client::{Client, ClientBuilder, GroupId, IdempotencyKeys, RetryPolicy};
use drover_guards::{CRASH_FILE, CrashPoint, HOLD};
use drover_testkit::cluster::{Certs, http_get, http_get_with, spawn};
use drover_testkit::preload::{CONTROL_VAR, ControlPage, DIR_VAR, NORMAL_RATE};
pub use exit::Exit;
use rustix::process::{Pid, Signal, kill_process};
use toml::Value;

use crate::disk::Disks;
use crate::net::Net;

/// The initial split keys. Routes go to the data groups round-robin. One split divides the bank and two divide the set.
pub const SPLITS: [&str; 5] = ["bank/4", "h", "o", "set/j", "set/r"];
/// The key prefixes of most workloads. Each starts in a different group.
pub const RANGES: [&str; 3] = ["c", "k", "p"];
/// The number of data groups, excluding the default group.
pub const DATA_GROUPS: u64 = 3;
/// Timeout for startup and recovery.
pub const READY_TIMEOUT: Duration = Duration::from_secs(90);

/// The parameters of a cluster.
#[derive(Debug, Clone)]
pub struct Plan {
    /// The number of nodes.
    pub nodes: u64,
    /// The number of replicas per group, if there are enough nodes.
    pub replicas: u64,
    /// Additional initial split keys, which sort after [`SPLITS`].
    pub extra_splits: Vec<String>,
    /// The first key of each group beyond [`DATA_GROUPS`]. They sort after all split keys.
    pub extra_groups: Vec<String>,
    /// The number of further groups, which start without a route.
    pub spare_groups: u64,
    /// Precedes every initial split key.
    pub prefix: &'static str,
    /// The server binary.
    pub binary: PathBuf,
    /// The directory for data and logs.
    pub dir: PathBuf,
    /// Settings of every node, as `section.name`.
    pub settings: BTreeMap<String, Value>,
    /// Environment variables of every node.
    pub environment: Vec<(String, String)>,
    /// Whether each node gets its own disk image for disk faults.
    pub own_disks: bool,
    /// Whether nodes load the preload library, which injects file and clock faults.
    pub preload: bool,
    /// Whether nodes require TLS. Clients then connect as `root`.
    pub tls: bool,
    /// The protocol whose port the nodes open: `etcd`, `redis`, `aws` or `s3`.
    pub protocol: Option<&'static str>,
}

/// The state of a node's process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum State {
    /// The process is running.
    Running,
    /// The process was stopped with SIGSTOP.
    Paused,
    /// The node has no process.
    #[default]
    Down,
}

#[derive(Debug, Default)]
struct Process {
    state: State,
    child: Option<Child>,
    /// Whether a nemesis has reserved the node, which blocks restarts.
    is_held: bool,
    /// The number of starts.
    starts: u64,
    /// The log offset at which this process's output starts, in bytes.
    since: u64,
    /// The armed lines of the crash point file.
    armed: Vec<String>,
    /// The points at which tasks pause, with reference counts.
    held_at: BTreeMap<CrashPoint, usize>,
}

/// A running cluster. Dropping it kills every process.
#[derive(Debug)]
pub struct Cluster {
    plan: Plan,
    processes: Vec<Mutex<Process>>,
    /// The cluster ID of each node. It equals the node number until the node is replaced.
    ids: Mutex<Vec<u64>>,
    /// Whether a node replacement or membership change is in progress.
    are_members_reserved: AtomicBool,
    /// Exits that the harness did not cause with a kill.
    exits: Mutex<Vec<Exit>>,
    /// The certificates that nodes and clients share, if any.
    pub certs: Option<Certs>,
    /// The per-node disks, if any.
    pub disks: Option<Disks>,
    /// The control page of each node's preload library, if loaded.
    controls: Vec<ControlPage>,
    /// The network. It is declared last so that it is dropped last.
    pub net: Net,
}

impl Cluster {
    /// Writes the configuration and starts every node; returns when all are ready.
    ///
    /// # Errors
    /// If a node does not become ready.
    pub async fn start(mut plan: Plan, net: Net) -> Result<Cluster> {
        std::fs::create_dir_all(&plan.dir).with_context(|| plan.dir.display().to_string())?;
        let processes = (0..plan.nodes).map(|_| Mutex::new(Process::default())).collect();
        let disks = plan.own_disks.then(|| Disks::new(&plan.dir, plan.nodes)).transpose();
        let disks = disks.context("creating the node disks")?;
        let ids = Mutex::new((1..=plan.nodes).collect());
        let controls =
            (1..=plan.nodes).filter(|_| plan.preload).map(|node| ControlPage::create(&control_path(&plan, node)));
        let controls = controls.collect::<Result<_>>()?;
        let are_members_reserved = AtomicBool::new(false);
        let exits = Mutex::default();
        let certs = plan.tls.then(|| config::add_certificates(&mut plan, &net));
        if certs.is_none() && !net.addresses(1).listen.starts_with("127.") {
            plan.settings.insert("tls.insecure".to_owned(), true.into());
        }
        let cluster = Cluster { plan, certs, processes, ids, are_members_reserved, exits, disks, controls, net };
        let id: [u8; 16] = rand::random();
        let id: String = id.iter().map(|byte| format!("{byte:02x}")).collect();
        for node in cluster.nodes() {
            std::fs::write(cluster.config_path(node), cluster.config(&id, node).to_string())?;
        }
        for node in cluster.nodes() {
            cluster.start_node(node)?;
        }
        cluster.wait_ready(READY_TIMEOUT).await?;
        Ok(cluster)
    }

    /// Starts a disposable three-node cluster of this build in a subdirectory.
    ///
    /// # Errors
    /// If a node does not become ready.
    pub async fn beside(&self, name: &str) -> Result<Cluster> {
        Cluster::start(self.plan_within(name, 3)?, Net::new(3, Some("loopback"))?).await
    }

    /// Creates an empty subdirectory and returns the plan for a cluster in it.
    fn plan_within(&self, name: &str, nodes: u64) -> Result<Plan> {
        let dir = self.plan.dir.join(name);
        if dir.exists() {
            std::fs::remove_dir_all(&dir)?;
        }
        std::fs::create_dir_all(&dir)?;
        Ok(Plan { nodes, dir, own_disks: false, preload: false, ..self.plan.clone() })
    }

    /// Returns the node numbers, starting at 1.
    pub fn nodes(&self) -> Vec<u64> {
        (1..=self.plan.nodes).collect()
    }

    /// The nodes that hold a replica of a group at the start.
    pub fn replicas(&self, group: u64) -> Vec<u64> {
        config::replicas(self.plan.nodes, self.plan.replicas, group)
    }

    /// The default group and the data groups.
    pub fn groups() -> Vec<GroupId> {
        (1..=1 + DATA_GROUPS).map(GroupId).collect()
    }

    /// Returns a node's client endpoint.
    pub fn endpoint(&self, node: u64) -> String {
        self.net.addresses(node).advertise
    }

    /// Returns the client endpoints of all nodes.
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes().into_iter().map(|node| self.endpoint(node)).collect()
    }

    /// Connects a client to all nodes, or pins it to the node `only`.
    ///
    /// # Errors
    /// If no node responds.
    pub async fn client(&self, only: Option<u64>, deadline: Duration) -> Result<Client> {
        let builder = self.builder().deadline(deadline);
        let builder = match only {
            Some(node) => builder.endpoints([self.endpoint(node)]).only_these_endpoints(),
            None => builder.endpoints(self.endpoints()),
        };
        builder.connect().await.map_err(|error| anyhow!("cannot connect: {error}"))
    }

    /// Connects a client to one node, without automatic idempotency keys or retries.
    ///
    /// # Errors
    /// If the node does not respond.
    pub async fn plain_client(&self, node: u64, deadline: Duration) -> Result<Client> {
        let builder = self.builder().endpoints([self.endpoint(node)]).only_these_endpoints().deadline(deadline);
        let builder = builder.idempotency_keys(IdempotencyKeys::Off).retry(RetryPolicy::never());
        builder.connect().await.map_err(|error| anyhow!("cannot connect: {error}"))
    }

    fn builder(&self) -> ClientBuilder {
        self.certs.as_ref().map(|certs| certs.builder(Some("root"))).unwrap_or_default()
    }

    fn config_path(&self, node: u64) -> PathBuf {
        self.plan.dir.join(format!("n{node}.toml"))
    }

    /// Returns the directory of the data and the logs.
    pub fn dir(&self) -> &Path {
        &self.plan.dir
    }

    /// Returns the server binary.
    pub fn binary(&self) -> &Path {
        &self.plan.binary
    }

    /// Returns a node's data directory.
    pub fn data_dir(&self, node: u64) -> PathBuf {
        self.plan.dir.join(format!("n{node}")).join("data")
    }

    /// Returns the path of a node's log.
    pub fn log_path(&self, node: u64) -> PathBuf {
        self.plan.dir.join(format!("n{node}.log"))
    }

    /// Returns the last ten lines of a node's log.
    pub fn log_tail(&self, node: u64) -> String {
        let log = self.log_since(node, 0);
        let lines: Vec<&str> = log.lines().rev().take(10).collect();
        lines.into_iter().rev().collect::<Vec<_>>().join("\n")
    }

    /// Returns the control page for a node's file and clock faults.
    ///
    /// # Errors
    /// If the preload library is not loaded.
    pub fn control(&self, node: u64) -> Result<&ControlPage> {
        let at = usize::try_from(node - 1).expect("node numbers are small");
        self.controls.get(at).context("the preload library is not loaded")
    }

    fn process(&self, node: u64) -> std::sync::MutexGuard<'_, Process> {
        let at = usize::try_from(node - 1).expect("node numbers are small");
        self.processes[at].lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Returns a node's state, and records the exit if its process has exited.
    pub fn state(&self, node: u64) -> State {
        let mut process = self.process(node);
        if let Some(Ok(Some(status))) = process.child.as_mut().map(Child::try_wait) {
            process.state = State::Down;
            process.child = None;
            self.record_exit(node, process.since, status);
        }
        process.state
    }

    /// Returns how many times a node was started.
    pub fn starts(&self, node: u64) -> u64 {
        self.process(node).starts
    }

    /// Starts a node if it is down and not reserved. Does not wait for readiness.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn start_node(&self, node: u64) -> Result<()> {
        self.start_node_with(node, &[])
    }

    /// Like [`Cluster::start_node`], with extra command-line arguments.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn start_node_with(&self, node: u64, arguments: &[&str]) -> Result<()> {
        if self.state(node) != State::Down || self.process(node).is_held {
            return Ok(());
        }
        if let Some(directory) = self.data_dir(node).parent() {
            std::fs::create_dir_all(directory)?;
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
            // The library compares against the kernel's canonical paths.
            let below = self.data_dir(node).parent().map(std::fs::canonicalize).transpose()?.unwrap_or_default();
            command.env(CONTROL_VAR, control_path(&self.plan, node)).env(DIR_VAR, below.join("data"));
        }
        command.stdin(Stdio::null()).stdout(log).stderr(copy);
        let since = self.log_len(node);
        let mut process = self.process(node);
        let child = spawn(command).with_context(|| format!("starting node {node}"))?;
        self.net.runs_as(node, Some(child.id()));
        process.state = State::Running;
        process.child = Some(child);
        process.starts += 1;
        process.since = since;
        Ok(())
    }

    /// Kills a node with SIGKILL; does nothing if it is down.
    ///
    /// # Errors
    /// If the process cannot be killed.
    pub fn kill(&self, node: u64) -> Result<()> {
        let mut process = self.process(node);
        if let Some(mut child) = process.child.take() {
            process.state = State::Down;
            self.net.runs_as(node, None);
            if let Ok(Some(status)) = child.try_wait() {
                self.record_exit(node, process.since, status);
                return Ok(());
            }
            child.kill().with_context(|| format!("killing node {node}"))?;
            child.wait().with_context(|| format!("waiting for node {node}"))?;
        }
        Ok(())
    }

    /// Stops a node with SIGSTOP. Returns whether it was running.
    ///
    /// # Errors
    /// If the signal cannot be sent.
    pub fn pause(&self, node: u64) -> Result<bool> {
        self.signal(node, State::Running, State::Paused, Signal::STOP)
    }

    /// Resumes a node with SIGCONT. Returns whether it was paused.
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
        kill_process(Pid::from_child(child), signal).with_context(|| format!("signalling node {node}"))?;
        *state = to;
        Ok(true)
    }

    /// Heals the network, disks and clocks, resumes paused nodes, and starts those that are down.
    ///
    /// # Errors
    /// If any of these steps fails.
    pub fn heal(&self) -> Result<()> {
        self.net.change(crate::net::Faults::heal_all)?;
        for node in self.nodes() {
            self.resume(node)?;
            self.process(node).held_at.clear();
            self.resume_at(node, &[])?;
            if let Some(control) = self.controls.get(usize::try_from(node - 1).expect("node numbers are small")) {
                control.clear_io_faults()?;
                control.release_syncs()?;
                control.run_clock(NORMAL_RATE, Duration::ZERO)?;
                control.set_day(0, NORMAL_RATE)?;
            }
            if let Some(disks) = &self.disks {
                disks.free(node)?;
            }
            self.start_node(node)?;
        }
        Ok(())
    }

    /// Waits until every node is ready.
    ///
    /// # Errors
    /// If a node exits or is not ready within `bound`.
    pub async fn wait_ready(&self, bound: Duration) -> Result<()> {
        let until = Instant::now() + bound;
        for node in self.nodes() {
            let admin = self.net.addresses(node).admin;
            loop {
                let seen = match http_get(&admin, "/readyz").await {
                    Ok(answer) if answer.status == 200 => break,
                    Ok(answer) => format!("{} {}", answer.status, answer.body),
                    Err(error) => error.to_string(),
                };
                ensure!(self.state(node) != State::Down, "node {node} exited: {}", self.log_tail(node));
                if Instant::now() > until {
                    bail!("node {node} is not ready within {} s: {seen}", bound.as_secs());
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        Ok(())
    }

    /// Fetches a node's metrics.
    ///
    /// # Errors
    /// If the node does not respond.
    pub async fn metrics(&self, node: u64) -> Result<String> {
        let dialer = self.certs.as_ref().map(|certs| certs.dialer(Some("root"))).unwrap_or_default();
        let answer = http_get_with(&dialer, &self.net.addresses(node).admin, "/metrics").await;
        Ok(answer.with_context(|| format!("fetching the metrics of node {node}"))?.body)
    }

    /// Returns the node that the cluster reports as the group's leader.
    pub async fn leader(&self, client: &Client, group: GroupId) -> Option<u64> {
        let groups = client.groups().await.ok()?;
        let leader = groups.iter().find(|info| info.group_id == group.0)?.leader;
        let at = self.ids().into_iter().position(|id| id == leader)?;
        Some(at as u64 + 1)
    }

    /// Replaces a node's armed crash points. `lines` use the syntax of the server's crash point file.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn arm(&self, node: u64, lines: &[String]) -> Result<()> {
        let mut process = self.process(node);
        process.armed = lines.to_vec();
        self.write_points(node, &process)
    }

    /// Pauses a node's tasks at these points until a matching call to [`Cluster::resume_at`].
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn hold_at(&self, node: u64, points: &[CrashPoint]) -> Result<()> {
        let mut process = self.process(node);
        points.iter().for_each(|point| *process.held_at.entry(*point).or_default() += 1);
        self.write_points(node, &process)
    }

    /// Releases one hold on each point. Tasks resume when no hold remains.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn resume_at(&self, node: u64, points: &[CrashPoint]) -> Result<()> {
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
        // Replace the file atomically, so that the node never reads a partial name.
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

    /// Returns the length of a node's log in bytes.
    pub fn log_len(&self, node: u64) -> u64 {
        std::fs::metadata(self.log_path(node)).map_or(0, |data| data.len())
    }

    /// Returns a node's log from byte offset `from`.
    pub fn log_since(&self, node: u64, from: u64) -> String {
        let mut bytes = Vec::new();
        // An unreadable log counts as empty. A caller that waits for a line then times out.
        if let Ok(mut log) = std::fs::File::open(self.log_path(node)) {
            let _ = log.seek(SeekFrom::Start(from)).and_then(|_| log.read_to_end(&mut bytes));
        }
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Appends a line to a node's log.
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

    /// Kills every process and copies the logs and configurations to a directory.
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

fn control_path(plan: &Plan, node: u64) -> PathBuf {
    plan.dir.join(format!("n{node}.steer"))
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in self.nodes() {
            let _ = self.kill(node);
        }
    }
}
