//! Follows a cluster that has replaced the client's own, by a promotion or a recovery (`docs/using/failover.md`).
//!
//! A node refuses a client of another cluster, and says in the refusal whether its own cluster is the successor. If so,
//! the client opens new connections to that cluster, and links the new [`Inner`] from the old one.
//!
//! # Invariants
//!
//! - An `Inner` talks to one cluster for life, and sends nothing once it has a successor.
//! - An operation that takes several calls runs on a [pinned](Client::pinned) client, so it never spans two clusters.
//! - A successor has no record of its predecessor's writes. Idempotency keys and transaction ids therefore end with a
//!   [`Tag`] of the history that they were made for, and no later `Inner` sends them.
//! - The old cluster may have kept running after it was replaced, and the successor cannot recognize the timestamps
//!   that it issued then. The client therefore sends the successor no timestamp from before the switch.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use drover_types::{Error, Reason, Timestamp};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tonic::Status;

use crate::drive::Inner;
use crate::node::Node;
use crate::refresh::identity;
use crate::retry::is_temporary;
use crate::{Client, Keyspace};

/// The first bytes of a history id. They are random if the cluster had none when the client connected.
pub(crate) type Tag = [u8; 4];

/// Placeholder id for a keyspace that the successor lacks. No cluster assigns this id, so requests fail as they do for
/// a dropped keyspace.
const MISSING_KEYSPACE: u32 = u32::MAX;

#[derive(Debug)]
pub(crate) struct Successor {
    cluster: String,
    client: Client,
    /// Maps each keyspace id of the replaced cluster to the successor's keyspace of the same name.
    keyspaces: HashMap<u32, Arc<Keyspace>>,
}

impl Client {
    /// Returns a client that stays with the present cluster. Once a promotion or a recovery has replaced that, its calls
    /// fail with `WRONG_CLUSTER`. Use it for several calls that must see one history.
    #[must_use]
    pub fn pinned(&self) -> Client {
        let mut client = self.current().into_owned();
        client.is_pinned = true;
        client
    }

    /// Returns the client that the next call should use: that of the newest successor, or this one if it is pinned or
    /// has no successor.
    pub(crate) fn current(&self) -> Cow<'_, Client> {
        let mut current = Cow::Borrowed(self);
        while let Some(next) = current.inner.successor.get().filter(|_| !self.is_pinned) {
            let keyspace = current.keyspace.as_ref().map(|old| {
                let missing = || Keyspace { id: MISSING_KEYSPACE, name: old.name.clone(), ..Keyspace::default() };
                next.keyspaces.get(&old.id).cloned().unwrap_or_else(|| Arc::new(missing()))
            });
            let mut client = next.client.with_deadline(self.deadline());
            client.keyspace = keyspace;
            current = Cow::Owned(client);
        }
        current
    }

    /// Whether a single request that failed on the cluster of `sent` may go to its successor instead.
    pub(crate) fn may_follow(&self, sent: &Client, error: &Error) -> bool {
        !self.is_pinned
            && !error.is_unknown()
            && error.reason == Reason::WrongCluster
            && sent.inner.check_current().is_err()
    }
}

impl Inner {
    /// Fails once the cluster has been replaced.
    pub(crate) fn check_current(&self) -> Result<(), Error> {
        let Some(Successor { cluster, .. }) = self.successor.get() else { return Ok(()) };
        let message =
            format!("cluster {cluster} has replaced the one on which this began; nothing was sent; start again");
        Err(Error::definite(Reason::WrongCluster, message))
    }

    /// Refuses a timestamp from before the switch to this cluster, because the replaced cluster may have issued it.
    pub(crate) fn check_snapshot(&self, at: Option<Timestamp>) -> Result<(), Error> {
        let Some((at, since)) = at.zip(self.followed_at.get()).filter(|(at, since)| at < *since) else { return Ok(()) };
        let message = format!(
            "the timestamp {at} may be of the cluster that this client left at {since}; nothing was sent; start again \
             without a timestamp"
        );
        Err(Error::definite(Reason::SnapshotTooOld, message))
    }

