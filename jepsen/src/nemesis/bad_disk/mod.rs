//! Harms the files of one node at a time, and waits for the cluster to heal without an operator.
//!
//! The node must log its finding, and rewrite its Raft log or get replicas with new numbers. Every group must then
//! have three sound voters again. Only then is the next node harmed. After a failure to heal, none is.

mod harm;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use drover_client::{GroupId, NodeId, ReplicaState};
use drover_wire::proto::v1::IdentifyRequest;
use drover_wire::proto::v1::internal_client::InternalClient;
pub use harm::Harm;
use harm::{Change, FileKind};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use serde_json::json;

use super::act::other_voters;
use super::{Attempt, Fault, HealMarker, Nemesis, Outcome, Undo};
use crate::analysis::never_harmed;
use crate::cluster::READY_TIMEOUT;
use crate::net::sh;
use crate::run::check_sound;

/// History field for the reason that the cluster did not heal.
pub const NOT_HEALED: &str = "not_healed";
const REWROTE: &str = "rewrote the Raft log";
/// The log messages with which a node reports damage.
const FINDINGS: [&str; 6] = [
    REWROTE,
    "the replica is damaged",
    "the replica has stopped",
    "the replica cannot be opened",
    "cannot trust its Raft log",
    "gave up its replicas",
];
/// How long a node may take to find damage. It covers many passes of verification.
const DETECT_TIMEOUT: Duration = Duration::from_secs(30);
const HEAL_TIMEOUT: Duration = Duration::from_secs(180);
const MOVE_TIMEOUT: Duration = Duration::from_secs(20);

/// A replica in the catalog. No node is replaced in these runs, so node ids equal node numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Replica {
    node: u64,
    group: u64,
    number: u64,
}

impl Nemesis {
    pub(super) async fn bad_disk(&self, rng: &mut StdRng) -> Result<Attempt> {
        let history = self.recorder.history();
        if history.iter().any(|event| event.value["what"][NOT_HEALED].is_string()) {
            return Ok(Attempt::skipped("the cluster has not healed"));
        }
        let harm = match never_harmed(&self.faults, &history).choose(rng) {
            Some(harm) => *harm,
            None => *Harm::all().choose(rng).expect("there are cases"),
        };
        let mut affected = self.sound_replicas().await?;
        let target = *affected.iter().choose(rng).context("there are no replicas")?;
        let Replica { node, group, .. } = target;
        affected.retain(|replica| replica.node == node && (harm.loses_log() || replica.group == group));
        if harm == Harm::OldImage {
            self.take_image(node).await?;
        }
        if self.faults.contains(&Fault::Move) {
            self.until(MOVE_TIMEOUT, "no move began", async || self.move_leaders().await.context("none runs")).await?;
        }
        // A fault marker also excuses the lines before it, back to the last heal marker.
        let healed = HealMarker { fault: Some(Fault::BadDisk) }.line();
        self.cluster.note(node, &healed)?;
        self.mark_disk_fault(node, Fault::BadDisk, None)?;
        let attempt = self.harm_and_wait(harm, target, &affected, rng).await;
        self.cluster.note(node, &healed)?;
        attempt
    }

