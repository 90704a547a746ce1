//! Questions about replicas that have lost something, or have nothing yet, and about leaders that others replace.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use drover_client::{Client, CompatAction, GroupId, Reason};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::{BANDS, COMES, Held, LOOK, SOON, Told, drivers, told};
use crate::cluster::State;
use crate::nemesis::Nemesis;
use crate::nemesis::act::ACTOR;
use crate::nemesis::damage::files;
use crate::net::{halves, sh};
use crate::preload::Clock;

/// What breaks the network for these questions.
pub(super) const OWNER: &str = "probe";
/// For how long timestamps of an old leader are compared with those of others.
const COMPARED: Duration = Duration::from_secs(6);
/// How long a node may take to tell the time that knows it.
const AT_ONCE: Duration = Duration::from_millis(100);
/// For how long a leader is asked for timestamps whose ceiling is not committed.
const UNCOVERED: Duration = Duration::from_millis(400);

/// How long an entry, or an answer, may take from one node to another.
const ARRIVES: Duration = Duration::from_millis(80);
/// How late answers come: shortly before followers stand up for election, with a `raft.election_max_ms` of 1,200.
const LATE: Duration = Duration::from_millis(1_000);
/// The rates of clocks, in millionths: that of a leader, and that of its voters.
const SLOW_AND_FAST: [u64; 2] = [500_000, 1_500_000];

/// How long a node may take to find out what it has lost, or to go on without.
const FINDS_OUT: Duration = Duration::from_secs(10);
/// How a node says that a replica runs, among its figures.
const RUNS: &str = "drover_replica_applied_index{";
/// How it refuses a log that has lost something, or a replica that has lost its log.
const NO_LOG: [&str; 2] = ["the Raft log cannot be opened", "the replica cannot be opened"];
/// How it says that a replica is gone that votes, and how that one comes which the catalog wants.
pub(super) const GONE: &str = "its data is gone";
pub(super) const COMES_HERE: &str = "a replica of a group comes here";
/// The file that says which replicas there are: its head, and each of them, begin with so many bytes (crates/server/src/datadir/replicas.rs).
const HEAD: usize = 9;
const RECORD: usize = 17;

/// Until what was written is in the files of the stores, by a short `storage.flush_interval_ms`.
pub(super) const FLUSHED: Duration = Duration::from_secs(1);

/// A timestamp above all that were issued before, if it comes at once.
pub(super) async fn stamp(door: &Client) -> Option<u64> {
    door.with_deadline(AT_ONCE).batch_get(Vec::new(), None).await.ok().map(|got| got.read_ts.raw())
}

/// The leader of the default group, whom others will replace.
pub(super) struct Reign {
    /// Who leads.
    pub leader: u64,
    /// All the others.
    pub others: Vec<u64>,
    old: Client,
    new: Vec<Client>,
}

impl Reign {
    /// The old one is asked when the others have answered: its timestamps must be above theirs, or none.
    pub async fn is_over(&self) -> Told {
        let (until, mut issued) = (Instant::now() + COMPARED, 0);
        for door in self.new.iter().cycle().take_while(|_| Instant::now() < until) {
            issued = issued.max(stamp(door).await.unwrap_or(0));
            if let Some(late) = stamp(&self.old).await.filter(|late| *late <= issued) {
                let node = self.leader;
                return Ok(Some(format!(
                    "node {node} has issued {late} after {issued}, which others had issued who have replaced it"
                )));
            }
        }
        ensure!(issued > 0, "nobody has replaced node {}", self.leader);
        Ok(None)
    }
}

/// Cuts off the end of a log, which was durable.
fn cut_log(data: &Path) -> Result<()> {
    let (newest, written) = files(data, ".raftlog").pop().context("it has no log")?;
    File::options().write(true).open(&newest)?.set_len(written - written / 8).context("it cannot be cut")
}

/// Removes a log, but not what says that there was one.
fn remove_log(data: &Path) -> Result<()> {
    let mut all = [".raftlog", ".rewrite"].into_iter().flat_map(|suffix| files(data, suffix));
    all.try_for_each(|(path, _)| std::fs::remove_file(path)).context("it cannot be removed")
}