    /// A new idempotency key or transaction id.
    pub(crate) fn new_id(&self) -> [u8; 16] {
        let mut id: [u8; 16] = rand::random();
        id[12..].copy_from_slice(&self.tag);
        id
    }

    /// Whether the id was made for the present cluster, by any process.
    pub(crate) fn has_made(&self, id: &[u8]) -> bool {
        id.len() == 16 && id.ends_with(&self.tag)
    }

    /// Refuses an id that was made for a replaced cluster. The current cluster has no record of that write, so it would
    /// report it as not applied, or apply it twice.
    pub(crate) fn check_id(&self, id: &[u8]) -> Result<(), Error> {
        if id.len() != 16 || !self.settings.earlier_tags.iter().any(|tag| id.ends_with(tag)) {
            return Ok(());
        }
        let message = "the write was meant for a cluster that has been replaced, so its outcome stays unknown; \
                       nothing was sent; read its keys instead";
        Err(Error::unknown(Reason::WrongCluster, message))
    }
}

/// Probes the configured endpoints and the nodes in backoff, which may now belong to another cluster. Switches to the
/// first successor that answers.
pub(crate) async fn probe(inner: Arc<Inner>) {
    let topology = inner.topology.load_full();
    let suspects = topology.nodes().iter().filter(|node| node.is_endpoint() || node.is_in_backoff());
    let mut calls: FuturesUnordered<_> = suspects.map(|node| async move { (node, identity(node).await) }).collect();
    while let Some((node, response)) = calls.next().await {
        let refusal = match response {
            // The cluster may have been upgraded since the client connected, and have a history id only now.
            Ok(response) => {
                inner.caller.learn_history(&response.cluster_id, response.history.as_deref());
                continue;
            }
            Err(refusal) => refusal,
        };
        let Some((cluster, history)) = successor_in(&refusal) else { continue };
        if inner.settings.expected_cluster.is_some_and(|expected| expected.to_string() != cluster) {
            continue;
        }
        match follow(&inner, node, cluster, history).await {
            Ok(()) => return inner.refresh.notify_one(),
            Err(error) => tracing::warn!(cluster, %error, "cannot connect to the cluster that replaces this client's"),
        }
    }
}

fn successor_in(refusal: &Status) -> Option<(&str, &str)> {
    refusal.metadata().get(drover_wire::SUCCESSOR_HEADER)?.to_str().ok()?.split_once('/')
}

async fn follow(old: &Inner, found: &Node, cluster: &str, history: &str) -> Result<(), Error> {
    let mut settings = old.settings.clone();
    settings.earlier_tags.push(old.tag);
    let (mut nodes, caller) = settings.seeds()?;
    caller.pin(cluster);
    caller.learn_history(cluster, Some(history));
    // Add the node that answered as a seed: a recovery may have removed all the configured endpoints.
    if !found.is_endpoint() {
        nodes.push(Node::new(found.address(), found.id(), settings.connect_timeout, &caller)?);
    }
    let client = settings.connect_to(nodes, caller).await?;
    let opened = old.keyspace_ids.lock().clone();
    let now = client.now().await?;
    client.inner.followed_at.get_or_init(|| now);
    let mut keyspaces = HashMap::new();
    for (name, id) in &opened {
        match client.keyspace(name).await {
            Ok(found) => keyspaces.extend(found.keyspace.map(|keyspace| (*id, keyspace))),
            Err(error) if is_temporary(&error) || error.reason == Reason::WrongCluster => return Err(error),
            Err(error) => tracing::warn!(keyspace = name, %error, "the new cluster lacks a keyspace"),
        }
    }
    // Switch only if `keyspaces` maps every open keyspace. If one was opened meanwhile, the next probe tries again.
    let ids = old.keyspace_ids.lock();
    if *ids == opened && old.successor.set(Successor { cluster: cluster.to_owned(), client, keyspaces }).is_ok() {
        tracing::warn!(cluster, "another cluster has replaced this client's, which now follows it");
    }
    Ok(())
}
