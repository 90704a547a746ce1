//! Golden bytes of the messages that clients and nodes of different versions exchange.
//!
//! `golden.txt` has one `Message/variant: bytes` line per case. Never change a line. Remove one only when no supported
//! version sends that message. A new line is needed only for what a hand-written codec encodes, because
//! `last_release.rs` checks the generated types.

use std::collections::BTreeMap;

use drover_wire::proto::v1;
use prost::Message;

use crate::cases::{Case, all};

fn golden() -> BTreeMap<&'static str, Vec<u8>> {
    let lines = include_str!("golden.txt").lines().map(|line| line.split_once(':').unwrap());
    lines.map(|(name, digits)| (name, hex::decode(digits.trim()).unwrap())).collect()
}

#[test]
fn the_codecs_write_and_read_their_golden_bytes() {
    let golden = golden();
    let mut wrong = String::new();
    for Case { name, bytes, read } in all() {
        if golden.get(name) != Some(&bytes) {
            wrong += &format!("{name}: {}\n", hex::encode(&bytes));
        }
        read(&bytes);
    }
    assert!(wrong.is_empty(), "these encodings differ from golden.txt:\n{wrong}");
}

/// Decoding drops unknown fields, so a field that was removed or renumbered changes the bytes.
#[test]
fn every_golden_message_decodes_and_encodes_to_the_same_bytes() {
    for (name, bytes) in golden() {
        assert_eq!(encode_again(name.split('/').next().unwrap(), &bytes), bytes, "{name}");
    }
}

macro_rules! messages {
    ($($message:ident)*) => {
        fn encode_again(message: &str, bytes: &[u8]) -> Vec<u8> {
            match message {
                $(stringify!($message) => v1::$message::decode(bytes).unwrap().encode_to_vec(),)*
                _ => panic!("add {message} to the list in golden.rs"),
            }
        }
    };
}

messages! {
    AccessChanged AddReplicaRequest AddReplicaResponse AdjustSplitJobRequest AdoptKeyspaceRequest AdvanceMergeRequest
    AdvanceMergeResponse AskPortRequest AskPortResponse AttachKeyspaceRequest BackupSecret BackupsChanged BalanceChange
    BalancePlan BalancePolicy ChangeGroupRequest ChangeRoleRequest ChangeSplitJobRequest ChangeSplitJobResponse
    ChangeStandbyRequest ChangeUserRequest ChangesRequest ChangesResponse ClusterHistory CollectDiagnosticsRequest
    CollectDiagnosticsResponse CompareDigestsRequest CompareDigestsResponse CompatRequest CompatResponse
    CreateAccessKeyResponse CreateGroupRequest CreateGroupResponse CreateKeyspaceRequest CreateServedKeyspaceRequest
    CreateTokenRequest CreateTokenResponse DecommissionNodeRequest DetachKeyspaceRequest DrainNodeRequest
    DrainNodeResponse DropKeyspaceRequest ExplainRequest Explanation ExportRangeVersionsRequest
    ExportRangeVersionsResponse ExtendTokenRequest GetHistoryRequest GetIntersectingRoutesRequest
    GetIntersectingRoutesResponse GetKeyspaceRequest GetKeyspacesStatusRequest GetNodeStatusRequest
    GetNodeStatusResponse GetPlanRequest GetPolicyRequest GetRouteOwnershipRequest GetRouteOwnershipResponse
    GetSplitJobRequest GetStartStateRequest GetStartStateResponse GetStatusRequest GetStatusResponse Grant GroupInfo
    GroupRequest GroupResponse HandshakeRequest HandshakeResponse Hold IdentifyRequest ImportRangeVersionsRequest
    ImportRangeVersionsResponse ImportTokensRequest InitClusterRequest InitClusterResponse InstallSnapshotRequest
    InstallSnapshotResponse Keyspace KeyspaceBootstrap KeyspacesStatus LastBackup LeaveResponse LinkFrame
    ListAccessRequest ListAccessResponse ListAuditEventsRequest ListAuditEventsResponse ListClientsRequest
    ListClientsResponse ListGroupsRequest ListGroupsResponse ListHoldsRequest ListHoldsResponse ListLastBackupsRequest
    ListLastBackupsResponse ListNodesRequest ListNodesResponse ListObjectsRequest ListObjectsResponse
    ListPreparedRequest ListPreparedResponse ListRoutesRequest ListRoutesResponse ListSlowRequest ListSlowResponse
    ListSplitJobsRequest ListSplitJobsResponse ListTokensRequest ListTokensResponse MergeMove MergePlan MoveFacts
    MovePlan Mutation NodeResources NodeRoom NodeStatus ObjectHistoryRequest ObjectHistoryResponse OfferSnapshotRequest
    OfferSnapshotResponse Options PlanMergeRequest PreparedTxn ReadObjectRequest ReadObjectResponse ReadTableRequest
    ReadTableResponse RecordBackupRequest RecordDescentRequest RegisterNodeRequest RegisterNodeResponse RegisteredNode
    ReleaseHoldRequest ReleaseHoldResponse RemoveNodeRequest RemoveNodeResponse RemoveReplicasRequest
    RemoveReplicasResponse RenewHoldRequest RenewHoldResponse ReplicaStatus ReserveRequest ReserveResponse
    RetireRepositoryRequest RevertObjectsRequest RevertObjectsResponse RevokeTokenRequest Route RouteDelta RouteEvent
    RouteSnapshotPart RouteStatistics SendSnapshotResponse Served SessionAnswer SessionCall SessionRequest
    SessionResponse SetHoldRequest SetKeyspaceHistoryRequest SetKeyspaceLegacyRequest SetKeyspacePolicyRequest
    SetKeyspaceQuotaRequest SetPolicyRequest SetWritesRequest SettleRequest SnapshotChunk SplitJob SplitJobStatus
    SplitRangeRequest SplitRangeResponse Standby StandbyProgress StartSplitMigrationRequest StartSplitMigrationResponse
    Topology TrafficSample TransferLeaderRequest TransferLeaderResponse TxnAbortRequest TxnBeginRequest TxnBeginResponse
    TxnCommitRequest TxnCommitResponse TxnHeartbeatRequest TxnResolveRequest TxnState TxnStatusRequest WatchCreate
    WatchRequest WatchResponse WatchRoutesRequest WatchSplitJobRequest WatchTopologyRequest WhoAmIResponse
    WriteTableRequest WriteTableResponse
}
