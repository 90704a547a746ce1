//! Questions about what a node has on its disk when it ends at the worst moment, and about what it removes from there.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use drover_client::{GroupId, JobAction};
use drover_guards::Place;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::history::{ARRIVES, EXPIRES, GOES_ON};
use super::moves::LARGE;
use super::replicas::{FLUSHED, OWNER};
use super::{BANDS, COMES, Ground, Held, LOOK, SOON, Told, drivers, figure, told};
use crate::nemesis::Nemesis;
use crate::nemesis::act::ACTOR;
use crate::net::{halves, sh};

/// Figures of a replica.
const LAST: &str = "drover_replica_last_log_index";
const TERM: &str = "drover_replica_term";
const APPLIED: &str = "drover_replica_applied_index";
const PURGED: &str = "drover_replica_purged_index";
const SWEPT: &str = "drover_replica_swept_versions_total";
/// How a replica says that it has cut its log back, that it has installed a snapshot, and that it does not.
const TRUNCATED: &str = "are removed from the log";
const INSTALLED: &str = "snapshot installed";
const REFUSED: [&str; 2] = ["and was announced as", "this replica has applied"];
/// So many large values are more than the log writes at once.
const BATCHES: usize = 24;
/// Until nobody waits for a replica that is away, and the log that it needs may go.
const GIVEN_UP: Duration = Duration::from_secs(20);

/// What is put in the place of a snapshot that has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Swapped {
    /// What the replica has anyway.
    Same,
    /// What it had a while ago.
    Older,
}

