//! Probes of on-disk state after badly timed crashes, and of garbage collection.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use drover_client::{GroupId, JobAction};
use drover_guards::Place;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::history::{DELIVERY_TIME, EXPIRY_TIME, RESUME_TIME};
use super::moves::LARGE;
use super::replicas::{FLUSH_TIME, OWNER};
use super::{
    Fixture, Held, POLL_INTERVAL, PREFIXES, ProbeResult, REQUEST_TIMEOUT, WAIT_TIMEOUT, drivers, metric, required,
};
use crate::nemesis::Nemesis;
use crate::nemesis::act::ACTOR;
use crate::net::{halves, sh};

/// Replica metric names.
const LAST: &str = "drover_replica_last_log_index";
const TERM: &str = "drover_replica_term";
const APPLIED: &str = "drover_replica_applied_index";
const PURGED: &str = "drover_replica_purged_index";
const SWEPT: &str = "drover_replica_swept_versions_total";
/// Log fragments for a log truncation, an installed snapshot and a rejected snapshot.
const TRUNCATED: &str = "truncated uncommitted log entries";
const INSTALLED: &str = "snapshot installed";
const REFUSED: [&str; 2] = ["and was announced as", "this replica has applied"];
/// This many large values exceed one log write batch.
const BATCHES: usize = 24;
/// How long until a leader stops retaining its log for an absent replica.
const PURGE_TIMEOUT: Duration = Duration::from_secs(20);

/// The store that is substituted for a received snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Swapped {
    /// The replica's current store.
    Same,
    /// An older copy of the replica's store.
    Older,
}

