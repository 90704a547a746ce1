//! Keeps a standby of the tested cluster, kills its follower and its nodes, and finally promotes it.
//!
//! Whenever the standby names a consistent snapshot, that must equal the source at the time of the backup. A schedule
//! starts new chains and prunes old ones all the while, so the follower sometimes has to compare.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use drover_client::{Client, Interval, ScanQuery, StandbyProgress, Timestamp};
use drover_testkit::cluster::spawn;
use futures::TryStreamExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::cluster::{Cluster, READY_TIMEOUT};

/// A run in which the standby reached fewer backups proves too little.
const MIN_BACKUPS: usize = 3;

/// A `drover` command that is killed when dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // Either call fails only if the process is already gone.
        let _ = (self.0.kill(), self.0.wait());
    }
}

struct Sites {
    source: Arc<Cluster>,
    standby: Cluster,
    /// Of the source and of the standby.
    clients: [Client; 2],
    /// Holds the repository and the commands' output.
    dir: PathBuf,
}

/// Runs until `halt`, which must come after the source has healed. `store` receives the logs.
pub async fn run(source: Arc<Cluster>, seed: u64, store: PathBuf, halt: CancellationToken) -> Result<()> {
    let standby = source.beside("standby").await?;
    let clients = [source.client(None, READY_TIMEOUT).await?, standby.client(None, READY_TIMEOUT).await?];
    let sites = Sites { dir: standby.dir().to_owned(), source, standby, clients };
    let result = sites.follow_and_promote(StdRng::seed_from_u64(seed), &halt).await;
    std::fs::create_dir_all(&store)?;
    sites.standby.finish(&store)?;
    std::fs::copy(sites.dir.join("commands.log"), store.join("commands.log"))?;
    ensure!(sites.standby.exits().is_empty(), "nodes of the standby exited: {:?}", sites.standby.exits());
    result
}

impl Sites {
    fn start(&self, cluster: &Cluster, line: &str) -> Result<Process> {
        let log = File::options().create(true).append(true).open(self.dir.join("commands.log"))?;
        let mut command = Command::new(cluster.binary());
        command.args(line.split(' ')).args(["--endpoints", &cluster.endpoints().join(",")]);
        command.current_dir(&self.dir).stdout(log.try_clone()?).stderr(log);
        Ok(Process(spawn(command)?))
    }

    /// Repeats a command until it succeeds.
    async fn complete(&self, cluster: &Cluster, line: &str) -> Result<()> {
        let deadline = Instant::now() + READY_TIMEOUT;
        let mut process = self.start(cluster, line)?;
        loop {
            ensure!(Instant::now() < deadline, "`drover {line}` does not succeed; see commands.log");
            sleep(Duration::from_millis(200)).await;
            match process.0.try_wait()? {
                Some(status) if status.success() => return Ok(()),
                Some(_) => process = self.start(cluster, line)?,
                None => {}
            }
        }
    }

    async fn follow_and_promote(&self, mut random: StdRng, halt: &CancellationToken) -> Result<()> {
        const SCHEDULE: &str = "backup schedule backups --every 1s --full-every 4s --keep-for 1s";
        const FOLLOW: &str = "standby follow backups";
        const PROMOTE: &str = "standby promote backups --yes";
        self.complete(&self.source, "backup create backups").await?;
        let mut schedule = self.start(&self.source, SCHEDULE)?;
        let mut follower = self.start(&self.standby, FOLLOW)?;
        let mut reached = Vec::new();
        while !halt.is_cancelled() || reached.len() < MIN_BACKUPS {
            sleep(Duration::from_millis(random.random_range(500..3_000))).await;
            let victims = match random.random_range(0..5) {
                0 => self.standby.nodes(),
                1 | 2 => vec![random.random_range(1..=3)],
                _ => Vec::new(),
            };
            victims.iter().try_for_each(|node| self.standby.kill(*node))?;
            if victims.is_empty() || random.random() {
                follower.0.kill()?;
                sleep(Duration::from_millis(random.random_range(0..4_000))).await;
            }
            self.standby.heal()?;
            self.standby.wait_ready(READY_TIMEOUT).await?;
            // Both exit if their first step fails, and expect a supervisor.
            for (process, cluster, line) in
                [(&mut schedule, &*self.source, SCHEDULE), (&mut follower, &self.standby, FOLLOW)]
            {
                if process.0.try_wait()?.is_some() {
                    *process = self.start(cluster, line)?;
                }
            }
            let progress = self.progress().await?;
            if let Some(at) = progress.consistent_at.filter(|_| reached.last() != Some(&progress.backup_at)) {
                self.compare(progress.backup_at, Some(at)).await?;
                reached.push(progress.backup_at);
            }
            ensure!(self.standby.starts(1) < 200, "the standby has reached only {} backups", reached.len());
        }
        drop(schedule);
        self.complete(&self.source, "backup create backups").await?;
        // The first promotion is killed at a random step. The follower keeps running.
        let interrupted = self.start(&self.standby, PROMOTE)?;
        sleep(Duration::from_millis(random.random_range(0..1_000))).await;
        drop(interrupted);
        self.complete(&self.standby, PROMOTE).await?;
        let listed = Command::new(self.source.binary())
            .args(["--json", "backup", "show", "backups"])
            .current_dir(&self.dir)
            .output()?;
        let newest: serde_json::Value = serde_json::from_slice(&listed.stdout)?;
        self.compare(newest["at"].as_str().context("the backup has no time")?.parse::<Timestamp>()?.raw(), None).await
    }

    async fn progress(&self) -> Result<StandbyProgress> {
        let standby = self.clients[1].keyspaces(false).await?.standby;
        Ok(standby.and_then(|standby| standby.progress).unwrap_or_default())
    }

    /// Compares the source at the time of a backup with the standby at `at`, or now.
    async fn compare(&self, backup_at: u64, at: Option<u64>) -> Result<()> {
        let expected = rows(&self.clients[0], Some(backup_at)).await?;
        let found = rows(&self.clients[1], at).await?;
        let first = expected.iter().zip(&found).find(|(one, other)| one != other);
        let backup_at = Timestamp::from_raw(backup_at);
        let lengths = (expected.len(), found.len());
        ensure!(
            expected == found,
            "the standby differs from the backup at {backup_at}: {lengths:?} rows, first {first:?}"
        );
        Ok(())
    }
}

async fn rows(client: &Client, at: Option<u64>) -> Result<Vec<(Bytes, Bytes)>> {
    let query = ScanQuery { at: at.map(Timestamp::from_raw), ..ScanQuery::new(Interval::all()) };
    Ok(client.scan(query).into_stream().map_ok(|row| (row.key, row.version.value)).try_collect().await?)
}
