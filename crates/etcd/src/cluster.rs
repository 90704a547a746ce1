//! Status, members and maintenance.

use std::time::Instant;

use drover_keys::{KeyspaceId, NodeId};
use futures::future::BoxFuture;
use tonic::Code;

use crate::pb::alarm_request::AlarmAction;
use crate::port::Node;
use crate::store::RAFT_TERM;
use crate::{Call, Error, Result, pb};

/// Kubernetes enables progress requests from 3.5.13, and Patroni parses three integers.
pub(crate) const VERSION: &str = "3.5.16";
/// The estimate of a few rows is zero, but etcd's file is never empty, and tools divide by its size.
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
    call: &Call,
    request: pb::MemberListRequest,
) -> Result<pb::MemberListResponse> {
    if request.linearizable {
        call.now().await?;
    }
    // As in etcd, this header has no revision.
    Ok(pb::MemberListResponse { header: call.store.header(0), members: node.cluster.members().await })
}

pub(crate) async fn status(node: &Node, call: &Call, _: pb::StatusRequest) -> Result<pb::StatusResponse> {
    let header = call.header().await?;
    let size = node.cluster.size(call.store.attachment.id(), call.deadline.into_std()).await;
    let unknown = "etcdserver: the size is unknown because a group did not respond; run `drover health`";
    let db_size = size.map_or(0, |bytes| i64::try_from(bytes.max(MIN_SIZE_BYTES)).unwrap_or(i64::MAX));
    // No single log has all the writes, but the revision also shows progress.
    let index = header.map_or(0, |header| header.revision.unsigned_abs());
    let alarms = call.store.full_nodes().into_iter().map(|node| format!("memberID:{} alarm:NOSPACE ", node.0));
    Ok(pb::StatusResponse {
        header,
        version: VERSION.to_owned(),
        db_size,
        db_size_in_use: db_size,
        leader: node.cluster.leader().map_or(0, |leader| leader.0),
        raft_index: index,
        raft_applied_index: index,
        raft_term: RAFT_TERM,
        errors: alarms.chain(size.is_none().then(|| unknown.to_owned())).collect(),
        is_learner: false,
    })
}

/// The only alarm is `NOSPACE`. It cannot be disarmed, because it ends by itself when the disks have space.
pub(crate) async fn alarm(call: &Call, request: pb::AlarmRequest) -> Result<pb::AlarmResponse> {
    if request.action != i32::from(AlarmAction::Get) {
        let message = "etcdserver: Drover raises and clears alarms by itself; nothing was changed; run `drover health`";
        return Err(Error::new(Code::Unimplemented, message));
    }
    let alarm = i32::from(pb::AlarmType::Nospace);
    let mut alarms = Vec::new();
    if request.alarm == alarm || request.alarm == i32::from(pb::AlarmType::None) {
        alarms.extend(call.store.full_nodes().into_iter().map(|node| pb::AlarmMember { member_id: node.0, alarm }));
    }
    Ok(pb::AlarmResponse { header: call.header().await?, alarms })
}

/// Succeeds, because the stores reclaim space continuously.
pub(crate) async fn defragment(call: &Call, _: pb::DefragmentRequest) -> Result<pb::DefragmentResponse> {
    Ok(pb::DefragmentResponse { header: call.header().await? })
}