/// Finds the entry of `dir` whose name starts with `prefix`.
fn find_dir(dir: &Path, prefix: &str) -> Result<PathBuf> {
    let mut all = std::fs::read_dir(dir).with_context(|| dir.display().to_string())?.flatten();
    let found = all.find(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
    Ok(found.with_context(|| format!("there is no {prefix} in {}", dir.display()))?.path())
}

/// Makes `to` a copy of `from`.
fn copy(from: &Path, to: &Path) -> Result<()> {
    if to.exists() {
        std::fs::remove_dir_all(to)?;
    }
    sh("cp", &["-aT", &from.display().to_string(), &to.display().to_string()])
}

impl Nemesis {
    /// A partitioned leader truncates its uncommitted entries and crashes before appending their replacements.
    pub(super) async fn truncated(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let node = self.separate_leader(fixture.source).await?;
        let gateway = self.cluster.plain_client(node, RESUME_TIME * 2).await?;
        let held = Held::at(self, "write.timestamped", &[node])?;
        let alone = async {
            held.reached().await?;
            self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[node], &self.cluster.nodes())))?;
            drop(held);
            anyhow::Ok(())
        };
        // The isolated leader cannot complete the put.
        tokio::join!(gateway.put(fixture.moves.clone(), "1"), alone).1?;
        let since = self.cluster.log_len(node);
        let healed = async { self.cluster.net.change(|faults| faults.heal(OWNER)) };
        let back = self.crash_and_isolate(node, Place::LogTruncated, healed).await?;
        ensure!(!stop.is_cancelled(), "the partition may have healed early");
        let logged = self.lines(node, since, TRUNCATED).into_iter().next().context("the log was not truncated")?;
        let group = GroupId(logged["group"].as_str().context("no group is named")?.parse()?);
        let kept = logged["last_index"].as_u64().context("no entry is named")?;
        let has = metric(&back.metrics, LAST, group)?;
        Ok((has > kept).then(|| format!("node {node} truncated group {group}'s log to {kept}, but it ends at {has}")))
    }

    /// A leader crashes when the commit index is beyond its last written log batch. Needs many writers.
    pub(super) async fn committed_ahead(&self, rng: &mut StdRng) -> ProbeResult {
        let node = self.leader_of(self.fixture(rng).await?.source).await?;
        let taken = Held::at(self, "log.taken", &[node])?;
        taken.reached().await?;
        tokio::time::sleep(DELIVERY_TIME).await;
        let resume = async {
            drop(taken);
            Ok(())
        };
        self.crash_at(node, Place::LogWritten, resume).await?;
        let opens = self.reopens(node).await?;
        Ok((!opens).then(|| format!("node {node} cannot open the log that it wrote")))
    }

    /// A leader votes for another node with several log batches queued, and crashes once the vote is durable.
    pub(super) async fn voted_ahead(&self, rng: &mut StdRng) -> ProbeResult {
        let Fixture { source: group, moves, .. } = self.fixture(rng).await?;
        let node = self.separate_leader(group).await?;
        let taken = Held::at(self, "log.taken", &[node])?;
        for _ in 0..BATCHES {
            required(self.client.put(moves.clone(), vec![b'v'; LARGE]).await)?;
        }
        let had = self.metric(node, LAST, group).await?;
        let term = self.metric(node, TERM, group).await?;
        // The transfer does not return until the vote is written.
        let _ = tokio::time::timeout(RESUME_TIME, self.change_leader(group, &[])).await;
        let resume = async {
            drop(taken);
            Ok(())
        };
        let metrics = self.crash_and_isolate(node, Place::LogVoted, resume).await?.metrics;
        ensure!(metric(&metrics, TERM, group)? > term, "the node crashed at another group's vote");
        let has = metric(&metrics, LAST, group)?;
        Ok((has < had).then(|| format!("node {node} voted in group {group} with {had} entries, but has {has}")))
    }

    /// A replica applies a fence, a rejected put and the fence's removal in one batch, then restarts. Needs few writers
    /// and a short `storage.flush_interval_ms`.
    pub(super) async fn replayed(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let group = fixture.source;
        let leader = self.leader_of(fixture.source).await?;
        self.lead(GroupId::DEFAULT, leader).await?;
        let node = self.cluster.replicas(group.0).into_iter().find(|node| *node != leader);
        let node = node.context("the group has only one replica")?;
        let cut = || self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[node], &self.cluster.nodes())));
        let others = self.through(leader).await?;
        let gateway = self.cluster.plain_client(leader, REQUEST_TIMEOUT * 2).await?;
        cut()?;
        let late = Held::at(self, "write.timestamped", &[leader])?;
        let fenced = Held::at(self, "job.cut_over.unsent", &[leader])?;
        let meets_fence = async {
            late.reached().await?;
            let id = others.begin_move(&fixture.move_request).await?;
            fenced.reached().await?;
            drop(late);
            anyhow::Ok(id)
        };
        let (put, id) = tokio::join!(gateway.put(fixture.moves.clone(), "1"), meets_fence);
        let id = id?;
        required(others.client.change_job(id, JobAction::Abandon, ACTOR).await)?;
        drop(fenced);
        others.wait_for_job(id, stop).await?;
        ensure!(put.is_err(), "the put did not hit the fence");
        let all = self.metric(leader, APPLIED, group).await?;
        self.cluster.net.change(|faults| faults.heal(OWNER))?;
        self.wait_for_metric(node, APPLIED, group, all).await?;
        cut()?;
        tokio::time::sleep(FLUSH_TIME).await;
        self.cluster.kill(node)?;
        self.cluster.net.change(|faults| faults.heal(OWNER))?;
        ensure!(self.reopens(node).await?, "node {node} cannot open its data");
        let compared = required(self.client.compare_digests(group).await)?;
        ensure!(compared.digests.iter().all(|digest| digest.error.is_empty()), "digests are missing: {compared:?}");
        Ok((!compared.equal).then(|| format!("node {node} diverged from group {group} after a restart")))
    }

    /// Puts and deletes a key, then waits for the safe point to pass it.
    async fn bury(&self, fixture: &Fixture) -> Result<()> {
        required(self.client.put(fixture.moves.clone(), "1").await)?;
        required(self.client.delete(fixture.moves.clone()).await)?;
        tokio::time::sleep(EXPIRY_TIME).await;
        self.change_leader(fixture.source, &[]).await?;
        tokio::time::sleep(FLUSH_TIME).await;
        Ok(())
    }

    /// Pauses a node's replicas at a maintenance step, and lets those already past it finish.
    async fn all_wait_at(&self, point: &str, node: u64) -> Result<Held<'_>> {
        let held = Held::at(self, point, &[node])?;
        held.reached().await?;
        tokio::time::sleep(FLUSH_TIME).await;
        Ok(held)
    }

    /// A safe point is applied but not flushed. Needs a workload without deletes.
    pub(super) async fn swept_unflushed(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let node = self.leader_of(fixture.source).await?;
        let _unflushed = self.all_wait_at("store.flush", node).await?;
        let before = self.metric(node, SWEPT, fixture.source).await?;
        self.bury(&fixture).await?;
        let swept = self.metric(node, SWEPT, fixture.source).await? - before;
        ensure!(!stop.is_cancelled(), "the store may have flushed");
        Ok((swept > 0).then(|| format!("node {node} removed {swept} versions using an unflushed safe point")))
    }

    /// A safe point is flushed, but a later move's pin is not. Needs a workload without deletes.
    pub(super) async fn swept_pinned(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let node = self.leader_of(fixture.source).await?;
        let unswept = self.all_wait_at("store.sweep", node).await?;
        self.bury(&fixture).await?;
        let unflushed = self.all_wait_at("store.flush", node).await?;
        let pinned = Held::at(self, "job.carve.unsent", &drivers(&self.cluster))?;
        let id = self.begin_move(&fixture.move_request).await?;
        pinned.reached().await?;
        let leader = self.leader_of(fixture.source).await?;
        let armed = self.metric(leader, APPLIED, fixture.source).await?;
        self.wait_for_metric(node, APPLIED, fixture.source, armed).await?;
        let before = self.metric(node, SWEPT, fixture.source).await?;
        drop(unswept);
        tokio::time::sleep(RESUME_TIME * 2).await;
        let swept = self.metric(node, SWEPT, fixture.source).await? - before;
        ensure!(!stop.is_cancelled(), "the pin may have been released");
        drop((unflushed, pinned));
        self.wait_for_job(id, stop).await?;
        Ok((swept > 0).then(|| format!("node {node} removed {swept} versions from the range of job {id}")))
    }

    /// Substitutes another store for a received snapshot. The replica stops, so this uses a scratch cluster. Needs
    /// short log retention.
    pub(super) async fn swapped(&self, swapped: Swapped) -> ProbeResult {
        let there = self.of(Arc::new(self.cluster.beside("swapped").await?), 1).await?;
        let cluster = &there.cluster;
        let group = GroupId(2);
        let node = 3;
        let data = cluster.data_dir(node);
        let kept = cluster.data_dir(node).with_extension("kept");
        let write = async || {
            for n in 0..BATCHES {
                required(there.client.with_deadline(WAIT_TIMEOUT).put(format!("{n}{}", PREFIXES[0]), "1").await)?;
            }
            tokio::time::sleep(FLUSH_TIME).await;
            anyhow::Ok(())
        };
        write().await?;
        cluster.kill(node)?;
        copy(&find_dir(&data.join("groups").join(group.to_string()), "store")?, &kept)?;
        if swapped == Swapped::Older {
            cluster.start_node(node)?;
            cluster.wait_ready(WAIT_TIMEOUT).await?;
            write().await?;
            cluster.kill(node)?;
        }
        write().await?;
        let needs = there.metric(1, APPLIED, group).await?;
        let until = Instant::now() + PURGE_TIMEOUT;
        while there.metric(1, PURGED, group).await?.min(there.metric(2, PURGED, group).await?) < needs {
            ensure!(Instant::now() < until, "the peers did not purge their logs");
            write().await?;
        }
        let received = Held::at(&there, "snapshot.received", &[node])?;
        let since = cluster.log_len(node);
        cluster.start_node(node)?;
        received.reached().await?;
        tokio::time::sleep(FLUSH_TIME).await;
        copy(&kept, &find_dir(&data.join("snapshots").join(group.to_string()), "install")?)?;
        drop(received);
        let until = Instant::now() + WAIT_TIMEOUT;
        while Instant::now() < until {
            if there.lines(node, since, INSTALLED).iter().any(|line| line["group"] == group.to_string()) {
                return Ok(Some(format!("node {node} installed the wrong snapshot of group {group}: {swapped:?}")));
            }
            let logged = cluster.log_since(node, since);
            if REFUSED.iter().any(|words| logged.contains(words)) {
                return Ok(None);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        bail!("node {node} logged nothing about the snapshot")
    }

    /// A wiped node restarts at a new address, so only it opens connections. Its peers log their rejections as warnings
    /// or errors, so this uses a scratch cluster.
    pub(super) async fn wiped(&self) -> ProbeResult {
        let there = self.of(Arc::new(self.cluster.beside("wiped").await?), 1).await?;
        let cluster = &there.cluster;
        let node = 3;
        cluster.kill(node)?;
        std::fs::remove_dir_all(cluster.data_dir(node))?;
        // The node would refuse to found on an empty directory if it could reach the cluster.
        cluster.net.change(|faults| faults.cut(OWNER, halves(&[node], &cluster.nodes())))?;
        let since = cluster.log_len(node);
        cluster.start_node_with(node, &["--found", "--node-grpc-listen", "127.0.0.1:0"])?;
        tokio::time::sleep(REQUEST_TIMEOUT).await;
        cluster.net.change(|faults| faults.heal(OWNER))?;
        let until = Instant::now() + WAIT_TIMEOUT;
        while Instant::now() < until {
            let metrics = cluster.metrics(node).await.unwrap_or_default();
            if metrics.lines().any(|line| line.starts_with("drover_link_connected{") && line.ends_with(" 1")) {
                return Ok(Some(format!("node {node} was wiped, but its peers still accept it")));
            }
            if cluster.log_since(node, since).contains("was replaced") {
                return Ok(None);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        bail!("no peer responded to node {node}: {}", cluster.log_tail(node))
    }
}
