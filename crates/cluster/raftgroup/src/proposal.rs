//! Hands one entry to Raft in the term that admitted it, and tells a definite failure from an unknown outcome.
//!
//! Writes come here through the [pipeline](crate::proposer). Commands that need no timestamp are proposed directly.

use std::time::Instant;

use drover_guards::{self as guards, Guard};
use drover_rafttypes::{ApplyReply, CommandBytes, ControlReply, TypeConfig};
use drover_types::{Error, Reason};
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::impls::leader_id_std::LeaderId;
use openraft::raft::{WriteOption, WriteRequest};
use openraft::type_config::alias::CommittedLeaderIdOf;
use openraft::vote::RaftLeaderId;

use crate::Group;
use crate::group::GroupRaft;
use crate::leadership::Leadership;

/// The outcome of a proposal.
pub(crate) enum ProposalOutcome {
    /// Applied, at this log index.
    Applied(u64, ApplyReply),
    /// The entry was not and will not be appended.
    Refused(Error),
    /// The entry may be in some log.
    Unknown(Error),
}

pub(crate) fn stopped() -> Error {
    Error::definite(Reason::ReplicaStopped, "this replica has stopped; nothing happened, try another node")
}

pub(crate) fn unknown(what: &str) -> Error {
    let message = format!(
        "{what}; it may have happened or may still happen: settle it by its idempotency key, or read the key to check"
    );
    Error::unknown(Reason::TimeoutIndefinite, message)
}

/// A leader id in the form that log ids carry.
pub(crate) fn committed(leader: LeaderId<u64, u64>) -> CommittedLeaderIdOf<TypeConfig> {
    leader.to_committed()
}

/// Binds a proposal to `leadership`, so that Raft appends it only in that term.
pub(crate) fn bind_to_term<'a, F>(
    proposal: WriteRequest<'a, TypeConfig, F>,
    leadership: &Leadership,
) -> WriteRequest<'a, TypeConfig, F> {
    match guards::on(Guard::BoundToLeadership) {
        true => proposal.with_leader(committed(leadership.leader_id)),
        false => proposal,
    }
}

/// Classifies openraft's response to a proposal. Only a refusal before the append is definite.
pub(crate) fn interpret(outcome: Option<openraft::raft::ClientWriteResult<TypeConfig>>) -> ProposalOutcome {
    match outcome {
        Some(Ok(response)) => ProposalOutcome::Applied(response.log_id.index, response.data),
        Some(Err(ClientWriteError::ForwardToLeader(forward))) => ProposalOutcome::Refused(
            Error::definite(Reason::NotLeader, "this replica does not lead the group; nothing happened")
                .leader_hint(forward.leader_id.map(drover_types::NodeId)),
        ),
        Some(Err(ClientWriteError::PreconditionFailed(_))) => ProposalOutcome::Refused(Error::definite(
            Reason::NotLeader,
            "the leadership or the log of the group changed before the write was appended; nothing happened",
        )),
        Some(Err(ClientWriteError::LogEntryDiscarded(_))) => ProposalOutcome::Unknown(unknown(
            "the leadership of the group changed while the write was being replicated",
        )),
        Some(Err(ClientWriteError::ChangeMembershipError(error))) => ProposalOutcome::Refused(Error::definite(
            Reason::FailedPrecondition,
            format!("the membership change was refused and nothing happened: {error}"),
        )),
        None => ProposalOutcome::Unknown(unknown("the replica stopped while the write was being replicated")),
    }
}

/// Queues a command for a caller that holds admission itself, and does not wait for the outcome.
pub(crate) async fn enqueue_unadmitted(
    raft: &GroupRaft,
    leadership: &Leadership,
    command: CommandBytes,
) -> Result<(), Error> {
    bind_to_term(raft.write(command), leadership).await.map_err(|_| stopped())
}

/// Proposes a command that needs no timestamp, waits until it is applied, and returns its log index and reply. Anything
/// proposed after `on_queued` is called follows this command in the log.
///
/// # Errors
/// As for writes.
pub(crate) async fn propose_command(
    group: &Group,
    leadership: &Leadership,
    command: CommandBytes,
    deadline: Instant,
    on_queued: impl FnOnce(),
) -> Result<(u64, ApplyReply), Error> {
    propose_if(group, leadership, command, WriteOption::default(), deadline, on_queued).await
}

/// Like [`propose_command`], but Raft appends the command only if `condition` holds.
pub(crate) async fn propose_if(
    group: &Group,
    leadership: &Leadership,
    command: CommandBytes,
    condition: WriteOption<TypeConfig>,
    deadline: Instant,
    on_queued: impl FnOnce(),
) -> Result<(u64, ApplyReply), Error> {
    let (responder, outcome) = ProgressResponder::complete_only();
    group.renew_lease(leadership, deadline).await?;
    leadership.admission().await;
    // Fail before proposing, while the error is still definite.
    if leadership.over.is_cancelled() {
        let message = "the leadership of the group ended before the command was proposed; nothing happened";
        return Err(Error::definite(Reason::NotLeader, message));
    }
    let proposal = group.raft().write(command).with_option(condition);
    bind_to_term(proposal, leadership).responder(responder).await.map_err(|_| stopped())?;
    on_queued();
    let outcome = tokio::select! {
        biased;
        outcome = outcome => interpret(outcome.ok()),
        () = tokio::time::sleep_until(deadline.into()) => ProposalOutcome::Unknown(unknown(
            "the deadline passed while a command was being replicated",
        )),
        () = leadership.over.cancelled() => ProposalOutcome::Unknown(unknown(
            "the leadership of the group ended while a command was being replicated",
        )),
    };
    group.contact.announce_commit();
    match outcome {
        ProposalOutcome::Applied(index, reply) => Ok((index, reply)),
        ProposalOutcome::Refused(error) | ProposalOutcome::Unknown(error) => Err(error),
    }
}

/// Like [`propose_command`], for a command whose reply is a [`ControlReply`].
pub(crate) async fn propose_control(
    group: &Group,
    leadership: &Leadership,
    command: CommandBytes,
    deadline: Instant,
    on_queued: impl FnOnce(),
) -> Result<(u64, ControlReply), Error> {
    let (index, reply) = propose_command(group, leadership, command, deadline, on_queued).await?;
    match reply {
        ApplyReply::Control(reply) => Ok((index, reply)),
        other => Err(mismatch(&other)),
    }
}

/// The error for a reply of apply that does not belong to the kind of its entry.
pub(crate) fn mismatch(reply: &ApplyReply) -> Error {
    tracing::error!(?reply, "the reply of apply does not match its entry");
    Error::unknown(Reason::Internal, "the replica's reply does not match the request, which may have been applied")
}