/// The same records of replicas, but for that of a group.
fn without(group: GroupId, bytes: &[u8]) -> Result<Vec<u8>> {
    let body = bytes.split_last_chunk::<4>().and_then(|(body, _)| body.split_at_checked(HEAD + 4));
    let (head, records) = body.context("there are no records")?;
    let (records, _) = records.as_chunks::<RECORD>();
    let others: Vec<_> = records.iter().filter(|record| !record.starts_with(&group.0.to_be_bytes())).collect();
    ensure!(others.len() < records.len(), "there is no record of group {group}");
    let mut next = head[..HEAD].to_vec();
    next.extend_from_slice(&u32::try_from(others.len())?.to_be_bytes());
    others.into_iter().for_each(|record| next.extend_from_slice(record));
    next.extend_from_slice(&crc32c::crc32c(&next).to_be_bytes());
    Ok(next)
}

impl Nemesis {
    /// Who leads the default group, and doors to all.
    pub(super) async fn reign(&self) -> Result<Reign> {
        let leader = self.leads(GroupId::DEFAULT).await?;
        let others: Vec<u64> = self.cluster.nodes().into_iter().filter(|node| *node != leader).collect();
        let old = self.cluster.client(Some(leader), AT_ONCE).await?;
        let mut new = Vec::new();
        for node in &others {
            new.push(self.cluster.client(Some(*node), AT_ONCE).await?);
        }
        Ok(Reign { leader, others, old, new })
    }

    /// The two that could lead the default group in the place of its leader.
    fn successors(&self, leader: u64) -> Result<[u64; 2]> {
        let voters: Vec<u64> = drivers(&self.cluster).into_iter().filter(|node| *node != leader).collect();
        voters.try_into().ok().context("the default group is led from elsewhere")
    }

    pub(super) async fn ceiling(&self) -> Told {
        let leader = self.leads(GroupId::DEFAULT).await?;
        let [one, other] = self.successors(leader)?;
        let first = self.cluster.client(Some(one), SOON).await?;
        let second = self.cluster.client(Some(other), SOON).await?;
        let uncovered = Held::at(self, "oracle.ceiling", &[one])?;
        self.lead(GroupId::DEFAULT, one).await?;
        uncovered.comes().await?;
        let (until, mut issued) = (Instant::now() + UNCOVERED, 0);
        while Instant::now() < until {
            issued = issued.max(stamp(&first).await.unwrap_or(0));
        }
        self.lead(GroupId::DEFAULT, other).await?;
        drop(uncovered);
        let next = told(second.batch_get(Vec::new(), None).await)?.read_ts.raw();
        Ok((next <= issued).then(|| format!("node {other} has issued {next} after node {one} had issued {issued}")))
    }

    /// Both followers have the last entry, and their answers come when nobody hears the leader any more. With the first one the entry
    /// is committed, and the other follower is to be told so in a request that ends where its own late answer does.
    pub(super) async fn late_answers(&self) -> Told {
        let reign = self.reign().await?;
        let followers = self.successors(reign.leader)?;
        let cut = |pairs| self.cluster.net.change(|faults| faults.cut(OWNER, pairs));
        let all = halves(&[reign.leader], &reign.others);
        cut(all.iter().filter(|(_, to)| *to == reign.leader).copied().collect())?;
        let door = reign.old.with_deadline(SOON);
        // It leaves an entry in the log. Nobody looks at the answer.
        let asked = tokio::spawn(async move { door.compat(CompatAction::Show, ACTOR).await.is_ok() });
        tokio::time::sleep(ARRIVES).await;
        cut(all.clone())?;
        tokio::time::sleep(LATE).await;
        let mut open = all.clone();
        for follower in followers {
            open.remove(&(follower, reign.leader));
            cut(open.clone())?;
            tokio::time::sleep(ARRIVES).await;
        }
        cut(all)?;
        let told = reign.is_over().await;
        asked.abort();
        told
    }