/// The one folder in `dir` whose name begins so.
fn folder(dir: &Path, prefix: &str) -> Result<PathBuf> {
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
    /// A leader that was cut off removes what it has logged alone, and ends before it logs what the others have instead.
    pub(super) async fn truncated(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let node = self.leads_only(ground.source).await?;
        let door = self.cluster.plain_client(node, GOES_ON * 2).await?;
        let held = Held::at(self, "write.timestamped", &[node])?;
        let alone = async {
            held.comes().await?;
            self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[node], &self.cluster.nodes())))?;
            drop(held);
            anyhow::Ok(())
        };
        // Nobody can answer it.
        tokio::join!(door.put(ground.moves.clone(), "1"), alone).1?;
        let since = self.cluster.has_said(node);
        let healed = async { self.cluster.net.change(|faults| faults.heal(OWNER)) };
        let back = self.comes_back_behind(node, Place::LogTruncated, healed).await?;
        ensure!(!stop.is_cancelled(), "it may have heard the others again");
        let said = self.lines(node, since, TRUNCATED).into_iter().next().context("nothing was removed")?;
        let group = GroupId(said["group"].as_str().context("no group is named")?.parse()?);
        let (kept, has) =
            (said["last_index"].as_u64().context("no entry is named")?, figure(&back.figures, LAST, group)?);
        Ok((has > kept).then(|| format!("node {node} had cut the log of group {group} back to {kept}, and has {has}")))
    }

    /// More is committed than a leader has in the batch of its log that it writes last. It takes many writers.
    pub(super) async fn committed_ahead(&self, rng: &mut StdRng) -> Told {
        let node = self.leads(self.ground(rng).await?.source).await?;
        let taken = Held::at(self, "log.taken", &[node])?;
        taken.comes().await?;
        tokio::time::sleep(ARRIVES).await;
        let goes_on = async {
            drop(taken);
            Ok(())
        };
        self.ends_at(node, Place::LogWritten, goes_on).await?;
        let opens = self.opens_again(node).await?;
        Ok((!opens).then(|| format!("node {node} does not open the log that it has written itself")))
    }

    /// A leader votes for another one while its log has several batches to write, and ends when the vote is durable.
    pub(super) async fn voted_ahead(&self, rng: &mut StdRng) -> Told {
        let Ground { source: group, moves, .. } = self.ground(rng).await?;
        let node = self.leads_only(group).await?;
        let taken = Held::at(self, "log.taken", &[node])?;
        for _ in 0..BATCHES {
            told(self.client.put(moves.clone(), vec![b'v'; LARGE]).await)?;
        }
        let (had, term) = (self.figure(node, LAST, group).await?, self.figure(node, TERM, group).await?);
        // It is not answered while the vote is not written.
        let _ = tokio::time::timeout(GOES_ON, self.lead_anew(group, &[])).await;
        let goes_on = async {
            drop(taken);
            Ok(())
        };
        let figures = self.comes_back_behind(node, Place::LogVoted, goes_on).await?.figures;
        ensure!(figure(&figures, TERM, group)? > term, "it has ended at a vote in another group");
        let has = figure(&figures, LAST, group)?;
        Ok((has < had).then(|| format!("node {node} has voted in group {group} by {had} entries, and has {has}")))
    }

    /// A replica applies in one batch a fence, a put that it refuses, and the end of the fence. Then it is started again. It takes few
    /// writers, and a short `storage.flush_interval_ms`.
    pub(super) async fn replayed(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let (group, leader) = (ground.source, self.leads(ground.source).await?);
        self.lead(GroupId::DEFAULT, leader).await?;
        let node = self.cluster.replicas(group.0).into_iter().find(|node| *node != leader);
        let node = node.context("it has one replica")?;
        let cut = || self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[node], &self.cluster.nodes())));
        let (others, door) = (self.through(leader).await?, self.cluster.plain_client(leader, SOON * 2).await?);
        cut()?;
        let late = Held::at(self, "write.timestamped", &[leader])?;
        let fenced = Held::at(self, "job.cut_over.unsent", &[leader])?;
        let meets_fence = async {
            late.comes().await?;
            let id = others.begin_move(&ground.asked).await?;
            fenced.comes().await?;
            drop(late);
            anyhow::Ok(id)
        };
        let (put, id) = tokio::join!(door.put(ground.moves.clone(), "1"), meets_fence);
        let id = id?;
        told(others.client.change_job(id, JobAction::Abandon, ACTOR).await)?;
        drop(fenced);
        others.over(id, stop).await?;
        ensure!(put.is_err(), "the put has met no fence");
        let all = self.figure(leader, APPLIED, group).await?;
        self.cluster.net.change(|faults| faults.heal(OWNER))?;
        self.figure_reaches(node, APPLIED, group, all).await?;
        cut()?;
        tokio::time::sleep(FLUSHED).await;
        self.cluster.kill(node)?;
        self.cluster.net.change(|faults| faults.heal(OWNER))?;
        ensure!(self.opens_again(node).await?, "node {node} does not open what it stores");
        let compared = told(self.client.compare_digests(group).await)?;
        ensure!(compared.digests.iter().all(|digest| digest.error.is_empty()), "not all have answered: {compared:?}");
        Ok((!compared.equal).then(|| format!("node {node} holds something else of group {group} since it was started")))
    }

    /// Deletes a key of a range, and waits until nobody may read what it held.
    async fn bury(&self, ground: &Ground) -> Result<()> {
        told(self.client.put(ground.moves.clone(), "1").await)?;
        told(self.client.delete(ground.moves.clone()).await)?;
        tokio::time::sleep(EXPIRES).await;
        self.lead_anew(ground.source, &[]).await?;
        tokio::time::sleep(FLUSHED).await;
        Ok(())
    }

    /// Has all replicas of a node wait at a step of their duties, and those finish that are behind it.
    async fn all_wait_at(&self, point: &str, node: u64) -> Result<Held<'_>> {
        let held = Held::at(self, point, &[node])?;
        held.comes().await?;
        tokio::time::sleep(FLUSHED).await;
        Ok(held)
    }

    /// A safe point is applied and not flushed. It takes clients beside it that delete nothing.
    pub(super) async fn swept_unflushed(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let node = self.leads(ground.source).await?;
        let _unflushed = self.all_wait_at("store.flush", node).await?;
        let before = self.figure(node, SWEPT, ground.source).await?;
        self.bury(&ground).await?;
        let swept = self.figure(node, SWEPT, ground.source).await? - before;
        ensure!(!stop.is_cancelled(), "it may have flushed");
        Ok((swept > 0).then(|| format!("node {node} has removed {swept} versions by a safe point that it may forget")))
    }

    /// A safe point is flushed, and the pin of a move behind it is not. It takes the same clients.
    pub(super) async fn swept_pinned(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let node = self.leads(ground.source).await?;
        let unswept = self.all_wait_at("store.sweep", node).await?;
        self.bury(&ground).await?;
        let unflushed = self.all_wait_at("store.flush", node).await?;
        let pinned = Held::at(self, "job.carve.unsent", &drivers(&self.cluster))?;
        let id = self.begin_move(&ground.asked).await?;
        pinned.comes().await?;
        let leader = self.leads(ground.source).await?;
        let armed = self.figure(leader, APPLIED, ground.source).await?;
        self.figure_reaches(node, APPLIED, ground.source, armed).await?;
        let before = self.figure(node, SWEPT, ground.source).await?;
        drop(unswept);
        tokio::time::sleep(GOES_ON * 2).await;
        let swept = self.figure(node, SWEPT, ground.source).await? - before;
        ensure!(!stop.is_cancelled(), "the range may have been pinned no longer");
        drop((unflushed, pinned));
        self.over(id, stop).await?;
        Ok((swept > 0).then(|| format!("node {node} has removed {swept} versions of the range of job {id}")))
    }

    /// A replica that needs a snapshot finds another store in its place. It stops for that, so it is one of a cluster of its own, which
    /// keeps little of its log.
    pub(super) async fn swapped(&self, swapped: Swapped) -> Told {
        let there = self.of(Arc::new(self.cluster.beside("swapped").await?), 1).await?;
        let (cluster, group, node) = (&there.cluster, GroupId(2), 3);
        let (data, kept) = (cluster.data_dir(node), cluster.data_dir(node).with_extension("kept"));
        let write = async || {
            for n in 0..BATCHES {
                told(there.client.with_deadline(COMES).put(format!("{n}{}", BANDS[0]), "1").await)?;
            }
            tokio::time::sleep(FLUSHED).await;
            anyhow::Ok(())
        };
        write().await?;
        cluster.kill(node)?;
        copy(&folder(&data.join("groups").join(group.to_string()), "store")?, &kept)?;
        if swapped == Swapped::Older {
            cluster.start_node(node)?;
            cluster.wait_ready(COMES).await?;
            write().await?;
            cluster.kill(node)?;
        }
        write().await?;
        let (needs, until) = (there.figure(1, APPLIED, group).await?, Instant::now() + GIVEN_UP);
        while there.figure(1, PURGED, group).await?.min(there.figure(2, PURGED, group).await?) < needs {
            ensure!(Instant::now() < until, "the others keep their log");
            write().await?;
        }
        let (received, since) = (Held::at(&there, "snapshot.received", &[node])?, cluster.has_said(node));
        cluster.start_node(node)?;
        received.comes().await?;
        tokio::time::sleep(FLUSHED).await;
        copy(&kept, &folder(&data.join("snapshots").join(group.to_string()), "install")?)?;
        drop(received);
        let until = Instant::now() + COMES;
        while Instant::now() < until {
            if there.lines(node, since, INSTALLED).iter().any(|line| line["group"] == group.to_string()) {
                return Ok(Some(format!("node {node} has installed, as a snapshot of group {group}: {swapped:?}")));
            }
            let said = cluster.said_since(node, since);
            if REFUSED.iter().any(|words| said.contains(words)) {
                return Ok(None);
            }
            tokio::time::sleep(LOOK).await;
        }
        bail!("node {node} says nothing of the snapshot")
    }

    /// A node comes back with an empty disk where nobody looks for it, so it is the one who calls. Others refuse it loudly, so they are a
    /// cluster of their own.
    pub(super) async fn wiped(&self) -> Told {
        let there = self.of(Arc::new(self.cluster.beside("wiped").await?), 1).await?;
        let (cluster, node) = (&there.cluster, 3);
        cluster.kill(node)?;
        std::fs::remove_dir_all(cluster.data_dir(node))?;
        // It would not take an empty directory while it can hear that the cluster is there.
        cluster.net.change(|faults| faults.cut(OWNER, halves(&[node], &cluster.nodes())))?;
        let since = cluster.has_said(node);
        cluster.start_node_with(node, &["--found", "--node-grpc-listen", "127.0.0.1:0"])?;
        tokio::time::sleep(SOON).await;
        cluster.net.change(|faults| faults.heal(OWNER))?;
        let until = Instant::now() + COMES;
        while Instant::now() < until {
            let figures = cluster.metrics(node).await.unwrap_or_default();
            if figures.lines().any(|line| line.starts_with("drover_link_connected{") && line.ends_with(" 1")) {
                return Ok(Some(format!("node {node} has lost all that it stored, and is taken for who it was")));
            }
            if cluster.said_since(node, since).contains("was replaced") {
                return Ok(None);
            }
            tokio::time::sleep(LOOK).await;
        }
        bail!("nobody has answered node {node}: {}", cluster.last_words(node))
    }
}
