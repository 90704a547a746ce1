//! Probes of replicas with lost state and of deposed leaders.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use drover_client::{Client, CompatAction, GroupId};
use drover_testkit::preload::{Clock, NORMAL_RATE};
use rand::RngExt;
use rand::rngs::StdRng;

use super::{Held, POLL_INTERVAL, PREFIXES, ProbeResult, REQUEST_TIMEOUT, WAIT_TIMEOUT, drivers, required};
use crate::cluster::State;
use crate::nemesis::Nemesis;
use crate::nemesis::act::ACTOR;
use crate::nemesis::damage::files;
use crate::net::halves;

/// The owner of the network faults that probes inject.
pub(super) const OWNER: &str = "probe";
/// The shortest time for which to compare an old leader's timestamps with its successor's.
const COMPARE_TIME: Duration = Duration::from_secs(6);
/// Timeout for a timestamp request to a node that can serve it.
const SHORT_TIMEOUT: Duration = Duration::from_millis(100);
/// The offset by which probes shift wall clocks.
const TIME_AHEAD_MS: i64 = 30_000;
/// How long to request timestamps from a leader whose ceiling is uncommitted.
const UNCOVERED: Duration = Duration::from_millis(400);

/// Time for a message to travel between nodes.
const DELIVERY_TIME: Duration = Duration::from_millis(80);
/// Response delay. It ends just before followers campaign, given a `raft.election_max_ms` of 1,200.
const RESPONSE_DELAY: Duration = Duration::from_millis(1_000);
/// The clock rates of the leader and its voters, in millionths.
const SLOW_AND_FAST: [u64; 2] = [500_000, 1_500_000];

/// Time for a node to detect lost state or start without it.
const DETECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The metric that shows a running replica.
const RUNS: &str = "drover_replica_applied_index{";
/// Log fragments for rejecting an incomplete log, or a replica without its log.
const NO_LOG: [&str; 4] =
    ["the Raft log cannot be opened", "waiting to rejoin", "gave up its replicas", "the replica cannot be opened"];
/// Log fragment of a node that learns from a leader that it has lost entries.
const REVERTED: &str = "but no longer has it";
/// Log fragments for a lost voter and for a newly assigned replica.
pub(super) const GONE: &str = "its data is gone";
pub(super) const ADDING_REPLICA: &str = "adding a local replica";
/// Header and record sizes of the `replicas` file (crates/node/datadir/src/replicas.rs).
const HEAD: usize = 9;
const RECORD: usize = 17;

/// Time for writes to be flushed, given a short `storage.flush_interval_ms`.
pub(super) const FLUSH_TIME: Duration = Duration::from_secs(1);

/// Returns a fresh timestamp if the node provides one promptly.
pub(super) async fn stamp(gateway: &Client) -> Option<u64> {
    gateway.with_deadline(SHORT_TIMEOUT).batch_get(Vec::new(), None).await.ok().map(|got| got.read_ts.raw())
}

/// A leader of the default group that is about to be deposed, and its peers.
pub(super) struct Leadership {
    /// The current leader.
    pub leader: u64,
    /// All other nodes.
    pub others: Vec<u64>,
    old: Client,
    new: Vec<Client>,
}

impl Leadership {
    /// Alternates between the peers and the old leader, which must issue higher timestamps or none.
    ///
    /// The comparison goes on until there is a successor. Restarted voters first wait out the lease that they may have
    /// granted, so their election can take longer than [`COMPARE_TIME`].
    pub async fn check_deposed(&self) -> ProbeResult {
        let since = Instant::now();
        let mut issued = 0;
        for gateway in self.new.iter().cycle() {
            let limit = if issued > 0 { COMPARE_TIME } else { WAIT_TIMEOUT };
            if since.elapsed() >= limit {
                break;
            }
            issued = issued.max(stamp(gateway).await.unwrap_or(0));
            if let Some(late) = stamp(&self.old).await.filter(|late| *late <= issued) {
                let node = self.leader;
                return Ok(Some(format!("deposed node {node} issued {late} after its successor issued {issued}")));
            }
        }
        ensure!(issued > 0, "no leader replaced node {}", self.leader);
        Ok(None)
    }
}

/// Truncates the durable tail of the Raft log.
fn cut_log(data: &Path) -> Result<()> {
    let (newest, written) = files(data, ".raftlog").pop().context("no log file")?;
    File::options().write(true).open(&newest)?.set_len(written - written / 8).context("truncating the log")
}

/// Deletes the Raft log files but keeps the marker that shows a log existed.
fn remove_log(data: &Path) -> Result<()> {
    let mut all = [".raftlog", ".rewrite"].into_iter().flat_map(|suffix| files(data, suffix));
    all.try_for_each(|(path, _)| std::fs::remove_file(path)).context("removing the log")
}

