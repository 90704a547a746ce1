//! The JSON gateway and the probes.

use drover_testkit::etcd::ReferenceEtcd;
use drover_types::NodeId;
use futures::channel::mpsc;
use serde_json::{Value, json};

use super::raw::{Raw, next_json, streamed, whole};
use super::*;
use crate::admission::wait_metric;

const SCRIPT: &str = r#"GET /version {"patroni":"sends a body"}
GET /health
GET /readyz
GET /readyz/linearizable_read
GET /readyz/serializable_read
GET /readyz/data_corruption
GET /livez
GET /readyz/linearizable_read?verbose
GET /livez/serializable_read
POST /v3/lease/grant {"ID":"9007199254740993","TTL":600}
POST /v3/lease/grant {"ID":9007199254740993,"TTL":"600"}
POST /v3/kv/put {"key":"YQ==","value":"_w","lease":"9007199254740993","newer":[1]}
POST /v3beta/kv/put {"key":"Yg=="}
POST /v3/kv/range {"key":"AA==","rangeEnd":"AA==","sort_order":"DESCEND","revision":null}
POST /v3/kv/range {"key":"AA==","range_end":"AA==","limit":1.0,"keys_only":true}
POST /v3/kv/range {"key":"YQ==","revision":"9000000000000000"}
POST /v3/kv/range
POST /v3/kv/range {"key":
GET /v3/kv/range
POST /v3/kv/txn {"compare":[{"key":"Yw==","target":"CREATE","create_revision":0}],"success":[{"requestPut":{"key":"Yw=="}}]}
POST /v3/kv/deleterange {"key":"Yw==","prev_kv":true}
POST /v3/lease/keepalive {"ID":"9007199254740993"}
POST /v3/lease/keepalive {"ID":5}
POST /v3/lock/lock {"name":"bA==","lease":"9007199254740993"}
POST /v3/election/leader {"name":"ZQ=="}
POST /v3/kv/lease/leases {}
POST /v3/kv/lease/timetolive {"ID":5}
POST /v3/kv/lease/revoke {"ID":"9007199254740993"}
POST /v3/lease/revoke {"ID":5}
POST /v3/auth/authenticate {"name":"root","password":"x"}
POST /v3/auth/status {}
POST /v3/maintenance/alarm {"action":"DEACTIVATE","alarm":"NOSPACE","memberID":1}
POST /v3/maintenance/alarm {}"#;

const USERS: &str = r#"user/get {"name":"u"}
user/add {"options":{"no_password":true}}
user/add {"name":"u","password":"unused","options":{"no_password":true}}
user/add {"name":"u","options":{"no_password":true}}
user/grant {"user":"u","role":"r"}
role/get {"role":"r"}
role/add {}
role/add {"name":"r"}
role/add {"name":"r"}
role/grant {"name":"r"}
role/grant {"name":"other","perm":{"key":"YQ==","range_end":"Yg=="}}
role/grant {"name":"r","perm":{"key":"YQ==","range_end":"Yg=="}}
role/grant {"name":"r","perm":{"permType":"WRITE","key":"YQ==","range_end":"Yg=="}}
role/grant {"name":"r","perm":{"permType":"READWRITE","key":"AA==","range_end":"AA=="}}
role/get {"role":"r"}
role/revoke {"role":"r","key":"AA==","range_end":"AA=="}
role/revoke {"role":"r","key":"AA==","range_end":"AA=="}
role/revoke {"role":"r","key":"YQ=="}
role/get {"role":"r"}
user/revoke {"name":"u","role":"r"}
user/grant {"user":"other","role":"r"}
user/grant {"user":"u","role":"r"}
user/revoke {"name":"u","role":"r"}
user/grant {"user":"u","role":"r"}
user/grant {"user":"u","role":"r"}
user/get {"name":"u"}
role/delete {"role":"r"}
role/delete {"role":"r"}
user/get {"name":"u"}
user/delete {"name":"u"}
user/delete {"name":"u"}"#;

/// Hides ids and revisions, and the fields of an error that this build of etcd lacks.
fn comparable(value: Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(comparable).collect(),
        Value::Object(fields) => Value::from_iter(fields.into_iter().filter_map(|(name, value)| match name.as_str() {
            "error" | "drover" => None,
            "header" | "create_revision" | "mod_revision" => Some((name, value.is_string().into())),
            _ => Some((name, comparable(value))),
        })),
        other => other,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gateway_answers_as_etcd_does_on_one_connection_of_either_http_version() {
    let node = drover_testkit::Cluster::builder().nodes(1).set("etcd.version", "3.5.16");
    let (etcd, reference) = tokio::join!(Etcd::start(node), ReferenceEtcd::start(&[]));
    let plain = Dialer::default();
    let reference = reference.unwrap();
    let address = etcd.address(1);
    super::port::wait_health(&address, 200).await;
    let mut theirs = Raw::http1(&plain, &reference.address()).await;
    for mut ours in [Raw::http1(&plain, &address).await, Raw::http2(&plain, &address).await] {
        for line in SCRIPT.lines() {
            let (status, body) = ours.json(line).await;
            let expected = theirs.json(line).await;
            assert_eq!(body["error"], body["message"]);
            assert_eq!((status, comparable(body)), (expected.0, comparable(expected.1)), "{line}");
        }
        assert_eq!(ours.json("GET /readyz/non_learner").await.0, 200, "as since etcd 3.5.19");
    }
    let mut ours = Raw::http1(&plain, &address).await;
    for line in USERS.lines().map(|line| format!("POST /v3/auth/{line}")) {
        let (status, body) = ours.json(&line).await;
        let expected = theirs.json(&line).await;
        assert_eq!((status, comparable(body)), (expected.0, comparable(expected.1)), "{line}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_has_one_result_per_chunk_and_ends_with_its_client_or_its_attachment() {
    let etcd = Etcd::single().await;
    let plain = Dialer::default();
    let address = etcd.address(1);
    let admin = etcd.cluster.node(NodeId(1)).admin_address();
    let connect = || Raw::http1(&plain, &address);
    let (parts, body) = mpsc::unbounded();
    parts.unbounded_send(r#" {"create_request":{"key":"YQ=="}} {"create_req"#.into()).unwrap();
    let mut watch = connect().await.send("POST", "/v3/watch", streamed(body)).await;
    assert_eq!(next_json(&mut watch).await["result"]["created"], true);
    parts.unbounded_send("uest\":{\"key\":\"Yg==\"}}\n".into()).unwrap();
    drop(parts);
    assert_eq!(next_json(&mut watch).await["result"]["watch_id"], "1");
    etcd.client(1).call(put("b", "a")).await.unwrap();
    assert_eq!(next_json(&mut watch).await["result"]["events"][0]["kv"]["value"], "YQ==");

    let abandoned = connect().await.send("POST", "/v3/watch", whole(r#"{"create_request":{"key":"YQ=="}}"#)).await;
    let open = r#"drover_protocol_calls_in_flight{method="Watch""#;
    wait_metric(&admin, open, |open| open == 2).await;
    drop(abandoned);
    wait_metric(&admin, open, |open| open == 1).await;

    etcd.native().await.detach_keyspace("etcd", "test").await.unwrap();
    let error = next_json(&mut watch).await["error"].take();
    assert_eq!([&error["grpc_code"], &error["http_code"]], [&json!(14), &json!(503)], "{error}");
    let (status, refusal) = connect().await.json(r#"POST /v3/lease/keepalive {"ID":1}"#).await;
    assert!(status == 400 && refusal["message"].as_str().unwrap().contains("attach"), "{refusal}");
    super::port::wait_health(&address, 503).await;
    wait_metric(&admin, r#"drover_protocol_errors_total{code="Unavailable",method="Watch""#, |count| count == 1).await;
}
