//! Checks a running node against its `/openapi.json`.

use tokio::process::Command;

use super::{Http, assert_passes, secure_node, token};

const CONFIGURATION: &str = r#"
seed = 1
request-timeout = 60
suppress-health-check = ["all"]
generation = { max-examples = 20, database = "none" }

# A busy node may answer 503.
checks.not_a_server_error.expected-statuses = ["2xx", "4xx", "503"]

# The schema does not define valid page tokens, timestamps, key ranges, keyspace names and policy values.
[[operations]]
include-operation-id = [
    "list_jobs", "can_stop_nodes", "start_move", "set_policy",
    "create_keyspace", "adopt_keyspace", "set_keyspace_legacy", "drop_keyspace",
    "detach_keyspace", "attach_keyspace", "set_keyspace_history", "set_keyspace_quota",
    "get_key", "put_key", "delete_key", "scan_keys", "list_keys", "get_history",
    "list_objects", "read_object", "get_object_history",
]
checks.positive_data_acceptance.enabled = false
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn generated_requests_get_the_documented_responses() {
    let (cluster, root) = secure_node().await;
    let http = Http::tls(&cluster, Some("root"));
    http.ok(r#"POST /v1/jobs {"expected_version":1,"route_id":1,"start":"a","end":"b","target_group":3}"#).await;
    std::fs::write(cluster.dir().join("schemathesis.toml"), CONFIGURATION).unwrap();
    let mut schemathesis = Command::new("schemathesis");
    schemathesis
        .current_dir(cluster.dir())
        .env("no_proxy", "127.0.0.1")
        .args(["run", &format!("https://{}/openapi.json", http.address), "--phases=examples,coverage,fuzzing"])
        .arg(format!("--header=Authorization: Bearer {}", token(&root, "ada", "admin").await))
        .arg("--tls-verify")
        .arg(cluster.certs().ca_file());
    assert_passes(&mut schemathesis).await;
}
