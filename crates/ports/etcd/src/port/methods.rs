//! Every method of etcd's API: its gRPC path, its gateway paths, and its handler or what to use instead.

use std::time::Instant;

use bytes::Bytes;
use drover_kit::socket::grpc::encode;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use prost::Message;
use tonic::Code;

use super::Node;
use crate::pb::election::{CampaignRequest, LeaderRequest, ProclaimRequest, ResignRequest};
use crate::pb::lock::{LockRequest, UnlockRequest};
use crate::pb::*;
use crate::schema::{Schema, decode};
use crate::{Call, Error, Requests, Responses, Result, auth, cluster, concurrency, kv, lease, users, watch};

pub(crate) struct Row {
    pub grpc: &'static str,
    /// Paths below `/v3/`.
    pub gateway: &'static [&'static str],
    method: Result<Method, &'static str>,
}

pub(crate) struct Method {
    pub request: &'static str,
    pub handler: Handler,
    /// Whether the bytes decode as the request.
    #[cfg(feature = "fuzzing")]
    pub decodes: fn(&[u8]) -> bool,
}

type Unary = for<'a> fn(&'a Node, &'a Call, Bytes) -> Result<BoxFuture<'a, Result<Bytes>>>;
type Local = for<'a> fn(&'a Node, Instant, Bytes) -> Result<BoxFuture<'a, Result<Bytes>>>;

/// A method's handler. It takes and returns encoded messages, so that the port's code need not be generic over their
/// types.
#[derive(Clone, Copy)]
pub(crate) enum Handler {
    Unary(Unary),
    /// Unary, and reaches no data, so it works during an outage. It waits for the cluster only until the given time.
    Local(Local),
    /// Unary, but waits for other clients, so it has no default timeout.
    Waiting(Unary),
    /// One request, and a stream of responses.
    Following(fn(Call, Bytes) -> Result<Responses<Bytes>>),
    /// Streams in both directions.
    Streaming(fn(Call, Requests<Bytes>) -> Responses<Bytes>),
    /// Like `Streaming`, but may outlast an outage.
    Watching(fn(Call, Requests<Bytes>, watch::OnOutage) -> Responses<Bytes>),
    /// `Authenticate`, whose credentials are in the request instead of the metadata.
    Authenticate,
}

macro_rules! method {
    ($request:ident, $handler:expr) => {
        Ok(Method {
            request: stringify!($request),
            handler: $handler,
            #[cfg(feature = "fuzzing")]
            decodes: |bytes| decode::<$request>(bytes).is_ok(),
        })
    };
}

macro_rules! unary {
    ($request:ident, $run:path) => {
        method!($request, Handler::Unary(|_, call, bytes| Ok(one($run(call, decode::<$request>(&bytes)?)))))
    };
}

macro_rules! of_node {
    ($request:ident, $run:path) => {
        method!($request, Handler::Unary(|node, call, bytes| Ok(one($run(node, call, decode::<$request>(&bytes)?)))))
    };
}

macro_rules! listing {
    ($request:ident, $run:path) => {
        method!($request, Handler::Unary(|_, call, bytes| Ok(one($run(call.deferring(), decode::<$request>(&bytes)?)))))
    };
}

macro_rules! local {
    ($request:ident, $run:path) => {
        method!($request, Handler::Local(|node, until, bytes| Ok(one($run(node, until, decode::<$request>(&bytes)?)))))
    };
}

macro_rules! waiting {
    ($request:ident, $run:path) => {
        method!($request, Handler::Waiting(|_, call, bytes| Ok(one($run(call, decode::<$request>(&bytes)?)))))
    };
}