/// Re-encodes a `replicas` file without the record of `group`.
fn without(group: GroupId, bytes: &[u8]) -> Result<Vec<u8>> {
    let body = bytes.split_last_chunk::<4>().and_then(|(body, _)| body.split_at_checked(HEAD + 4));
    let (head, records) = body.context("there are no records")?;
    let (records, _) = records.as_chunks::<RECORD>();
    let others: Vec<_> = records.iter().filter(|record| !record.starts_with(&group.0.to_be_bytes())).collect();
    ensure!(others.len() < records.len(), "there is no record of group {group}");
    let mut next = head[..HEAD].to_vec();
    next.extend_from_slice(&u32::try_from(others.len())?.to_be_bytes());
    others.into_iter().for_each(|record| next.extend_from_slice(record));
    next.extend_from_slice(&crc_fast::crc32_iscsi(&next).to_be_bytes());
    Ok(next)
}

impl Nemesis {
    /// Finds the default group's leader and connects a client to each node.
    pub(super) async fn leadership(&self) -> Result<Leadership> {
        let leader = self.leader_of(GroupId::DEFAULT).await?;
        let others: Vec<u64> = self.cluster.nodes().into_iter().filter(|node| *node != leader).collect();
        let old = self.cluster.client(Some(leader), SHORT_TIMEOUT).await?;
        let mut new = Vec::new();
        for node in &others {
            new.push(self.cluster.client(Some(*node), SHORT_TIMEOUT).await?);
        }
        Ok(Leadership { leader, others, old, new })
    }

    /// Returns the default group's two other voters.
    pub(super) fn successors(&self, leader: u64) -> Result<[u64; 2]> {
        let voters: Vec<u64> = drivers(&self.cluster).into_iter().filter(|node| *node != leader).collect();
        voters.try_into().ok().context("the default group's leader is not an initial voter")
    }

