//! Proves that a replica still leads (`docs/internals/design/0054-leadership-proofs.md`).
//!
//! There are three proofs, tried in this order:
//!
//! | proof | messages | used |
//! |---|---|---|
//! | the lease | none | if the operator has chosen leases, which trust the clock |
//! | the followers' [vote counts](drover_rafttypes::VoteCounter) | one poll for all groups of the node, or none for a forwarded request | if a quorum has acknowledged a heartbeat since its nodes last voted |
//! | a round of heartbeats, through openraft | one round for each group | otherwise; it renews the acknowledgements |

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_guards::{self as guards, Guard};
use drover_rafttypes::{Acknowledgements, TypeConfig, VoteCount};
use drover_types::{Error, NodeId, Reason};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use openraft::raft::linearizable_read::{Linearizer, LinearizerOption};
use tokio::sync::oneshot;

use crate::group::Group;
use crate::leadership::Leadership;
use crate::proposal;

/// The shortest [hedge delay](Group::hedge_delay), which is also that of every preset.
const MIN_HEDGE_DELAY: Duration = Duration::from_millis(10);

/// A leader's access to the vote counts of its followers.
pub(crate) struct VoteCounts {
    pub acknowledgements: Arc<Acknowledgements>,
    pub poll: Box<dyn Fn(NodeId) -> oneshot::Receiver<VoteCount> + Send + Sync>,
}

impl Group {
    /// Proves that this replica leads in the term of `leadership` at some moment after the call, and waits until it has
    /// applied everything committed at that moment.
    ///
    /// # Errors
    /// [`Reason::NotLeader`] or [`Reason::Timeout`]. Both are definite, because a proof has no effect.
    pub async fn confirm_leadership(&self, leadership: &Leadership, deadline: Instant) -> Result<(), Error> {
        self.confirm_leadership_for(leadership, None, deadline).await
    }

    /// Like [`Group::confirm_leadership`], for a request that carries the vote count of its `sender`. This may prove
    /// leadership only as of when the request was sent, so the caller must not rely on it for a timestamp issued after
    /// that.
    ///
    /// # Errors
    /// As [`Group::confirm_leadership`].
    pub async fn confirm_leadership_for(
        &self,
        leadership: &Leadership,
        sender: Option<VoteCount>,
        deadline: Instant,
    ) -> Result<(), Error> {
        self.stats.proof();
        // A proof can complete without awaiting anything, so a loop of proofs would otherwise never yield its worker.
        tokio::task::consume_budget().await;
        let lease = self.lease();
        if self.is_current(leadership, lease) {
            return Ok(());
        }
        let sender = sender.zip(self.vote_counts.as_ref());
        let sender = sender.and_then(|(count, known)| known.acknowledgements.follower(leadership.term, count));
        if sender.is_some() && self.is_current(leadership, self.promise()) && self.is_quorum_with(sender.as_slice()) {
            return Ok(());
        }
        // Boxed, so that the cases above need no large future.
        let proof = Box::pin(async {
            let linearizer = match self.published_linearizer(leadership, lease) {
                Some(linearizer) => linearizer,
                None if self.prove_by_vote_counts(leadership, sender).await => return Ok(()),
                None => Box::pin(self.ask_raft(lease)).await?,
            };
            if !is_of(leadership, &linearizer) {
                return Err(self.not_leader());
            }
            let stopped = |error| Error::definite(Reason::ReplicaStopped, format!("the replica stopped: {error}"));
            linearizer.await_ready(&self.raft).await.map(drop).map_err(stopped)
        });
        leadership.wait_for(deadline, proof).await?
    }

    /// Whether Raft accepts entries from this leader, which it does only soon after a quorum has responded.
    pub(crate) fn has_heard_from_quorum(&self, leadership: &Leadership) -> bool {
        let margin = Duration::from_millis(self.options.lease_margin_ms);
        self.published_linearizer(leadership, self.promise() - margin).is_some()
    }

    /// Whether Raft leads in this term, has heard from a quorum within `max_age`, and has applied all that is committed.
    fn is_current(&self, leadership: &Leadership, max_age: Duration) -> bool {
        self.published_linearizer(leadership, max_age)
            .is_some_and(|linearizer| matches!(linearizer.await_ready(&self.raft).now_or_never(), Some(Ok(_))))
    }

    /// Returns the commit index, if Raft leads in this term and has heard from a quorum within `max_age`. The Raft task
    /// publishes these before it votes, transfers the leadership or applies an entry, so this needs no other task.
    fn published_linearizer(&self, leadership: &Leadership, max_age: Duration) -> Option<Linearizer<TypeConfig>> {
        if max_age.is_zero() || self.closed.is_cancelled() {
            return None;
        }
        // If the quorum is older, openraft queues this request for its task, where the options make it a no-op.
        let option = LinearizerOption::new(Some(max_age), false).with_wait_timeout(Duration::ZERO);
        let linearizer = self.raft.get_local_read_linearizer(option).now_or_never()?.ok();
        linearizer.filter(|linearizer| is_of(leadership, linearizer))
    }

