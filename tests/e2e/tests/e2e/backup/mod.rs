//! `drover backup` and `drover restore` on real clusters. `crates/tools/backup/src/tests` stops them at each step.

mod catalog_rows;
mod commands;
mod drill;
mod encrypted;
mod feeds;
mod follower;
mod history;
mod ingested;
mod keyspace_ids;
mod keyspaces;
mod limits;
mod markers;
mod pairs;
mod placement;
mod rounds;
mod schedule;
mod site_loss;
mod standby;
mod status;
mod stores;
mod successor;
mod switch;
mod undo;
mod workers;
mod workload;

use std::process::Stdio;
use std::time::Duration;

use bytes::Bytes;
use drover_client::{Client, Interval, ScanQuery, Timestamp};
use drover_testkit::Cluster;
use drover_testkit::cluster::{ClusterBuilder, TIMEOUT};
use drover_testkit::wait::{eventually, wait_until};
use futures::TryStreamExt;
use serde_json::Value;
use tokio::process::Command;

use crate::cli::Cli;

const HOUR: Duration = Duration::from_secs(3_600);

/// A cluster and the repository that its commands use.
struct Site {
    cluster: Cluster,
    client: Client,
    repository: String,
    env: Vec<(&'static str, String)>,
}

fn one_node() -> ClusterBuilder {
    Cluster::builder().nodes(1).data_groups(1)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

impl Site {
    async fn of(cluster: Cluster) -> Self {
        let client = cluster.client().await.unwrap().with_deadline(TIMEOUT);
        Self { repository: cluster.dir().join("backups").display().to_string(), cluster, client, env: Vec::new() }
    }

    async fn start(builder: ClusterBuilder) -> Self {
        let site = Self::of(builder.start().await.unwrap()).await;
        eventually("the cluster version to allow holds", async || site.client.holds().await).await;
        site
    }

    /// Replaces `REPO` in the line. Passes on none of the caller's AWS settings.
    fn command(&self, line: &str) -> Command {
        let mut command = Cli::of(&self.cluster).command(&line.replace("REPO", &self.repository));
        for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"AWS_")) {
            command.env_remove(name);
        }
        command.args(["--timeout", "60s"]).envs(self.env.clone()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Checks the exit code and a part of the output, and returns both streams.
    async fn expect(&self, line: &str, code: i32, part: &str) -> String {
        let output = self.command(line).output().await.unwrap();
        let all = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && all.contains(part), "{line}: {}: {all}", output.status);
        all
    }

    async fn run(&self, lines: &[&str]) {
        for line in lines {
            self.expect(line, 0, "").await;
        }
    }

    async fn json(&self, line: &str) -> Value {
        let all = self.expect(&format!("{line} --json"), 0, "").await;
        serde_json::from_str(&all).unwrap_or_else(|_| panic!("{line}: {all}"))
    }

    /// Keys, values and expiry times.
    async fn rows(&self, at: Option<Timestamp>) -> Vec<(Bytes, Bytes, Option<Timestamp>)> {
        let rows = self.client.scan(ScanQuery { at, ..ScanQuery::new(Interval::all()) }).into_stream();
        rows.map_ok(|row| (row.key, row.version.value, row.version.expire_at)).try_collect().await.unwrap()
    }

    async fn clear(&self) {
        self.client.delete_range(Interval::all(), |_| {}).await.unwrap();
    }

    async fn wait_past(&self, at: Timestamp) {
        let is_past = async || Some(self.client.now().await.unwrap()).filter(|now| *now > at).ok_or("not yet");
        eventually("the cluster's time to pass", is_past).await;
    }
}
