//! Calls every method of the etcd port as each kind of caller.

use std::collections::BTreeSet;

use drover_etcdtypes::pb;
use drover_testkit::cluster::http_get_with;
use drover_tls::Dialer;
use futures::future::join_all;

use super::*;
use crate::etcd::raw::{Raw, framed, next_json, stalled, status, whole};
use crate::etcd::{Etcd, dial, put, range};

/// `other` has the owner's grants in `default`, and `bearer` is a token of `owner`.
const USERS: &str = "other monitor reader writer owner bearer root";
const READ: &str = "reader owner bearer root";
const WRITE: &str = "writer owner bearer root";
const BOTH: &str = "owner bearer root";

/// A method, its gateway path, a request, and who may send it. The grants cover the key `$k`, but not `$z`. Lease 1
/// has a key below `$k`, lease 2 has `$z`, and there is no lease 3.
#[rustfmt::skip]
const CALLS: &[(&str, &str, &str, &str)] = &[
    ("KV/Range", "kv/range", "{'key':$k}", READ),
    ("KV/Range", "kv/range", "{'key':$k,'range_end':'AA==','count_only':true}", "root"),
    ("KV/Range", "kv/range", "{'key':'AAA=','range_end':'AAE='}", "root"),
    ("KV/Put", "kv/put", "{'key':$k}", WRITE),
    ("KV/Put", "kv/put", "{'key':$k,'prev_kv':true}", BOTH),
    ("KV/Put", "kv/put", "{'key':'AABj'}", "root"),
    ("KV/DeleteRange", "kv/deleterange", "{'key':$k}", WRITE),
    ("KV/DeleteRange", "kv/deleterange", "{'key':$k,'prev_kv':true}", BOTH),
    ("KV/Txn", "kv/txn", "{'compare':[{'key':$k}],'success':[{'request_put':{'key':$k}}]}", BOTH),
    ("KV/Txn", "kv/txn", "{'success':[{'request_txn':{'success':[{'request_range':{'key':$k}}]}}]}", READ),
    ("KV/Txn", "kv/txn", "{'success':[{'request_txn':{'compare':[{'key':$k}]}}]}", READ),
    ("KV/Txn", "kv/txn", "{'success':[{'request_txn':{'success':[{'request_put':{'key':$k,'prev_kv':true}}]}}]}", BOTH),
    ("KV/Txn", "kv/txn", "{'success':[{'request_txn':{'failure':[{'request_put':{'key':$z}}]}}]}", "root"),
    ("KV/Txn", "kv/txn", "{'failure':[{'request_txn':{'success':[{'request_delete_range':{'key':$z}}]}}]}", "root"),
    ("KV/Compact", "kv/compaction", "{'revision':1}", "root"),
    ("Watch/Watch", "watch", "{'create_request':{'key':$k}}", READ),
    ("Lease/LeaseGrant", "lease/grant", "{'TTL':600}", USERS),
    ("Lease/LeaseKeepAlive", "lease/keepalive", "{'ID':1}", USERS),
    ("Lease/LeaseLeases", "lease/leases", "{}", USERS),
    ("Lease/LeaseTimeToLive", "lease/timetolive", "{'ID':1}", USERS),
    ("Lease/LeaseTimeToLive", "lease/timetolive", "{'ID':1,'keys':true}", READ),
    ("Lease/LeaseRevoke", "lease/revoke", "{'ID':2}", "root"),
    ("Lock/Lock", "lock/lock", "{'name':$k,'lease':3}", BOTH),
    ("Lock/Unlock", "lock/unlock", "{'key':$k}", WRITE),
    ("Election/Campaign", "election/campaign", "{'name':$k,'lease':3}", BOTH),
    ("Election/Proclaim", "election/proclaim", "{'leader':{'key':$k,'rev':1,'lease':1}}", BOTH),
    ("Election/Resign", "election/resign", "{'leader':{'key':$k,'rev':1}}", BOTH),
    ("Election/Leader", "election/leader", "{'name':$k}", READ),
    ("Election/Observe", "election/observe", "{'name':$k}", READ),
    ("Cluster/MemberList", "cluster/member/list", "{}", USERS),
    ("Maintenance/Status", "maintenance/status", "{}", USERS),
    ("Maintenance/Alarm", "maintenance/alarm", "{}", USERS),
    ("Maintenance/Defragment", "maintenance/defragment", "{}", USERS),
    ("Auth/AuthStatus", "auth/status", "{}", USERS),
    ("Auth/UserAdd", "auth/user/add", "{'name':'new'}", "root"),
    ("Auth/RoleAdd", "auth/role/add", "{'name':'new'}", "root"),
    ("Auth/RoleGrantPermission", "auth/role/grant", "{'name':'new','perm':{'key':$k,'range_end':'bA=='}}", "root"),
    ("Auth/UserGrantRole", "auth/user/grant", "{'user':'new','role':'owner'}", "root"),
    ("Auth/UserGet", "auth/user/get", "{'name':'owner'}", "root"),
    ("Auth/UserList", "auth/user/list", "{}", "root"),
    ("Auth/RoleGet", "auth/role/get", "{'role':'owner'}", "root"),
    ("Auth/RoleList", "auth/role/list", "{}", "root"),
    ("Auth/UserRevokeRole", "auth/user/revoke", "{'name':'new','role':'owner'}", "root"),
    ("Auth/RoleRevokePermission", "auth/role/revoke", "{'role':'new','key':$k,'range_end':'bA=='}", "root"),
    ("Auth/RoleDelete", "auth/role/delete", "{'role':'new'}", "root"),
    ("Auth/UserDelete", "auth/user/delete", "{'name':'new'}", "root"),
];

