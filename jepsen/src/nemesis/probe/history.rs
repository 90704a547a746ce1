//! Probes of collected versions, late writes and move steps, and lost responses.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use drover_client::{
    Client, CompareAndSet, End, Expectation, GroupId, IdempotencyKeys, Interval, JobAction, JobFilter, JobId,
    MoveRequest, MoveWhat, Update, WriteKind, WriteOptions,
};
use drover_guards::KEEP;
use rand::RngExt;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::replicas::OWNER;
use super::{Armed, Held, POLL_INTERVAL, Probe, ProbeResult, REQUEST_TIMEOUT, WAIT_TIMEOUT, drivers, required};
use crate::cluster::DATA_GROUPS;
use crate::nemesis::Nemesis;
use crate::nemesis::act::ACTOR;
use crate::net::halves;

/// Time for a request to reach the leader, or for an entry to reach the followers.
pub(super) const DELIVERY_TIME: Duration = Duration::from_millis(150);
/// Time for a released task to resume. It polls twice a second.
pub(super) const RESUME_TIME: Duration = Duration::from_millis(700);

/// Time for an old version to expire with a `storage.gc_retention_ms` of one second.
pub(super) const EXPIRY_TIME: Duration = Duration::from_millis(1_500);
/// Time for compaction to remove it, which takes four files. Assumes a short `storage.flush_interval_ms`.
const COMPACTION_TIME: Duration = Duration::from_secs(4);
/// The number of writes in a burst.
const BURST: u32 = 8;

/// Long enough to expire a fence that may be held for a second.
pub(super) const TOO_LONG: Duration = Duration::from_millis(1_200);
/// How long a replica is isolated. This is too short to start an election.
const ISOLATION_TIME: Duration = Duration::from_millis(300);
/// The error of a replica that did not compute the requested digest.
const NOT_KEPT: &str = "no digest of log index";

/// Value size in bytes. A few hundred such values make a copy fall behind.
const LARGE: usize = 128 << 10;
/// A copy rate, in bytes per second, far below the write rate.
const SLOW_COPY: u64 = 512 << 10;
/// The driver's log message when it throttles writers.
const THROTTLED: &str = "the copy is not catching up; throttling writes to the range";
/// The minimum duration of a few sequential throttled writes.
const MIN_THROTTLED_TIME: Duration = Duration::from_millis(600);

/// How long to keep starting and abandoning moves.
const CHURN_TIME: Duration = Duration::from_secs(8);
/// The number of moves started concurrently.
const CONCURRENT_MOVES: u32 = 32;
/// The most jobs that the catalog holds: retained history plus running jobs.
const MAX_JOBS: usize = 1_000 + 64;

impl Nemesis {
    /// Makes a group collect expired versions. A new leader advances the safe point immediately.
    pub(super) async fn collect(&self, group: GroupId) -> Result<()> {
        tokio::time::sleep(EXPIRY_TIME).await;
        self.change_leader(group, &[]).await?;
        tokio::time::sleep(COMPACTION_TIME).await;
        Ok(())
    }

