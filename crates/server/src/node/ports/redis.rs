//! Tells the Redis port about the cluster.

use std::sync::Arc;

use drover_config::Config;
use drover_redis::{Host, Server};
use drover_socket::Bound;

use super::Started;
use crate::connections::ConnectionLimits;
use crate::status::topology::TopologyCache;

pub(super) fn start(
    config: &Config,
    Bound { socket, port, mut keyspaces, acceptor, metrics, stop, .. }: Bound,
) -> Started {
    let server = Server::start(config, socket, port, acceptor, metrics, &stop);
    Started {
        listener: server.listener().clone(),
        on_join: Box::new(move |config, nodes| {
            let host =
                ThisNode { limits: ConnectionLimits::per_port(config), topology: Arc::clone(&nodes.view().topology) };
            server.open(config, keyspaces.remove(0), Box::new(host));
        }),
    }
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
