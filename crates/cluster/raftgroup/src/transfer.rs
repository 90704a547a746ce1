//! Transfers a group's leadership to another voter.

use std::time::{Duration, Instant};

use drover_rafttypes::TypeConfig;
use drover_types::{Error, NodeId, Reason};
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver;

use crate::group::Group;
use crate::leadership::Leadership;
use crate::proposal::enqueue_unadmitted;

/// A service on a leader that passes state to its successor through the log.
pub trait Handover: Send + Sync {
    /// Returns a command for the successor's log. The transfer may still fail. The command may be lost, but never
    /// follows one whose proposal begins after this call.
    fn last_command(&self, leadership: &Leadership) -> Option<drover_fsm::Command>;
}

impl Group {
    /// Transfers leadership to `to`, and returns the new term once `to` leads.
    ///
    /// # Errors
    /// If this replica is not the leader, `to` is not a voter or lags, or the deadline passes. The group keeps running
    /// in every case.
    pub async fn transfer_leadership(&self, to: NodeId, deadline: Instant) -> Result<u64, Error> {
        let leadership = self.require_leader()?;
        if !self.raft.voter_ids().any(|voter| voter == to.0) {
            let message = format!("node {to} is not a voter of group {}; nothing was changed", self.id);
            return Err(Error::definite(Reason::UnknownNode, message));
        }
        if to == self.node {
            return Ok(leadership.term);
        }
        leadership.wake();
        // The target ignores a transfer while it lacks an entry, and the group would then wait for an election. Admit
        // no new entries so that it can catch up.
        let _admission = leadership.hold_admission();
        self.wait_until_matched(to, deadline).await?;
        // The service may pause from here on, so it is asked only once the target is known to keep up.
        if let Some(command) =
            leadership.handover.get().and_then(|service| service.upgrade()?.last_command(&leadership))
        {
            enqueue_unadmitted(&self.raft, &leadership, command.encode(leadership.term)?).await?;
            self.wait_until_matched(to, deadline).await?;
        }
        self.raft
            .trigger()
            .transfer_leader(to.0)
            .await
            .map_err(|error| Error::definite(Reason::ReplicaStopped, error.to_string()))?;
        let mut metrics = self.raft.server_metrics();
        let led = async {
            loop {
                let seen = metrics.borrow_and_update().clone();
                let term = seen.vote.leader_id.term;
                match seen.current_leader {
                    Some(leader) if term > leadership.term && leader == to.0 => return Ok(term),
                    Some(leader) if term > leadership.term => {
                        let message = format!("node {leader} took over group {} instead of node {to}", self.id);
                        return Err(Error::definite(Reason::FailedPrecondition, message));
                    }
                    Some(_) | None => {}
                }
                if metrics.changed().await.is_err() {
                    return Err(Error::unknown(Reason::ReplicaStopped, "the replica stopped during the transfer"));
                }
            }
        };
        tokio::time::timeout_at(deadline.into(), led).await.unwrap_or_else(|_| {
            let message =
                format!("node {to} did not take over group {} in time; the transfer may still complete", self.id);
            Err(Error::unknown(Reason::Timeout, message))
        })
    }

    /// The log's last index after every proposal queued so far, which the metrics may miss. `None` if Raft has stopped.
    pub(crate) async fn last_queued_index(&self) -> Option<u64> {
        // Avoid `with_raft_state`: it logs an error if the caller is cancelled before the response, which is normal.
        let (sender, last) = tokio::sync::oneshot::channel();
        let query = move |state: &openraft::RaftState<TypeConfig>| {
            let _ = sender.send(state.log_ids.last().map_or(0, |id| id.index));
        };
        self.raft.external_request(query).await.ok()?;
        last.await.ok()
    }

    /// Waits until `to` has every entry of this leader's log and has responded within a lease, since a transfer cannot
    /// be cancelled. The timeout is short because no entries are admitted meanwhile.
    async fn wait_until_matched(&self, to: NodeId, deadline: Instant) -> Result<(), Error> {
        let stopped = || Error::definite(Reason::ReplicaStopped, "the replica stopped; nothing was changed");
        let last = self.last_queued_index().await.ok_or_else(stopped)?;
        let mut metrics = self.raft.metrics();
        let until = deadline.min(Instant::now() + self.options.transfer_catch_up);
        let lease = Duration::from_millis(self.options.election_max_ms);
        let matched = async {
            loop {
                let seen =
                    metrics.borrow_and_update().replication.as_ref().and_then(|all| all.get(&to.0).copied().flatten());
                let matched = seen.map_or(0, |log_id| log_id.index);
                let acked =
                    metrics.borrow_watched().heartbeat.as_ref().and_then(|all| all.get(&to.0).copied().flatten());
                let responds = acked.is_some_and(|sent| sent.into_inner().elapsed() < lease);
                if matched >= last && responds || metrics.changed().await.is_err() {
                    return;
                }
            }
        };
        tokio::time::timeout_at(until.into(), matched).await.map_err(|_| {
            let message = format!(
                "node {to} does not have all entries of group {} yet or does not respond; nothing was changed, try \
                 again or choose another node",
                self.id
            );
            Error::definite(Reason::FailedPrecondition, message)
        })
    }
}