    pub(super) async fn old_snapshot(&self, rng: &mut StdRng) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        required(self.client.put(fixture.moves.clone(), "1").await)?;
        let txn = self.client.begin();
        required(txn.get(fixture.moves.clone()).await)?;
        required(self.client.delete(fixture.moves.clone()).await)?;
        self.collect(fixture.source).await?;
        txn.put(fixture.stays, "1");
        let committed = txn.commit().await;
        Ok(committed
            .is_ok()
            .then(|| format!("a transaction committed after its read key {} was deleted", fixture.moves)))
    }

    pub(super) async fn collected(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        for n in 0..BURST {
            required(self.client.put(fixture.moves.clone(), n.to_string()).await)?;
        }
        // At this point all versions are copied, but the source has not computed its checksum.
        let records = Held::at(self, "move.later_chunk.unsent", &drivers(&self.cluster))?;
        let id = self.begin_move(&fixture.move_request).await?;
        records.reached().await?;
        self.collect(fixture.source).await?;
        drop(records);
        self.wait_for_job(id, stop).await?;
        let job = required(self.client.job(id).await)?.job.context("the response has no job")?;
        Ok((job.starts > 1).then(|| format!("job {id} restarted because its copy differed from the source")))
    }

    pub(super) async fn buried(&self, rng: &mut StdRng) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let dead: Vec<Bytes> = (0..BURST).map(|n| format!("{}{n}", fixture.stays).into()).collect();
        for key in &dead {
            required(self.client.put(key.clone(), "1").await)?;
            required(self.client.delete(key.clone()).await)?;
        }
        self.collect(fixture.source).await?;
        let left = required(self.client.batch_get(dead, None).await)?.versions.into_iter().flatten().count();
        Ok((left > 0).then(|| format!("{left} deleted keys with prefix {} reappeared", fixture.stays)))
    }

    /// Timestamped writes stall while another node leads. A comparison or read then finds their keys absent.
    pub(super) async fn late_write(&self, probe: Probe, rng: &mut StdRng) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let late = self.leader_of(fixture.source).await?;
        let gateway = self.cluster.plain_client(late, REQUEST_TIMEOUT * 2).await?;
        let held = Held::at(self, "write.timestamped", &[late])?;
        let keys: Vec<Bytes> = (0..BURST).map(|n| format!("{}{n}", fixture.stays).into()).collect();
        let mut puts = JoinSet::new();
        for key in keys.clone() {
            let gateway = gateway.clone();
            // The read below checks the outcome.
            puts.spawn(async move { gateway.put(key, "1").await.is_ok() });
        }
        held.reached().await?;
        tokio::time::sleep(DELIVERY_TIME).await;
        let then = self.now().await?;
        self.change_leader(fixture.source, &[]).await?;
        let mut absent = Vec::new();
        for key in keys {
            let is_absent = if probe == Probe::FailedCompare {
                let compared = self.client.compare_and_set(key.clone(), Expectation::Present, Update::Delete).await;
                required(compared)? == CompareAndSet::Failed { current: None }
            } else {
                required(self.client.get(key.clone()).await)?.is_none()
            };
            if is_absent {
                absent.push(key);
            }
        }
        self.lead(fixture.source, late).await?;
        drop(held);
        while puts.join_next().await.is_some() {}
        let seen = required(self.client.batch_get(absent.clone(), Some(then)).await)?.versions;
        let wrong = absent.iter().zip(seen).find(|(_, seen)| seen.is_some());
        Ok(wrong
            .map(|(key, _)| format!("{} exists at {then}, but was found absent later", String::from_utf8_lossy(key))))
    }

    /// A put's response is lost, and its retry arrives during a cutover. Needs `limits.max_parked_requests=0`, so that
    /// the gateway cannot park it.
    pub(super) async fn rejected_retry(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let leader = self.leader_of(fixture.source).await?;
        let driver =
            drivers(&self.cluster).into_iter().find(|node| *node != leader).context("no other node can drive")?;
        let mut nodes = self.cluster.nodes().into_iter();
        let gateway = nodes.find(|node| ![leader, driver].contains(node)).context("needs three nodes")?;
        self.lead(GroupId::DEFAULT, driver).await?;
        let client = self.cluster.plain_client(gateway, WAIT_TIMEOUT).await?;
        let options = WriteOptions { idempotency: Some(self.client.new_idempotency()), ..WriteOptions::default() };
        let put = WriteKind::Put { key: fixture.moves.clone().into(), value: "1".into(), ttl_ms: None };
        let held = Held::at(self, "write.timestamped", &[leader])?;
        let reach_cutover = async {
            tokio::time::sleep(DELIVERY_TIME).await;
            self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[gateway], &[leader])))?;
            drop(held);
            tokio::time::sleep(DELIVERY_TIME).await;
            let hand_over = Held::at(self, "job.hand_over.unsent", &[driver])?;
            let id = self.begin_move(&fixture.move_request).await?;
            hand_over.reached().await?;
            self.cluster.net.change(|faults| faults.heal(OWNER))?;
            anyhow::Ok((hand_over, id))
        };
        let (answer, changing) = tokio::join!(client.write(put, options), reach_cutover);
        let (hand_over, id) = changing?;
        drop(hand_over);
        self.wait_for_job(id, stop).await?;
        let exists = required(self.client.get(fixture.moves.clone()).await)?.is_some();
        let refused = answer.err().filter(|error| exists && !error.is_unknown());
        Ok(refused.map(|error| format!("{} exists despite a definite rejection: {error}", fixture.moves)))
    }

    async fn set_max_pause(&self, id: JobId, ms: u64) -> Result<()> {
        let adjust = JobAction::Adjust { max_pause: Some(Duration::from_millis(ms)), max_bytes_per_second: None };
        required(self.client.change_job(id, adjust, ACTOR).await).map(drop)
    }

    /// The driver lifts a fence, a client puts a key, and the driver fences again. The driver cannot reach the source's
    /// leader, and its local replica knows only the first fence.
    pub(super) async fn old_seal(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let leader = self.separate_leader(fixture.source).await?;
        let driver = self.leader_of(GroupId::DEFAULT).await?;
        let third = self.cluster.nodes().into_iter().find(|node| ![leader, driver].contains(node));
        let third = third.context("needs three nodes")?;
        self.lead(fixture.move_request.target, third).await?;
        let between = self.through(third).await?;
        let cut_over = Held::at(self, "job.cut_over.unsent", &[driver])?;
        let id = self.begin_move(&fixture.move_request).await?;
        cut_over.reached().await?;
        self.set_max_pause(id, 100).await?;
        tokio::time::sleep(DELIVERY_TIME).await;
        self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[driver], &[leader])))?;
        tokio::time::sleep(TOO_LONG).await;
        let lift = Held::at(self, "move.clear.unsent", &[driver])?;
        drop(cut_over);
        lift.reached().await?;
        between.set_max_pause(id, 10_000).await?;
        let fence = Held::at(self, "move.fence_writes.unsent", &[driver])?;
        let noted = Held::at(self, "job.fence.unsent", &[driver])?;
        drop(lift);
        fence.reached().await?;
        required(between.client.put(fixture.moves.clone(), "1").await)?;
        drop((fence, noted));
        between.wait_for_job(id, stop).await?;
        let is_lost = required(between.client.get(fixture.moves.clone()).await)?.is_none();
        Ok(is_lost.then(|| format!("{} was lost by job {id}", fixture.moves)))
    }

    /// The driver lifts a fence and sets another. Then a delayed duplicate of the first lift arrives.
    pub(super) async fn late_lift(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let late = self.separate_leader(fixture.source).await?;
        let drivers = drivers(&self.cluster);
        let cut_over = Held::at(self, "job.cut_over.unsent", &drivers)?;
        let id = self.begin_move(&fixture.move_request).await?;
        cut_over.reached().await?;
        self.set_max_pause(id, 100).await?;
        tokio::time::sleep(TOO_LONG).await;
        let lift = Held::at(self, "move.clear.unproposed", &[late])?;
        drop(cut_over);
        lift.reached().await?;
        // Keep the first request paused and let its retry pass.
        let kept = Armed::by(&self.cluster, late, format!("{KEEP}{}", lift.point))?;
        drop(lift);
        self.set_max_pause(id, 1_000).await?;
        let hand_over = Held::at(self, "job.hand_over.unsent", &drivers)?;
        hand_over.reached().await?;
        drop(kept);
        tokio::time::sleep(RESUME_TIME).await;
        let written = self.client.with_deadline(REQUEST_TIMEOUT / 2).put(fixture.moves.clone(), "1").await;
        // The end of the run releases all holds, which lets the cutover proceed.
        let is_open = written.is_ok() && !stop.is_cancelled();
        if is_open {
            required(self.client.change_job(id, JobAction::Abandon, ACTOR).await)?;
        }
        drop(hand_over);
        self.wait_for_job(id, stop).await?;
        Ok(is_open.then(|| format!("{} was put just before the cutover of job {id}", fixture.moves)))
    }

    /// A replica receives a digest entry in one batch with later entries.
    pub(super) async fn late_digest(&self, rng: &mut StdRng) -> ProbeResult {
        let group = GroupId(2 + rng.random_range(0..DATA_GROUPS));
        let leader = self.leader_of(group).await?;
        let mut replicas = self.cluster.replicas(group.0).into_iter();
        let behind = replicas.find(|node| *node != leader).context("the group has only one replica")?;
        let gateway = self.cluster.client(Some(leader), REQUEST_TIMEOUT * 2).await?;
        self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[behind], &self.cluster.nodes())))?;
        let reconnect = async {
            tokio::time::sleep(ISOLATION_TIME).await;
            self.cluster.net.change(|faults| faults.heal(OWNER))
        };
        let (compared, healed) = tokio::join!(gateway.compare_digests(group), reconnect);
        healed?;
        let wrong = match &compared {
            Ok(all) if all.digests.iter().all(|digest| digest.error.is_empty()) => !all.equal,
            Ok(all) => all.digests.iter().any(|digest| digest.error.contains(NOT_KEPT)),
            Err(error) => error.message.contains(NOT_KEPT),
        };
        if wrong {
            return Ok(Some(format!("the replicas of group {group} disagree on a digest: {compared:?}")));
        }
        let answers = required(compared)?;
        ensure!(answers.equal, "digests are missing: {answers:?}");
        Ok(None)
    }

    pub(super) async fn outrun(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let value = Bytes::from(vec![b'v'; LARGE]);
        for n in 0..BURST * 3 {
            required(self.client.put(format!("{}{n}", fixture.moves), value.clone()).await)?;
        }
        let since: Vec<(u64, u64)> =
            drivers(&self.cluster).into_iter().map(|node| (node, self.cluster.log_len(node))).collect();
        let id =
            self.begin_move(&MoveRequest { max_bytes_per_second: Some(SLOW_COPY), ..fixture.move_request }).await?;
        let mut writers: JoinSet<()> = JoinSet::new();
        for writer in 0..4 {
            let client = self.client.clone();
            let key = format!("{}w{writer}", fixture.moves);
            let value = value.clone();
            writers.spawn(async move {
                loop {
                    // Ignore rejections; the next put keeps up the load.
                    let _ = client.put(key.clone(), value.clone()).await;
                }
            });
        }
        let are_slowed = || since.iter().any(|(node, since)| self.cluster.log_since(*node, *since).contains(THROTTLED));
        let until = Instant::now() + WAIT_TIMEOUT;
        while !are_slowed() && Instant::now() < until {
            tokio::time::sleep(POLL_INTERVAL * 5).await;
        }
        writers.shutdown().await;
        // Wait for the throttle to reach the source's leader.
        tokio::time::sleep(DELIVERY_TIME * 2).await;
        let began = Instant::now();
        for _ in 0..BURST / 2 {
            required(self.client.put(fixture.moves.clone(), value.clone()).await)?;
        }
        let took = began.elapsed();
        let were_slowed = are_slowed();
        required(self.client.change_job(id, JobAction::Abandon, ACTOR).await)?;
        self.wait_for_job(id, stop).await?;
        ensure!(were_slowed, "the copy kept up with the writers");
        let ms = took.as_millis();
        Ok((took < MIN_THROTTLED_TIME).then(|| format!("throttled writes to the range of job {id} took only {ms} ms")))
    }

    pub(super) async fn long_history(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let until = Instant::now() + CHURN_TIME;
        while Instant::now() < until && !stop.is_cancelled() {
            let fixture = self.fixture(rng).await?;
            let mut moves = JoinSet::new();
            for n in 0..CONCURRENT_MOVES {
                let name = format!("{}{n:02}", fixture.moves);
                let range = Interval::new(name.clone(), End::Key(format!("{name}~").into()))?;
                let move_request = MoveRequest { what: MoveWhat::Range(range), ..fixture.move_request.clone() };
                let client = self.client.clone();
                moves.spawn(async move {
                    // Individual moves may be rejected or run to completion.
                    if let Ok(job) = client.start_move(&move_request, ACTOR).await {
                        let _ = client.change_job(JobId(job.job_id), JobAction::Abandon, ACTOR).await;
                    }
                });
            }
            while moves.join_next().await.is_some() {}
        }
        let known = required(self.client.jobs(&JobFilter::default()).await)?.len();
        Ok((known > MAX_JOBS).then(|| format!("the catalog holds {known} jobs, more than its limit")))
    }

    /// Kills a gateway that has forwarded a write and awaits the response. It stays down until the client gives up, or
    /// restarts immediately if the write has no idempotency key.
    pub(super) async fn lost_answer(&self, probe: Probe, rng: &mut StdRng) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let leader = self.leader_of(fixture.source).await?;
        let mut nodes = self.cluster.nodes().into_iter();
        let gateway = nodes.find(|node| *node != leader).context("needs two nodes")?;
        let is_named = probe == Probe::LostAnswer;
        let builder = Client::builder().endpoints([self.cluster.endpoint(gateway)]).only_these_endpoints();
        let builder = match is_named {
            true => builder.deadline(REQUEST_TIMEOUT),
            false => builder.deadline(WAIT_TIMEOUT).idempotency_keys(IdempotencyKeys::Off),
        };
        let client = required(builder.connect().await)?;
        let held = Held::at(self, "write.timestamped", &[leader])?;
        let is_lost = async {
            tokio::time::sleep(DELIVERY_TIME).await;
            self.cluster.kill(gateway)?;
            drop(held);
            if is_named { Ok(()) } else { self.cluster.start_node(gateway) }
        };
        let update = Update::Put { value: "1".into(), ttl_ms: None };
        let written = client.compare_and_set(fixture.moves.clone(), Expectation::Absent, update);
        let (written, lost) = tokio::join!(written, is_lost);
        self.cluster.start_node(gateway)?;
        lost?;
        let key = &fixture.moves;
        let exists = required(self.client.get(key.clone()).await)?.is_some();
        Ok(match written {
            Err(error) if exists && !error.is_unknown() => {
                Some(format!("{key} exists despite a definite rejection: {error}"))
            }
            Ok(CompareAndSet::Failed { .. }) if exists => {
                Some(format!("the only put of {key} was resent after it had applied"))
            }
            _ => None,
        })
    }
}