    async fn harm_and_wait(
        &self,
        harm: Harm,
        target: Replica,
        affected: &BTreeSet<Replica>,
        rng: &mut StdRng,
    ) -> Result<Attempt> {
        let Replica { node, group, .. } = target;
        let data = self.cluster.data_dir(node);
        let since = self.cluster.log_len(node);
        let mut change_file = |change: Change, kind: FileKind| {
            let (path, written) = kind.choose(&data, group, rng).context("the node has no such file yet")?;
            let offset = change.apply(&path, written, rng)?;
            anyhow::Ok((path, offset))
        };
        let (path, offset) = match harm {
            Harm::Running(change, kind) => change_file(change, kind)?,
            Harm::Stopped(change, kind) => self.while_down(node, async { change_file(change, kind) }).await?,
            Harm::OldImage => (self.while_down(node, self.restore_image(node)).await?, 0),
        };
        let finding = || {
            let logged = self.cluster.log_since(node, since);
            logged.lines().find(|line| FINDINGS.iter().any(|words| line.contains(words))).map(str::to_owned)
        };
        let noticed = self.until(DETECT_TIMEOUT, "no finding", async || finding().context("in the log")).await.ok();
        // A compaction can make a store's file obsolete before it is verified. If the node still starts, that happened.
        let mut is_needed = noticed.is_some() || harm.loses_log() || path.exists();
        if !is_needed {
            self.while_down(node, async { anyhow::Ok(()) }).await?;
            is_needed = self.cluster.wait_ready(READY_TIMEOUT).await.is_err() || finding().is_some();
        }
        // Only a start shows that the new log is whole.
        let has_rewritten = noticed.as_ref().is_some_and(|line| line.contains(REWROTE));
        if has_rewritten {
            self.while_down(node, async { anyhow::Ok(()) }).await?;
        }
        let mut what = json!({
            "harm": harm.name(), "node": node, "file": path, "offset": offset, "noticed": noticed, "needed": is_needed,
        });
        let replaced = async || {
            let replicas = self.sound_replicas().await?;
            match has_rewritten {
                true => ensure!(replicas.is_superset(affected), "these were lost: {:?}", affected - &replicas),
                false => {
                    ensure!(!is_needed || replicas.is_disjoint(affected), "these remain: {:?}", &replicas & affected)
                }
            }
            anyhow::Ok(())
        };
        let outcome = match self.until(HEAL_TIMEOUT, "full replication did not return", replaced).await {
            Ok(()) if noticed.is_some() => Outcome::Installed,
            Ok(()) => Outcome::Skipped,
            Err(why) => {
                what[NOT_HEALED] = format!("{why:#}").into();
                Outcome::Unclear
            }
        };
        Ok(Attempt { outcome, what, undo: Undo::Nothing })
    }

    /// Returns all replicas, if every group has three voters and nothing is wrong with any.
    async fn sound_replicas(&self) -> Result<BTreeSet<Replica>> {
        let mut all = BTreeSet::new();
        for group in self.client.groups().await? {
            let states = group.replicas.iter().map(|replica| (replica.state(), replica.votes));
            ensure!(states.eq([(ReplicaState::Active, true); 3]), "{group:?}");
            for one in &group.replicas {
                all.insert(Replica { node: one.node_id, group: group.group_id, number: one.replica_id });
            }
        }
        self.cluster.wait_ready(Duration::ZERO).await?;
        check_sound(&self.client, false).await?;
        Ok(all)
    }

    /// Kills a node, runs `work`, and starts the node again.
    async fn while_down<T>(&self, node: u64, work: impl Future<Output = Result<T>>) -> Result<T> {
        ensure!(self.cluster.hold(node)?, "another fault has reserved node {node}");
        let done = work.await;
        self.cluster.release(node);
        self.cluster.start_node(node).and(done)
    }

    fn image(&self, node: u64) -> PathBuf {
        self.cluster.data_dir(node).with_extension("image")
    }

    /// Copies a node's directory, and waits out the window in which a peer would not recognize that copy as old.
    async fn take_image(&self, node: u64) -> Result<()> {
        let data = self.cluster.data_dir(node);
        let image = self.image(node);
        if image.exists() {
            std::fs::remove_dir_all(&image)?;
        }
        self.while_down(node, async { sh("cp", &["-aT", &data.to_string_lossy(), &image.to_string_lossy()]) }).await?;
        self.cluster.wait_ready(READY_TIMEOUT).await?;
        for peer in self.cluster.nodes().into_iter().filter(|peer| *peer != node) {
            let first = self.stamp(peer, node).await?;
            // One stamp may have been in flight.
            let newer = async || (self.stamp(peer, node).await? > first + 1).then_some(()).context("it has an old one");
            self.until(DETECT_TIMEOUT, "a peer received no stamp", newer).await?;
        }
        Ok(())
    }

    /// Returns the highest stamp that `peer` has received from `node`.
    async fn stamp(&self, peer: u64, node: u64) -> Result<u64> {
        let mut client = InternalClient::connect(format!("http://{}", self.cluster.endpoint(peer))).await?;
        Ok(client.identify(IdentifyRequest { node_id: node, ..IdentifyRequest::default() }).await?.into_inner().heard)
    }

    /// Puts the image back, and returns the data directory. The leaders change, because one that remembers the node's
    /// acknowledgements would expose it without any stamp. A transfer that fails only makes the case easier.
    async fn restore_image(&self, node: u64) -> Result<PathBuf> {
        for group in self.client.groups().await.unwrap_or_default() {
            if let Some(to) = other_voters(&group).into_iter().find(|other| *other != node) {
                let _ = self.client.transfer_leader(GroupId(group.group_id), NodeId(to)).await;
            }
        }
        let data = self.cluster.data_dir(node);
        self.cluster.wipe(node)?;
        std::fs::rename(self.image(node), &data)?;
        Ok(data)
    }
}