#[rustfmt::skip]
pub(crate) static METHODS: &[Row] = &[
    row("/etcdserverpb.KV/Range", &["kv/range"], listing!(RangeRequest, kv::range)),
    row("/etcdserverpb.KV/RangeStream", &[], Err("use Range with a limit")),
    row("/etcdserverpb.KV/Put", &["kv/put"], unary!(PutRequest, kv::put)),
    row("/etcdserverpb.KV/DeleteRange", &["kv/deleterange"], listing!(DeleteRangeRequest, kv::delete_range)),
    row("/etcdserverpb.KV/Txn", &["kv/txn"], listing!(TxnRequest, kv::txn)),
    row("/etcdserverpb.KV/Compact", &["kv/compaction"], unary!(CompactionRequest, kv::compact)),
    row("/etcdserverpb.Watch/Watch", &["watch"], method!(WatchRequest,
        Handler::Watching(|call, requests, on_outage| many(watch::watch(call, decoded(requests), on_outage))))),
    row("/etcdserverpb.Lease/LeaseGrant", &["lease/grant"], unary!(LeaseGrantRequest, lease::grant)),
    row("/etcdserverpb.Lease/LeaseRevoke", &["lease/revoke", "kv/lease/revoke"],
        unary!(LeaseRevokeRequest, lease::revoke)),
    row("/etcdserverpb.Lease/LeaseKeepAlive", &["lease/keepalive"], method!(LeaseKeepAliveRequest,
        Handler::Streaming(|call, requests| many(lease::keep_alive(call, decoded(requests)))))),
    row("/etcdserverpb.Lease/LeaseTimeToLive", &["lease/timetolive", "kv/lease/timetolive"],
        unary!(LeaseTimeToLiveRequest, lease::time_to_live)),
    row("/etcdserverpb.Lease/LeaseLeases", &["lease/leases", "kv/lease/leases"],
        unary!(LeaseLeasesRequest, lease::leases)),
    row("/v3lockpb.Lock/Lock", &["lock/lock"], waiting!(LockRequest, concurrency::lock)),
    row("/v3lockpb.Lock/Unlock", &["lock/unlock"], unary!(UnlockRequest, concurrency::unlock)),
    row("/v3electionpb.Election/Campaign", &["election/campaign"], waiting!(CampaignRequest, concurrency::campaign)),
    row("/v3electionpb.Election/Proclaim", &["election/proclaim"], unary!(ProclaimRequest, concurrency::proclaim)),
    row("/v3electionpb.Election/Leader", &["election/leader"], unary!(LeaderRequest, concurrency::leader)),
    row("/v3electionpb.Election/Observe", &["election/observe"], method!(LeaderRequest,
        Handler::Following(|call, bytes| Ok(many(concurrency::observe(call, decode(&bytes)?)))))),
    row("/v3electionpb.Election/Resign", &["election/resign"], unary!(ResignRequest, concurrency::resign)),
    row("/etcdserverpb.Cluster/MemberList", &["cluster/member/list"], local!(MemberListRequest, cluster::members)),
    row("/etcdserverpb.Cluster/MemberAdd", &["cluster/member/add"], Err("use `drover server --join`")),
    row("/etcdserverpb.Cluster/MemberRemove", &["cluster/member/remove"], Err("use `drover node decommission`")),
    row("/etcdserverpb.Cluster/MemberUpdate", &["cluster/member/update"], Err("use `drover server --advertise`")),
    row("/etcdserverpb.Cluster/MemberPromote", &["cluster/member/promote"],
        Err("it is automatic; see `drover status`")),
    row("/etcdserverpb.Maintenance/Status", &["maintenance/status"], local!(StatusRequest, cluster::status)),
    row("/etcdserverpb.Maintenance/Alarm", &["maintenance/alarm"], local!(AlarmRequest, cluster::alarm)),
    row("/etcdserverpb.Maintenance/Defragment", &["maintenance/defragment"],
        local!(DefragmentRequest, cluster::defragment)),
    row("/etcdserverpb.Maintenance/Hash", &["maintenance/hash"], Err("use `drover group digests`")),
    row("/etcdserverpb.Maintenance/HashKV", &["maintenance/hashkv"], Err("use `drover group digests`")),
    row("/etcdserverpb.Maintenance/Snapshot", &["maintenance/snapshot"], Err("use `drover backup create`")),
    row("/etcdserverpb.Maintenance/MoveLeader", &["maintenance/transfer-leadership"],
        Err("use `drover group transfer-leader`")),
    row("/etcdserverpb.Maintenance/Downgrade", &["maintenance/downgrade"], Err("use `drover compat freeze`")),
    row("/etcdserverpb.Auth/Authenticate", &["auth/authenticate"], method!(AuthenticateRequest, Handler::Authenticate)),
    row("/etcdserverpb.Auth/AuthStatus", &["auth/status"], of_node!(AuthStatusRequest, auth::status)),
    row("/etcdserverpb.Auth/AuthEnable", &["auth/enable"], Err("use `drover server --certs-dir`")),
    row("/etcdserverpb.Auth/AuthDisable", &["auth/disable"], Err("use `drover server --insecure`")),
    row("/etcdserverpb.Auth/UserAdd", &["auth/user/add"], of_node!(AuthUserAddRequest, users::user_add)),
    row("/etcdserverpb.Auth/UserGet", &["auth/user/get"], of_node!(AuthUserGetRequest, users::user_get)),
    row("/etcdserverpb.Auth/UserList", &["auth/user/list"], of_node!(AuthUserListRequest, users::user_list)),
    row("/etcdserverpb.Auth/UserDelete", &["auth/user/delete"], of_node!(AuthUserDeleteRequest, users::user_delete)),
    row("/etcdserverpb.Auth/UserChangePassword", &["auth/user/changepw"], Err("use `drover token create`")),
    row("/etcdserverpb.Auth/UserGrantRole", &["auth/user/grant"],
        of_node!(AuthUserGrantRoleRequest, users::user_grant)),
    row("/etcdserverpb.Auth/UserRevokeRole", &["auth/user/revoke"],
        of_node!(AuthUserRevokeRoleRequest, users::user_revoke)),
    row("/etcdserverpb.Auth/RoleAdd", &["auth/role/add"], of_node!(AuthRoleAddRequest, users::role_add)),
    row("/etcdserverpb.Auth/RoleGet", &["auth/role/get"], of_node!(AuthRoleGetRequest, users::role_get)),
    row("/etcdserverpb.Auth/RoleList", &["auth/role/list"], of_node!(AuthRoleListRequest, users::role_list)),
    row("/etcdserverpb.Auth/RoleDelete", &["auth/role/delete"], of_node!(AuthRoleDeleteRequest, users::role_delete)),
    row("/etcdserverpb.Auth/RoleGrantPermission", &["auth/role/grant"],
        of_node!(AuthRoleGrantPermissionRequest, users::role_grant)),
    row("/etcdserverpb.Auth/RoleRevokePermission", &["auth/role/revoke"],
        of_node!(AuthRoleRevokePermissionRequest, users::role_revoke)),
];

