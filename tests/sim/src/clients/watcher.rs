//! A watch over many separate parts of each group, which must advance although the index holds almost nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use drover_client::{Interval, WatchQuery};
use tokio::time::{sleep, timeout};

use super::Worker;
use crate::node::WATCHED_PARTS;

/// More than a read walks by itself.
const KEYS_PER_PART: usize = 300;
const HOLD: &str = "watcher";
/// How long a watch may deliver nothing once the faults have ended.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);

impl Worker {
    /// Fills the parts, and replays them after the faults. By then most leaders have restarted or taken over a range,
    /// and must walk their parts to find the changes.
    pub(super) async fn watch_parts(&mut self) -> Result<()> {
        let start = loop {
            match self.client.set_hold(HOLD, None, Duration::from_secs(3_600), "sim").await {
                Ok(hold) => break hold.at,
                Err(_) => self.pause(200).await,
            }
        };
        let mut end = start;
        for part in 0..WATCHED_PARTS {
            end = loop {
                let txn = self.client.begin();
                (0..KEYS_PER_PART).for_each(|key| txn.put(format!("~{part}/{key}"), "v"));
                match txn.commit().await {
                    Ok(at) => break at,
                    Err(_) => self.pause(200).await,
                }
            };
        }
        while self.should_continue() {
            sleep(Duration::from_millis(100)).await;
        }
        let client = self.client.with_deadline(STALL_TIMEOUT);
        let mut watch = client.watch(WatchQuery::new(Interval::prefix("~")).after(start)).await?;
        let mut keys = BTreeSet::new();
        loop {
            let Ok(batch) = timeout(STALL_TIMEOUT, watch.next()).await else {
                bail!("a watch has stalled after {} keys", keys.len());
            };
            let batch = batch?;
            keys.extend(batch.events.into_iter().map(|event| event.key));
            if batch.resolved_ts >= end {
                break;
            }
        }
        ensure!(keys.len() == WATCHED_PARTS * KEYS_PER_PART, "a watch has delivered only {} keys", keys.len());
        client.release_hold(HOLD, "sim").await?;
        Ok(())
    }
}
