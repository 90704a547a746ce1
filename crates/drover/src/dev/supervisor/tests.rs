//! Tests the supervisor with real processes and admin ports. Each test runs this test binary as the supervisor, which
//! runs it again for each node. A node's configuration file names the role it plays.

use std::io::{BufRead, BufReader, Read};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;

use drover_datadir::DirLock;
use drover_front::metrics::Metrics;
use drover_server::admin::{AdminServer, Check, Readiness, ReadinessSlot};
use drover_server::lifecycle::Shutdown;
use drover_testkit::cluster::Port;
use drover_types::NodeId;
use rustix::fs::{FlockOperation, flock};
use rustix::process::{Pid, Signal as UnixSignal, kill_process};

use super::*;
use crate::server_cmd::exit_with_parent;

const DIR: &str = "DEV_TEST_DIR";
const RESTART: &str = "DEV_TEST_RESTART";
const READY_MS: &str = "DEV_TEST_READY_MS";
const NODE_HOME: &str = "DEV_TEST_NODE_HOME";
const NODE_PARENT: &str = "DEV_TEST_NODE_PARENT";

fn specs(dir: &Path) -> Vec<NodeSpec> {
    let ids = (1..).take_while(|id| dir.join(id.to_string()).exists());
    ids.map(|id| {
        let home = dir.join(id.to_string());
        let admin = std::fs::read_to_string(home.join("admin")).unwrap().parse().unwrap();
        NodeSpec {
            id: NodeId(id),
            grpc: "127.0.0.1:1".parse().unwrap(),
            admin,
            ports: Vec::new(),
            config: home.join("role"),
            certs_dir: None,
            log: home.join("log"),
            drain_timeout: Duration::from_secs(60),
            memory_bytes: None,
        }
    })
    .collect()
}

fn launch(spec: &NodeSpec) -> anyhow::Result<Command> {
    let mut command = drover_subprocess::this_test();
    command.env(NODE_HOME, spec.config.parent().unwrap()).env(NODE_PARENT, std::process::id().to_string());
    Ok(command)
}

fn print(nodes: &[NodeProcess], first: bool) -> anyhow::Result<()> {
    let pids: Vec<Option<u32>> = nodes.iter().map(NodeProcess::pid).collect();
    println!("\nannounced {first} {}", serde_json::to_string(&pids)?);
    Ok(())
}

fn run_as_supervisor(dir: &Path) -> ! {
    let options = Options {
        restart: std::env::var_os(RESTART).is_some(),
        ready_timeout: Duration::from_millis(std::env::var(READY_MS).unwrap().parse().unwrap()),
        launch,
    };
    // The kernel ties the nodes to the test's thread, so use a current-thread runtime.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    match runtime.block_on(supervise(specs(dir), &options, &print)) {
        Ok(()) => std::process::exit(0),
        Err(error) => {
            eprintln!("supervisor: {error:#}");
            std::process::exit(1);
        }
    }
}

fn run_as_node(home: PathBuf) -> ! {
    exit_with_parent(std::env::var(NODE_PARENT).unwrap().parse().unwrap()).unwrap();
    let role = std::fs::read_to_string(home.join("role")).unwrap();
    let _lock = DirLock::acquire(&home).unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    runtime.block_on(async {
        let shutdown = Shutdown::new(Duration::ZERO);
        let admin: String = std::fs::read_to_string(home.join("admin")).unwrap();
        let server = AdminServer::bind(admin.parse().unwrap()).await.unwrap();
        let readiness = Arc::new(ReadinessSlot::new());
        match role.as_str() {
            "serves" | "ignores signals" => readiness.set(Ready),
            "fails" => {
                eprintln!("no storage today");
                std::process::exit(3);
            }
            _ => {}
        }
        let mut signals = Interrupts::listen().unwrap();
        let serving = server.serve(readiness, Arc::new(Metrics::new()), shutdown.requested());
        tokio::pin!(serving);
        loop {
            tokio::select! {
                ended = &mut serving => ended.unwrap(),
                () = signals.next() => {}
            }
            if role != "ignores signals" {
                eprintln!("stopped gracefully");
                std::process::exit(0);
            }
        }
    })
}

struct Ready;

impl Readiness for Ready {
    fn checks(&self) -> Vec<Check> {
        vec![Check::new("test", true, "ready")]
    }
}

struct Supervisor {
    dir: tempfile::TempDir,
    process: Child,
    stdout: BufReader<ChildStdout>,
    ports: Vec<Port>,
}

/// Starts a supervisor over nodes with these roles. In the child processes, this call never returns.
fn start(roles: &[&str], restart: bool, ready: Duration) -> Supervisor {
    // A node inherits the supervisor's environment, so check for a node first.
    if let Some(home) = std::env::var_os(NODE_HOME) {
        run_as_node(home.into());
    }
    if let Some(dir) = std::env::var_os(DIR) {
        run_as_supervisor(dir.as_ref());
    }
    let dir = tempfile::tempdir().unwrap();
    let ports: Vec<Port> = roles.iter().map(|_| Port::take().unwrap()).collect();
    for (n, (role, port)) in roles.iter().zip(&ports).enumerate() {
        let home = dir.path().join((n + 1).to_string());
        std::fs::create_dir(&home).unwrap();
        std::fs::write(home.join("role"), role).unwrap();
        std::fs::write(home.join("admin"), port.address()).unwrap();
    }
    let mut command = drover_subprocess::this_test();
    command.env(DIR, dir.path()).env(READY_MS, ready.as_millis().to_string());
    if restart {
        command.env(RESTART, "1");
    }
    let mut process = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let stdout = BufReader::new(process.stdout.take().unwrap());
    Supervisor { dir, process, stdout, ports }
}

