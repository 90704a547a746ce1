use std::fs::OpenOptions;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drover_guards::{CRASH_AT, CRASH_FILE, CRASH_MESSAGE, CrashPoint, HOLD, HOLD_MESSAGE};
use drover_types::NodeId;
use rustix::process::{Pid, Signal, kill_process};

use super::{ClusterError, Port, drover_binary, http, logs, spawn};
use crate::net::Proxies;
use crate::preload::{CONTROL_VAR, ControlPage, DIR_VAR};
use crate::wait::wait_until;

/// The state of a node's process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeState {
    /// The process is running.
    Running,
    /// The process is paused by SIGSTOP until SIGCONT.
    Stopped,
    /// There is no process.
    Down,
}

/// One node: its files, its ports, and its process if it has one.
#[derive(Debug)]
pub struct Node {
    id: NodeId,
    grpc: Port,
    /// The proxy port that the node advertises, if any.
    proxy: Option<(Port, Arc<Proxies>)>,
    /// The preload library and its control page, if the node loads it.
    preload: Option<(PathBuf, ControlPage)>,
    admin: Port,
    pub(super) etcd: Option<Port>,
    pub(super) redis: Option<Port>,
    pub(super) aws: Option<Port>,
    pub(super) s3: Option<Port>,
    config_path: PathBuf,
    data_dir: PathBuf,
    log_path: PathBuf,
    /// The binary to run. `None` selects the one built with the tests.
    binary: Mutex<Option<PathBuf>>,
    /// Whether the next start passes `--found`.
    founds: AtomicBool,
    /// The flags that follow `--data`. `None` if the configuration file names the directory.
    flags: Mutex<Option<Vec<String>>>,
    /// The clock offset for the next start, in milliseconds.
    clock_shift: AtomicI64,
    /// The crash point for the next start.
    crash_point: Mutex<Option<String>>,
    /// The file that tells the running process where to crash or pause.
    points_path: PathBuf,
    process: Mutex<Process>,
}

#[derive(Debug)]
struct Process {
    state: NodeState,
    child: Option<Child>,
    starts: u32,
    /// The log length before this start, in bytes.
    log_before: usize,
    /// The log length when points were last armed, in bytes.
    log_before_arming: usize,
}

impl Node {
    pub(super) fn new(id: NodeId, dir: &Path, grpc: Port, admin: Port) -> Self {
        Self {
            id,
            grpc,
            proxy: None,
            preload: None,
            admin,
            etcd: None,
            redis: None,
            aws: None,
            s3: None,
            config_path: dir.join(format!("node-{id}.toml")),
            data_dir: dir.join(format!("node-{id}")),
            log_path: dir.join(format!("node-{id}.log")),
            binary: Mutex::new(None),
            founds: AtomicBool::new(true),
            flags: Mutex::default(),
            clock_shift: AtomicI64::new(0),
            crash_point: Mutex::default(),
            points_path: dir.join(format!("node-{id}.points")),
            process: Mutex::new(Process {
                state: NodeState::Down,
                child: None,
                starts: 0,
                log_before: 0,
                log_before_arming: 0,
            }),
        }
    }

    /// The node id.
    pub fn id(&self) -> NodeId {
        self.id
    }

    /// Advertises the proxy at `port` as the node's address.
    pub(super) fn set_proxy(&mut self, port: Port, links: Arc<Proxies>) {
        self.proxy = Some((port, links));
    }

    /// Makes later starts load the preload library.
    pub(super) fn set_preload(&mut self, library: &Path) -> Result<(), ClusterError> {
        let control = ControlPage::create(&self.control_path()).map_err(ClusterError::Preload)?;
        self.preload = Some((library.to_owned(), control));
        Ok(())
    }

    fn control_path(&self) -> PathBuf {
        self.data_dir.with_extension("control")
    }

    /// Controls the node's disk and clock faults. They apply to the running process and survive restarts. See
    /// [`ControlPage::hang_syncs`] and [`ControlPage::set_day`].
    ///
    /// # Panics
    /// If the cluster was built without [`ClusterBuilder::with_preload`](super::ClusterBuilder::with_preload).
    pub fn faults(&self) -> &ControlPage {
        &self.preload.as_ref().expect("the cluster was built with the preload library").1
    }

    /// The advertised gRPC address, as `host:port`.
    pub fn grpc_address(&self) -> String {
        self.proxy.as_ref().map_or(&self.grpc, |(port, _)| port).address()
    }

    /// The gRPC address that the process listens on.
    pub(super) fn grpc_listen(&self) -> String {
        self.grpc.address()
    }

