//! Cuts power, either at a random time or as soon as a node's files or log show a chosen activity.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{Attempt, Fault, Nemesis, Undo};
use crate::analysis::{is_in_flight, never_interrupted};
use crate::cluster::{Cluster, State};
use crate::disk::Disks;
use crate::ownership::{Logs, key_text, parse};
use crate::workload::CHUNKS;

/// How long to wait for an activity.
const ACTIVITY_TIMEOUT: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Work whose durability takes more than one log entry, and which a power failure can therefore tear.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Activity {
    /// A move has given the node a table file.
    TableMove,
    /// The workload `large` has locked some of its keys.
    LargePrepare,
    /// The workload `large` has decided to commit, and has yet to resolve its locks.
    LargeCommit,
    /// The workload `overwrite` has stored a chunk of an S3 object.
    Upload,
}

impl Nemesis {
    pub(super) async fn power(&self, rng: &mut StdRng) -> Result<Attempt> {
        let Some(disks) = &self.cluster.disks else { return Ok(Attempt::skipped("nodes have no disk images")) };
        let Some((target, mut nodes)) = self.choose(rng).await else { return Ok(Attempt::skipped("no such node")) };
        let during = self.next_activity(rng);
        if let Some(activity) = during
            && !self.wait_for_activity(nodes[0], activity).await
        {
            return Ok(Attempt::skipped(&format!("{activity:?} did not happen")));
        }
        // A node that is down has already lost power or has nothing left to write.
        nodes.retain(|node| self.cluster.state(*node) != State::Down && self.cluster.reserve(*node));
        if nodes.is_empty() {
            return Ok(Attempt::skipped("no target node is running"));
        }
        nodes.iter().try_for_each(|node| self.mark_disk_fault(*node, Fault::Power, None))?;
        let what = json!({"target": target.name(), "nodes": nodes, "during": during, "at": self.recorder.now()});
        self.cut_power(disks, &nodes)?;
        Ok(Attempt::installed(what, Undo::Replug(nodes)))
    }

    /// Cuts power to reserved nodes: shuts down their disks, then kills them.
    pub(super) fn cut_power(&self, disks: &Disks, nodes: &[u64]) -> Result<()> {
        nodes.iter().try_for_each(|node| disks.cut_power(*node))?;
        nodes.iter().try_for_each(|node| self.cluster.kill(*node))?;
        self.excuse_exits(nodes);
        Ok(())
    }

    /// Prefers the activities that the run has yet to interrupt.
    fn next_activity(&self, rng: &mut StdRng) -> Option<Activity> {
        let any = self.power_during.choose(rng)?;
        let missing = never_interrupted(&self.power_during, &self.recorder.history());
        Some(*missing.choose(rng).unwrap_or(any))
    }

    /// Returns whether the activity began on the node in time.
    async fn wait_for_activity(&self, node: u64, activity: Activity) -> bool {
        let until = Instant::now() + ACTIVITY_TIMEOUT;
        let mut had = self.moved_tables(node);
        let mut since = self.cluster.log_len(node);
        while Instant::now() < until {
            tokio::time::sleep(POLL_INTERVAL).await;
            let logged = self.cluster.log_since(node, since);
            let mut logs = Logs::default();
            since += logged.len() as u64;
            parse(&logged, node, &mut logs);
            let wrote =
                |step: &str| logs.writes.iter().any(|write| write.step == step && write.key.contains("/large/"));
            let has_begun = match activity {
                Activity::TableMove => {
                    let before = std::mem::replace(&mut had, self.moved_tables(node));
                    !had.is_subset(&before)
                }
                Activity::LargePrepare => wrote("prepare"),
                Activity::LargeCommit => wrote("decide"),
                Activity::Upload => logs.writes.iter().any(|write| write.key.contains(&key_text(CHUNKS))),
            };
            // A follower may lag, and the sweeper writes the keys of chunks too.
            if has_begun && is_in_flight(activity, &self.recorder.history(), self.recorder.now()) {
                return true;
            }
        }
        false
    }

    /// Lists the complete table files that moves have sent to a node.
    fn moved_tables(&self, node: u64) -> BTreeSet<PathBuf> {
        let data = self.cluster.data_dir(node);
        let dirs =
            Cluster::groups().into_iter().flat_map(|id| std::fs::read_dir(data.join(format!("groups/{id}/tables"))));
        let paths = dirs.flatten().flatten().map(|entry| entry.path());
        paths.filter(|path| path.extension().is_some_and(|extension| extension == "sst")).collect()
    }
}
