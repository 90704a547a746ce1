//! Calls every method in the descriptors as each kind of caller.

use bytes::{BufMut, Bytes};
use drover_wire::proto::{DESCRIPTORS, v1};
use futures::future::join_all;
use prost::Message;
use prost_types::FileDescriptorSet;
use tonic::codec::{Codec, EncodeBuf, Encoder};
use tonic::{Code, Request, Status};
use tonic_prost::{ProstCodec, ProstDecoder};

use super::*;

/// Callers without valid credentials: none, the certificate of no user, and a revoked token.
const STRANGERS: [&str; 3] = ["anonymous", "unknown", "revoked"];
/// `other` has grants on other keys than those of the requests. `bearer` is a token of `owner`.
const USERS: &str = "other reader writer owner bearer backup monitor operator admin root node";

/// The callers that may call a method.
fn allowed(service: &str, method: &str) -> &'static str {
    match (service, method) {
        ("Health", "Check" | "Watch") => "everyone",
        ("ServerReflection", "ServerReflectionInfo")
        | ("Auth", "WhoAmI")
        | ("Cluster", "GetNodeStatus" | "WatchTopology")
        | ("Distribution", "ListRoutes" | "WatchRoutes" | "GetIntersectingRoutes")
        | ("Kv", "Session")
        | ("Watch", "Watch")
        | ("Transactions", "Run")
        | ("Txn", "Begin") => USERS,
        ("Kv", "Get" | "BatchGet" | "Scan" | "LatestCommitTs") | ("History", "Changes") | ("Watch", "WatchOne") => {
            "reader owner bearer admin root node"
        }
        ("Kv", "Put" | "Delete" | "Settle")
        | ("Txn", "Commit" | "Abort" | "Heartbeat" | "Status")
        | ("Transactions", "Settle")
        | ("Reservations", "Reserve") => "writer owner bearer admin root node",
        ("Kv", "CompareAndSet" | "DeleteRange" | "Increment" | "Append" | "Swap") => "owner bearer admin root node",
        ("Ingestion", "Ingest") => "owner bearer admin root node",
        ("Activity", "ListSlow" | "ListClients")
        | ("Balance", "GetPlan" | "Explain")
        | ("Cluster", "GetStatus" | "ListNodes" | "ListGroups" | "ListAuditEvents")
        | ("Distribution", "GetRouteOwnership" | "GetSplitJob" | "ListSplitJobs" | "WatchSplitJob")
        | ("Diagnostics", "Collect")
        | ("Init", "GetStartState")
        | ("Merge", "PlanMerge")
        | ("Txn", "ListPrepared") => "monitor operator admin root node",
        ("Balance", "SetPolicy" | "CreateGroup" | "RemoveGroup" | "PinGroup" | "DecommissionNode")
        | ("Cluster", "TransferLeader" | "CompareDigests" | "DrainNode" | "RemoveNode")
        | ("Cluster", "AddReplica" | "RemoveReplicas")
        | ("Compat", "Freeze" | "Unfreeze")
        | ("Distribution", "SplitRange" | "StartSplitMigration" | "AbandonSplitJob" | "RetrySplitJob")
        | ("Distribution", "PauseSplitJob" | "ResumeSplitJob" | "AdjustSplitJob")
        | ("Init", "InitCluster")
        | ("Merge", "AdvanceMerge")
        | ("Txn", "Resolve") => "operator admin root node",
        ("Balance", "GetPolicy") | ("History", "ListHolds") => "backup monitor operator admin root node",
        ("Compat", "GetCompat") => "backup monitor operator admin root node",
        ("History", "ReleaseHold") => "backup operator admin root node",
        ("History", "SetHold" | "RenewHold") | ("Auth", "ListAccess") => "backup admin root node",
        ("Auth", "ChangeUser" | "ChangeRole" | "CreateToken" | "ListTokens" | "RevokeToken") => "admin root node",
        ("Auth", "CreateAccessKey" | "ListAccessKeys") => "admin root node",
        ("Auth", "ExtendToken" | "ImportTokens") => "admin root node",
        ("Auth", "ExportTokens") => "backup admin root node",
        ("History", "RecordBackup" | "RecordDescent" | "GetBackupSecret") => "backup admin root node",
        ("History", "ListLastBackups") => "backup monitor operator admin root node",
        ("History", "RetireRepository") => "operator admin root node",
        ("Feeds", "Read") => "reader owner bearer admin root node",
        ("Feeds", "Ack" | "List" | "Drop") => USERS,
        // The grant `backup` is not enough without one to write all keys.
        ("Feeds", "Inherit") => "admin root node",
        ("Keyspaces", "Get") | ("History", "GetHistory") => USERS,
        // Their grants need a served keyspace: see `objects.rs`.
        ("Objects", "ListObjects" | "ReadObject" | "ObjectHistory" | "RevertObjects") => USERS,
        ("Keyspaces", "Status") => "backup monitor operator admin root node",
        ("Keyspaces", "Create" | "Adopt" | "SetPolicy" | "SetQuota") => "operator admin root node",
        ("Keyspaces", "SetLegacy" | "Drop" | "CreateServed" | "Attach" | "Detach" | "SetHistory") => "admin root node",
        ("Keyspaces", "ChangeStandby" | "SetWrites") => "admin root node",
        ("Internal", _) | ("Cluster", "RegisterNode") => "node",
        _ => panic!("who may call {service}/{method}? Add it here, and to crates/server/src/access/rules.rs"),
    }
}

