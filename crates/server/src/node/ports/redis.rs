//! Tells the Redis port about the cluster.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use drover_config::{Config, KeyspaceName};
use drover_kit::socket::Bound;
use drover_redis::{Host, PROTOCOL, Server};
use drover_transport::PeerPool;
use drover_types::{Error, KeyspaceId, NodeId};
use futures::TryFutureExt;
use futures::future::BoxFuture;

use super::Started;
use super::directory::Directory;
use crate::connections::ConnectionLimits;
use crate::status::{NodeView, Readiness, busiest_range};

pub(super) fn start(
    config: &Config,
    Bound { socket, port, mut keyspaces, acceptor, metrics, stop, .. }: Bound,
) -> Started {
    let server = Server::listen(config, socket, port, acceptor, metrics, &stop);
    Started {
        listener: server.listener().clone(),
        on_join: Box::new(move |config, nodes, peers| {
            let host = ThisNode {
                limits: ConnectionLimits::per_port(config),
                view: nodes.view().clone(),
                keyspace: config.redis.keyspace.as_ref().map_or(PROTOCOL, KeyspaceName::as_str).to_owned(),
                directory: Directory::default(),
                peers: Arc::clone(peers),
            };
            server.serve(config, keyspaces.remove(0), Box::new(host));
            // The server keeps the pool.
            let server = Arc::downgrade(&server);
            peers.serve_port(PROTOCOL, move |from, question| match server.upgrade() {
                Some(server) => Box::pin(server.answer(from, question).err_into()),
                None => Box::pin(async { Ok(None) }),
            });
        }),
    }
}

struct ThisNode {
    limits: ConnectionLimits,
    view: NodeView,
    keyspace: String,
    directory: Directory,
    peers: Arc<PeerPool>,
}

impl Host for ThisNode {
    fn max_clients(&self) -> usize {
        self.limits.clients
    }

    /// A key may be in any group, so the smallest majority counts.
    fn acknowledging_followers(&self) -> usize {
        let topology = self.view.topology.current();
        topology.groups.values().map(|group| group.active().len()).filter(|voters| *voters > 0).min().unwrap_or(0) / 2
    }

    fn peers(&self) -> Vec<NodeId> {
        self.peers.nodes()
    }

    /// Returns `None` if the node does not serve the port.
    fn ask(&self, node: NodeId, question: Bytes, deadline: Instant) -> BoxFuture<'_, Result<Option<Bytes>, Error>> {
        Box::pin(self.peers.ask_port(node, PROTOCOL, question, deadline.into()))
    }

    fn advertised(&self) -> BoxFuture<'_, Result<Vec<(NodeId, String)>, Error>> {
        Box::pin(self.directory.addresses(&self.view, PROTOCOL, &self.keyspace))
    }

    fn is_ready(&self) -> bool {
        !self.directory.is_leaving(self.view.node) && self.view.checks().iter().all(|check| check.ok)
    }

    fn busiest_range(&self, keyspaces: &[KeyspaceId]) -> Option<u64> {
        busiest_range(&self.view, keyspaces)
    }
}
