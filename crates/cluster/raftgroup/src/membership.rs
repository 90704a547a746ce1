//! The membership driver, which runs on the leader and reconciles the Raft membership with the replicas in the catalog.
//! [`next_membership_step`] chooses each step; this module executes it.
//!
//! The cached catalog may be stale, so the driver reads the catalog itself before each step, and Raft takes the step
//! only if the membership has not changed since the step was chosen. The catalog cannot verify the membership that the
//! driver reports, so the driver also proves leadership. It keeps no state between steps, so the next leader can
//! continue.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::{
    CatalogCommandKind, GroupDescriptor, MembershipStep, RaftMembership, Topology, next_membership_step,
};
use drover_guards::{self as guards, Guard, Place};
use drover_rafttypes::{LogId, Node, StoredMembership, TypeConfig};
use drover_types::{Error, NodeId, Reason};
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::Precondition;
use openraft::{ChangeMembers, RaftMetrics};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::group::Group;
use crate::leadership::Leadership;
use crate::step::reached;

/// The driver's interface for reading the catalog and reporting progress to it.
pub trait ReplicaPlan: Send + Sync + 'static {
    /// The locally cached topology, which may be stale.
    fn known(&self) -> watch::Receiver<Arc<Topology>>;

    /// Reads the group's desired replicas from the catalog. Returns `None` if the group is not in the catalog.
    fn wanted(&self, deadline: Instant) -> BoxFuture<'_, Result<Option<GroupDescriptor>, Error>>;

    /// Reports a completed membership change to the catalog.
    fn tell(&self, kind: CatalogCommandKind, deadline: Instant) -> BoxFuture<'_, Result<(), Error>>;
}

/// Timeout for one step. A voter change that takes longer continues in Raft, where a later step observes it.
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// How far the voters that remain after a change may be behind the leader.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause after a failed step, and between two polls of a learner.
const PAUSE: Duration = Duration::from_millis(200);

impl Group {
    /// Keeps the group's membership in line with `plan` whenever this replica leads. Runs until `stop` is cancelled.
    pub fn follow_plan(self: Arc<Self>, plan: Arc<dyn ReplicaPlan>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        async move {
            loop {
                let leadership = tokio::select! {
                    () = stop.cancelled() => return,
                    leadership = self.led() => leadership,
                };
                tokio::select! {
                    () = stop.cancelled() => return,
                    () = leadership.over.cancelled() => {}
                    () = self.drive(&leadership, &*plan) => {}
                }
            }
        }
        .boxed()
    }

