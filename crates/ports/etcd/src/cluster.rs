//! Status, members and maintenance.
//!
//! Operators use these calls during an outage, so they need neither a majority nor an attached keyspace. They report what
//! the cluster says by their deadline, and otherwise what the node last knew.

use std::time::Instant;

use drover_types::{KeyspaceId, NodeId};
use futures::future::BoxFuture;
use tonic::Code;

use crate::pb::alarm_request::AlarmAction;
use crate::port::Node;
use crate::store::RAFT_TERM;
use crate::{Error, Result, pb};

/// The smallest `dbSize` that is reported. Drover estimates a nearly empty keyspace at zero bytes, but etcd's file is
/// never empty, and tools divide by its size.
const MIN_SIZE_BYTES: u64 = 4 << 10;

/// What the port reports about the cluster. The node implements it.
pub trait Cluster: Send + Sync {
    /// The nodes that serve this keyspace, in order of their ids. Needs no quorum.
    fn members(&self) -> BoxFuture<'_, Vec<pb::Member>>;

    /// The last known leader of group 1.
    fn leader(&self) -> Option<NodeId>;

    /// The estimated bytes of a keyspace, if all its groups respond.
    fn size(&self, keyspace: KeyspaceId, deadline: Instant) -> BoxFuture<'_, Option<u64>>;
}

pub(crate) async fn members(
    node: &Node,
    deadline: Instant,
    request: pb::MemberListRequest,
) -> Result<pb::MemberListResponse> {
    // Clients replace their endpoints with a linearizable member list, so a partitioned node must fail instead.
    if request.linearizable {
        node.confirm_revision(deadline).await?;
    }
    // As in etcd, this header has no revision.
    Ok(pb::MemberListResponse { header: node.stores.header(0), members: node.cluster.members().await })
}

pub(crate) async fn status(node: &Node, deadline: Instant, _: pb::StatusRequest) -> Result<pb::StatusResponse> {
    let confirmed = node.confirm_revision(deadline).await;
    let is_measured = confirmed.is_ok() && node.measure(deadline).await;
    let unknown = "etcdserver: the size is not current because a group did not respond; run `drover health`";
    let problem = confirmed.clone().err().map(|error| error.message).or((!is_measured).then_some(unknown.into()));
    let alarms = node.stores.full_nodes().into_iter().map(|node| format!("memberID:{} alarm:NOSPACE ", node.0));
    let db_size = i64::try_from(node.last_size_bytes().max(MIN_SIZE_BYTES)).unwrap_or(i64::MAX);
    let revision = node.last_revision();
    Ok(pb::StatusResponse {
        header: node.stores.header(revision),
        version: node.version.to_string(),
        db_size,
        db_size_in_use: db_size,
        leader: node.cluster.leader().filter(|_| confirmed != Err(Error::NO_LEADER)).map_or(0, |leader| leader.0),
        // Writes are spread over several Raft logs, so report the revision as the index. It grows as an index would.
        raft_index: revision.unsigned_abs(),
        raft_applied_index: revision.unsigned_abs(),
        raft_term: RAFT_TERM,
        errors: problem.map(String::from).into_iter().chain(alarms).chain(node.stores.quota_refusal()).collect(),
        is_learner: false,
    })
}

/// Handles `Alarm`. The only alarm is `NOSPACE`, which is active exactly while puts are refused. It cannot be disarmed,
/// so a request to disarm it succeeds with an empty list.
pub(crate) async fn alarm(node: &Node, deadline: Instant, request: pb::AlarmRequest) -> Result<pb::AlarmResponse> {
    let alarm = i32::from(pb::AlarmType::Nospace);
    let mut alarms = Vec::new();
    match AlarmAction::try_from(request.action) {
        Ok(AlarmAction::Get) if request.alarm == alarm || request.alarm == i32::from(pb::AlarmType::None) => {
            alarms
                .extend(node.stores.full_nodes().into_iter().map(|node| pb::AlarmMember { member_id: node.0, alarm }));
        }
        Ok(AlarmAction::Get | AlarmAction::Deactivate) => {}
        Ok(AlarmAction::Activate) | Err(_) => {
            let message = "etcdserver: Drover raises alarms by itself; nothing was changed; run `drover health`";
            return Err(Error::new(Code::Unimplemented, message));
        }
    }
    Ok(pb::AlarmResponse { header: header(node, deadline).await, alarms })
}

/// Does nothing and succeeds, because the stores reclaim space continuously.
pub(crate) async fn defragment(
    node: &Node,
    deadline: Instant,
    _: pb::DefragmentRequest,
) -> Result<pb::DefragmentResponse> {
    Ok(pb::DefragmentResponse { header: header(node, deadline).await })
}

async fn header(node: &Node, deadline: Instant) -> Option<pb::ResponseHeader> {
    node.stores.header(node.confirm_revision(deadline).await.unwrap_or_else(|_| node.last_revision()))
}