    /// The admin address, as `host:port`.
    pub fn admin_address(&self) -> String {
        self.admin.address()
    }

    /// The address of the etcd port, as `host:port`.
    ///
    /// # Panics
    /// If the node has none; see [`ClusterBuilder::etcd`](super::ClusterBuilder::etcd).
    pub fn etcd_address(&self) -> String {
        self.etcd.as_ref().expect("the node was built with an etcd port").address()
    }

    /// Whether the node has an etcd port.
    pub fn serves_etcd(&self) -> bool {
        self.etcd.is_some()
    }

    /// The address of the Redis port, as `host:port`.
    ///
    /// # Panics
    /// If the node has none; see [`ClusterBuilder::redis`](super::ClusterBuilder::redis).
    pub fn redis_address(&self) -> String {
        self.redis.as_ref().expect("the node was built with a Redis port").address()
    }

    /// Whether the node has a Redis port.
    pub fn serves_redis(&self) -> bool {
        self.redis.is_some()
    }

    /// The address of the AWS port, as `host:port`.
    ///
    /// # Panics
    /// If the node has none; see [`ClusterBuilder::aws`](super::ClusterBuilder::aws).
    pub fn aws_address(&self) -> String {
        self.aws.as_ref().expect("the node was built with an AWS port").address()
    }

    /// Whether the node has an AWS port.
    pub fn serves_aws(&self) -> bool {
        self.aws.is_some()
    }

    /// The address of the S3 port, as `host:port`.
    ///
    /// # Panics
    /// If the node has none; see [`ClusterBuilder::s3`](super::ClusterBuilder::s3).
    pub fn s3_address(&self) -> String {
        self.s3.as_ref().expect("the node was built with an S3 port").address()
    }

    /// Whether the node has an S3 port.
    pub fn serves_s3(&self) -> bool {
        self.s3.is_some()
    }

    /// The path of the configuration file.
    pub fn config_path(&self) -> &Path {
        &self.config_path
    }

    /// The path of the data directory.
    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    /// The file that collects standard output and standard error across all starts.
    pub fn log_path(&self) -> &Path {
        &self.log_path
    }

