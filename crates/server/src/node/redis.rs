//! Tells the Redis port about the cluster.

use std::sync::Arc;

use drover_config::Config;
use drover_front::Ingress;
use drover_redis::{Host, PROTOCOL, Server};

use crate::connections::ConnectionLimits;
use crate::status::topology::TopologyCache;

/// Connects the port to the running node.
pub(super) fn open(server: &Server, config: &Config, ingress: &Arc<Ingress>, topology: Arc<TopologyCache>) {
    let host = ThisNode { limits: ConnectionLimits::per_port(config), topology };
    server.open(config, ingress.serve(&config.redis_keyspaces()[0], PROTOCOL, None), Box::new(host));
}

struct ThisNode {
    limits: ConnectionLimits,
    topology: Arc<TopologyCache>,
}

impl Host for ThisNode {
    fn max_clients(&self) -> usize {
        self.limits.clients
    }

    /// A key may be in any group, so the smallest majority counts.
    fn acknowledging_followers(&self) -> usize {
        let topology = self.topology.current();
        topology.groups.values().map(|group| group.active().len()).filter(|voters| *voters > 0).min().unwrap_or(0) / 2
    }
}
