//! Starts, monitors and stops the nodes.
//!
//! One loop handles stop signals, exits of children, due restarts and readiness. Without [`Options::restart`], it fails
//! if a node exits before the cluster is ready, or when no node is left.
//!
//! # Invariants
//!
//! - The addresses are first announced when every node is ready.
//! - [`supervise`] stops every node before it returns: with SIGTERM, and SIGKILL at the deadline or on a second signal.

use std::time::Duration;

use anyhow::{Context, bail};
use drover_config::PortSpec;
use futures::future::OptionFuture;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep_until};

use super::process::{Launch, NodeProcess, NodeSpec};
use super::ready;
use crate::cli::{Interrupts, notice};

/// Delay between a node's exit and its restart.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// Time that a node gets beyond its drain timeout before it is killed.
const STOP_GRACE: Duration = Duration::from_secs(5);

/// Supervisor options.
pub struct Options {
    /// Whether to restart a node that exits.
    pub restart: bool,
    /// How long to wait for all nodes to become ready.
    pub ready_timeout: Duration,
    /// Builds the command that starts a node.
    pub launch: Launch,
}

/// Publishes the nodes' addresses and process ids. It is called with `true` when all nodes are ready, and with `false`
/// whenever one exits or restarts afterwards.
pub type Announce<'a> = &'a dyn Fn(&[NodeProcess], bool) -> anyhow::Result<()>;

struct Signals {
    stop: Interrupts,
    /// `None` under `nohup`. A closing terminal may send it twice, so it never counts as a second signal.
    hangup: Option<Signal>,
    child: Signal,
}

enum Event {
    Stop,
    ChildChanged,
    RestartDue,
    Ready(anyhow::Result<()>),
}

/// Runs the nodes until SIGINT, SIGTERM or SIGHUP. Stops all of them before returning.
///
/// # Errors
/// If a node does not become ready, or all nodes exit.
pub async fn supervise(specs: Vec<NodeSpec>, options: &Options, announce: Announce<'_>) -> anyhow::Result<()> {
    let mut signals = Signals::listen().context("cannot listen for signals")?;
    let mut nodes = Vec::new();
    let mut ended = Ok(());
    for spec in specs {
        match NodeProcess::start(spec, options.launch) {
            Ok(node) => nodes.push(node),
            Err(error) => ended = Err(error),
        }
    }
    if ended.is_ok() {
        ended = watch(&mut nodes, &mut signals, options, announce).await;
    }
    stop(&mut nodes, &mut signals).await;
    ended
}

async fn watch(
    nodes: &mut [NodeProcess],
    signals: &mut Signals,
    options: &Options,
    announce: Announce<'_>,
) -> anyhow::Result<()> {
    let addresses = nodes.iter().map(|node| (node.spec.id, node.spec.admin.clone())).collect();
    let mut readiness = std::pin::pin!(ready::wait_all(addresses, options.ready_timeout));
    let mut all_ready = false;
    let mut restart_at = None::<Instant>;
    loop {
        let event = tokio::select! {
            biased;
            () = signals.stop.next() => Event::Stop,
            Some(_) = OptionFuture::from(signals.hangup.as_mut().map(Signal::recv)) => Event::Stop,
            _ = signals.child.recv() => Event::ChildChanged,
            Some(()) = OptionFuture::from(restart_at.map(sleep_until)) => Event::RestartDue,
            ready = &mut readiness, if !all_ready => Event::Ready(ready),
        };
        match event {
            Event::Stop => return Ok(()),
            Event::Ready(ready) => {
                ready?;
                all_ready = true;
                announce(nodes, true)?;
                if let Some(NodeProcess { spec, .. }) = nodes.first() {
                    let tls = usize::from(spec.certs_dir.is_some());
                    notice(&format!("drover dev: the console is at {}://{}/", ["http", "https"][tls], spec.admin));
                    for (PortSpec { clients, schemes, .. }, address) in &spec.ports {
                        notice(&format!("drover dev: {clients} clients connect to {}://{address}", schemes[tls]));
                    }
                }
            }
            Event::ChildChanged => {
                if reap(nodes, all_ready, options.restart)? {
                    restart_at = options.restart.then(|| Instant::now() + RESTART_DELAY);
                    if all_ready {
                        announce(nodes, false)?;
                    }
                }
            }
            Event::RestartDue => {
                restart_at = None;
                for node in nodes.iter_mut().filter(|node| node.pid().is_none()) {
                    node.restart(options.launch)?;
                    notice(&format!("drover dev: restarted node {}", node.spec.id));
                }
                if all_ready {
                    announce(nodes, false)?;
                }
            }
        }
    }
}

/// Reports the nodes that exited, and returns whether there were any.
fn reap(nodes: &mut [NodeProcess], all_ready: bool, restart: bool) -> anyhow::Result<bool> {
    let mut any = false;
    for node in nodes.iter_mut() {
        let Some(status) = node.reap()? else { continue };
        any = true;
        let id = node.spec.id;
        if !all_ready && !restart {
            bail!("node {id} exited before it was ready ({status}); {}", node.log_tail());
        }
        notice(&format!("drover dev: node {id} exited ({status}); {}", node.log_tail()));
    }
    if any && !restart && nodes.iter().all(|node| node.pid().is_none()) {
        bail!("all nodes have exited");
    }
    Ok(any)
}

/// Sends SIGTERM to all nodes. Kills any that remain at the deadline or on a second signal.
async fn stop(nodes: &mut [NodeProcess], signals: &mut Signals) {
    for node in nodes.iter() {
        node.terminate();
    }
    let longest = nodes.iter().map(|node| node.spec.drain_timeout).max().unwrap_or_default();
    let deadline = Instant::now() + longest + STOP_GRACE;
    loop {
        for node in nodes.iter_mut() {
            if let Err(error) = node.reap() {
                notice(&format!("drover dev: {error:#}"));
            }
        }
        if nodes.iter().all(|node| node.pid().is_none()) {
            return;
        }
        tokio::select! {
            _ = signals.child.recv() => {}
            () = signals.stop.next() => break,
            () = sleep_until(deadline) => break,
        }
    }
    for node in nodes.iter_mut().filter(|node| node.pid().is_some()) {
        notice(&format!("drover dev: killing node {}; its log is {}", node.spec.id, node.spec.log.display()));
        node.kill();
    }
}

impl Signals {
    fn listen() -> std::io::Result<Self> {
        let is_ignored = crate::cli::signals::is_ignored(rustix::process::Signal::HUP);
        let hangup = if is_ignored { None } else { Some(signal(SignalKind::hangup())?) };
        Ok(Self { stop: Interrupts::listen()?, hangup, child: signal(SignalKind::child())? })
    }
}

#[cfg(test)]
mod tests;