impl Supervisor {
    /// The next announcement of the nodes' processes.
    fn announced(&mut self, first: bool) -> Vec<Option<u32>> {
        let prefix = format!("announced {first} ");
        loop {
            let mut line = String::new();
            assert_ne!(self.stdout.read_line(&mut line).unwrap(), 0, "exited without an announcement");
            if let Some(pids) = line.strip_prefix(&prefix) {
                return serde_json::from_str(pids).unwrap();
            }
        }
    }

    fn signal(&self, signal: UnixSignal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }

    /// Waits for the exit with this code, and returns standard error.
    fn end(&mut self, code: i32) -> String {
        let mut stderr = String::new();
        self.process.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
        assert_eq!(self.process.wait().unwrap().code(), Some(code), "{stderr}");
        stderr
    }

    /// Waits until all nodes have exited. Each holds a lock while it runs.
    fn wait_for_nodes_to_be_gone(&self) {
        for n in 1..=self.ports.len() {
            if let Ok(file) = std::fs::File::open(self.dir.path().join(n.to_string()).join("LOCK")) {
                flock(&file, FlockOperation::LockExclusive).unwrap();
            }
        }
    }

    fn node_log(&self, n: usize) -> String {
        std::fs::read_to_string(self.dir.path().join(n.to_string()).join("log")).unwrap()
    }
}

const LONG: Duration = Duration::from_secs(600);

fn kill(pid: Option<u32>) {
    let pid = Pid::from_raw(i32::try_from(pid.unwrap()).unwrap()).unwrap();
    kill_process(pid, UnixSignal::KILL).unwrap();
}

#[test]
fn nodes_are_announced_when_ready_and_stopped_gracefully() {
    // The tests may run under `nohup`.
    crate::cli::signals::set_ignored(UnixSignal::HUP, false).unwrap();
    for signal in [UnixSignal::TERM, UnixSignal::INT, UnixSignal::HUP] {
        let mut supervisor = start(&["serves", "serves"], false, LONG);
        let pids = supervisor.announced(true);
        assert!(pids.len() == 2 && pids.iter().all(Option::is_some), "{pids:?}");
        supervisor.signal(signal);
        supervisor.end(0);
        for n in [1, 2] {
            assert!(supervisor.node_log(n).contains("stopped gracefully"), "{}", supervisor.node_log(n));
        }
    }
}

#[test]
fn a_startup_failure_prints_the_log_and_stops_the_other_nodes() {
    let mut supervisor = start(&["serves", "fails"], false, LONG);
    let stderr = supervisor.end(1);
    assert!(stderr.contains("node 2 exited before it was ready") && stderr.contains("no storage today"), "{stderr}");
    supervisor.wait_for_nodes_to_be_gone();
}

#[test]
fn startup_times_out_if_a_node_is_never_ready() {
    let mut supervisor = start(&["serves", "starts forever"], false, Duration::from_millis(300));
    let stderr = supervisor.end(1);
    assert!(stderr.contains("is not ready after 300ms"), "{stderr}");
    supervisor.wait_for_nodes_to_be_gone();
}

#[test]
fn a_killed_node_is_reported_and_not_restarted() {
    let mut supervisor = start(&["serves", "serves"], false, LONG);
    let before = supervisor.announced(true);
    kill(before[0]);
    assert_eq!(supervisor.announced(false), [None, before[1]]);
    supervisor.signal(UnixSignal::TERM);
    let stderr = supervisor.end(0);
    assert!(stderr.contains("node 1 exited (signal: 9"), "{stderr}");
}

#[test]
fn the_supervisor_exits_when_no_node_is_left() {
    let mut supervisor = start(&["serves"], false, LONG);
    kill(supervisor.announced(true)[0]);
    let stderr = supervisor.end(1);
    assert!(stderr.contains("all nodes have exited"), "{stderr}");
}

#[test]
fn the_restart_option_restarts_a_killed_node() {
    let mut supervisor = start(&["serves", "serves"], true, LONG);
    let before = supervisor.announced(true);
    kill(before[0]);
    assert_eq!(supervisor.announced(false), [None, before[1]]);
    let after = supervisor.announced(false);
    assert!(after[0].is_some() && after[0] != before[0] && after[1] == before[1], "{before:?} {after:?}");
    supervisor.signal(UnixSignal::TERM);
    supervisor.end(0);
}

#[test]
fn nodes_do_not_survive_a_supervisor_that_is_killed() {
    let mut supervisor = start(&["serves", "ignores signals"], false, LONG);
    supervisor.announced(true);
    supervisor.signal(UnixSignal::KILL);
    assert_eq!(supervisor.process.wait().unwrap().signal(), Some(9));
    supervisor.wait_for_nodes_to_be_gone();
}

#[test]
fn a_second_signal_kills_nodes_that_do_not_stop() {
    let mut supervisor = start(&["ignores signals", "serves"], false, LONG);
    supervisor.announced(true);
    supervisor.signal(UnixSignal::TERM);
    // Use a different signal, so that the two are not coalesced.
    supervisor.signal(UnixSignal::INT);
    let stderr = supervisor.end(0);
    assert!(stderr.contains("killing node 1"), "{stderr}");
    supervisor.wait_for_nodes_to_be_gone();
}
