//! Takes a connection's invalidations to another connection of the same user, on any node.
//!
//! A target cannot see that the node of its source has failed. Each delivery from another node therefore renews a
//! lease, and the target is closed when that expires.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_types::NodeId;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::mailbox::{Mailbox, Pending};
use crate::peers::{self, Question};
use crate::{Client, Error, Node, Result, server};

const HEARTBEAT: Duration = Duration::from_secs(2);
const LEASE: Duration = Duration::from_secs(7);
const NO_TARGET: Error = Error::fixed("ERR The client ID you want redirect to does not exist");

/// When each target and lease was last renewed.
pub(super) type Leases = Mutex<BTreeMap<(i64, u64), Instant>>;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Delivery {
    #[prost(int64, tag = "1")]
    pub target: i64,
    #[prost(string, optional, tag = "2")]
    pub user: Option<String>,
    #[prost(uint64, tag = "3")]
    pub lease: u64,
    /// Whether to renew the lease, or to end it.
    #[prost(bool, tag = "4")]
    pub renews: bool,
    #[prost(bytes = "bytes", repeated, tag = "5")]
    pub names: Vec<Bytes>,
    #[prost(bool, tag = "6")]
    pub flushes: bool,
}

/// Dropping it ends the redirection, after a last delivery.
pub(super) struct Redirect {
    pub target: i64,
    pub outbox: Arc<Mailbox>,
    pub is_broken: Arc<AtomicBool>,
    _end: DropGuard,
}

impl Redirect {
    pub async fn open(client: &Client, target: i64) -> Result<Self> {
        let node = Arc::clone(&client.node);
        let source = Arc::clone(&client.entry);
        let (to, _) = server::find_one(&node, target).await?.pop().ok_or(NO_TARGET)?;
        let renews = to != node.config.node.id;
        let user = source.status.lock().user.clone();
        let heartbeat = Delivery { target, user, lease: rand::random(), renews, ..Delivery::default() };
        send(&node, to, heartbeat.clone()).await?.then_some(()).ok_or(NO_TARGET)?;
        let (outbox, is_broken, ended) = <(Arc<Mailbox>, Arc<AtomicBool>, CancellationToken)>::default();
        let this =
            Self { target, outbox: outbox.clone(), is_broken: is_broken.clone(), _end: ended.clone().drop_guard() };
        tokio::spawn(async move {
            let mut is_last = false;
            while !is_last {
                is_last = ended.run_until_cancelled(timeout(HEARTBEAT, outbox.changed.notified())).await.is_none();
                let Pending { names, flushes, .. } = std::mem::take(&mut *outbox.pending.lock());
                // A stopping node lets the lease expire, because its client did not ask for the end.
                let renews = renews && !(is_last && node.host.is_ready());
                let has_news = flushes || !names.is_empty();
                match send(&node, to, Delivery { renews, names, flushes, ..heartbeat.clone() }).await {
                    Ok(false) if has_news => {
                        is_broken.store(true, Ordering::Relaxed);
                        source.mailbox.pending.lock().broken = Some(target);
                        source.mailbox.changed.notify_one();
                    }
                    Ok(_) => {}
                    Err(_) => return source.killed.cancel(),
                }
            }
        });
        Ok(this)
    }
}

async fn send(node: &Node, to: NodeId, delivery: Delivery) -> Result<bool> {
    Ok(peers::ask::<bool>(node, to, Question::Invalidate(delivery)).await? == Some(true))
}

/// Returns whether the target exists, and has the same user.
pub(crate) fn receive(node: &Node, Delivery { target, user, lease, renews, names, flushes }: Delivery) -> bool {
    let Some(entry) = node.clients.find(&[target]).pop() else { return false };
    let mut status = entry.status.lock();
    let mut leases = node.tracking.leases.lock();
    if status.user != user {
        return false;
    }
    status.is_target = true;
    leases.remove(&(target, lease));
    leases.extend(renews.then(|| ((target, lease), Instant::now())));
    names.into_iter().map(Some).chain(flushes.then_some(None)).for_each(|name| entry.mailbox.push(name));
    true
}

pub(super) async fn expire_leases(node: &Node) {
    loop {
        sleep(HEARTBEAT).await;
        for ((target, _), _) in node.tracking.leases.lock().extract_if(.., |_, renewed| renewed.elapsed() > LEASE) {
            node.clients.kill(&[target]);
        }
    }
}