    /// The process state. A process that exited by itself counts as down.
    pub fn state(&self) -> NodeState {
        let mut process = self.lock();
        let exited = process.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(Some(_))));
        if exited {
            process.state = NodeState::Down;
        }
        process.state
    }

    /// How many times the node has been started.
    pub fn starts(&self) -> u32 {
        self.lock().starts
    }

    /// Sets the binary for later starts. `None` selects the one built with the tests.
    pub fn set_binary(&self, path: Option<PathBuf>) {
        *self.binary.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = path;
    }

    /// Sets whether later starts pass `--found`.
    pub fn set_found(&self, founds: bool) {
        self.founds.store(founds, Ordering::Relaxed);
    }

    /// Makes later starts pass the configuration file, `--data` and these flags.
    pub fn set_flags(&self, flags: &[&str]) {
        *self.flags() = None;
        self.add_flags(flags);
    }

    /// Like [`Node::set_flags`], but keeps the current flags.
    pub fn add_flags(&self, flags: &[&str]) {
        self.flags().get_or_insert_default().extend(flags.iter().map(|&flag| flag.to_owned()));
    }

    fn flags(&self) -> std::sync::MutexGuard<'_, Option<Vec<String>>> {
        self.flags.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// Sets the clock offset for later starts, in milliseconds.
    pub fn shift_clock(&self, ms: i64) {
        self.clock_shift.store(ms, Ordering::Relaxed);
    }

    /// Sets or clears the point at which the process aborts, for later starts. `point` uses the syntax of
    /// `drover_guards::CRASH_AT`.
    pub fn crash_at(&self, point: Option<&str>) {
        *self.crash_point.lock().unwrap_or_else(std::sync::PoisonError::into_inner) = point.map(str::to_owned);
    }

    /// Makes the process abort at `crash`, and pauses every task that reaches `hold`. Takes effect immediately and
    /// replaces the previous points.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn arm(&self, crash: Option<CrashPoint>, hold: Option<CrashPoint>) -> Result<(), ClusterError> {
        let failed = || ClusterError::io(format!("writing {}", self.points_path.display()));
        let log = self.log().len();
        self.lock().log_before_arming = log;
        let hold = hold.map(|point| format!("{HOLD}{point}\n"));
        let text: String = crash.map(|point| format!("{point}\n")).into_iter().chain(hold).collect();
        // Replace the file atomically, so that the node never reads a partial name.
        let temporary = self.points_path.with_extension("points-new");
        std::fs::write(&temporary, text).map_err(failed())?;
        std::fs::rename(&temporary, &self.points_path).map_err(failed())
    }

    /// Starts the process. Returns before it is ready.
    ///
    /// # Errors
    /// If a process already exists or cannot be started.
    pub fn start(&self) -> Result<(), ClusterError> {
        self.expect_state(NodeState::Down)?;
        let log = OpenOptions::new().create(true).append(true).open(&self.log_path);
        let log = log.map_err(ClusterError::io(format!("opening {}", self.log_path.display())))?;
        let log_before = self.log().len();
        let copy = log.try_clone().map_err(ClusterError::io("sharing the log file"))?;
        let chosen = self.binary.lock().unwrap_or_else(std::sync::PoisonError::into_inner).clone();
        let mut command = Command::new(chosen.map_or_else(drover_binary, Ok)?);
        command.arg("server").arg("--config").arg(&self.config_path);
        if let Some(flags) = &*self.flags() {
            command.arg("--data").arg(&self.data_dir).args(flags);
        }
        if self.founds.load(Ordering::Relaxed) {
            command.arg("--found");
        }
        match self.clock_shift.load(Ordering::Relaxed) {
            0 => {}
            ms => drop(command.arg(format!("--shift-clock-ms={ms}"))),
        }
        // Keep the nodes from inheriting settings from the test's environment.
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("DROVER_")) {
            command.env_remove(name);
        }
        command.envs(std::env::var_os(drover_guards::VARIABLE).map(|off| (drover_guards::VARIABLE, off)));
        if let Some(point) = &*self.crash_point.lock().unwrap_or_else(std::sync::PoisonError::into_inner) {
            command.env(CRASH_AT, point);
        }
        command.env(CRASH_FILE, &self.points_path);
        if let Some((library, _)) = &self.preload {
            command.env("LD_PRELOAD", library).env(CONTROL_VAR, self.control_path()).env(DIR_VAR, &self.data_dir);
        }
        command.stdin(Stdio::null()).stdout(log).stderr(copy);
        let child = spawn::spawn(command).map_err(ClusterError::io(format!("starting node {}", self.id)))?;
        if let Some((_, links)) = &self.proxy {
            links.runs_as(self.id.0, Some(child.id()));
        }
        let mut process = self.lock();
        let starts = process.starts + 1;
        *process = Process {
            state: NodeState::Running,
            child: Some(child),
            starts,
            log_before,
            log_before_arming: log_before,
        };
        Ok(())
    }

    /// Kills the process with SIGKILL, stopped or not.
    ///
    /// # Errors
    /// If there is no process.
    pub fn kill(&self) -> Result<(), ClusterError> {
        let mut process = self.lock();
        let state = process.state;
        let child = process.child.as_mut().ok_or(ClusterError::State { node: self.id, state })?;
        child.kill().map_err(ClusterError::io(format!("killing node {}", self.id)))?;
        child.wait().map_err(ClusterError::io(format!("waiting for node {}", self.id)))?;
        process.child = None;
        process.state = NodeState::Down;
        Ok(())
    }

    /// Pauses the process with SIGSTOP. Its connections stay open but it does not respond.
    ///
    /// # Errors
    /// If the process is not running.
    pub fn stop(&self) -> Result<(), ClusterError> {
        self.expect_state(NodeState::Running)?;
        self.signal(Signal::STOP)?;
        self.lock().state = NodeState::Stopped;
        Ok(())
    }

    /// Resumes a stopped process.
    ///
    /// # Errors
    /// If it is not stopped.
    pub fn resume(&self) -> Result<(), ClusterError> {
        self.expect_state(NodeState::Stopped)?;
        self.signal(Signal::CONT)?;
        self.lock().state = NodeState::Running;
        Ok(())
    }

    /// Sends SIGTERM, and waits until the process has drained and exited.
    ///
    /// # Errors
    /// If `timeout` expires.
    pub async fn terminate(&self, timeout: Duration) -> Result<ExitStatus, ClusterError> {
        self.expect_state(NodeState::Running)?;
        self.signal(Signal::TERM)?;
        self.wait_exit(timeout).await
    }

    /// Waits until the process exits.
    ///
    /// # Errors
    /// If `timeout` expires.
    pub async fn wait_exit(&self, timeout: Duration) -> Result<ExitStatus, ClusterError> {
        let what = format!("node {} to exit", self.id);
        let status = wait_until(&what, timeout, async || self.exit_status().ok_or("still running")).await?;
        self.lock().child = None;
        Ok(status)
    }

    /// Waits until the process aborts at exactly this crash point.
    ///
    /// # Errors
    /// If `timeout` expires.
    ///
    /// # Panics
    /// If the process exits in any other way.
    pub async fn wait_crash(&self, point: CrashPoint, timeout: Duration) -> Result<(), ClusterError> {
        use std::os::unix::process::ExitStatusExt;
        let status = self.wait_exit(timeout).await?;
        let log = self.log();
        let points = log[self.lock().log_before..].lines().filter_map(|line| line.strip_prefix(CRASH_MESSAGE));
        let reported: Vec<&str> = points.collect();
        assert_eq!(reported, [point.to_string()], "node {} exited with {status}", self.id);
        assert_eq!(status.signal(), Some(Signal::ABORT.as_raw()), "node {} exited with {status}", self.id);
        Ok(())
    }

    /// Waits until `tasks` tasks have paused at `point` since points were last armed.
    ///
    /// # Errors
    /// If `timeout` expires.
    pub async fn wait_held(&self, point: CrashPoint, tasks: usize, timeout: Duration) -> Result<(), ClusterError> {
        let what = format!("{tasks} tasks on node {} to pause at {point}", self.id);
        let message = format!("{HOLD_MESSAGE}{point}");
        let since = self.lock().log_before_arming;
        let held = || match self.log()[since..].lines().filter(|line| *line == message).count() {
            count if count >= tasks => Ok(()),
            count => Err(format!("{count} paused")),
        };
        Ok(wait_until(&what, timeout, async || held()).await?)
    }

    /// Kills the process if there is one, and starts it again. Returns before it is ready.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn restart(&self) -> Result<(), ClusterError> {
        if self.lock().child.is_some() {
            self.kill()?;
        }
        self.start()
    }

    /// Starts the process, and waits until it is ready.
    ///
    /// # Errors
    /// If a process already exists, or the new one is not ready within [`TIMEOUT`](super::TIMEOUT).
    pub async fn start_and_wait(&self) -> Result<(), ClusterError> {
        self.start()?;
        self.wait_ready(super::TIMEOUT).await
    }

    /// Waits until the node is ready.
    ///
    /// # Errors
    /// If the process exits or `timeout` expires.
    pub async fn wait_ready(&self, timeout: Duration) -> Result<(), ClusterError> {
        let what = format!("node {} to be ready", self.id);
        let ready = wait_until(&what, timeout, async || {
            if let Some(status) = self.exit_status() {
                return Ok(Err(status));
            }
            match http::get(&self.admin_address(), "/readyz").await {
                Ok(response) if response.status == 200 => Ok(Ok(())),
                Ok(response) => Err(format!("{} {}", response.status, response.body)),
                Err(error) => Err(error.to_string()),
            }
        })
        .await?;
        ready.map_err(|status| ClusterError::Exited { node: self.id, status, log: logs::tail(&self.log_path) })
    }

    /// Waits until the most recent process has logged `part`. It may have exited.
    ///
    /// # Errors
    /// If `timeout` expires.
    pub async fn wait_log(&self, part: &str, timeout: Duration) -> Result<(), ClusterError> {
        let what = format!("{part:?} in the log of node {}", self.id);
        let since = self.lock().log_before;
        let logged = async || self.log()[since..].contains(part).then_some(()).ok_or("not yet");
        Ok(wait_until(&what, timeout, logged).await?)
    }

    /// The log so far.
    pub fn log(&self) -> String {
        std::fs::read(&self.log_path).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
    }

    fn exit_status(&self) -> Option<ExitStatus> {
        let mut process = self.lock();
        let status = process.child.as_mut().and_then(|child| child.try_wait().ok().flatten());
        if status.is_some() {
            process.state = NodeState::Down;
        }
        status
    }

    /// The most memory that the running process has had resident.
    pub fn peak_resident_bytes(&self) -> Option<u64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.lock().child.as_ref()?.id())).ok()?;
        let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?.split_whitespace().next()?;
        Some(kib.parse::<u64>().ok()? << 10)
    }

    fn signal(&self, signal: Signal) -> Result<(), ClusterError> {
        let process = self.lock();
        let child = process.child.as_ref().ok_or(ClusterError::State { node: self.id, state: process.state })?;
        let failed = |e: rustix::io::Errno| ClusterError::Io {
            what: format!("sending {signal:?} to node {}", self.id),
            source: e.into(),
        };
        kill_process(Pid::from_child(child), signal).map_err(failed)
    }

    fn expect_state(&self, state: NodeState) -> Result<(), ClusterError> {
        let found = self.state();
        if found == state { Ok(()) } else { Err(ClusterError::State { node: self.id, state: found }) }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Process> {
        self.process.lock().expect("nothing panics while it holds the lock")
    }
}
