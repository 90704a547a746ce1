//! A data directory and a backup repository of release 0.3, with keyspaces, an adoption, users, a hold and a lock.
//! `release-0.3/record.sh` wrote them.

use std::collections::BTreeMap;

use drover_testkit::Cluster;
use drover_testkit::wait::eventually;
use serde::Deserialize;
use serde_json::Value;

use super::{finish_move, start_at, unpack};
use crate::cli::Cli;
use crate::compat::{assert_kept, recorded};

/// Commands, and the objects that the release printed for each, without the fields that change by themselves.
type Outputs = BTreeMap<String, Vec<Value>>;

#[derive(Deserialize)]
struct Expected {
    killed_at_ms: i64,
    /// The outputs at each stage of a test.
    outputs: BTreeMap<String, Outputs>,
    /// What `record.sh` noted by name.
    notes: BTreeMap<String, String>,
}

/// One node that requires TLS, with new certificates, beside the files of `archive`.
struct Site {
    cluster: Cluster,
    expected: Expected,
}

/// Describes each value in a JSON document, with its path.
fn values(path: &str, value: &Value) -> Vec<String> {
    match value {
        Value::Object(fields) => fields.iter().flat_map(|(name, it)| values(&format!("{path}.{name}"), it)).collect(),
        Value::Array(items) => {
            let inner = items.iter().enumerate().flat_map(|(index, it)| values(&format!("{path}[{index}]"), it));
            inner.chain([format!("{path} has {} items", items.len())]).collect()
        }
        _ => vec![format!("{path} = {value}")],
    }
}

fn assert_values_kept(line: &str, released: &[Value], current: &[Value]) {
    let mut kept = values(line, &released.into());
    // The release printed its default. Now the planner derives that size from the disks.
    kept.retain(|value| value != "balance show[0].group_bytes = 8589934592");
    assert_kept("0.3", &kept, &values(line, &current.into()));
}

impl Site {
    async fn start(archive: &str) -> Self {
        let cluster = Cluster::builder().nodes(1).with_tls().prepare_without_ids().unwrap();
        let expected: Expected = unpack(&recorded("0.3", archive), &cluster);
        start_at(&cluster, expected.killed_at_ms).await;
        Self { cluster, expected }
    }

    /// Runs a command that must exit with `code`, and returns the objects that it prints.
    async fn run(&self, line: &str, code: i32) -> Vec<Value> {
        let mut command = Cli::of(&self.cluster).command(&format!("--json --timeout 1m {line}"));
        let output = command.current_dir(self.cluster.dir()).output().await.unwrap();
        assert_eq!(output.status.code(), Some(code), "{line}: {output:?}");
        serde_json::Deserializer::from_slice(&output.stdout).into_iter().map(Result::unwrap).collect()
    }

    async fn assert_outputs(&self, stage: &str) {
        for (line, released) in &self.expected.outputs[stage] {
            assert_values_kept(line, released, &self.run(line, 0).await);
        }
    }

    async fn assert_tokens_work(&self) {
        self.run("--token-file valid.token get overwritten --keyspace shop", 0).await;
        self.run("--token-file valid.token get overwritten --keyspace billing", 0).await;
        for (token, reason) in [("valid", "PERMISSION_DENIED"), ("revoked", "UNAUTHENTICATED")] {
            let failure = self.run(&format!("--token-file {token}.token put k v --keyspace billing"), 4).await;
            assert_eq!(failure[0]["error"]["reason"], reason);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_data_directory_of_release_0_3_opens_whole_and_its_jobs_finish() {
    let site = Site::start("cluster.tar.gz").await;
    let client = site.cluster.client().await.unwrap();
    site.assert_outputs("interrupted").await;
    site.assert_outputs("always").await;
    site.assert_tokens_work().await;
    for (line, released) in &site.expected.outputs["audit"] {
        // The start has added events.
        assert_values_kept(line, released, &site.run(line, 0).await[..released.len()]);
    }

    site.run("job resume 1", 0).await;
    finish_move(&client, 1).await;
    site.run("keyspace adopt shop --max-rate 50MiB --wait", 0).await;
    eventually("the copy of grants", async || {
        let status = site.run("keyspace status", 0).await.remove(0);
        if status["bootstrap"]["state"] == "complete" { Ok(()) } else { Err(status) }
    })
    .await;
    site.assert_outputs("finished").await;
    site.assert_outputs("always").await;
    site.assert_tokens_work().await;

    // The lock excludes others until it is broken, and the next holder gets a higher token.
    let holder = client.holder("locks/held").await.unwrap().unwrap();
    assert_eq!(holder.token.to_string(), site.expected.notes["fencing_token"]);
    site.run("lock locks/held --wait 0s -- true", 1).await;
    client.delete("locks/held").await.unwrap();
    assert!(client.lock("locks/held").await.unwrap().token() > holder.token);

    // This build continues the release's chain of backups, from the hold that the last one left.
    let backups: Expected = unpack(&recorded("0.3", "backups.tar.gz"), &site.cluster);
    assert_eq!(site.run("backup create backups --incremental", 0).await[0]["parent"], backups.notes["incremental"]);
    site.run("backup verify backups", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_full_and_the_incremental_backup_of_release_0_3_restore() {
    for kind in ["full", "incremental"] {
        let site = Site::start("backups.tar.gz").await;
        if kind == "incremental" {
            std::fs::remove_dir_all(site.cluster.dir().join("backups/catalog")).unwrap();
            site.run("backup repair backups", 0).await;
        }
        site.assert_outputs("repository").await;
        site.run(&format!("restore backups {} --with-settings", site.expected.notes[kind]), 0).await;
        site.assert_outputs(kind).await;
    }
}
