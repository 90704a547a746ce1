//! Copies of the other nodes' subscription counts, so that `PUBLISH` needs no RPC to count its receivers.
//!
//! Each node polls the `ledger` of every other. A poll acknowledges the changes before its position, and waits for the
//! next. Its answer is a lease: the copy is current for [`LEASE`] from when the poll was sent. In return, a node confirms
//! a `SUBSCRIBE` or `UNSUBSCRIBE` only once its readers have acknowledged the change, or their leases have ended.
//!
//! A node that does not respond delays the others once, and then counts as having no subscribers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use drover_types::NodeId;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::counts::Counts;
use super::ledger::Page;
use crate::Node;
use crate::peers::{self, Question};

const LEASE: Duration = Duration::from_secs(3);
/// How long a poll waits for a change. Two polls with their round trips must fit a lease.
const POLL_WAIT: Duration = Duration::from_millis(500);
/// How long a command waits for a lease to be renewed. It then uses the last copy.
const GRACE: Duration = Duration::from_secs(1);
/// The time after a failed poll.
const RETRY: Duration = Duration::from_millis(200);
/// A peer counts as down after this many failed polls in a row. Fewer may only mean that this node was paused, or that
/// a connection was replaced.
const MAX_FAILURES: usize = 4;
/// How often the list of nodes is polled.
const MEMBERS_INTERVAL: Duration = Duration::from_millis(100);

pub(super) type Mirrors = watch::Sender<BTreeMap<NodeId, Mirror>>;

/// What this node knows of another.
pub(super) struct Mirror {
    counts: Counts,
    /// When the copy stops being current. `None` if the peer is unresponsive, so that commands do not wait for it.
    lease: Option<Instant>,
    /// The position in this node's ledger that the peer has acknowledged. `None` if it is down or lacks the port.
    acknowledged: Option<u64>,
}

impl Default for Mirror {
    fn default() -> Self {
        Self { counts: Counts::default(), lease: Some(Instant::now()), acknowledged: Some(0) }
    }
}

/// Calls `visit` with the counts of each node. They include every subscription that was confirmed before the call.
pub(super) async fn for_each(node: &Node, mut visit: impl FnMut(&Counts)) {
    let now = Instant::now();
    for late in wait_for_all(node, GRACE, |mirror| mirror.lease.is_none_or(|until| until > now)).await {
        update(node, late, |mirror| mirror.lease = mirror.lease.filter(|until| *until > Instant::now()));
    }
    visit(&node.pubsub.registry.read().ledger.counts);
    node.pubsub.mirrors.borrow().values().for_each(|mirror| visit(&mirror.counts));
}

/// Waits until every peer has acknowledged this node's current counts, or its lease on older ones has expired.
pub(super) async fn announce(node: &Node) {
    let end = *node.pubsub.registry.read().ledger.end.borrow();
    wait_for_all(node, LEASE, |mirror| mirror.acknowledged.is_none_or(|position| position >= end)).await;
}

/// Waits until `is_ready` holds for all other nodes, but at most for `limit`. Returns those for which it does not.
async fn wait_for_all(node: &Node, limit: Duration, is_ready: impl Fn(&Mirror) -> bool) -> Vec<NodeId> {
    let mut awaited = node.host.peers();
    let mut mirrors = node.pubsub.mirrors.subscribe();
    let are_ready = |mirrors: &BTreeMap<NodeId, Mirror>| {
        awaited.retain(|peer| !mirrors.get(peer).is_some_and(&is_ready));
        awaited.is_empty()
    };
    drop(timeout(limit, mirrors.wait_for(are_ready)).await);
    awaited
}

/// Answers another node's poll.
pub(crate) async fn changes(node: &Node, from: NodeId, position: u64) -> Page {
    let mut end = node.pubsub.registry.read().ledger.end.subscribe();
    // A later position is from before this node's restart.
    let acknowledged = if position <= *end.borrow() { position } else { 0 };
    update(node, from, |mirror| mirror.acknowledged = Some(acknowledged));
    drop(timeout(POLL_WAIT, end.wait_for(|end| *end != position)).await);
    node.pubsub.registry.read().ledger.page(position)
}

/// Follows every other node. Never returns.
pub(super) async fn run(node: &Arc<Node>) {
    let mut followers = BTreeMap::new();
    loop {
        let peers = node.host.peers();
        followers.retain(|peer, _| peers.contains(peer));
        node.pubsub.mirrors.send_modify(|mirrors| mirrors.retain(|peer, _| peers.contains(peer)));
        for peer in peers {
            followers
                .entry(peer)
                .or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(follow(Arc::clone(node), peer))));
        }
        sleep(MEMBERS_INTERVAL).await;
    }
}

async fn follow(node: Arc<Node>, peer: NodeId) {
    let mut position = 0;
    let mut failures = 0;
    loop {
        let sent = Instant::now();
        let answer = peers::ask::<Page>(&node, peer, Question::Subscriptions(position)).await;
        // Contact was lost or regained.
        if matches!(answer, Ok(Some(_))) == (failures > 0) {
            node.notifications.may_be_stale.notify_one();
        }
        let pause = match answer {
            Ok(Some(page)) => {
                position = page.position;
                failures = 0;
                update(&node, peer, |mirror| {
                    mirror.lease = Some(if page.has_more { sent } else { sent + LEASE });
                    page.apply(&mut mirror.counts);
                });
                continue;
            }
            Ok(None) => {
                failures = MAX_FAILURES;
                POLL_WAIT
            }
            Err(_) => {
                failures += 1;
                RETRY
            }
        };
        if failures >= MAX_FAILURES {
            position = 0;
            update(&node, peer, |mirror| {
                *mirror = Mirror { counts: Counts::default(), lease: None, acknowledged: None }
            });
        }
        sleep(pause).await;
    }
}

fn update(node: &Node, peer: NodeId, change: impl FnOnce(&mut Mirror)) {
    node.pubsub.mirrors.send_modify(|mirrors| change(mirrors.entry(peer).or_default()));
}
