//! Answers a peer's fork check with an excerpt of the local replica's log.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_raftgroup::Group;
use drover_raftlog::NodeLog;
use drover_transport::PeerPool;
use drover_types::{Error, GroupId, Reason};
use openraft::async_runtime::WatchReceiver;
use openraft::storage::{RaftLogReader, RaftLogStorage};
use prost::Message;

use super::excerpt::{Excerpt, Fingerprint, WINDOW};
use crate::status::Nodes;

/// The name under which nodes answer a [`Question`].
pub const PORT: &str = "forks";
/// How long a leader tries to confirm its leadership with a majority. That fails if the majority needs the asking
/// replica.
const PROOF_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Message)]
pub struct Question {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    /// The commit index of the replica that asks.
    #[prost(uint64, tag = "2")]
    pub committed: u64,
    #[prost(bool, tag = "3")]
    pub wants_proof: bool,
}

#[derive(Message)]
pub struct Answer {
    #[prost(message, required, tag = "1")]
    pub log: Excerpt,
    /// The term in which the replica has just proven that it leads.
    #[prost(uint64, optional, tag = "2")]
    pub proven_term: Option<u64>,
    /// Whether the node was restored from an old image, and serves until its groups can spare it.
    #[prost(bool, tag = "3")]
    pub is_outdated: bool,
}

/// Answers questions from now on.
pub fn serve(peers: &PeerPool, nodes: &Arc<Nodes>, log: &Arc<NodeLog>) {
    // Use weak references, so that the peer pool does not keep `nodes` or `log` alive.
    let nodes = Arc::downgrade(nodes);
    let log = Arc::downgrade(log);
    peers.serve_port(PORT, move |_, question| {
        let parts = nodes.upgrade().zip(log.upgrade());
        Box::pin(async move {
            let stopping = || Error::definite(Reason::ShuttingDown, "the node is stopping; nothing was changed");
            let (nodes, log) = parts.ok_or_else(stopping)?;
            answer(&nodes, &log, question).await.map(Some)
        })
    });
}

async fn answer(nodes: &Nodes, log: &NodeLog, question: Bytes) -> Result<Bytes, Error> {
    let question =
        Question::decode(question).map_err(|error| Error::definite(Reason::InvalidArgument, error.to_string()))?;
    let stopped = || Error::definite(Reason::ReplicaStopped, "the replica does not run; nothing was changed");
    let group = nodes.view().directory.running(GroupId(question.group)).ok_or_else(stopped)?;
    let mut proven_term = None;
    if question.wants_proof
        && let Ok(leadership) = group.require_leader()
    {
        let proof = group.confirm_leadership(&leadership, Instant::now() + PROOF_TIMEOUT).await;
        proven_term = proof.ok().map(|()| leadership.term);
    }
    let log = read(log, &group, committed(&group), question.committed, question.committed).await;
    Ok(Answer { log, proven_term, is_outdated: nodes.repairs.forks.is_outdated() }.encode_to_vec().into())
}

/// The last entry that the replica has committed or applied.
pub fn committed(group: &Group) -> Option<Fingerprint> {
    let committed = group.raft().metrics().borrow_watched().local_committed;
    committed.max(*group.fsm().applied_log_id().borrow()).map(Fingerprint::of_id)
}

/// Reads an excerpt to compare with a replica whose commit index is `other`. The window of entries starts at index
/// `window`. Unreadable entries are left out and do not count as evidence; the log and the store report their own
/// corruption.
pub async fn read(log: &NodeLog, group: &Group, committed: Option<Fingerprint>, other: u64, window: u64) -> Excerpt {
    let mut log = log.group(group.id());
    let mut reader = log.get_log_reader().await;
    let mut excerpt = Excerpt { committed, ..Excerpt::default() };
    excerpt.last_index = excerpt.commit_index();
    if let Ok(state) = log.get_log_state().await {
        excerpt.last_index = excerpt.last_index.max(state.last_log_id.map_or(0, |id| id.index));
        excerpt.entries.extend(state.last_purged_log_id.map(Fingerprint::of_id));
    }
    let shared = other.min(excerpt.commit_index());
    for range in [shared..window.min(shared + 1), window..window.saturating_add(WINDOW)] {
        let entries = reader.try_get_log_entries(range).await.unwrap_or_default();
        excerpt.entries.extend(entries.iter().map(Fingerprint::of_entry));
    }
    if guards::on(Guard::PurgedHistoryCompared)
        && let Ok((landmarks, applied)) = group.fsm().landmarks(shared).await
    {
        excerpt.set_landmarks(&landmarks, applied, shared);
    }
    excerpt
}
