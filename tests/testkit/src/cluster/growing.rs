//! Clusters without configured ids: one node founds, and the others start with `--join`.

use drover_types::NodeId;

use super::{Cluster, ClusterBuilder, ClusterError, Node, NodeState, TIMEOUT};

impl ClusterBuilder {
    /// Starts node 1 with `--data` and `--listen`, and waits until it has founded groups 1 and 2. Ignores the numbers
    /// of nodes and groups, and the split.
    ///
    /// # Errors
    /// If the node does not become ready.
    pub async fn start_alone(self, zone: Option<&str>) -> Result<Cluster, ClusterError> {
        let mut cluster = self.nodes(0).prepare_without_ids()?;
        cluster.add_node(zone).await?;
        Ok(cluster)
    }

    /// Prepares nodes that start with `--data` and `--listen`; see [`Node::add_flags`]. [`Node::id`] is a node's id in
    /// the cluster only if the nodes join in order.
    ///
    /// # Errors
    /// If a port cannot be reserved or a file cannot be written.
    pub fn prepare_without_ids(self) -> Result<Cluster, ClusterError> {
        let mut cluster = self.data_groups(1).empty()?;
        for _ in 0..cluster.builder.nodes {
            cluster.prepare_node()?;
        }
        Ok(cluster)
    }
}

impl Cluster {
    /// Starts a new node with `--join` and the running nodes, and waits until it is ready.
    ///
    /// # Errors
    /// If the node does not become ready, or does not get the next node id.
    pub async fn add_node(&mut self, zone: Option<&str>) -> Result<NodeId, ClusterError> {
        let running = self.nodes.iter().filter(|node| node.state() == NodeState::Running);
        let seeds = running.map(Node::grpc_address).collect::<Vec<_>>().join(",");
        let id = self.prepare_node()?;
        let node = self.node(id);
        if self.nodes.len() > 1 {
            node.add_flags(&["--join", &seeds]);
        }
        if let Some(zone) = zone {
            node.add_flags(&["--zone", zone]);
        }
        node.start()?;
        node.wait_ready(TIMEOUT).await.inspect_err(|_| self.mark_failed())?;
        match self.node_status(id).await?.node_id {
            assigned if assigned == id.0 => Ok(id),
            assigned => Err(ClusterError::Refused(format!("expected node id {id}, got {assigned}"))),
        }
    }

    /// Adds a node that starts with `--data`, `--listen` and the builder's settings, without starting it.
    ///
    /// # Errors
    /// If a port cannot be reserved or a file cannot be written.
    pub fn prepare_node(&mut self) -> Result<NodeId, ClusterError> {
        let id = self.next_id();
        let node = self.new_node(id)?;
        node.set_found(false);
        node.set_flags(&["--listen", &node.grpc_listen()]);
        if self.links.is_some() {
            node.add_flags(&["--advertise", &node.grpc_address(), "--node-admin-advertise", &node.admin_address()]);
        }
        self.builder.write_config(toml::Table::new(), &node)?;
        self.nodes.push(node);
        Ok(id)
    }
}