    /// Isolates the default group's leader until another node issues timestamps, and returns that node. Unlike a
    /// transfer, this leaves the old oracle's state alone.
    pub(super) async fn fail_over(&self, leader: u64) -> Result<u64> {
        let others: Vec<u64> = self.cluster.nodes().into_iter().filter(|node| *node != leader).collect();
        let survivor = self.through(self.successors(leader)?[0]).await?;
        self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[leader], &others)))?;
        let since = Instant::now();
        while stamp(&survivor.client).await.is_none() {
            ensure!(since.elapsed() < WAIT_TIMEOUT, "no leader replaced node {leader}");
        }
        self.cluster.net.change(|faults| faults.heal(OWNER))?;
        survivor.leader_of(GroupId::DEFAULT).await
    }

    /// Puts cluster time ahead of the clocks, so that only the ceiling keeps the timestamps of two leaders in order.
    pub(super) async fn put_time_ahead(&self) -> Result<()> {
        let nodes = self.cluster.nodes();
        nodes.iter().try_for_each(|node| self.cluster.control(*node)?.set_day(TIME_AHEAD_MS, NORMAL_RATE))?;
        tokio::time::sleep(DELIVERY_TIME).await;
        let issued = required(self.client.batch_get(Vec::new(), None).await);
        self.reset_clocks(Clock::Day, &nodes)?;
        // Wait for the leader's next poll of the clocks.
        tokio::time::sleep(Duration::from_secs(1)).await;
        issued.map(drop)
    }

    pub(super) async fn ceiling(&self) -> ProbeResult {
        self.put_time_ahead().await?;
        let other = self.leader_of(GroupId::DEFAULT).await?;
        let leader = self.fail_over(other).await?;
        let one = self.successors(leader)?.into_iter().find(|node| *node != other).context("needs three voters")?;
        let first = self.cluster.client(Some(one), REQUEST_TIMEOUT).await?;
        let second = self.cluster.client(Some(other), REQUEST_TIMEOUT).await?;
        let uncovered = Held::at(self, "oracle.ceiling", &[one])?;
        self.lead(GroupId::DEFAULT, one).await?;
        uncovered.reached().await?;
        let until = Instant::now() + UNCOVERED;
        let mut issued = 0;
        while Instant::now() < until {
            issued = issued.max(stamp(&first).await.unwrap_or(0));
        }
        self.fail_over(one).await?;
        drop(uncovered);
        let next = required(second.batch_get(Vec::new(), None).await)?.read_ts.raw();
        Ok((next <= issued).then(|| format!("node {other} has issued {next} after node {one} had issued {issued}")))
    }

    /// Both followers have the last entry, but their responses are delayed until the leader is isolated. The first
    /// response commits the entry. The leader then notifies the other follower with a request that ends at the same
    /// index as that follower's delayed response.
    pub(super) async fn late_answers(&self) -> ProbeResult {
        let leadership = self.leadership().await?;
        let followers = self.successors(leadership.leader)?;
        let cut = |pairs| self.cluster.net.change(|faults| faults.cut(OWNER, pairs));
        let all = halves(&[leadership.leader], &leadership.others);
        cut(all.iter().filter(|(_, to)| *to == leadership.leader).copied().collect())?;
        let gateway = leadership.old.with_deadline(REQUEST_TIMEOUT);
        // This request appends a log entry. Its response does not matter.
        let task = tokio::spawn(async move { gateway.compat(CompatAction::Show, ACTOR).await.is_ok() });
        tokio::time::sleep(DELIVERY_TIME).await;
        cut(all.clone())?;
        tokio::time::sleep(RESPONSE_DELAY).await;
        let mut open = all.clone();
        for follower in followers {
            open.remove(&(follower, leadership.leader));
            cut(open.clone())?;
            tokio::time::sleep(DELIVERY_TIME).await;
        }
        cut(all)?;
        let result = leadership.check_deposed().await;
        task.abort();
        result
    }

    pub(super) async fn drifting_clocks(&self) -> ProbeResult {
        let leadership = self.leadership().await?;
        let [slow, fast] = SLOW_AND_FAST;
        for node in self.cluster.nodes() {
            let rate = if node == leadership.leader { slow } else { fast };
            self.cluster.control(node)?.run_clock(rate, Duration::ZERO)?;
        }
        // Wait for a lease renewal under the new rates.
        tokio::time::sleep(SHORT_TIMEOUT * 5).await;
        self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[leadership.leader], &leadership.others)))?;
        let result = leadership.check_deposed().await;
        self.reset_clocks(Clock::Monotonic, &self.cluster.nodes())?;
        result
    }

    pub(super) async fn suspended(&self) -> ProbeResult {
        let leadership = self.leadership().await?;
        let control = self.cluster.control(leadership.leader)?;
        ensure!(self.cluster.pause(leadership.leader)?, "node {} is not running", leadership.leader);
        let replaced = async {
            // Wait for all threads to stop, so that none sees the clock go backwards.
            tokio::time::sleep(DELIVERY_TIME).await;
            let since = Instant::now();
            self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[leadership.leader], &leadership.others)))?;
            let gateway = leadership.new.first().context("there is no other node")?;
            while stamp(gateway).await.is_none() {
                ensure!(since.elapsed() < WAIT_TIMEOUT, "no leader replaced node {}", leadership.leader);
            }
            // A wall clock that jumps ahead would make the oracle wait, which hides a missed suspend.
            control.set_day(-TIME_AHEAD_MS, NORMAL_RATE)?;
            tokio::time::sleep(DELIVERY_TIME).await;
            control.suspended(since.elapsed())
        };
        let replaced = replaced.await;
        self.cluster.resume(leadership.leader)?;
        replaced?;
        let result = leadership.check_deposed().await;
        self.reset_clocks(Clock::Day, &[leadership.leader])?;
        result
    }

    /// Restarts a node after applying `change` to its data. Returns true if `accepted` appears in its log or metrics, and
    /// false if it logs one of `refused`. The node loses replicas for good, so this uses a scratch cluster.
    async fn starts_with_change(
        &self,
        change: impl FnOnce(&Path) -> Result<()>,
        refused: &[&str],
        accepted: &str,
    ) -> Result<bool> {
        let there = self.of(Arc::new(self.cluster.beside("changed").await?), 1).await?;
        let node = 3;
        for prefix in PREFIXES.repeat(20) {
            required(there.client.with_deadline(WAIT_TIMEOUT).put(prefix, "1").await)?;
        }
        tokio::time::sleep(FLUSH_TIME).await;
        there.cluster.kill(node)?;
        change(&there.cluster.data_dir(node))?;
        there.start_and_watch(node, refused, accepted).await
    }

    async fn start_and_watch(&self, node: u64, refused: &[&str], accepted: &str) -> Result<bool> {
        let since = self.cluster.log_len(node);
        let until = Instant::now() + DETECT_TIMEOUT;
        self.cluster.start_node(node)?;
        while Instant::now() < until {
            let has_ended = self.cluster.state(node) == State::Down;
            let metrics = self.cluster.metrics(node).await.unwrap_or_default();
            let logged = self.cluster.log_since(node, since);
            // The node passed its startup checks, and stopped only once it had joined its groups.
            if logged.contains(REVERTED) {
                return Ok(true);
            }
            if refused.iter().any(|words| logged.contains(words)) {
                return Ok(false);
            }
            ensure!(!has_ended, "node {node} exited for another reason");
            if logged.contains(accepted) || metrics.contains(accepted) {
                return Ok(true);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        bail!("node {node} logged nothing about its lost state")
    }

    pub(super) async fn cut_log(&self) -> ProbeResult {
        let started = self.starts_with_change(cut_log, &NO_LOG, RUNS).await?;
        Ok(started.then(|| "a node runs without the durable tail of its log".to_owned()))
    }

    pub(super) async fn lost_log(&self) -> ProbeResult {
        let started = self.starts_with_change(remove_log, &NO_LOG, RUNS).await?;
        Ok(started.then(|| "a node runs without its log and votes".to_owned()))
    }

    pub(super) async fn lost_replica(&self) -> ProbeResult {
        let group = GroupId(GroupId::DEFAULT.0 + 1);
        let forget = |data: &Path| {
            let path = data.join("replicas");
            std::fs::write(&path, without(group, &std::fs::read(&path)?)?).context("writing the replicas file")
        };
        let started = self.starts_with_change(forget, &[GONE], ADDING_REPLICA).await?;
        Ok(started.then(|| format!("a node opened an empty replica of group {group}, where it was a voter")))
    }

    /// Starts a node and returns whether it opens its data. A failure is inconclusive if other faults are active.
    pub(super) async fn reopens(&self, node: u64) -> Result<bool> {
        let since = self.cluster.log_len(node);
        self.cluster.start_node(node)?;
        let ready = self.cluster.wait_ready(DETECT_TIMEOUT).await;
        let logged = self.cluster.log_since(node, since);
        if self.is_alone() && NO_LOG.iter().any(|words| logged.contains(words)) {
            return Ok(false);
        }
        ready.map(|()| true)
    }

    /// One-byte keys resemble the store's metadata keys, and nine-byte keys exceed one encoding group.
    pub(super) async fn odd_keys(&self, rng: &mut StdRng) -> ProbeResult {
        let bytes = (u8::MIN..=u8::MAX).filter(|byte| !byte.is_ascii_graphic());
        let keys: Vec<Bytes> = bytes.flat_map(|byte| [vec![byte].into(), vec![byte; 9].into()]).collect();
        let value = Bytes::from(rng.random::<u64>().to_string());
        let txn = self.client.begin();
        keys.iter().for_each(|key| txn.put(key.clone(), value.clone()));
        required(txn.commit().await)?;
        tokio::time::sleep(FLUSH_TIME).await;
        let (node, _) = self.two_nodes(rng)?;
        self.cluster.kill(node)?;
        if !self.reopens(node).await? {
            return Ok(Some(format!("node {node} cannot open its data after binary keys were written")));
        }
        let found = required(self.client.batch_get(keys.clone(), None).await)?.versions;
        let mut wrong = keys.iter().zip(found).filter(|(_, found)| found.as_ref().is_none_or(|is| is.value != value));
        Ok(wrong.next().map(|(key, found)| format!("{key:?} was put, but holds {found:?}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removing_a_record_keeps_the_others() {
        let record = |group: u64| [&group.to_be_bytes()[..], &[0, 0, 0, 0, 0, 0, 0, group as u8, 1]].concat();
        let file = |groups: &[u64]| {
            let count = u32::try_from(groups.len()).unwrap().to_be_bytes();
            let records: Vec<u8> = groups.iter().flat_map(|group| record(*group)).collect();
            let body = [&b"DROVERRP\x01"[..], &count, &records].concat();
            [&body[..], &crc_fast::crc32_iscsi(&body).to_be_bytes()].concat()
        };
        assert_eq!(without(GroupId(2), &file(&[1, 2, 4])).unwrap(), file(&[1, 4]));
        assert!(without(GroupId(3), &file(&[1, 2, 4])).is_err() && without(GroupId(3), b"short").is_err());
    }

    #[test]
    fn a_log_can_be_truncated_or_removed() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["1.raftlog", "2.raftlog", "1.rewrite", "DURABLE"] {
            std::fs::write(dir.path().join(name), [[7; 800], [0; 800]].concat()).unwrap();
        }
        cut_log(dir.path()).unwrap();
        let length = |name: &str| std::fs::metadata(dir.path().join(name)).map_or(0, |data| data.len());
        assert_eq!(["1.raftlog", "2.raftlog"].map(length), [1600, 700]);
        remove_log(dir.path()).unwrap();
        assert_eq!(["1.raftlog", "2.raftlog", "1.rewrite", "DURABLE"].map(length), [0, 0, 0, 1600]);
    }
}
