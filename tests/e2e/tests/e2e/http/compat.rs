//! `/_cluster_compat_version` while the catalog is down.

use drover_client::NodeId;
use drover_testkit::Cluster;
use serde_json::json;

use super::Http;
use crate::registered::all_can_move;
use crate::upgrade::OWN_VERSION;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn an_uncertain_call_gets_the_last_known_state_and_is_audited_later() {
    let cluster = Cluster::builder().nodes(2).data_groups(1).start().await.unwrap();
    all_can_move(&cluster.client().await.unwrap()).await;
    let http = Http::plain(&cluster, 1);
    for _ in 0..2 {
        let state = http.ok("POST /_cluster_compat_version/freeze").await;
        assert_eq!([&state["cluster_compat_version"], &state["frozen_cluster_compat_version"]], [OWN_VERSION; 2]);
        assert_eq!(state["nodes"][1]["version"], OWN_VERSION);
    }
    cluster.node(NodeId(2)).kill().unwrap();
    let calls = ["GET /_cluster_compat_version", "POST /_cluster_compat_version/unfreeze"];
    for (status, body) in futures::future::join_all(calls.map(|line| http.send_once(line))).await {
        assert_eq!(
            (status, &body["last_known"]["frozen_cluster_compat_version"]),
            (503, &json!(OWN_VERSION)),
            "{body}"
        );
    }
    assert_eq!(http.ok("GET /v1/status").await["verdict"], "unavailable");

    cluster.node(NodeId(2)).start().unwrap();
    http.wait_audited("http", "unfreeze-failed").await;
    for line in [calls[1], calls[1], calls[0]] {
        assert_eq!(http.ok(line).await.get("frozen_cluster_compat_version"), None);
    }
}
