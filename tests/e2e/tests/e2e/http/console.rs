//! The console in headless Chromium.

use tokio::process::Command;

use super::{Http, assert_passes, secure_node, token};

const KEY: &str = "d<script>alert(1)</script>";

#[tokio::test(flavor = "multi_thread")]
async fn a_browser_logs_in_runs_a_move_and_shows_markup_as_text() {
    let (cluster, root) = secure_node().await;
    let http = Http::tls(&cluster, Some("root"));
    let mut browser = Command::new("node");
    browser
        .arg("../console/move.cjs")
        .env("URL", format!("https://{}/", http.address))
        .env("CERTIFICATE", cluster.certs().dir().join("node.crt"))
        .env("OPERATOR_TOKEN", token(&root, "olga", "operator").await)
        .env("MONITOR_TOKEN", token(&root, "mona", "monitor").await)
        .env("KEY", KEY);
    assert_passes(&mut browser).await;
    let job = http.ok("GET /v1/jobs/1").await;
    assert_eq!([&job["phase"], &job["actor"], &job["start"]], ["done", "olga", KEY]);
    assert_eq!([&job["target_group"], &job["max_pause_ms"]], [3, 5_000]);
}
