//! Asks the cluster whether it can do without this node's replicas, and which replica ids they may have had.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_datadir::Identity;
use drover_planner::Quorum;
use drover_report::health::leader_of;
use drover_tls::Dialer;
use drover_types::{GroupId, NodeId, ReplicaId};
use drover_wire::CLUSTER_HEADER;
use drover_wire::proto::v1;
use drover_wire::proto::v1::balance_client::BalanceClient;
use drover_wire::proto::v1::cluster_client::ClusterClient;
use tonic::{Request, Status};

use crate::dial::{all_addresses, connect_to_peer};

/// Timeout for all calls to one seed.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The catalog's view of a node that has stopped taking part in its groups.
#[derive(Default)]
pub struct Survey {
    /// For each group, an id at or above that of every past replica on the node, and below that of every future one.
    pub fences: BTreeMap<GroupId, ReplicaId>,
    /// The groups that list the node.
    pub listed: Vec<GroupId>,
}

/// Returns the first survey that lets the node give up its replicas, or a reason to wait.
pub async fn take(dialer: &Dialer, seeds: &[String], me: &Identity, needs_planner: bool) -> Result<Survey, String> {
    let mut reasons = Vec::new();
    for (dialer, seed) in all_addresses(dialer, seeds).await {
        match tokio::time::timeout(TIMEOUT, ask(&dialer, &seed, me, needs_planner)).await {
            Ok(Ok(survey)) => return Ok(survey),
            Ok(Err(status)) => reasons.push(format!("{seed}: {}", status.message())),
            Err(_) => reasons.push(format!("{seed}: timed out")),
        }
    }
    Err(reasons.join(", "))
}

async fn ask(dialer: &Dialer, seed: &str, me: &Identity, needs_planner: bool) -> Result<Survey, Status> {
    let channel = connect_to_peer(dialer, seed).await.map_err(|_| Status::unavailable("cannot connect"))?;
    let mut cluster = ClusterClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    // This read is linearizable. A cached topology could lack a replica that the node has had.
    let groups = cluster.list_groups(request::<v1::ListGroupsRequest>(me)).await?.into_inner().groups;
    let nodes = cluster.get_status(request::<v1::GetStatusRequest>(me)).await?.into_inner().nodes;
    let survey = evaluate(me.node, &groups, &nodes).map_err(Status::unavailable)?;
    if needs_planner
        && !survey.listed.is_empty()
        && BalanceClient::new(channel).get_policy(request::<v1::GetPolicyRequest>(me)).await?.get_ref().mode == "off"
    {
        return Err(Status::unavailable("no replica would be replaced without `drover balance set mode repair`"));
    }
    Ok(survey)
}

fn request<T: Default>(me: &Identity) -> Request<T> {
    let mut request = Request::new(T::default());
    request.metadata_mut().insert(CLUSTER_HEADER, me.cluster.to_string().parse().expect("an id is ASCII"));
    request
}

fn evaluate(me: NodeId, groups: &[v1::GroupInfo], nodes: &[v1::NodeStatus]) -> Result<Survey, String> {
    let mut survey = Survey::default();
    for group in groups {
        let id = GroupId(group.group_id);
        let fence = match group.replicas.iter().find(|replica| replica.node_id == me.0) {
            // A group that is being created has no data, and the planner discards it if it is lost.
            Some(mine) => {
                if !group.creating {
                    check_dispensable(me, id, nodes)?;
                }
                survey.listed.push(id);
                mine.replica_id
            }
            None => group.next_replica_id.checked_sub(1).ok_or("a group has no replica ids")?,
        };
        survey.fences.insert(id, ReplicaId(fence));
    }
    if groups.is_empty() { Err("the catalog is not created yet".to_owned()) } else { Ok(survey) }
}

/// Checks that `group` can commit without this node. A damaged leader does not count, because this node may then have
/// the last good copy.
fn check_dispensable(me: NodeId, group: GroupId, nodes: &[v1::NodeStatus]) -> Result<(), String> {
    let needed = format!("group {group} has no majority without this node");
    let leader = leader_of(nodes.iter().filter(|node| node.node_id != me.0), group.0);
    let Some((_, leader)) = leader.filter(|(_, leader)| leader.damage.is_empty()) else { return Err(needed) };
    let voters: Vec<NodeId> = leader.voters.iter().copied().map(NodeId).collect();
    Quorum::of(group, nodes).check_absence(&voters, &[me])
}
