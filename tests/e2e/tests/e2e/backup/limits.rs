//! A backup that exceeds the limits of its target is refused before the first write.

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_and_a_follower_name_the_limit_that_a_row_exceeds_and_write_nothing() {
    let small = one_node().set("limits.value_bytes", 1_000).set("limits.key_bytes", 100);
    let (source, mut target) = tokio::join!(Site::start(one_node()), Site::start(small));
    target.repository.clone_from(&source.repository);
    let long_key = "k".repeat(101);
    let long_value = "v".repeat(1_001);
    source
        .run(&["put a 1", "keyspace create app", &format!("put {long_key} 1 --keyspace app"), "backup create REPO"])
        .await;
    target
        .expect("restore REPO", 4, "in keyspace app needs limits.key_bytes of at least 101, but the cluster has 100")
        .await;

    source.run(&[&format!("del {long_key} --keyspace app"), &format!("put z {long_value}")]).await;
    source.run(&["backup create REPO --incremental"]).await;
    let refusal = "key \"z\" in keyspace default needs limits.value_bytes of at least 1001";
    for line in ["restore REPO --dry-run", "restore REPO"] {
        target.expect(line, 4, refusal).await;
    }
    assert_eq!(target.contents().await, [r#"default b"" false None: []"#]);
    assert!(!target.expect("backup list REPO", 0, "").await.contains("unfinished"));

    let _follower = target.follow("");
    target.wait_status(1, refusal).await;
    assert!(target.expect("health", 0, "").await.contains(refusal));
    // Only the newest version of a key counts.
    source.run(&["put z 2", "backup create REPO --incremental"]).await;
    target.wait_status(0, "following").await;
    assert_eq!(target.contents().await, source.contents().await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_restore_that_would_exceed_a_quota_writes_nothing() {
    let site = Site::start(one_node()).await;
    site.run(&["keyspace create app", "keyspace create copy", "keyspace quota copy --bytes 1KB"]).await;
    site.run(&["put a 1 --keyspace app", &format!("put z {} --keyspace app", "v".repeat(1_000)), "backup create REPO"])
        .await;
    let restore = "restore REPO --keyspace app --to-keyspace copy";
    for line in [format!("{restore} --dry-run").as_str(), restore] {
        site.expect(line, 4, "run `drover keyspace quota copy --remove`").await;
    }
    site.expect("get a --keyspace copy", 1, "").await;
    site.run(&["keyspace quota copy --remove", restore, "get a --keyspace copy"]).await;
}
