//! The second part of the demo: half of a group's records move to another group while clients read and write the range,
//! and the node that drives the move is killed. Filler rows ("pages") make this range the largest part of the data.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use bytes::Bytes;
use drover_bench::{
    Anomalies, ClientStats, Clients, MoveOptions, Moved, Rows, Stage, Traffic, load, move_range, verify,
};
use drover_client::Client;
use drover_testkit::Cluster;
use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::wait_until;
use drover_types::{GroupId, Interval, NodeId};
use indicatif::ProgressBar;

use crate::scenario::{Records, spinner};

/// Size of a page.
const PAGE_BYTES: usize = 4_096;
/// Four writers and four readers.
const CLIENTS: Clients = Clients { writers: 4, readers: 4, keys: 1 };
const WARM_UP: Duration = Duration::from_secs(1);
const BASELINE: Duration = Duration::from_secs(3);

/// The range to move.
#[derive(Debug)]
pub struct Half {
    /// The upper half of the records of a route.
    pub interval: Interval,
    /// Key prefix of the pages. They sort between the first and the second record of the range.
    pub pages: Bytes,
    /// The group that owns the range.
    pub source: GroupId,
    /// The group that receives the range.
    pub target: GroupId,
}

impl Half {
    /// Selects the upper half of a route, by record count.
    pub fn of(route: &Interval, source: GroupId, target: GroupId, records: &Records) -> Result<Half> {
        let mut keys: Vec<&Bytes> = records.iter().map(|(key, _)| key).filter(|key| route.contains(key)).collect();
        keys.sort_unstable();
        let first = *keys.get(keys.len() / 2).context("the route holds no records")?;
        let pages = [&first[..], b"/page/"].concat().into();
        Ok(Half { interval: Interval::new(first.clone(), route.end().clone())?, pages, source, target })
    }
}

/// The results of the move.
#[derive(Debug)]
pub struct MoveOutcome {
    /// The groups, size and duration of the move.
    pub moved: Moved,
    /// Total size of the pages.
    pub page_bytes: u64,
    /// The node that led the default group, and so drove the move.
    pub killed: NodeId,
    /// Bytes copied before the kill.
    pub killed_after_bytes: u64,
    /// Latencies and errors that the clients observed.
    pub seen: ClientStats,
    /// Missing or wrong pages found by the final read.
    pub flaws: Anomalies,
}

/// Moves the range under traffic, and kills the default group's leader once a quarter is copied.
pub async fn move_half(cluster: &Cluster, client: &Client, half: &Half, megabytes: u64) -> Result<MoveOutcome> {
    let prefix = half.pages.clone();
    let rows = Rows::new(megabytes * 1_000_000 / PAGE_BYTES as u64, PAGE_BYTES, move |n| {
        [&prefix[..], format!("{n:08}").as_bytes()].concat().into()
    });
    let bar = ProgressBar::new(rows.bytes()).with_message("loading filler data");
    let shown = bar.clone();
    load(client, &rows, move |bytes| shown.inc(bytes))
        .await
        .map_err(|error| anyhow!("loading filler data: {error}"))?;
    bar.finish_and_clear();

    let killed = separate_default_leader(cluster, half).await?;
    let stage = Stage::default();
    let traffic = Traffic::start(client, &rows, CLIENTS, &stage);
    let bar = spinner("running 8 clients on the range");
    tokio::time::sleep(WARM_UP).await;
    stage.advance();
    tokio::time::sleep(BASELINE).await;
    stage.advance();
    bar.set_message("moving the range");
    let copied = Arc::new(AtomicU64::new(0));
    let moving = async {
        stage.advance();
        let moved = move_range(client, &half.interval, half.target, MoveOptions::default(), "demo", |status| {
            let bytes = status.progress.as_ref().map_or(0, |progress| progress.bytes_copied);
            copied.fetch_max(bytes, Ordering::SeqCst);
        });
        let moved = moved.await;
        stage.advance();
        anyhow::Ok(moved?)
    };
    let killing = kill_and_restart(cluster, killed, &copied, rows.bytes() / 4);
    let (moved, killed_after_bytes) = tokio::try_join!(moving, killing)?;
    ensure!(killed_after_bytes < rows.bytes(), "the copy finished before node {killed} was killed");
    let seen = traffic.end().await?;
    bar.finish_with_message("range moved");
    cluster.wait_ready(TIMEOUT).await?;
    let flaws = verify(client, &rows, || {}).await.map_err(|error| anyhow!("verifying filler data: {error}"))?;
    Ok(MoveOutcome { moved, page_bytes: rows.bytes(), killed, killed_after_bytes, seen, flaws })
}

/// Transfers the default group's leadership to a node that leads neither source nor target. Clients then see the cost
/// of the move without a data group election, which the first part of the demo already shows.
async fn separate_default_leader(cluster: &Cluster, half: &Half) -> Result<NodeId> {
    let busy = [cluster.leader(half.source, TIMEOUT).await?, cluster.leader(half.target, TIMEOUT).await?];
    let idle = cluster.node_ids().into_iter().find(|node| !busy.contains(node)).context("every node leads")?;
    cluster.lead(GroupId::DEFAULT, idle, TIMEOUT).await?;
    Ok(idle)
}

/// Kills the node once `bytes` are copied, and restarts it after a new leader is elected. Returns the bytes copied
/// before the kill.
async fn kill_and_restart(cluster: &Cluster, node: NodeId, copied: &AtomicU64, bytes: u64) -> Result<u64> {
    wait_until("a quarter to be copied", TIMEOUT, async || match copied.load(Ordering::SeqCst) {
        now if now >= bytes => Ok(()),
        now => Err(format!("{now} bytes")),
    })
    .await?;
    cluster.node(node).kill()?;
    let killed_after = copied.load(Ordering::SeqCst);
    cluster.leader(GroupId::DEFAULT, TIMEOUT).await?;
    cluster.node(node).start()?;
    Ok(killed_after)
}

#[cfg(test)]
mod tests {
    use drover_types::End;

    use super::*;

    #[test]
    fn the_moved_range_is_the_upper_half_and_contains_the_pages() {
        let records: Records = ["0041", "0042", "0043", "0044", "0045"].map(|key| (key.into(), Bytes::new())).into();
        let route = Interval::new("0042", End::Unbounded).unwrap();
        let half = Half::of(&route, GroupId(2), GroupId(3), &records).unwrap();
        assert_eq!((half.interval.start(), half.interval.end()), (&Bytes::from("0044"), &End::Unbounded));
        assert!(half.interval.contains(&half.pages) && half.pages < "0045");
        assert!(Half::of(&Interval::new("1", End::Unbounded).unwrap(), GroupId(2), GroupId(3), &records).is_err());
    }
}
