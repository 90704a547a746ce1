//! Tells the etcd port about the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_config::Config;
use drover_etcd::{Cluster, Member, Server};
use drover_kit::socket::Bound;
use drover_types::{GroupId, KeyspaceId, NodeId};
use drover_wire::proto::v1;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;

use super::Started;
use crate::services::keyspaces::sizes;
use crate::status::Nodes;

/// How long a listing waits for a node that has responded before. Patroni lists the members when one of them hangs.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(250);

pub(super) fn start(
    config: &Config,
    Bound { socket, port, mut keyspaces, acceptor, metrics, stop, .. }: Bound,
) -> Started {
    let server = Server::listen(config, socket, port, acceptor, metrics, &stop);
    Started {
        listener: server.listener().clone(),
        on_join: Box::new(move |config, nodes, _| {
            server.serve(config, keyspaces.remove(0), Box::new(advertise(config, nodes)));
        }),
    }
}

fn advertise(config: &Config, nodes: &Arc<Nodes>) -> Peers {
    let keyspace = config.etcd_keyspace();
    let scheme = if nodes.view().tls.dialer().is_tls() { "https" } else { "http" };
    let address = config.advertised_etcd().expect("the port has a listen address");
    nodes.advertise(keyspace, format!("{scheme}://{address}"));
    Peers { nodes: Arc::clone(nodes), keyspace: keyspace.to_owned(), scheme, reported: Mutex::default() }
}

struct Peers {
    nodes: Arc<Nodes>,
    keyspace: String,
    scheme: &'static str,
    /// What each node last reported, so that one that is down stays a member.
    reported: Mutex<BTreeMap<NodeId, Option<Member>>>,
}

impl Peers {
    async fn refresh(&self, node: NodeId) {
        let timeout = if self.reported.lock().contains_key(&node) { REFRESH_TIMEOUT } else { Duration::MAX };
        let statuses = tokio::time::timeout(timeout, self.nodes.statuses(&[node])).await.unwrap_or_default();
        let Some(mut status) = statuses.into_iter().find(|status| status.error.is_empty()) else { return };
        let member = status.served_urls.remove(&self.keyspace).map(|url| Member {
            id: node.0,
            name: format!("node-{node}"),
            peer_ur_ls: vec![format!("{}://{}", self.scheme, status.grpc_address)],
            client_ur_ls: vec![url],
            is_learner: false,
        });
        self.reported.lock().insert(node, member);
    }
}

impl Cluster for Peers {
    fn members(&self) -> BoxFuture<'_, Vec<Member>> {
        async move {
            let nodes: Vec<_> = self.nodes.others().into_keys().chain([self.nodes.view().node]).collect();
            join_all(nodes.iter().map(|node| self.refresh(*node))).await;
            let mut reported = self.reported.lock();
            reported.retain(|node, _| nodes.contains(node));
            reported.values().flatten().cloned().collect()
        }
        .boxed()
    }

    fn leader(&self) -> Option<NodeId> {
        self.nodes.view().front.coordinator().dispatcher().believed_leader(GroupId::DEFAULT)
    }

    fn size(&self, keyspace: KeyspaceId, deadline: Instant) -> BoxFuture<'_, Option<u64>> {
        async move {
            let mut sized = [v1::Keyspace { id: keyspace.0, ..Default::default() }];
            sizes::add(&self.nodes.view().front, &mut sized, deadline).await.ok()?;
            sized[0].approximate_bytes
        }
        .boxed()
    }
}
