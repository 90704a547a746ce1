//! Keys over HTTP.

use std::collections::BTreeSet;

use drover_client::Grant;
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::{Http, secure_node, token};
use crate::admission::wait_metric;
use crate::cli::Cli;
use crate::registered::all_can_move;

fn encoded(text: &Value) -> String {
    text.as_str().unwrap().bytes().map(|byte| format!("%{byte:02x}")).collect()
}

/// The items in `fields` of all pages. The field `next` of each becomes the `parameter` of the following request.
async fn pages(http: &Http, line: &str, (next, parameter): (&str, &str), fields: &[&str]) -> Vec<Value> {
    let mut items = Vec::new();
    let mut page = http.ok(line).await;
    loop {
        items.extend(fields.iter().flat_map(|field| page[field].as_array().unwrap().clone()));
        if page[next].is_null() {
            return items;
        }
        page = http.ok(&format!("{line}&{parameter}={}", encoded(&page[next]))).await;
    }
}

async fn list(http: &Http, query: &str) -> Vec<String> {
    let items = pages(http, &format!("GET /v1/kv/list?{query}"), ("next", "start"), &["folders", "keys"]).await;
    let mut names: Vec<_> =
        items.iter().map(|item| item.get("key").unwrap_or(item).as_str().unwrap().to_owned()).collect();
    names.sort();
    names
}

