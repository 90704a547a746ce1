//! The gRPC method of each request.

use prost::Message;

use crate::pb::request_op::Request;
use crate::pb::{self, election, lock};

/// A request of one gRPC method.
pub trait Method: Message + Default + 'static {
    /// The method's HTTP path.
    const PATH: &'static str;
    /// The method's response.
    type Response: Message + Default + 'static;
}

macro_rules! methods {
    ($($path:literal: $request:ty => $response:ty,)*) => {$(
        impl Method for $request {
            const PATH: &'static str = $path;
            type Response = $response;
        }
    )*};
}

methods! {
    "/etcdserverpb.KV/Range": pb::RangeRequest => pb::RangeResponse,
    "/etcdserverpb.KV/Put": pb::PutRequest => pb::PutResponse,
    "/etcdserverpb.KV/DeleteRange": pb::DeleteRangeRequest => pb::DeleteRangeResponse,
    "/etcdserverpb.KV/Txn": pb::TxnRequest => pb::TxnResponse,
    "/etcdserverpb.KV/Compact": pb::CompactionRequest => pb::CompactionResponse,
    "/etcdserverpb.Watch/Watch": pb::WatchRequest => pb::WatchResponse,
    "/etcdserverpb.Lease/LeaseGrant": pb::LeaseGrantRequest => pb::LeaseGrantResponse,
    "/etcdserverpb.Lease/LeaseRevoke": pb::LeaseRevokeRequest => pb::LeaseRevokeResponse,
    "/etcdserverpb.Lease/LeaseKeepAlive": pb::LeaseKeepAliveRequest => pb::LeaseKeepAliveResponse,
    "/etcdserverpb.Lease/LeaseTimeToLive": pb::LeaseTimeToLiveRequest => pb::LeaseTimeToLiveResponse,
    "/etcdserverpb.Lease/LeaseLeases": pb::LeaseLeasesRequest => pb::LeaseLeasesResponse,
    "/etcdserverpb.Cluster/MemberList": pb::MemberListRequest => pb::MemberListResponse,
    "/etcdserverpb.Maintenance/Alarm": pb::AlarmRequest => pb::AlarmResponse,
    "/etcdserverpb.Maintenance/Status": pb::StatusRequest => pb::StatusResponse,
    "/etcdserverpb.Maintenance/Defragment": pb::DefragmentRequest => pb::DefragmentResponse,
    "/etcdserverpb.Auth/AuthStatus": pb::AuthStatusRequest => pb::AuthStatusResponse,
    "/etcdserverpb.Auth/Authenticate": pb::AuthenticateRequest => pb::AuthenticateResponse,
    "/etcdserverpb.Auth/UserAdd": pb::AuthUserAddRequest => pb::AuthUserAddResponse,
    "/etcdserverpb.Auth/UserGet": pb::AuthUserGetRequest => pb::AuthUserGetResponse,
    "/etcdserverpb.Auth/UserList": pb::AuthUserListRequest => pb::AuthUserListResponse,
    "/etcdserverpb.Auth/UserDelete": pb::AuthUserDeleteRequest => pb::AuthUserDeleteResponse,
    "/etcdserverpb.Auth/UserGrantRole": pb::AuthUserGrantRoleRequest => pb::AuthUserGrantRoleResponse,
    "/etcdserverpb.Auth/UserRevokeRole": pb::AuthUserRevokeRoleRequest => pb::AuthUserRevokeRoleResponse,
    "/etcdserverpb.Auth/RoleAdd": pb::AuthRoleAddRequest => pb::AuthRoleAddResponse,
    "/etcdserverpb.Auth/RoleGet": pb::AuthRoleGetRequest => pb::AuthRoleGetResponse,
    "/etcdserverpb.Auth/RoleList": pb::AuthRoleListRequest => pb::AuthRoleListResponse,
    "/etcdserverpb.Auth/RoleDelete": pb::AuthRoleDeleteRequest => pb::AuthRoleDeleteResponse,
    "/etcdserverpb.Auth/RoleGrantPermission": pb::AuthRoleGrantPermissionRequest => pb::AuthRoleGrantPermissionResponse,
    "/etcdserverpb.Auth/RoleRevokePermission":
        pb::AuthRoleRevokePermissionRequest => pb::AuthRoleRevokePermissionResponse,
    "/v3lockpb.Lock/Lock": lock::LockRequest => lock::LockResponse,
    "/v3lockpb.Lock/Unlock": lock::UnlockRequest => lock::UnlockResponse,
    "/v3electionpb.Election/Campaign": election::CampaignRequest => election::CampaignResponse,
    "/v3electionpb.Election/Proclaim": election::ProclaimRequest => election::ProclaimResponse,
    "/v3electionpb.Election/Leader": election::LeaderRequest => election::LeaderResponse,
    "/v3electionpb.Election/Resign": election::ResignRequest => election::ResignResponse,
}

macro_rules! operations {
    ($($variant:ident($request:ty),)*) => {$(
        impl From<$request> for pb::RequestOp {
            fn from(request: $request) -> Self {
                Self { request: Some(Request::$variant(request)) }
            }
        }
    )*};
}

operations! {
    RequestRange(pb::RangeRequest),
    RequestPut(pb::PutRequest),
    RequestDeleteRange(pb::DeleteRangeRequest),
    RequestTxn(pb::TxnRequest),
}
