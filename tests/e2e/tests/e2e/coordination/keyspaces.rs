use std::time::Duration;

use drover_client::{KeyspaceOptions, LockOptions, Reason};
use drover_testkit::Cluster;

use super::{Running, start};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn locks_and_watches_stay_in_their_keyspace_and_outlast_its_adoption() {
    let (_cluster, client, cli) = start(Cluster::builder().nodes(1)).await;
    client.create_keyspace("app", KeyspaceOptions::from_prefix("app/"), "test").await.unwrap();
    let app = client.keyspace("app").await.unwrap();
    let run = |line| Running::start(cli.command(line).args(["--keyspace", "app", "--timeout", "1m"]));
    let options = LockOptions::default().ttl(Duration::from_secs(300)).wait(Duration::ZERO);
    let outside = client.lock_with("l", options.clone()).await.unwrap().unwrap();
    let legacy = client.lock_with("app/l", options.value("old")).await.unwrap().unwrap();
    let first = app.put("k", "1").await.unwrap();
    let [mut observer, mut candidate, mut watch] =
        ["elect l --observe", "elect l new --ttl 5m", "watch k --initial --previous"].map(run);
    assert_eq!(observer.line().await, format!("{}\told", legacy.token()));
    assert_eq!(watch.line().await, format!("{first}\tinitial\tk\t1"));
    assert_eq!(outside.check(&app.begin()).await.unwrap_err().reason, Reason::FailedPrecondition);

    let adopted = cli.run("keyspace adopt app --max-pause 60s --wait --timeout 1m").await;
    assert_eq!(adopted.code, 0, "{}", adopted.err);
    legacy.release().await.unwrap();
    assert_eq!(observer.line().await, "vacant");
    assert_eq!(observer.line().await, format!("{}\tnew", candidate.line().await));
    client.put("k", "outside").await.unwrap();
    let second = app.put("k", "2").await.unwrap();
    assert_eq!(watch.line().await, format!("{second}\tput\tk\t2\t1"));

    client.set_keyspace_legacy("app", true, "test").await.unwrap();
    client.drop_keyspace("app", "test").await.unwrap();
    assert_eq!([watch.end().await, observer.end().await], [Some(4); 2]);
    outside.release().await.unwrap();
}