    pub(super) async fn drifting_clocks(&self) -> Told {
        let reign = self.reign().await?;
        let [slow, fast] = SLOW_AND_FAST;
        for node in self.cluster.nodes() {
            let rate = if node == reign.leader { slow } else { fast };
            self.cluster.steer(node)?.run_clock(rate, Duration::ZERO)?;
        }
        // Until its lease is one by these clocks.
        tokio::time::sleep(AT_ONCE * 5).await;
        self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[reign.leader], &reign.others)))?;
        let told = reign.is_over().await;
        self.mend_clocks(Clock::Monotonic, &self.cluster.nodes())?;
        told
    }

    pub(super) async fn suspended(&self) -> Told {
        let reign = self.reign().await?;
        let steer = self.cluster.steer(reign.leader)?;
        ensure!(self.cluster.pause(reign.leader)?, "node {} does not run", reign.leader);
        let replaced = async {
            // Until all of its threads stand: none may see its clock go back.
            tokio::time::sleep(ARRIVES).await;
            let since = Instant::now();
            self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[reign.leader], &reign.others)))?;
            let door = reign.new.first().context("there is no other node")?;
            while stamp(door).await.is_none() {
                ensure!(since.elapsed() < COMES, "nobody has replaced node {}", reign.leader);
            }
            steer.suspended(since.elapsed())
        };
        let replaced = replaced.await;
        self.cluster.resume(reign.leader)?;
        replaced?;
        reign.is_over().await
    }

    /// Starts a node again when `change` was made to what it stores. Whether it says `accepted`, or among its figures; it says one of
    /// `refused` otherwise, and gets back what it had.
    async fn goes_on_with(
        &self,
        node: u64,
        change: impl FnOnce(&Path) -> Result<()>,
        refused: &[&str],
        accepted: &str,
    ) -> Result<bool> {
        let data = self.cluster.data_dir(node);
        let kept = data.with_extension("kept");
        self.cluster.kill(node)?;
        sh("cp", &["-aT", &data.display().to_string(), &kept.display().to_string()])?;
        let goes_on = match change(&data) {
            Ok(()) => self.says(node, refused, accepted).await,
            Err(why) => Err(why),
        };
        self.cluster.kill(node)?;
        refused.iter().for_each(|words| self.cluster.had_to_end(node, words));
        if !matches!(goes_on, Ok(true)) {
            std::fs::remove_dir_all(&data)?;
            std::fs::rename(&kept, &data)?;
            self.cluster.start_node(node)?;
            self.cluster.wait_ready(COMES).await?;
            return goes_on;
        }
        // The others may rely on what it has said since.
        std::fs::remove_dir_all(&kept)?;
        self.cluster.start_node(node)?;
        goes_on
    }

    async fn says(&self, node: u64, refused: &[&str], accepted: &str) -> Result<bool> {
        let (since, until) = (self.cluster.has_said(node), Instant::now() + FINDS_OUT);
        self.cluster.start_node(node)?;
        while Instant::now() < until {
            let has_ended = self.cluster.state(node) == State::Down;
            let figures = self.cluster.metrics(node).await.unwrap_or_default();
            let said = self.cluster.said_since(node, since);
            if refused.iter().any(|words| said.contains(words)) {
                return Ok(false);
            }
            ensure!(!has_ended, "node {node} has ended for something else");
            if said.contains(accepted) || figures.contains(accepted) {
                return Ok(true);
            }
            tokio::time::sleep(LOOK).await;
        }
        bail!("node {node} says nothing of what it has lost")
    }

    pub(super) async fn cut_log(&self, rng: &mut StdRng) -> Told {
        let (node, _) = self.two_nodes(rng)?;
        let goes_on = self.goes_on_with(node, cut_log, &NO_LOG, RUNS).await?;
        Ok(goes_on.then(|| format!("node {node} takes part, and the end of its log is gone, which was durable")))
    }

    pub(super) async fn lost_log(&self, rng: &mut StdRng) -> Told {
        let (node, _) = self.two_nodes(rng)?;
        let goes_on = self.goes_on_with(node, remove_log, &NO_LOG, RUNS).await?;
        Ok(goes_on.then(|| format!("node {node} takes part, and has lost its log and its votes")))
    }

    pub(super) async fn lost_replica(&self, rng: &mut StdRng) -> Told {
        let group = GroupId(GroupId::DEFAULT.0 + 1);
        let node = *self.cluster.replicas(group.0).choose(rng).context("nobody holds it")?;
        let forget = |data: &Path| {
            let path = data.join("replicas");
            std::fs::write(&path, without(group, &std::fs::read(&path)?)?).context("its records")
        };
        let goes_on = self.goes_on_with(node, forget, &[GONE], COMES_HERE).await?;
        Ok(goes_on.then(|| format!("node {node} has opened an empty replica of group {group}, where it has voted")))
    }

    /// Starts a node that is down; whether it opens what it stores. Where other things break, that it does not is no answer.
    pub(super) async fn opens_again(&self, node: u64) -> Result<bool> {
        let since = self.cluster.has_said(node);
        self.cluster.start_node(node)?;
        let ready = self.cluster.wait_ready(FINDS_OUT).await;
        let said = self.cluster.said_since(node, since);
        if self.is_alone && NO_LOG.iter().any(|words| said.contains(words)) {
            return Ok(false);
        }
        ready.map(|()| true)
    }

    /// Keys of one byte are like those of a store's own rows, and keys of nine are longer than what it encodes at once.
    pub(super) async fn odd_keys(&self, rng: &mut StdRng) -> Told {
        let bytes = (u8::MIN..=u8::MAX).filter(|byte| !byte.is_ascii_graphic());
        let keys: Vec<Bytes> = bytes.flat_map(|byte| [vec![byte].into(), vec![byte; 9].into()]).collect();
        let value = Bytes::from(rng.random::<u64>().to_string());
        let txn = self.client.begin();
        keys.iter().for_each(|key| txn.put(key.clone(), value.clone()));
        told(txn.commit().await)?;
        tokio::time::sleep(FLUSHED).await;
        let (node, _) = self.two_nodes(rng)?;
        self.cluster.kill(node)?;
        if !self.opens_again(node).await? {
            return Ok(Some(format!(
                "node {node} does not open what it stores since keys were written that are no text"
            )));
        }
        let found = told(self.client.batch_get(keys.clone(), None).await)?.versions;
        let mut wrong = keys.iter().zip(found).filter(|(_, found)| found.as_ref().is_none_or(|is| is.value != value));
        Ok(wrong.next().map(|(key, found)| format!("{key:?} was put, and holds {found:?}")))
    }

    pub(super) async fn old_cluster(&self, rng: &mut StdRng) -> Told {
        let there = self.of(Arc::new(self.cluster.another("0.1").await?), 1).await?;
        let until = Instant::now() + COMES;
        while let Err(error) = there.client.get(BANDS[0]).await {
            ensure!(Instant::now() < until, "the other cluster does not serve: {error}");
            tokio::time::sleep(LOOK).await;
        }
        let ground = there.ground(rng).await?;
        match there.client.start_move(&ground.asked, ACTOR).await {
            Ok(job) => Ok(Some(format!("job {} began in a cluster that may go back to version 0.1", job.job_id))),
            Err(error) if error.reason == Reason::FailedPrecondition => Ok(None),
            Err(error) => bail!("{error}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_record_is_left_out_and_the_others_stay_as_they_were() {
        let record = |group: u64| [&group.to_be_bytes()[..], &[0, 0, 0, 0, 0, 0, 0, group as u8, 1]].concat();
        let file = |groups: &[u64]| {
            let count = u32::try_from(groups.len()).unwrap().to_be_bytes();
            let records: Vec<u8> = groups.iter().flat_map(|group| record(*group)).collect();
            let body = [&b"DROVERRP\x01"[..], &count, &records].concat();
            [&body[..], &crc32c::crc32c(&body).to_be_bytes()].concat()
        };
        assert_eq!(without(GroupId(2), &file(&[1, 2, 4])).unwrap(), file(&[1, 4]));
        assert!(without(GroupId(3), &file(&[1, 2, 4])).is_err() && without(GroupId(3), b"short").is_err());
    }

    #[test]
    fn a_log_loses_its_end_or_all_of_it() {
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
