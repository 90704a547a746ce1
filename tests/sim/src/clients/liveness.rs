//! The clients of a liveness run: one sets up the fault, and the others sample the majority.

use anyhow::{Result, ensure};
use drover_client::{Client, GroupId, NodeId};

use super::{DEADLINE, Worker};
use crate::history::EventKind;
use crate::machine::now;
use crate::node::{DATA_GROUPS, LOG_QUEUE_BYTES, PORT, name};
use crate::scenario::{Episode, LivenessFault};

/// A key prefix in each data group. The default group owns no keys, but every write needs a timestamp from it.
pub(super) const PREFIXES: [(GroupId, &str); DATA_GROUPS as usize] = [(GroupId(2), "d-live"), (GroupId(3), "x-live")];

impl Worker {
    /// Makes one node lead every group before the fault starts. If its disk stalls, overfills its log queue: until
    /// then, the followers' disks commit its entries.
    pub(super) async fn set_up(&mut self, episode: &Episode) -> Result<()> {
        let leader = episode.nodes[0];
        for group in (1..=1 + DATA_GROUPS).map(GroupId) {
            while now() < episode.from && self.client.transfer_leader(group, leader).await.is_err() {
                self.pause(100).await;
            }
        }
        ensure!(now() < episode.from, "node {leader} did not come to lead every group before the fault");
        if episode.fault == LivenessFault::StalledDisk {
            tokio::time::sleep(episode.from - now()).await;
            let put = |n| self.client.put(format!("{}-fill-{n}", PREFIXES[0].1), vec![0; LOG_QUEUE_BYTES / 16]);
            // The writes that do not fit are expected to time out.
            futures::future::join_all((0..24).map(put)).await;
        }
        Ok(())
    }

    /// Writes and reads a key of `group` through `node` during the fault.
    pub(super) async fn sample(&mut self, episode: &Episode, node: NodeId, group: GroupId, prefix: &str) -> Result<()> {
        tokio::time::sleep(episode.idle().end.saturating_sub(now())).await;
        let builder = Client::builder().endpoints([format!("{}:{PORT}", name(node))]).only_these_endpoints();
        let client = builder.deadline(DEADLINE).connect().await?;
        let key = format!("{prefix}-{node}");
        while now() < episode.must_serve().end {
            let began = now();
            let served = async {
                client.put(key.clone(), "live").await?;
                client.get(key.clone()).await
            };
            let error = served.await.err().map(|error| error.to_string());
            self.record(began, EventKind::Sampled { node, group, error });
            self.pause(400).await;
        }
        Ok(())
    }
}
