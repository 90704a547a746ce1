//! The connection to one address, which a load balancer may share among nodes.
//!
//! When the node behind it fails requests, the client dials the address again. It keeps the new connection only if that
//! reaches another node. Requests in flight finish on the old one.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use drover_wire::proto::v1::cluster_client::ClusterClient;
use drover_wire::proto::v1::{GetNodeStatusRequest, NodeStatus};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use tonic::transport::Endpoint;

use crate::node::{Caller, Link};

/// The dials of one search for another node. A balancer may choose the same node again.
const DIALS: usize = 3;
/// Minimum interval between searches, however many requests fail.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);

/// Changes with the connection and with the token. A stream keeps those that it was opened with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Epoch {
    pub(crate) redials: u64,
    pub(crate) renewals: u64,
}

pub(crate) struct Connection {
    endpoint: Endpoint,
    caller: Caller,
    link: Mutex<Link>,
    redials: AtomicU64,
    /// When the next search may start. Locked throughout a search.
    next_search: tokio::sync::Mutex<Instant>,
}

impl Connection {
    /// Connects on first use.
    pub(crate) fn new(endpoint: Endpoint, caller: &Caller) -> Self {
        Self {
            link: Mutex::new(caller.link(endpoint.clone())),
            endpoint,
            caller: caller.clone(),
            redials: AtomicU64::new(0),
            next_search: tokio::sync::Mutex::new(Instant::now()),
        }
    }

    pub(crate) fn link(&self) -> Link {
        self.link.lock().clone()
    }

    pub(crate) fn epoch(&self) -> Epoch {
        Epoch { redials: self.redials.load(Ordering::Acquire), renewals: self.caller.renewals() }
    }

    /// Looks for another node behind the address, unless one was found after `failed`. Returns the one that it finds.
    pub(crate) async fn search(&self, failed: Epoch) -> Option<NodeStatus> {
        let mut next_search = self.next_search.lock().await;
        if self.epoch().redials != failed.redials || Instant::now() < *next_search {
            return None;
        }
        let found = self.dial_another().await;
        *next_search = Instant::now() + SEARCH_INTERVAL;
        let (link, node) = found?;
        *self.link.lock() = link;
        self.redials.fetch_add(1, Ordering::Release);
        Some(node)
    }

    async fn dial_another(&self) -> Option<(Link, NodeStatus)> {
        let current = identify(self.link()).await.map(|node| node.node_id);
        for _ in 0..DIALS {
            let link = self.caller.link(self.endpoint.clone());
            let node = identify(link.clone()).await?;
            if Some(node.node_id) != current {
                return Some((link, node));
            }
        }
        None
    }
}

async fn identify(link: Link) -> Option<NodeStatus> {
    let mut cluster = ClusterClient::new(link).max_decoding_message_size(drover_wire::MAX_MESSAGE_BYTES);
    let response = timeout(IDENTIFY_TIMEOUT, cluster.get_node_status(GetNodeStatusRequest::default())).await;
    response.ok()?.ok()?.into_inner().node
}