/// A request on the keys `app/`. Other methods get an empty message, with which they change nothing.
fn request(service: &str, method: &str) -> Vec<u8> {
    let key = Bytes::from("app/k");
    let txn_id = Bytes::from(vec![1; 16]);
    let range = Some(v1::KeyRange { start: "app/".into(), end: Some("app0".into()) });
    match (service, method) {
        ("Kv", "Get" | "BatchGet" | "Put" | "Delete" | "LatestCommitTs" | "Increment" | "Append" | "Swap") => {
            v1::GetRequest { key, options: None }.encode_to_vec()
        }
        ("Kv", "Scan" | "DeleteRange") => v1::ScanRequest { range, ..Default::default() }.encode_to_vec(),
        ("Kv", "CompareAndSet") => {
            let expect = Some(v1::Expectation { expect: Some(v1::expectation::Expect::Absent(v1::Unit {})) });
            let update = Some(v1::compare_and_set_request::Update::Delete(v1::DeleteUpdate {}));
            v1::CompareAndSetRequest { key, expect, update, options: None }.encode_to_vec()
        }
        ("Kv", "Settle") => {
            let options = Some(v1::Options { idempotency_key: txn_id, not_after: 1, ..Default::default() });
            v1::SettleRequest { key, options, ..Default::default() }.encode_to_vec()
        }
        ("History", "Changes") => {
            v1::ChangesRequest { range, after_ts: 1, read_ts: 2, ..Default::default() }.encode_to_vec()
        }
        ("Ingestion", "Ingest") => {
            let offer =
                v1::IngestOffer { first_key: key.clone(), last_key: key, packed_bytes: 1, ..Default::default() };
            v1::IngestRequest { body: Some(v1::ingest_request::Body::Offer(offer)) }.encode_to_vec()
        }
        ("Watch", "WatchOne") => {
            v1::WatchCreate { keys: range.map(v1::watch_create::Keys::Range), ..Default::default() }.encode_to_vec()
        }
        ("Feeds", "Read") => {
            let keys = range.map(v1::read_feed_request::Keys::Range);
            v1::ReadFeedRequest { name: "walk".to_owned(), keys, ..Default::default() }.encode_to_vec()
        }
        ("Txn", "Commit") => {
            let mutations = vec![v1::Mutation { key, update: Some(v1::mutation::Update::Delete(v1::DeleteUpdate {})) }];
            v1::TxnCommitRequest { txn_id, attempt: 1, start_ts: 1, mutations, ..Default::default() }.encode_to_vec()
        }
        ("Txn", "Abort" | "Heartbeat" | "Status") => {
            v1::TxnStatusRequest { txn_id, primary: key, timeout_ms: 0, keyspace_id: 0 }.encode_to_vec()
        }
        ("Transactions", "Settle") => {
            v1::SettleRunRequest { token: [&txn_id[..], &[0; 12], &key].concat().into(), timeout_ms: 0 }.encode_to_vec()
        }
        ("Reservations", "Reserve") => {
            let reservation = Some(v1::Reservation { txn_id, ranges: Vec::from_iter(range), lease_ms: 0 });
            v1::ReserveRequest { reservation, timeout_ms: 0, keyspace_id: 0 }.encode_to_vec()
        }
        _ => Vec::new(),
    }
}

/// Sends messages that are already encoded.
struct Encoded;

impl Encoder for Encoded {
    type Item = Vec<u8>;
    type Error = Status;

    fn encode(&mut self, message: Vec<u8>, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        out.put_slice(&message);
        Ok(())
    }
}

impl Codec for Encoded {
    type Encode = Vec<u8>;
    type Decode = ();
    type Encoder = Self;
    type Decoder = ProstDecoder<()>;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstCodec::<(), ()>::default().decoder()
    }
}

