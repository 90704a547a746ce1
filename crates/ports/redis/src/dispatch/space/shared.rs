//! The credit and allowances that all connections of a node share, and the claims on other nodes' credit.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_front::Session;
use drover_types::{KeyspaceId, NodeId};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;

use super::allowance::{Allowance, Growth, Pool, Shortage};
use super::taken::{Claim, TakenJobs};
use crate::Node;
use crate::peers::{self, Question};

/// A claim delays the other commands of its batch, so it does not wait long.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(1);
const BRIEF_TIMEOUT: Duration = Duration::from_millis(50);
/// For this long after a timeout, a node is asked only about likely retries, and with [`BRIEF_TIMEOUT`].
const SILENCE: Duration = Duration::from_secs(5);
/// The slack that a node's jobs may still pay once pops have stopped. A node cannot tell which of its jobs have ended,
/// so without this bound a producer could repeat their ids and spend the slack of them all.
const RUNAWAY_SLACK_BYTES: usize = 2 << 20;

#[derive(Default)]
pub(crate) struct Space {
    pub(super) taken: Mutex<TakenJobs>,
    /// Has a further reference for each retry that waits after its client has left.
    pub held: Arc<()>,
    allowances: Mutex<HashMap<KeyspaceId, Allowance>>,
    timeouts: Mutex<HashMap<NodeId, Instant>>,
}

impl Space {
    pub(super) fn allowance<T>(&self, keyspace: KeyspaceId, change: impl FnOnce(&mut Allowance) -> T) -> T {
        change(self.allowances.lock().entry(keyspace).or_default())
    }

    /// Forgets what a database has spent, if it is within its quota and all its groups have space again.
    pub(super) fn reset(&self, session: &Session, keyspace: KeyspaceId) {
        let mut allowances = self.allowances.lock();
        if allowances.contains_key(&keyspace) && !is_full(session, keyspace) {
            allowances.remove(&keyspace);
        }
    }

    /// Returns how much of a claim the jobs that were taken through this node have paid.
    pub(super) fn pay(&self, claim: &Claim) -> usize {
        self.allowance(KeyspaceId(claim.keyspace), |allowance| {
            let spent = &mut allowance.runaway_slack_bytes;
            let mut left = if claim.is_runaway { RUNAWAY_SLACK_BYTES - *spent } else { usize::MAX };
            let paid = self.taken.lock().pay(claim, &mut left);
            *spent = RUNAWAY_SLACK_BYTES.saturating_sub(left);
            paid
        })
    }

    /// Pays for another node's unit. The growth counts here too, because this node hands out the jobs.
    pub fn answer(&self, claim: &Claim) -> u64 {
        let paid = self.pay(claim);
        self.allowance(KeyspaceId(claim.keyspace), |allowance| allowance.record(paid, 0));
        paid as u64
    }
}

pub(super) fn is_full(session: &Session, keyspace: KeyspaceId) -> bool {
    session.check_quota(keyspace).is_err() || !session.full_nodes(keyspace).is_empty()
}

/// Brings the allowance of a full database up to date.
pub(super) fn observe(node: &Node, session: &Session, keyspace: KeyspaceId) -> Growth {
    let (quota, used_bytes) = session.exceeded_quota(keyspace).unzip();
    let shortage = Shortage {
        nodes: node.host.peers().len() + 1,
        quota: quota.and_then(|quota| Some((quota.bytes, quota.exceeded_with?))),
        used_bytes: used_bytes.flatten().map(|bytes| bytes as usize),
    };
    node.space.allowance(keyspace, |allowance| allowance.observe(shortage, Instant::now()))
}

/// Charges a new script to a full database, and returns whether it may be stored.
pub(crate) fn admit_script(node: &Node, session: &Session, keyspace: KeyspaceId, bytes: usize) -> bool {
    observe(node, session, keyspace);
    node.space.allowance(keyspace, |allowance| {
        let fits = allowance.spend(Pool::Scripts, bytes);
        allowance.record(if fits { bytes } else { 0 }, 0);
        fits
    })
}

/// Returns how much of a claim the jobs that were taken through other nodes have paid.
pub(super) async fn claim_elsewhere(node: &Node, claim: &Claim, is_likely_retry: bool) -> usize {
    let mut answers = FuturesUnordered::new();
    for peer in node.host.peers() {
        if node.space.timeouts.lock().get(&peer).is_none_or(|at| at.elapsed() > SILENCE) {
            answers.push(ask(node, peer, claim.clone(), CLAIM_TIMEOUT));
        } else if is_likely_retry {
            answers.push(ask(node, peer, claim.clone(), BRIEF_TIMEOUT));
        }
    }
    let mut paid = 0;
    while paid < claim.bytes
        && let Some(part) = answers.next().await
    {
        paid += part.unwrap_or(0);
    }
    paid.min(claim.bytes) as usize
}

async fn ask(node: &Node, peer: NodeId, claim: Claim, timeout: Duration) -> Option<u64> {
    let answer = tokio::time::timeout(timeout, peers::ask::<u64>(node, peer, Question::Claim(claim))).await;
    if answer.is_ok() {
        node.space.timeouts.lock().remove(&peer);
    } else if timeout == CLAIM_TIMEOUT {
        node.space.timeouts.lock().insert(peer, Instant::now());
    }
    answer.ok()?.ok()?
}
