//! Node replacement. The new node reuses the lost node's addresses and gets a new ID.

use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use anyhow::{Context, Result, ensure};
use toml::{Table, Value};

use super::config::put;
use super::{Cluster, State};

impl Cluster {
    /// Returns the cluster IDs of all nodes, in node order.
    pub fn ids(&self) -> Vec<u64> {
        self.ids.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns a node's cluster ID.
    pub fn id(&self, node: u64) -> u64 {
        self.ids()[usize::try_from(node - 1).expect("node numbers are small")]
    }

    /// Blocks restarts of a node until it is released. Returns false if it is already reserved.
    pub fn reserve(&self, node: u64) -> bool {
        !std::mem::replace(&mut self.process(node).is_held, true)
    }

    /// Reserves and kills a node. Returns false if it is already reserved.
    ///
    /// # Errors
    /// If the process cannot be killed.
    pub fn hold(&self, node: u64) -> Result<bool> {
        if !self.reserve(node) {
            return Ok(false);
        }
        self.kill(node).map(|()| true)
    }

    /// Allows a reserved node to start again.
    pub fn release(&self, node: u64) {
        self.process(node).is_held = false;
    }

    /// Reserves group membership, so that only one nemesis removes replicas at a time. Returns false if already
    /// reserved.
    pub fn reserve_members(&self) -> bool {
        !self.are_members_reserved.swap(true, Ordering::Relaxed)
    }

    /// Releases the membership reservation once all groups are fully replicated.
    pub fn release_members(&self) {
        self.are_members_reserved.store(false, Ordering::Relaxed);
    }

    /// Deletes a node's data directory.
    ///
    /// # Errors
    /// If the node is not down or the directory cannot be deleted.
    pub fn wipe(&self, node: u64) -> Result<()> {
        let dir = self.data_dir(node);
        ensure!(self.state(node) == State::Down, "node {node} is running");
        std::fs::remove_dir_all(&dir).with_context(|| dir.display().to_string())
    }

    /// Joins a new node with the addresses and settings of a wiped one. Returns the new ID.
    ///
    /// # Errors
    /// If the cluster rejects the node, for example because its addresses may still be in use.
    pub async fn join(&self, node: u64) -> Result<u64> {
        let addresses = self.net.addresses(node);
        let path = self.config_path(node);
        let others: Vec<String> =
            self.nodes().into_iter().filter(|other| *other != node).map(|other| self.endpoint(other)).collect();
        let joined = path.with_extension("joined");
        let mut command = self.net.command(node, &self.plan.binary)?;
        command.args(["node", "join", "--endpoints", &others.join(","), "--actor", "jepsen", "--timeout", "5s"]);
        command.arg("--data-dir").arg(self.data_dir(node)).arg("--config").arg(&joined);
        command.args(["--grpc-listen", &addresses.listen, "--grpc-advertise", &addresses.advertise]);
        command.args(["--admin-listen", &addresses.admin]);
        let output = tokio::task::spawn_blocking(move || command.output()).await?.context("drover node join")?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr).trim());
        let text = std::fs::read_to_string(&joined).with_context(|| joined.display().to_string())?;
        let mut config: Table = text.parse().context("parsing the configuration from drover node join")?;
        for (name, value) in &self.plan.settings {
            put(&mut config, name, value.clone());
        }
        let id = config.get("node").and_then(|node| node.get("id")).and_then(Value::as_integer);
        let id = id.and_then(|id| u64::try_from(id).ok()).context("the configuration names no node")?;
        std::fs::write(&path, config.to_string()).with_context(|| path.display().to_string())?;
        std::fs::remove_file(&joined)?;
        let at = usize::try_from(node - 1).expect("node numbers are small");
        self.ids.lock().unwrap_or_else(PoisonError::into_inner)[at] = id;
        Ok(id)
    }
}