/// The code in the response's headers. Without a `message`, the request's body never arrives.
async fn call(channel: &Channel, token: Option<&str>, path: &str, message: Option<Vec<u8>>) -> Code {
    let attempt = async || {
        let mut grpc = tonic::client::Grpc::new(channel.clone());
        let message = message.clone();
        let mut request = Request::new(futures::stream::once(async move {
            if let Some(message) = message { message } else { std::future::pending().await }
        }));
        if let Some(token) = token {
            request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
        }
        grpc.ready().await.unwrap();
        match grpc.streaming(request, path.parse().unwrap(), Encoded).await {
            Ok(_) => Ok(Code::Ok),
            Err(status) if status.code() == Code::Unavailable => Err(status),
            Err(status) => Ok(status.code()),
        }
    };
    eventually(path, attempt).await
}

/// The package, service and name of every method that a node serves.
fn methods() -> Vec<[String; 3]> {
    let sets = [
        DESCRIPTORS,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    let mut methods = Vec::new();
    for file in sets.into_iter().flat_map(|set| FileDescriptorSet::decode(set).unwrap().file) {
        for service in &file.service {
            let names = service.method.iter().map(|method| [file.package(), service.name(), method.name()]);
            methods.extend(names.map(|names| names.map(str::to_owned)));
        }
    }
    methods
}

#[tokio::test(flavor = "multi_thread")]
async fn every_method_admits_exactly_its_callers() {
    let (cluster, root) = start().await;
    let both = read_write("app/");
    for (name, grants) in [
        ("other", &read_write("app0")[..]),
        ("reader", &both[..1]),
        ("writer", &both[1..]),
        ("owner", &both),
        ("backup", &[Grant::Backup]),
    ] {
        create(&root, name, grants).await;
    }
    for role in ["monitor", "operator", "admin"] {
        root.create_user(role, &[role]).await.unwrap();
    }
    let revoked = root.create_token("admin", DAY).await.unwrap();
    root.revoke_token(&revoked.id).await.unwrap();
    let valid = root.create_token("owner", DAY).await.unwrap();
    // A node that knows this token knows the earlier revocation.
    as_bearer(&cluster, 1, &valid.token).await.unwrap();

    let methods = methods();
    let walk = async |caller: &'static str| {
        let (channel, token) = match caller {
            "anonymous" => (channel(&cluster, None), None),
            "revoked" => (channel(&cluster, None), Some(revoked.token.as_str())),
            "bearer" => (channel(&cluster, None), Some(valid.token.as_str())),
            user => (channel(&cluster, Some(user)), None),
        };
        for [package, service, method] in &methods {
            let is_allowed = allowed(service, method).split(' ').any(|name| name == caller || name == "everyone");
            let denial = if STRANGERS.contains(&caller) { Code::Unauthenticated } else { Code::PermissionDenied };
            // A stranger is refused before its body is read.
            let message = (is_allowed || denial == Code::PermissionDenied).then(|| request(service, method));
            let code = call(&channel, token, &format!("/{package}.{service}/{method}"), message).await;
            let refusals = [Code::Unauthenticated, Code::PermissionDenied, Code::Unimplemented];
            let refusal = Some(code).filter(|code| refusals.contains(code));
            assert_eq!(refusal, (!is_allowed).then_some(denial), "{caller} calls {service}/{method}: {code:?}");
        }
    };
    join_all(STRANGERS.into_iter().chain(USERS.split(' ')).map(walk)).await;

    let log = cluster.node(NodeId(1)).log();
    assert!((1..300).contains(&log.matches("request denied").count()), "of more than 600 denials");
    assert!([valid, revoked].iter().all(|new| !log.contains(new.token.split('_').nth(2).unwrap())));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_node_is_initialized_only_by_root() {
    let cluster = Cluster::builder().with_tls().nodes(1).prepare_without_ids().unwrap();
    let node = cluster.node(NodeId(1));
    node.add_flags(&["--join", &node.grpc_address()]);
    node.start().unwrap();
    let anonymous = channel(&cluster, None);
    for [package, service, method] in methods() {
        let code = call(&anonymous, None, &format!("/{package}.{service}/{method}"), Some(Vec::new())).await;
        assert_eq!(code, if service == "Health" { Code::Ok } else { Code::Unauthenticated }, "{service}/{method}");
    }
    let init = async |user| {
        let mut init = v1::init_client::InitClient::new(channel(&cluster, Some(user)));
        init.init_cluster(v1::InitClusterRequest::default()).await
    };
    assert!(init("ada").await.unwrap_err().message().contains("use root's certificate"));
    assert!(eventually("the cluster", async || init("root").await).await.into_inner().created);
}
