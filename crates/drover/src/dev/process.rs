//! One node of a development cluster as a process.

use std::fs::OpenOptions;
use std::io::{Read, Seek, SeekFrom};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::Context;
use drover_config::{Address, PortSpec};
use drover_types::NodeId;
use rustix::process::{Pid, Signal, kill_process};

/// Bytes at the end of a log that are shown when a node fails.
const TAIL_BYTES: u64 = 2048;

/// A node that can be started.
#[derive(Debug, Clone)]
pub struct NodeSpec {
    pub id: NodeId,
    pub grpc: Address,
    pub admin: Address,
    /// The optional ports that are on, with their listen addresses.
    pub ports: Vec<(&'static PortSpec, Address)>,
    pub config: PathBuf,
    pub certs_dir: Option<PathBuf>,
    pub log: PathBuf,
    pub drain_timeout: Duration,
    /// The node's part of the cluster's memory.
    pub memory_bytes: Option<u64>,
}

/// Builds the command that starts a node.
pub type Launch = fn(&NodeSpec) -> anyhow::Result<Command>;

/// A node's process, running or exited.
#[derive(Debug)]
pub struct NodeProcess {
    pub spec: NodeSpec,
    /// Log offset at which the latest run's output begins.
    log_from: u64,
    child: Option<Child>,
}

impl NodeProcess {
    /// Starts a node. Must be called on the main thread: the process dies with the thread that spawned it.
    pub fn start(spec: NodeSpec, launch: Launch) -> anyhow::Result<Self> {
        let mut node = Self { spec, log_from: 0, child: None };
        node.restart(launch)?;
        Ok(node)
    }

    /// Starts the node again.
    pub fn restart(&mut self, launch: Launch) -> anyhow::Result<()> {
        let log = &self.spec.log;
        let out = OpenOptions::new()
            .create(true)
            .append(true)
            .mode(0o600)
            .open(log)
            .with_context(|| format!("cannot open {}", log.display()))?;
        self.log_from = out.metadata().with_context(|| format!("cannot read {}", log.display()))?.len();
        let err = out.try_clone().with_context(|| format!("cannot open {}", log.display()))?;
        let mut command = launch(&self.spec)?;
        command.stdin(Stdio::null()).stdout(out).stderr(err).process_group(0);
        self.child = Some(command.spawn().with_context(|| format!("cannot start node {}", self.spec.id))?);
        Ok(())
    }

    /// The process id, if the node is running.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Returns the exit status if the node has exited since the last call.
    pub fn reap(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        let Some(child) = &mut self.child else { return Ok(None) };
        let status = child.try_wait().with_context(|| format!("cannot check the status of node {}", self.spec.id))?;
        if status.is_some() {
            self.child = None;
        }
        Ok(status)
    }

    /// Sends SIGTERM.
    pub fn terminate(&self) {
        if let Some(child) = &self.child
            && let Err(error) = kill_process(Pid::from_child(child), Signal::TERM)
        {
            crate::cli::notice(&format!("drover dev: cannot send SIGTERM to node {}: {error}", self.spec.id));
        }
    }

    /// Kills the process and waits for it.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take()
            && let Err(error) = child.kill().and_then(|()| child.wait())
        {
            crate::cli::notice(&format!("drover dev: cannot kill node {}: {error}", self.spec.id));
        }
    }

    /// The tail of the latest run's log, for error messages.
    pub fn log_tail(&self) -> String {
        let log = self.spec.log.display();
        match tail(&self.spec.log, self.log_from) {
            Ok(text) if text.is_empty() => format!("it wrote nothing to its log {log}"),
            Ok(text) => format!("the end of its log {log}:\n{text}"),
            Err(error) => format!("its log {log} cannot be read: {error}"),
        }
    }
}

/// The last whole lines at or after `from` that fit into [`TAIL_BYTES`].
fn tail(log: &Path, from: u64) -> std::io::Result<String> {
    let mut file = std::fs::File::open(log)?;
    let cut = file.metadata()?.len().saturating_sub(TAIL_BYTES).max(from);
    // The preceding byte shows whether a line begins at the cut.
    let begin = if cut > from { cut - 1 } else { cut };
    file.seek(SeekFrom::Start(begin))?;
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    let whole = match text.split_once('\n') {
        Some((_, whole)) if begin < cut && !whole.trim().is_empty() => whole,
        _ => &text,
    };
    Ok(whole.trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_tail_has_whole_lines_from_the_latest_run() {
        let old = "old line\n".repeat(1_000);
        let line = format!("{}\n", "x".repeat(99));
        let many = line.repeat(30);
        let endless = "y".repeat(5_000);
        let fits = TAIL_BYTES as usize / line.len();
        let table = [
            (String::new(), String::new()),
            ("first\nsecond\n".to_owned(), "first\nsecond".to_owned()),
            (many.clone(), line.repeat(fits).trim_end().to_owned()),
            (format!("{}\n{many}", "z".repeat(48 + 2)), line.repeat(fits).trim_end().to_owned()),
            (endless.clone(), endless[..=TAIL_BYTES as usize].to_owned()),
        ];
        let temp = tempfile::tempdir().unwrap();
        let log = temp.path().join("log");
        for (written, expect) in table {
            std::fs::write(&log, format!("{old}{written}")).unwrap();
            assert_eq!(tail(&log, old.len() as u64).unwrap(), expect, "{written}");
            std::fs::write(&log, &written).unwrap();
            assert_eq!(tail(&log, 0).unwrap(), expect, "{written}");
        }
        // A line ends exactly at the cut.
        let even = format!("{}\n", "e".repeat(TAIL_BYTES as usize / 4 - 1));
        std::fs::write(&log, even.repeat(8)).unwrap();
        assert_eq!(tail(&log, 0).unwrap(), even.repeat(4).trim_end());
    }
}