const fn row(grpc: &'static str, gateway: &'static [&'static str], method: Result<Method, &'static str>) -> Row {
    Row { grpc, gateway, method }
}

impl Row {
    /// The name without its service.
    pub fn name(&self) -> &'static str {
        self.grpc.rsplit_once('/').expect("a path starts with a slash").1
    }

    /// The method, if it is supported.
    pub fn method(&self) -> Result<&Method> {
        self.method.as_ref().map_err(|instead| {
            Error::new(Code::Unimplemented, format!("etcdserver: Drover does not support {}; {instead}", self.name()))
        })
    }
}

impl Method {
    /// The schemas of the request and of the response.
    pub fn schemas(&self) -> (&'static Schema, &'static Schema) {
        (Schema::named(self.request), Schema::named(&self.request.replace("Request", "Response")))
    }
}

fn one<'a, R: Message + 'a>(response: impl Future<Output = Result<R>> + Send + 'a) -> BoxFuture<'a, Result<Bytes>> {
    response.map_ok(|response| encode(&response)).boxed()
}

fn many(responses: Responses<impl Message + 'static>) -> Responses<Bytes> {
    responses.map_ok(|response| encode(&response)).boxed()
}

fn decoded<M: Message + Default + 'static>(requests: Requests<Bytes>) -> Requests<M> {
    requests.map(|bytes| decode(&bytes?)).boxed()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn no_two_methods_share_a_path_or_a_metric_label() {
        let mut seen = BTreeSet::new();
        for name in METHODS.iter().flat_map(|row| row.gateway.iter().copied().chain([row.name()])) {
            assert!(seen.insert(name), "{name}");
        }
    }
}
