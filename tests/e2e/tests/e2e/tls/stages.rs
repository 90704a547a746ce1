//! Moves a plaintext cluster to TLS under load.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_client::{Client, Interval, ScanQuery};
use drover_testkit::Cluster;
use drover_testkit::cluster::{Certs, TIMEOUT};
use drover_testkit::ledger::Ledger;
use drover_testkit::load::Load;
use drover_testkit::wait::eventually;
use tokio_util::sync::CancellationToken;

use super::shows;
use crate::cli::Cli;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn three_rolling_stages_cause_no_client_errors() {
    let cluster = Cluster::builder().data_groups(1).start().await.unwrap();
    let certs = Certs::create(cluster.dir().join("certs"));
    let cli = Cli::of(&cluster);
    let dir = certs.dir().to_str().unwrap();
    let ledger = Arc::new(Ledger::new());
    let secure = certs.builder(Some("root")).endpoints(cluster.endpoints());
    let writes = async || {
        let goal = ledger.tally().0 + 20;
        eventually("writes", async || (ledger.tally().0 >= goal).then_some(()).ok_or("too few")).await;
    };
    let plain = Client::builder().endpoints(cluster.endpoints());
    let forgotten = plain.clone().deadline(TIMEOUT).connect().await.unwrap();
    for (stage, builders) in
        [("accept", [&plain, &plain]), ("dial", [&plain, &secure]), ("require", [&secure, &secure])]
    {
        let clients = builders.map(|builder| builder.clone().deadline(TIMEOUT).connect());
        let clients = futures::future::try_join_all(clients).await.unwrap();
        let stop = CancellationToken::new();
        let rows = (0u64..).map(move |n| (format!("{stage}{n:08}").into(), "value".into()));
        let rolling = async {
            for node in cluster.nodes() {
                assert!(node.terminate(TIMEOUT).await.unwrap().success());
                // While the second node is down, the majority consists of two different stages.
                writes().await;
                node.set_flags(&["--certs-dir", dir, "--tls-stage", stage]);
                node.start_and_wait().await.unwrap();
            }
            stop.cancel();
        };
        tokio::join!(Load { rows, on_row: Arc::new(|_, _| {}) }.run(clients, &ledger, &stop), rolling);
        if stage != "require" {
            shows(&cli, "health", 0, &format!("nodes 1, 2, 3: TLS stage `{stage}`")).await;
        }
    }
    assert_eq!((ledger.tally().1, ledger.tally().2), (0, 0));
    let client = secure.deadline(TIMEOUT).connect().await.unwrap();
    let mut scan = client.scan(ScanQuery::new(Interval::all()));
    let mut rows = BTreeMap::new();
    while let Some(page) = scan.next_page().await.unwrap() {
        rows.extend(page.entries.into_iter().map(|entry| (entry.key, entry.version.value)));
    }
    ledger.audit(&rows).assert_clean();
    assert!(!cli.text(&format!("status --certs-dir {dir}")).await.contains("TLS"));
    let refused = forgotten.put("k", "v").await.unwrap_err();
    assert!(!refused.is_unknown() && refused.message.contains("requires TLS"), "{refused}");
    assert!(cluster.nodes().iter().all(|node| !node.log().contains("peer cannot be used")));
    shows(&cli, "get k", 4, "requires TLS").await;
}
