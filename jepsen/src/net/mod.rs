//! The network between nodes, and its faults.
//!
//! The active faults are one value, [`Faults`], in which each nemesis changes only its own entries. `netns` applies it
//! with a network namespace and packet filter rules for each node; `loopback` applies it with TCP proxies and needs no
//! privileges. Dropping the network removes everything that it created.

mod loopback;
mod netns;
mod queue;

use std::path::Path;
use std::process::Command;
use std::sync::Mutex;

use anyhow::{Context, Result, ensure};
pub use drover_testkit::net::{Faults, Noise, NoiseKind, halves, ring};
use loopback::Loopback;

/// The addresses of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Addresses {
    /// The gRPC listen address.
    pub listen: String,
    /// The advertised gRPC address.
    pub advertise: String,
    /// The address for health checks and metrics.
    pub admin: String,
    /// The address for etcd, Redis, AWS or S3 clients.
    pub protocol: String,
}

/// The network of a run. Dropping it removes everything it made.
#[derive(Debug)]
pub struct Net {
    kind: Kind,
    /// Why namespaces are not used.
    why: Option<String>,
    faults: Mutex<Faults>,
}

#[derive(Debug)]
enum Kind {
    Namespaces(netns::Namespaces),
    Loopback(Loopback),
}

impl Net {
    /// Creates a network with namespaces where permitted, else on loopback. `wanted` forces one of them.
    ///
    /// # Errors
    /// If the network cannot be created.
    pub fn new(nodes: u64, wanted: Option<&str>) -> Result<Net> {
        netns::clean_up_after_others();
        let (kind, why) = match wanted {
            Some("loopback") => (Kind::Loopback(Loopback::new(nodes)?), Some("requested".to_owned())),
            Some("netns") => (Kind::Namespaces(netns::Namespaces::new(nodes)?), None),
            _ => match netns::Namespaces::new(nodes) {
                Ok(namespaces) => (Kind::Namespaces(namespaces), None),
                Err(error) => (Kind::Loopback(Loopback::new(nodes)?), Some(format!("{error:#}"))),
            },
        };
        Ok(Net { kind, why, faults: Mutex::default() })
    }

    /// Describes the network for reports.
    pub fn describe(&self) -> String {
        match &self.kind {
            Kind::Namespaces(_) => "network namespaces".to_owned(),
            Kind::Loopback(_) => {
                format!("loopback with proxies ({})", self.why.as_deref().unwrap_or("no namespaces"))
            }
        }
    }

    /// Returns a node's addresses. Nodes are numbered from 1.
    pub fn addresses(&self, node: u64) -> Addresses {
        match &self.kind {
            Kind::Namespaces(namespaces) => namespaces.addresses(node),
            Kind::Loopback(loopback) => loopback.addresses(node),
        }
    }

    /// Builds a command that runs in a node's network.
    ///
    /// # Errors
    /// If the node's namespace is missing.
    pub fn command(&self, node: u64, program: &Path) -> Result<Command> {
        match &self.kind {
            Kind::Namespaces(namespaces) => namespaces.command(node, program),
            Kind::Loopback(_) => Ok(Command::new(program)),
        }
    }

    /// Registers a node's process ID, by which the proxies identify it.
    pub fn runs_as(&self, node: u64, pid: Option<u32>) {
        if let Kind::Loopback(Loopback { proxies, .. }) = &self.kind {
            proxies.runs_as(node, pid);
        }
    }

    /// Updates the active faults and applies them.
    ///
    /// # Errors
    /// If they cannot be applied to every node.
    pub fn change(&self, change: impl FnOnce(&mut Faults)) -> Result<()> {
        let mut faults = self.faults.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        change(&mut faults);
        match &self.kind {
            Kind::Namespaces(namespaces) => namespaces.apply(&faults),
            Kind::Loopback(Loopback { proxies, .. }) => {
                proxies.apply(&faults);
                Ok(())
            }
        }
    }

    /// Gives the links of `nodes`, which is one node or all of them, this round-trip time.
    ///
    /// # Errors
    /// If the fault cannot be applied to every node.
    pub fn slow_links(&self, owner: &str, nodes: &[u64], round_trip_ms: u32) -> Result<()> {
        // A proxy delays a packet once. Namespaces delay it at each end that lags.
        let delays = if matches!(self.kind, Kind::Namespaces(_)) && nodes.len() > 1 { 4 } else { 2 };
        let kind = NoiseKind::Lag { ms: round_trip_ms / delays };
        let noise = nodes.iter().map(|node| Noise { node: *node, kind, permille: 1000 });
        self.change(|faults| faults.disturb(owner, noise.collect()))
    }

    /// Whether a fault of `owner` has affected a packet since the last change.
    pub fn has_met_packets(&self, owner: &str) -> bool {
        let faults = self.faults.lock().unwrap_or_else(std::sync::PoisonError::into_inner).clone();
        match &self.kind {
            Kind::Namespaces(namespaces) => namespaces.has_met_packets(&faults, &faults.only(owner)),
            Kind::Loopback(Loopback { proxies, .. }) => proxies.has_met_packets(&faults.only(owner)),
        }
    }
}

/// Runs an external command.
pub(crate) fn sh(program: &str, arguments: &[&str]) -> Result<()> {
    let output = Command::new(program).args(arguments).output().with_context(|| format!("cannot run {program}"))?;
    let why = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{program} {}: {}", arguments.join(" "), why.trim());
    Ok(())
}