    async fn drive(&self, leadership: &Leadership, plan: &dyn ReplicaPlan) {
        let mut known = plan.known();
        let mut members = self.raft.server_metrics();
        loop {
            // Mark both watches as seen before reading them, so that no later change is missed.
            members.borrow_and_update();
            let step = known.borrow_and_update().groups.get(&self.id).map(|wanted| self.next_step(wanted).0);
            if matches!(step, None | Some(MembershipStep::None)) {
                let changed = tokio::select! {
                    changed = known.changed() => changed.is_ok(),
                    changed = members.changed() => changed.is_ok(),
                };
                if !changed {
                    return;
                }
                continue;
            }
            reached(Place::MembersDiffer).await;
            // A copy takes minutes, and `advance` reads all groups from the catalog. Once the log is purged, so that
            // the learner gets a snapshot, waiting needs no such read.
            let is_purged = self.raft.metrics().borrow_watched().purged.is_some();
            if is_purged && matches!(step, Some(MembershipStep::WaitForLearner { .. })) {
                leadership.wake();
                tokio::time::sleep(PAUSE).await;
                continue;
            }
            let advanced = self.advance(leadership, plan).await;
            if let Err(error) = &advanced {
                tracing::debug!(group = %self.id, %error, "membership change failed; retrying");
            }
            if !matches!(advanced, Ok(true)) {
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    fn next_step(&self, wanted: &GroupDescriptor) -> (MembershipStep, Option<LogId>) {
        let stored = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
        // If the catalog wants a newer replica on a member's node, the old member is a stray and must be removed first.
        let mut wanted = wanted.clone();
        for (node, member) in stored.membership().nodes() {
            let is_another = |replica: &drover_catalog::Replica| replica.id != member.replica;
            if wanted.replicas.get(&NodeId(*node)).is_some_and(is_another) {
                wanted.replicas.remove(&NodeId(*node));
            }
        }
        let observed = self.members(&stored);
        (next_membership_step(&wanted, &observed, self.options.learner_max_lag), *stored.log_id())
    }

    /// Returns the voters and learners of `stored`, with each learner's lag behind this leader.
    fn members(&self, stored: &StoredMembership) -> RaftMembership {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let last = metrics.last_log_index.unwrap_or(0);
        let lag = |node: u64| {
            let matched = metrics.replication.as_ref()?.get(&node).copied()??;
            Some(last.saturating_sub(matched.index))
        };
        let membership = stored.membership();
        let set = |ids: &BTreeSet<u64>| ids.iter().copied().map(NodeId).collect();
        RaftMembership {
            voters: membership.get_joint_config().iter().map(set).collect(),
            learners: membership.non_write_voter_ids().map(|node| (NodeId(node), lag(node))).collect(),
        }
    }

    /// Takes one step towards the current catalog. Returns whether it made progress.
    async fn advance(&self, leadership: &Leadership, plan: &dyn ReplicaPlan) -> Result<bool, Error> {
        leadership.wake();
        let deadline = Instant::now() + STEP_TIMEOUT;
        let wanted = match guards::on(Guard::MembersByTheCatalog) {
            true => plan.wanted(deadline).await?,
            false => plan.known().borrow().groups.get(&self.id).cloned(),
        };
        let Some(wanted) = wanted else { return Ok(false) };
        // A new group must apply its empty grant before it reports that it runs, because moves may follow at once.
        if wanted.founder().is_some() && !self.fsm.state().bootstrapped {
            return Ok(false);
        }
        // A leader that was deposed without noticing has a stale membership and could report a current voter as
        // removed. After the proof, it sees every member that the group had when it read the catalog.
        if guards::on(Guard::MembersProven) {
            self.confirm_leadership(leadership, deadline).await?;
        }
        // A change that timed out may be in effect but not committed. A new leader could undo it, so do not report it.
        let is_committed = {
            let metrics = self.raft.server_metrics();
            let seen = metrics.borrow_watched();
            seen.membership_config.log_id() == seen.committed_membership_config.log_id()
        };
        if !is_committed {
            return Ok(false);
        }
        let (step, since) = self.next_step(&wanted);
        if !matches!(step, MembershipStep::None | MembershipStep::WaitForLearner { .. }) {
            tracing::info!(group = %self.id, ?step, "changing group membership");
        }
        match step {
            MembershipStep::None => return Ok(false),
            MembershipStep::WaitForLearner { lag, .. } => {
                if lag.is_none() {
                    self.force_snapshot_catch_up(leadership, deadline).await?;
                }
                return Ok(false);
            }
            MembershipStep::AddLearner(node) => {
                self.force_snapshot_catch_up(leadership, deadline).await?;
                let address = plan.known().borrow().nodes.get(&node).map(|addresses| addresses.address.clone());
                let replica = wanted.replicas.get(&node).map(|replica| replica.id);
                let (Some(address), Some(replica)) = (address, replica) else { return Ok(false) };
                let learner = [(node.0, Node::new(address, replica))].into();
                self.change_members(leadership, ChangeMembers::AddNodes(learner), since, deadline).await?;
            }
            MembershipStep::RemoveLearner(node) => {
                let gone = [node.0].into();
                self.change_members(leadership, ChangeMembers::RemoveNodes(gone), since, deadline).await?;
            }
            MembershipStep::ChangeVoters(voters) if !voters.contains(&self.node) => {
                // A leader never removes itself. It transfers leadership to a remaining voter, which continues the
                // change.
                let successor = self.most_up_to_date(&voters).ok_or_else(|| {
                    Error::definite(Reason::Unavailable, "no remaining voter can become leader; nothing was changed")
                })?;
                self.transfer_leadership(successor, deadline).await?;
            }
            MembershipStep::ChangeVoters(voters) => {
                self.check_live_quorum(&voters)?;
                self.check_appending_quorum(&voters).await?;
                let voters = voters.into_iter().map(|node| node.0).collect();
                self.change_members(leadership, ChangeMembers::ReplaceAllVoters(voters), since, deadline).await?;
            }
            MembershipStep::LeaveJoint => {
                let stored = Arc::clone(&self.raft.server_metrics().borrow_watched().membership_config);
                let Some(voters) = stored.membership().get_joint_config().last().cloned() else { return Ok(false) };
                self.change_members(leadership, ChangeMembers::ReplaceAllVoters(voters), since, deadline).await?;
            }
            MembershipStep::Command(kind) => plan.tell(kind, deadline).await?,
        }
        Ok(true)
    }

    /// Refuses a voter set unless a majority of it has responded to this leader recently. Such a set could commit
    /// nothing, not even another membership change.
    fn check_live_quorum(&self, voters: &BTreeSet<NodeId>) -> Result<(), Error> {
        use openraft::Instant as _;
        let last_responses = self.raft.metrics().borrow_watched().heartbeat.clone().unwrap_or_default();
        let max_silence = Duration::from_millis(self.options.election_max_ms);
        let is_responsive = |node: &&NodeId| {
            let at = last_responses.get(&node.0).copied().flatten();
            **node == self.node || at.is_some_and(|at| at.into_inner().elapsed() <= max_silence)
        };
        let responsive = voters.iter().filter(is_responsive).count();
        if responsive > voters.len() / 2 || !guards::on(Guard::QuorumStays) {
            return Ok(());
        }
        let message = format!(
            "only {responsive} of the {} proposed voters of group {} are responding to its leader; nothing was changed",
            voters.len(),
            self.id
        );
        Err(Error::definite(Reason::Unavailable, message))
    }

    /// Refuses a voter set unless a majority of it soon has the whole log as it is now. A voter that waits for a snapshot,
    /// or has no space for entries, still answers heartbeats.
    async fn check_appending_quorum(&self, voters: &BTreeSet<NodeId>) -> Result<(), Error> {
        let last = self.raft.metrics().borrow_watched().last_log_index;
        let has_quorum = |metrics: &RaftMetrics<TypeConfig>| {
            let matched = |node: &NodeId| Some(metrics.replication.as_ref()?.get(&node.0)?.as_ref()?.index);
            voters.iter().filter(|node| **node == self.node || matched(node) >= last).count() > voters.len() / 2
        };
        if !guards::on(Guard::QuorumStays) {
            return Ok(());
        }
        let caught_up = self.raft.wait(Some(CATCH_UP_TIMEOUT)).metrics(has_quorum, "the new voters have the log").await;
        caught_up.map(drop).map_err(|_| {
            let message = format!(
                "most of the proposed voters of group {} lack entries of its log; nothing was changed",
                self.id
            );
            Error::definite(Reason::Unavailable, message)
        })
    }

    /// Ensures that an empty replica receives a snapshot instead of replaying the whole log: a snapshot holds each row
    /// once and is rate limited. Purging the first log entry is enough, and no other replica needs that entry.
    async fn force_snapshot_catch_up(&self, leadership: &Leadership, deadline: Instant) -> Result<(), Error> {
        let mut metrics = self.raft.metrics();
        if metrics.borrow_watched().purged.is_some() {
            return Ok(());
        }
        let stopped = |error: &dyn std::fmt::Display| {
            Error::definite(Reason::ReplicaStopped, format!("the replica stopped; nothing was changed: {error}"))
        };
        self.fsm.flush().await.map_err(|error| stopped(&error))?;
        self.raft.trigger().snapshot().await.map_err(|error| stopped(&error))?;
        let cut = async {
            while metrics.borrow_and_update().snapshot.is_none() {
                metrics.changed().await.map_err(|error| stopped(&error))?;
            }
            self.raft.trigger().purge_log(0).await.map_err(|error| stopped(&error))?;
            while metrics.borrow_and_update().purged.is_none() {
                metrics.changed().await.map_err(|error| stopped(&error))?;
            }
            Ok(())
        };
        leadership.wait_for(deadline, cut).await?
    }

    /// Changes the membership if it is still the one logged at `since`. Removed voters remain as learners, so that they
    /// learn of their removal.
    async fn change_members(
        &self,
        leadership: &Leadership,
        change: ChangeMembers<u64, Node>,
        since: Option<LogId>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let unchanged = Precondition::<TypeConfig>::LastMembershipLogId { last_membership_log_id: since };
        let changed = leadership.wait_for(deadline, self.raft.change_membership_if(change, true, [unchanged])).await;
        let changed = changed.map_err(|error| {
            let message =
                format!("the membership change in group {} was not confirmed; it may still complete", self.id);
            Error::unknown(error.reason, message)
        })?;
        changed.map(drop).map_err(|error| {
            let message = format!("failed to change the membership of group {}: {error}", self.id);
            Error::unknown(Reason::Unavailable, message)
        })
    }

    /// Returns the member of `voters` with the longest matched log, excluding this replica.
    fn most_up_to_date(&self, voters: &BTreeSet<NodeId>) -> Option<NodeId> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let progress = metrics.replication?;
        let candidates =
            progress.into_iter().filter(|(node, _)| *node != self.node.0 && voters.contains(&NodeId(*node)));
        candidates.max_by_key(|(_, matched)| matched.map(|log_id| log_id.index)).map(|(node, _)| NodeId(node))
    }
}
