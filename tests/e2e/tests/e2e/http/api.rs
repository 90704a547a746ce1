//! `/v1/` on a node without authentication.

use drover_client::NodeId;
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use serde_json::{Value, json};

use super::Http;
use crate::registered::all_can_move;

#[tokio::test(flavor = "multi_thread")]
async fn a_move_keeps_binary_keys_and_large_numbers_and_starts_once() {
    let cluster = Cluster::builder().nodes(1).data_groups(2).set("admin.hosts", "db.example").start().await.unwrap();
    all_can_move(&cluster.client().await.unwrap()).await;
    let http = Http::plain(&cluster, 1).with("host", "db.example");
    let request = json!({
        "expected_version": http.ok("GET /v1/routes").await["version"],
        "route_id": 1,
        "start": r"a\x00\xff\\",
        "end": "b",
        "target_group": 3,
        "max_pause_ms": 5_000,
        "max_bytes_per_second": u64::MAX.to_string(),
    });
    assert_eq!(http.ok(&format!("POST /v1/jobs/dry-run {request}")).await["refusal"], Value::Null);
    let start = format!("POST /v1/jobs {request}");
    refuses_bad_input(&http, &start).await;
    assert_eq!(http.ok("GET /v1/jobs").await["jobs"], json!([]));

    let keyed = http.with("idempotency-key", "one");
    let job = keyed.ok(&start).await;
    for field in ["start", "end", "max_bytes_per_second"] {
        assert_eq!(job[field], request[field]);
    }
    http.wait("GET /v1/jobs/1", |job| job["phase"] == "done").await;
    assert_eq!(keyed.ok(&start).await, job);
    assert_eq!(http.send(&start).await.0, 409);
    http.wait("GET /v1/routes?limit=1", |page| page["next"] == request["start"]).await;
    http.wait("GET /v1/routes?start=a%5Cx00%5Cxff%5C%5C", |page| page["routes"][0]["group_id"] == 3).await;
}

async fn refuses_bad_input(http: &Http, start: &str) {
    for (line, expected, part) in [
        ("GET /v1/nothing", 404, "/openapi.json"),
        ("GET /console/app/..%2Ftypes.d.ts", 404, "no such path"),
        ("GET /_cluster_compat_version/freeze", 405, "method"),
        ("GET /v1/jobs/-1", 400, "job_id"),
        ("GET /v1/audit?limit=0", 400, "from 1 to 10000"),
        ("GET /v1/jobs?stat=live", 400, "unknown field"),
        ("GET /v1/routes?start=%FF", 400, "not UTF-8"),
        ("GET /v1/routes?version=99", 409, "read the routes again"),
        (&start.replace("xff", "q"), 400, "start: unknown escape"),
        (&start.replace(r#""end":"b","#, ""), 400, "missing field `end`"),
        (&start.replace("max_pause_ms", "dry_run"), 400, "unknown field `dry_run`"),
        (&format!("POST /v1/jobs {}", " ".repeat((1 << 20) + 1)), 413, "limit"),
    ] {
        let (status, body) = http.send(line).await;
        let message = body["error"]["message"].as_str().unwrap();
        assert!(!message.contains("deserializ"), "{body}");
        assert!(status == expected && message.contains(part) && message.contains("nothing was changed"), "{body}");
    }
    assert_eq!(http.with("content-type", "text/plain").send(start).await.0, 415);
    // Keys are served only under a loopback name.
    let http = Http { headers: Vec::new(), ..http.clone() };
    for (header, line) in [
        ("if-match", "PUT /v1/kv?key=guarded v"),
        ("if-none-match", "PUT /v1/kv?key=guarded v"),
        ("idempotency-key", "PUT /v1/kv?key=guarded v"),
        ("if-unmodified-since", "DELETE /v1/kv?key=guarded"),
        ("if-match", start),
    ] {
        let (status, body) = http.with(header, "*").send(line).await;
        assert!(status == 400 && body.to_string().to_lowercase().contains(header), "{header}: {body}");
    }
    assert_eq!(http.with("if-none-match", "*").send("GET /v1/kv?key=guarded").await.0, 404);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn one_node_shows_the_load_of_another_and_controls_a_job() {
    let cluster = Cluster::builder().data_groups(2).start().await.unwrap();
    let http = Http::plain(&cluster, 1);
    let client = cluster.client_of(NodeId(2)).await.unwrap().with_deadline(TIMEOUT);
    all_can_move(&client).await;
    for key in 0..32 {
        client.put(format!("a{key}"), drover_testkit::load::random_value(512 << 10)).await.unwrap();
    }
    http.wait("GET /v1/hot-ranges", |hot| hot["ranges"][0]["bytes"].as_u64() > Some(0)).await;
    let has_writes = |point: &Value| point["nodes"] == 3 && point["writes"]["p99_ms"].as_f64() > Some(0.0);
    tokio::select! {
        () = http.wait("GET /v1/traffic", |traffic| traffic["points"].as_array().unwrap().iter().any(has_writes)) => {}
        () = async { loop { client.put("z", "").await.unwrap(); } } => {}
    }

    // At this rate the copy takes four minutes.
    let slow = r#""start":"a","end":"b","target_group":3,"max_bytes_per_second":"65536""#;
    http.ok(&format!(r#"POST /v1/jobs {{"expected_version":1,"route_id":1,{slow}}}"#)).await;
    assert_eq!(http.ok("POST /v1/jobs/1/pause").await["paused"], true);
    assert_eq!(http.ok("POST /v1/jobs/1/resume").await["paused"], false);
    http.ok("POST /v1/jobs/1/abandon").await;
    http.wait("GET /v1/jobs?state=ended", |page| page["jobs"][0]["phase"] == "abandoned").await;
    http.ok(r#"POST /v1/balance {"name":"mode","value":"repair"}"#).await;
    assert_eq!(http.ok("GET /v1/balance").await["mode"], "repair");

    cluster.node(NodeId(3)).kill().unwrap();
    http.wait("GET /v1/status", |status| status["verdict"] == "degraded" && status["nodes"][2]["report"].is_null())
        .await;
    http.wait("GET /v1/traffic", |traffic| traffic["silent_nodes"] == json!([3])).await;
}