    /// Returns whether a quorum has cast no vote since it acknowledged this leader. `sender` is known to be part of it.
    async fn prove_by_vote_counts(&self, leadership: &Leadership, sender: Option<NodeId>) -> bool {
        let Some(VoteCounts { acknowledgements, poll }) = &self.vote_counts else { return false };
        // This shows that the leader itself has not voted. Safety does not depend on the age.
        let Some(linearizer) = self.published_linearizer(leadership, self.promise()) else { return false };
        // Count quorums only afterwards. The membership is then at least the committed one, and so its quorums overlap
        // with those of any membership under which a successor can have won.
        if linearizer.await_ready(&self.raft).await.is_err() {
            return false;
        }
        let mut confirmed = Vec::from_iter(sender);
        let mut unasked = acknowledgements.nodes(leadership.term);
        if !self.is_quorum_with(&unasked) {
            return false;
        }
        unasked.retain(|node| Some(*node) != sender);
        let ask = |node| poll(node).map(move |count| (node, count));
        let mut polls = FuturesUnordered::new();
        if !self.is_quorum_with(&confirmed) {
            let nearest = self.contact.nearest.lock();
            polls.extend(unasked.extract_if(.., |node| nearest.contains(node)).map(ask));
        }
        let mut timeout = self.hedge_delay() + *self.contact.round_trip.lock() * 2;
        while !self.is_quorum_with(&confirmed) {
            match tokio::time::timeout(timeout, polls.next()).await {
                Ok(Some((node, Ok(count)))) if acknowledgements.follower(leadership.term, count) == Some(node) => {
                    confirmed.push(node);
                }
                // The node has voted, probably in another group, or is unreachable. Fall back to a round of heartbeats.
                Ok(Some((node, _))) => {
                    acknowledgements.forget(node);
                    return false;
                }
                Ok(None) | Err(_) if !unasked.is_empty() => {
                    // Later proofs ask all followers at once, until the round trips are next compared.
                    self.contact.nearest.lock().clear();
                    polls.extend(unasked.drain(..).map(ask));
                }
                Err(_) if timeout < self.promise() / 2 => timeout = self.promise() / 2,
                Ok(None) | Err(_) => return false,
            }
        }
        true
    }

    /// How long a proof waits for the nearest followers, beyond two round trips, before it asks the others too. Nodes
    /// with slow heartbeats are expected to respond slowly, and they poll every follower for longer after a hedge.
    fn hedge_delay(&self) -> Duration {
        MIN_HEDGE_DELAY.max(Duration::from_millis(self.options.heartbeat_ms / 10))
    }

    /// Whether this node and `followers` are a quorum.
    fn is_quorum_with(&self, followers: &[NodeId]) -> bool {
        self.is_quorum(|node| node == self.node || followers.contains(&node))
    }

    /// Returns the term and the commit index at a moment when this replica leads. The Raft task accepts acknowledgements
    /// within `lease`, and otherwise sends heartbeats.
    pub(crate) async fn ask_raft(&self, lease: Duration) -> Result<Linearizer<TypeConfig>, Error> {
        self.stats.heartbeat_proof();
        let raft = self.raft.clone();
        let closed = self.closed.clone();
        let linearizer = self.proofs.join(lease, move |lease| async move {
            let option = LinearizerOption::new(Some(lease), true);
            // This task can outlive its callers, and openraft logs an error for a request that waits while it stops.
            tokio::select! {
                biased;
                () = closed.cancelled() => Err("the replica stopped".to_owned()),
                proof = raft.get_read_linearizer(option) => proof.map_err(|error| error.to_string()),
            }
        });
        linearizer.await.map_err(|error| self.unproven(&error))?.map_err(|error| self.unproven(&error))
    }

    /// How long a voter refuses other candidates after it has heard from the leader.
    fn promise(&self) -> Duration {
        Duration::from_millis(self.options.election_max_ms)
    }

    /// The lease for a proof that begins now, or zero if it must not trust one.
    fn lease(&self) -> Duration {
        if self.options.read_index {
            return Duration::ZERO;
        }
        let (trusts_lease, noticed) = self.suspend.check();
        if noticed {
            self.stats.suspended();
            tracing::warn!(group = %self.id, "the machine was suspended; reads contact a quorum until the lease is renewed");
        }
        let lease = self.options.lease(trusts_lease);
        // A voter that connects after this check is safe to count: it acknowledges after the proof began, so the proof
        // does not rely on its lease.
        let is_too_long = !lease.is_zero() && self.lease_check.as_ref().is_some_and(|check| !check(lease));
        if is_too_long { Duration::ZERO } else { lease }
    }

    fn unproven<E: std::fmt::Display + std::fmt::Debug>(&self, error: &E) -> Error {
        tracing::debug!(group = %self.id, %error, "leadership could not be proven");
        self.wake();
        self.not_leader()
    }
}

fn is_of(leadership: &Leadership, linearizer: &Linearizer<TypeConfig>) -> bool {
    *linearizer.read_log_id().committed_leader_id() == proposal::committed(leadership.leader_id)
        || !guards::on(Guard::ProofOfThisTerm)
}
