//! Loads, restores and standbys write large inputs as table files. `crate::ingestion` tests the cluster's side.

use std::ops::Range;

use drover_client::{Grant, LockOptions};
use serde_json::json;

use super::standby::two_sites;
use super::*;
use crate::upgrade::{OWN_VERSION, cluster_version};
use crate::watch_service::metric;

const VALUE_BYTES: usize = 64_000;
/// With these rows, an input is large enough to be sorted.
const ROWS: usize = 140;
/// These fill more than two table files.
const MANY_ROWS: usize = 1_200;

fn key(row: usize) -> String {
    format!("k{row:04}")
}

impl Site {
    async fn wait_current(&self) {
        cluster_version(&self.client, OWN_VERSION).await;
    }

    /// Writes a file with these rows in descending order, and then `last`. Returns the command that loads it.
    fn input(&self, rows: Range<usize>, last: &[Value]) -> String {
        let line = |row: usize| {
            let value = format!("{row:04}").repeat(VALUE_BYTES / 4);
            format!("{{\"key\":\"{}\",\"value\":\"{value}\"}}\n", key(row))
        };
        let lines = rows.rev().map(line).chain(last.iter().map(|row| format!("{row}\n")));
        let path = self.cluster.dir().join("rows.jsonl");
        std::fs::write(&path, lines.collect::<String>()).unwrap();
        format!("load {}", path.display())
    }

    /// How many large rows the first node has ingested.
    async fn ingested_rows(&self) -> usize {
        metric(&self.cluster, r#"drover_ingestion_bytes_total{outcome="ingested"}"#).await as usize / VALUE_BYTES
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_load_and_its_restore_are_ingested() {
    let site = Site::start(one_node()).await;
    site.wait_current().await;
    let last = [
        json!({"key": key(3), "value": "1".repeat(VALUE_BYTES), "expire_at": "4000000000000.0"}),
        json!({"key": "expired", "value": "2", "expire_at": "1500000000000.0"}),
    ];
    let load = site.input(0..ROWS, &last);
    let loaded = site.expect(&load, 0, "142 of 142 rows written").await;
    assert!(loaded.contains("1 row(s) had already expired"), "{loaded}");
    assert_eq!(site.ingested_rows().await, ROWS);
    let rows = site.rows(None).await;
    assert_eq!(rows.len(), ROWS);
    assert!(rows[3].1.starts_with(b"1111") && rows[3].2.is_some() && rows[4].1.starts_with(b"0004"));

    site.run(&["backup create REPO"]).await;
    site.clear().await;
    assert_eq!(site.json("restore REPO").await["rows"], ROWS);
    assert_eq!(site.ingested_rows().await, 2 * ROWS);
    assert!(site.rows(None).await == rows);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_load_writes_an_occupied_range_in_transactions_and_counts_its_files_when_it_fails() {
    let site = Site::start(one_node()).await;
    site.wait_current().await;
    let options = LockOptions::default().ttl(HOUR);
    let guard = site.client.lock_with(key(7), options).await.unwrap().expect("the lock is free");
    let load = site.input(0..MANY_ROWS, &[]);
    site.expect(&load, 0, "1199 of 1200 rows written, 0 malformed, 1 skipped (lock)").await;
    assert_eq!(site.client.holder(key(7)).await.unwrap().map(|holder| holder.token), Some(guard.token()));
    let ingested = site.ingested_rows().await;
    assert!((MANY_ROWS / 2..MANY_ROWS * 2 / 3).contains(&ingested), "{ingested}");
    site.expect(&format!("{load} --verify"), 1, "0 missing, 1 different").await;

    site.run(&["keyspace create other"]).await;
    let load = site.input(0..MANY_ROWS, &[json!({"key": "a".repeat(5_000), "value": "v"})]);
    let refused = site.expect(&format!("{load} --keyspace other"), 4, "line 1201: KEY_TOO_LARGE").await;
    let count = site.client.keyspace("other").await.unwrap().count(Interval::all(), None).await.unwrap();
    assert!(refused.contains(&format!("error: {count} rows were written")), "{count}: {refused}");
    assert!(!refused.contains("complete"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_pipe_and_a_user_that_may_only_write_load_in_transactions() {
    let mut site = Site::start(one_node().with_tls()).await;
    site.wait_current().await;
    site.input(0..ROWS, &[]);
    let text = std::fs::read(site.cluster.dir().join("rows.jsonl")).unwrap();
    let mut child = site.command("load - --format jsonl").stdin(Stdio::piped()).spawn().unwrap();
    tokio::io::AsyncWriteExt::write_all(&mut child.stdin.take().unwrap(), &text).await.unwrap();
    assert!(child.wait().await.unwrap().success());

    site.client.create_role("writer", &[Grant::Write("".into())]).await.unwrap();
    site.client.create_user("writer", &["writer"]).await.unwrap();
    site.env = vec![("DROVER_TOKEN", site.client.create_token("writer", HOUR).await.unwrap().token)];
    site.expect(&site.input(ROWS..2 * ROWS, &[]), 0, "140 of 140 rows written").await;
    assert_eq!(site.client.count(Interval::all(), None).await.unwrap(), 2 * ROWS as u64);
    assert_eq!(site.ingested_rows().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_resumed_restore_refuses_a_key_beside_its_files_and_then_ingests() {
    let (source, target) = two_sites(one_node).await;
    source.run(&[&source.input(0..ROWS, &[]), "backup create REPO"]).await;
    target.wait_current().await;
    target.wait_past(source.client.now().await.unwrap()).await;
    target.interrupt("restore REPO", "REPO").await;
    target.run(&["put z other"]).await;
    target.expect("restore REPO --resume", 4, "the key z in the target differs").await;
    target.clear().await;
    assert_eq!(target.json("restore REPO --resume").await["rows"], ROWS);
    assert_eq!(target.ingested_rows().await, ROWS);
    assert!(target.rows(None).await == source.rows(None).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_standby_ingests_its_first_copy_and_a_later_comparison_deletes_keys_beside_its_files() {
    let (source, standby) = two_sites(one_node).await;
    standby.wait_current().await;
    source.run(&[&source.input(0..ROWS, &[]), "put a gone", "backup create REPO"]).await;
    let mut follower = standby.follow("");
    standby.wait_applied(&source).await;
    assert_eq!(standby.ingested_rows().await, ROWS);
    assert!(standby.rows(None).await == source.rows(None).await);

    // No incremental backup leads to the next state, and none of its keys is on the standby.
    follower.kill().await.unwrap();
    source.clear().await;
    source.run(&[&source.input(ROWS..2 * ROWS, &[]), "backup create REPO", "backup prune REPO --keep-last 1"]).await;
    let _follower = standby.follow("");
    standby.wait_applied(&source).await;
    assert!(standby.rows(None).await == source.rows(None).await);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_served_keyspace_is_ingested_before_it_is_attached() {
    let redis = crate::redis::Redis::start(one_node()).await;
    let mut client = redis.client(1).await;
    let value = "v".repeat(VALUE_BYTES);
    for row in 0..ROWS {
        client.call(["SET", key(row).as_str(), value.as_str()]).await.unwrap();
    }
    let site = Site::of(redis.cluster).await;
    site.wait_current().await;
    site.run(&["backup create REPO", "restore REPO --keyspace redis --to-keyspace copy"]).await;
    assert!(site.ingested_rows().await >= ROWS);
    assert!(site.client.keyspace_status("copy", false).await.unwrap().served.unwrap().attached);
}
