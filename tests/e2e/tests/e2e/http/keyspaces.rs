//! The life of a keyspace over HTTP.

use drover_client::{AttachOptions, ServedOptions};

use super::{Http, secure_node};

#[tokio::test(flavor = "multi_thread")]
async fn a_keyspace_is_created_adopted_and_dropped() {
    let (cluster, root) = secure_node().await;
    let http = Http::tls(&cluster, Some("root"));
    root.put("app/k", "v").await.unwrap();
    assert_eq!(http.ok(r#"POST /v1/keyspace-policy {"adopt":true}"#).await["adopt"], true);
    let app = http.ok(r#"POST /v1/keyspaces {"name":"app","prefix":"app/","adopt":false}"#).await;
    assert_eq!([&app["state"], &app["prefix"], &app["legacy"]], ["alias", "app/", "forward"]);
    for (rest, status, cause) in [
        (r#" {"name":"A b"}"#, 400, "must start with a letter"),
        (r#" {"name":"b","prefix":""}"#, 400, "the prefix is empty"),
        (r#" {"name":"b","prefix":"app"}"#, 409, "overlaps"),
        (r#"/app/adopt {"max_pause_ms":4294967297}"#, 400, "too large"),
        (r#"/app/legacy {"legacy":"refuse"}"#, 409, "must be complete"),
        ("/app/adopt [null,null]", 400, "expected an object"),
        ("/default/drop", 400, "always exists"),
    ] {
        let (found, body) = http.send(&format!("POST /v1/keyspaces{rest}")).await;
        assert!(found == status && body.to_string().contains(cause), "{rest}: {found} {body}");
    }

    http.ok(r#"POST /v1/keyspaces/app/adopt {"max_pause_ms":60000,"max_bytes_per_second":"0"}"#).await;
    http.wait("GET /v1/keyspaces", |all| all["bootstrap"]["state"] == "complete").await;
    http.wait("GET /v1/keyspaces/app", |app| app["approximate_bytes"].is_u64()).await;
    let app = http.ok(r#"POST /v1/keyspaces/app/legacy {"legacy":"refuse"}"#).await;
    assert!(app["legacy"] == "refuse" && app["rows"] == 1 && app["tries"]["attempts"].as_u64() > Some(0), "{app}");
    http.ok("POST /v1/keyspaces/app/drop").await;
    http.wait("GET /v1/keyspaces", |all| all["keyspaces"].as_array().unwrap().len() == 1).await;
    http.wait_audited("root", "drop-keyspace").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_served_keyspace_is_detached_and_attached() {
    let (cluster, root) = secure_node().await;
    let http = Http::tls(&cluster, Some("root"));
    root.create_served_keyspace("app", ServedOptions::new("etcd").step(16), "").await.unwrap();
    assert_eq!(http.ok("GET /v1/keyspaces/app").await["served"]["state"], "importing");
    assert_eq!(http.send("POST /v1/keyspaces/app/attach").await.0, 409);
    root.attach_keyspace("app", AttachOptions::default().revisions_above(1 << 60), "").await.unwrap();
    assert_eq!(http.send("POST /v1/keyspaces/app/drop").await.0, 409);
    assert_eq!(http.ok(r#"POST /v1/keyspaces/app/history {"history_ms":5}"#).await["served"]["history_ms"], 5);
    assert_eq!(http.ok("POST /v1/keyspaces/app/detach").await["served"]["state"], "detached");
    let served = &http.ok("POST /v1/keyspaces/app/attach").await["served"];
    assert_eq!([&served["state"], &served["revisions"]["floor"]], ["attached", "1152921504606846977"]);
    http.wait_audited("root", "detach-keyspace").await;
}