async fn history(http: &Http, query: &str) -> Value {
    let versions = pages(http, &format!("GET /v1/kv/history?{query}"), ("next", "at"), &["versions"]).await;
    versions.iter().map(|version| version.get("deleted").unwrap_or(&version["value"]).clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_are_binary_safe_conditional_and_within_the_memory_budget() {
    let cluster = Cluster::builder().nodes(1).set("admin.allow_remote", true).start().await.unwrap();
    let http = Http::plain(&cluster, 1);
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    all_can_move(&client).await;
    http.ok("PUT /v1/kv?key=../%5Cxff%00%2B&ttl_ms=600000 \0é").await;
    let stored = client.get(&b"../\xff\0+"[..]).await.unwrap().unwrap();
    let commit_ts = stored.commit_ts.to_string();
    let expire_at = stored.expire_at.unwrap().to_string();
    let entry =
        json!({ "key": r"../\xff\x00+", "value_hex": "00c3a9", "commit_ts": commit_ts, "expire_at": expire_at });
    assert_eq!(http.ok(&format!("GET /v1/kv?key={}", encoded(&entry["key"]))).await, entry);
    assert_eq!(http.ok(&format!("GET /v1/kv?raw=true&key={}", encoded(&entry["key"]))).await, "\0é");

    let first = encoded(&http.ok("PUT /v1/kv?key=k&expect=absent one").await["commit_ts"]);
    http.ok("DELETE /v1/kv?key=k&expect=present").await;
    http.ok("PUT /v1/kv?key=k").await;
    for (line, status, reason) in [
        (&*format!("PUT /v1/kv?key=k&expect={first} x"), 409, "COMPARE_FAILED"),
        ("DELETE /v1/kv?key=k&expect=absent", 409, "COMPARE_FAILED"),
        ("DELETE /v1/kv?key=k&expcet=absent", 400, "INVALID_ARGUMENT"),
        ("PUT /v1/kv?key=%ff x", 400, "INVALID_ARGUMENT"),
        ("PUT /v1/kv?key=k&ttl_ms=0 x", 400, "INVALID_ARGUMENT"),
        ("PUT /v1/kv?key= x", 400, "KEY_EMPTY"),
        ("GET /v1/kv?key=other", 404, "KEY_NOT_FOUND"),
        ("GET /v1/kv?key=k&keyspace=other", 404, "NOT_FOUND"),
        ("GET /v1/kv/scan?prefix=a&end=b", 400, "INVALID_ARGUMENT"),
        ("GET /v1/kv/scan?cursor=00", 400, "CURSOR_INVALID"),
    ] {
        let (found, body) = http.send(line).await;
        assert_eq!((found, &body["error"]["reason"]), (status, &json!(reason)), "{line}: {body}");
    }
    for (name, value) in [("host", "192.0.2.1"), ("x-forwarded-for", "192.0.2.1"), ("origin", "http://localhost:1")] {
        assert_eq!(http.with(name, value).send("DELETE /v1/kv?key=k").await.0, 403, "{name}");
    }
    assert_eq!(http.ok(&format!("GET /v1/kv?key=k&at={first}")).await["value"], "one");
    assert_eq!(history(&http, "key=k&limit=1").await, json!(["", true, "one"]));
    let scanned = pages(&http, "GET /v1/kv/scan?limit=1&reverse=true", ("cursor", "cursor"), &["entries"]).await;
    assert_eq!((&scanned[0]["key"], &scanned[1..]), (&json!("k"), &[entry][..]));

    // One client sends no body, and the other reads no response.
    client.put("large", vec![0; 8 << 20]).await.unwrap();
    for (method, length, pool, bytes) in [("PUT", 8 << 20, "requests", 8 << 20), ("GET", 0, "responses", 16 << 20)] {
        let mut socket = TcpStream::connect(&http.address).await.unwrap();
        let head = format!("{method} /v1/kv?key=large HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n");
        socket.write_all(head.as_bytes()).await.unwrap();
        let metric = format!("drover_inflight_bytes{{pool=\"{pool}\"}}");
        wait_metric(&http.address, &metric, |used| used >= bytes).await;
        drop(socket);
        wait_metric(&http.address, &metric, |used| used == 0).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn folders_and_history_follow_their_keys_through_an_adoption_and_a_drop() {
    let cluster = Cluster::builder().nodes(1).data_groups(2).start().await.unwrap();
    let http = Http::plain(&cluster, 1);
    let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    all_can_move(&client).await;
    let txn = client.begin();
    let mut names = BTreeSet::new();
    for key in (0..70).flat_map(|n| [format!("deep/{n}/x"), format!("k{n}"), format!("k{}/", n % 3)]) {
        names.insert(key.split_inclusive('/').next().unwrap().to_owned());
        txn.put(format!("app/{key}"), "old");
    }
    txn.put("zoo/a", "v");
    txn.commit().await.unwrap();
    client.put("app/k0", "new").await.unwrap();
    let cli = Cli::of(&cluster);
    let names = Vec::from_iter(names);
    for line in ["keyspace create app --from-prefix app/", "keyspace adopt app --max-pause 10s --wait"] {
        cli.text(line).await;
        assert_eq!(list(&http, "limit=1").await, ["app/", "zoo/"]);
        assert_eq!(list(&http, "keyspace=app&limit=40").await, names);
        assert_eq!(list(&http, "prefix=app/&separator=").await.len(), 143);
        assert_eq!(history(&http, "keyspace=app&key=k0").await[0], "new");
    }
    http.ok(r#"POST /v1/keyspaces/app/legacy {"legacy":"refuse"}"#).await;
    assert_eq!(list(&http, "limit=1").await, ["zoo/"]);
    http.ok("POST /v1/keyspaces/app/drop").await;
    http.wait("GET /v1/keyspaces", |all| all["keyspaces"].as_array().unwrap().len() == 1).await;
    client.put("app/k0", "again").await.unwrap();
    assert_eq!(history(&http, "key=app/k0").await, json!(["again"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_grants_reach_keys() {
    let (cluster, root) = secure_node().await;
    root.create_role("team", &[Grant::Read("a/".into()), Grant::Write("drop/".into())]).await.unwrap();
    for key in ["a/k", "b/k"] {
        root.put(key, "v").await.unwrap();
    }
    for role in ["team", "monitor", "operator"] {
        let bearer = format!("Bearer {}", token(&root, &format!("a-{role}"), role).await);
        let http = Http::tls(&cluster, None).with("authorization", &bearer);
        let granted = if role == "team" { 200 } else { 403 };
        for read in ["?key", "/history?key", "/scan?prefix", "/list?prefix"] {
            for (key, status) in [("a/k", granted), ("b/k", 403), ("drop/k", 403)] {
                assert_eq!(http.send(&format!("GET /v1/kv{read}={key}")).await.0, status, "{role}: {read}={key}");
            }
        }
        for method in ["DELETE", "PUT"] {
            for (key, status) in [("drop/k", granted), ("drop/k&expect=absent", 403), ("a/k", 403)] {
                assert_eq!(http.send(&format!("{method} /v1/kv?key={key}")).await.0, status, "{role}: {method} {key}");
            }
        }
        match role {
            "team" => assert_eq!(list(&http, "").await, ["a/"]),
            _ => assert_eq!(http.ok("GET /v1/kv/grants").await["keyspaces"], json!([])),
        }
    }
}