/// A node with the users, and a client for `root`.
async fn start() -> (Etcd, Client) {
    let etcd = Etcd::start(Cluster::builder().nodes(1).data_groups(1).with_tls()).await;
    let root = as_user(&etcd.cluster, 1, "root").await;
    let grants = [Grant::ReadIn, Grant::WriteIn].map(|grant| grant("etcd".into(), "k".into()));
    for (user, grants) in
        [("reader", &grants[..1]), ("writer", &grants[1..]), ("owner", &grants), ("other", &read_write("k"))]
    {
        create(&root, user, grants).await;
    }
    root.create_user("monitor", &["monitor"]).await.unwrap();
    (etcd, root)
}

async fn open(etcd: &Etcd, certificate: Option<&str>, token: Option<&str>) -> Raw {
    let mut raw = Raw::http2(&etcd.cluster.certs().dialer(certificate), &etcd.address(1)).await;
    raw.headers.extend(token.map(|token| ("authorization", token.to_owned())));
    raw
}

#[tokio::test(flavor = "multi_thread")]
async fn every_method_and_every_nested_branch_needs_its_grants() {
    let (etcd, root) = start().await;
    for (id, key) in [(1, "k/leader"), (2, "z")] {
        etcd.client(1).call(pb::LeaseGrantRequest { id, ttl: 600 }).await.unwrap();
        etcd.client(1).call(pb::PutRequest { lease: id, ..put(key, "") }).await.unwrap();
    }
    let token = root.create_token("owner", DAY).await.unwrap().token;
    let walk = async |user: &str| {
        let mut raw = open(&etcd, (user != "bearer").then_some(user), (user == "bearer").then_some(&token)).await;
        let mut wrong = Vec::new();
        for (_, path, request, allowed) in CALLS {
            let body = request.replace("$k", "'aw=='").replace("$z", "'eg=='").replace('\'', "\"");
            let response =
                next_json(&mut raw.send("POST", &format!("/v3/{path}"), whole(body)).await).await.to_string();
            let is_denied = response.contains("etcdserver: permission denied");
            let has_run = ["header", "lease not found", "not leader"].iter().any(|sign| response.contains(sign));
            if is_denied == allowed.contains(user) || !(is_denied || has_run) {
                wrong.push(format!("{user} {path} {request}: {response}"));
            }
        }
        wrong
    };
    // `root` comes last, because it revokes a lease.
    let wrong =
        [join_all(USERS.split(' ').filter(|user| *user != "root").map(&walk)).await.concat(), walk("root").await]
            .concat();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));

    let admin = etcd.cluster.node(NodeId(1)).admin_address();
    let metrics = http_get_with(&etcd.cluster.dialer(), &admin, "/metrics").await.unwrap().body;
    let series = metrics.lines().filter(|line| line.starts_with("drover_protocol_calls_in_flight"));
    let walked = CALLS.iter().filter_map(|call| call.0.split('/').nth(1)).chain(["Authenticate"]);
    assert_eq!(BTreeSet::from_iter(walked), series.filter_map(|line| line.split('"').nth(1)).collect());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_is_a_password_and_a_stranger_is_refused_before_its_request_is_read() {
    let (etcd, root) = start().await;
    let token = root.create_token("owner", DAY).await.unwrap();
    let anonymous = dial(&etcd.cluster.certs().dialer(None), &etcd.address(1));
    let stale = anonymous.clone().with_metadata("token", "stale".parse().unwrap());
    let login = |name: &str, password: &str| {
        stale.call(pb::AuthenticateRequest { name: name.into(), password: password.into() })
    };
    let bearer = anonymous.with_metadata("token", login("owner", &token.token).await.unwrap().token.parse().unwrap());
    bearer.call(range("k")).await.unwrap();
    assert!(bearer.call(pb::AuthStatusRequest {}).await.unwrap().enabled);
    for (name, password) in [("root", token.token.as_str()), ("owner", "guess"), ("", "")] {
        assert!(login(name, password).await.unwrap_err().message().contains("authentication failed"), "{name}");
    }
    let mut http1 = Raw::http1(&etcd.cluster.certs().dialer(None), &etcd.address(1)).await;
    http1.headers.push(("authorization", format!("Bearer {}", token.token)));
    let members = http1.json("POST /v3/cluster/member/list").await.1;
    assert_eq!(members["members"][0]["clientURLs"][0], format!("https://{}", etcd.address(1)), "{members}");

    let mut revoked = open(&etcd, Some("root"), Some(&token.token)).await;
    let idle = revoked.open("/etcdserverpb.Lease/LeaseKeepAlive", stalled("")).await;
    root.revoke_token(&token.id).await.unwrap();
    assert_eq!(status(idle).await.message(), "etcdserver: invalid auth token");

    let strangers = [
        (revoked, "invalid auth token"),
        (open(&etcd, None, None).await, "user name is empty"),
        (open(&etcd, Some("unknown"), None).await, "permission denied"),
        (Raw::http2(&Dialer::default(), &etcd.address(1)).await, "requires TLS"),
    ];
    join_all(strangers.map(async |(mut raw, expected)| {
        for (method, path) in BTreeSet::from_iter(CALLS.iter().map(|call| (call.0, call.1))) {
            let package = match method.split('/').next() {
                Some("Lock") => "v3lockpb",
                Some("Election") => "v3electionpb",
                _ => "etcdserverpb",
            };
            let status = raw.grpc(&format!("/{package}.{method}"), stalled("")).await;
            assert!(status.message().contains(expected), "{method}: {status}");
            let refusal = next_json(&mut raw.send("POST", &format!("/v3/{path}"), stalled("")).await).await;
            assert_eq!(refusal["message"], status.message());
        }
        assert_eq!(raw.json("GET /version").await.0, 200);
        assert_eq!(raw.grpc("/grpc.health.v1.Health/Check", framed(b"")).await.code(), tonic::Code::Ok);
    }))
    .await;
}
