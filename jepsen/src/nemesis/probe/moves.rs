//! Probes of range moves.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use drover_client::{
    Client, GroupId, Idempotency, Interval, JobAction, JobFilter, JobId, MoveRequest, Reason, Settled, Timestamp,
    WriteAnswer, WriteKind, WriteOptions,
};
use drover_testkit::cluster::leftover_lines;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::{Fixture, Held, POLL_INTERVAL, ProbeResult, REQUEST_TIMEOUT, WAIT_TIMEOUT, drivers, required};
use crate::nemesis::Nemesis;
use crate::nemesis::act::ACTOR;

/// The server's limit on running moves.
const MAX_MOVES: usize = 64;
/// Size of a large value in bytes. One chunk scans only a few of them.
pub(super) const LARGE: usize = 512 << 10;
/// Size of a trailing value that fits in any chunk.
const TRAILING_BYTES: usize = 4 << 10;
/// This many large values take much longer to copy than one commit.
const WRITTEN: u64 = 16;
/// A write pause long enough to copy them anyway.
pub(super) const LONG_PAUSE: Duration = Duration::from_secs(10);

fn put(key: &str, value: &'static str) -> WriteKind {
    WriteKind::Put { key: key.to_owned().into(), value: value.into(), ttl_ms: None }
}

impl Nemesis {
    pub(super) async fn read_elsewhere(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let (behind, other) = self.two_nodes(rng)?;
        let fixture = self.fixture(rng).await?;
        let txn = self.cluster.client(Some(behind), REQUEST_TIMEOUT).await?.begin();
        required(txn.get(fixture.moves.clone()).await)?;
        let stale = Held::at(self, "routes.heard", &[behind])?;
        // Pause when the target serves the range but the source has not released it.
        let release = Held::at(self, "move.release.unproposed", &self.cluster.nodes())?;
        let id = self.begin_move(&fixture.move_request).await?;
        release.reached().await?;
        required(self.cluster.client(Some(other), REQUEST_TIMEOUT).await?.put(fixture.moves.clone(), "1").await)?;
        txn.put(fixture.stays.clone(), "1");
        let resume = async {
            tokio::time::sleep(Duration::from_millis(500)).await;
            drop((stale, release));
        };
        let (committed, ()) = tokio::join!(txn.commit(), resume);
        self.wait_for_job(id, stop).await?;
        Ok(committed.is_ok().then(|| format!("a transaction committed after its read key {} changed", fixture.moves)))
    }

    /// Returns an idempotency key that is valid for half a second.
    async fn short_lived_key(&self, fixture: &Fixture) -> Result<Idempotency> {
        let not_after = Timestamp::from_raw(self.now().await?.raw() + (500 << 16));
        Ok(Idempotency { key: fixture.moves.clone().into(), not_after })
    }

    pub(super) async fn too_late(&self, rng: &mut StdRng) -> ProbeResult {
        let (node, _) = self.two_nodes(rng)?;
        let fixture = self.fixture(rng).await?;
        let gateway = self.cluster.plain_client(node, REQUEST_TIMEOUT).await?;
        let name = self.short_lived_key(&fixture).await?;
        let not_after = name.not_after;
        let routed = Held::at(self, "request.routed", &[node])?;
        let resume = async {
            tokio::time::sleep(REQUEST_TIMEOUT / 3).await;
            drop(routed);
        };
        let options = WriteOptions { idempotency: Some(name), ..WriteOptions::default() };
        match tokio::join!(gateway.write(put(&fixture.moves, "1"), options), resume).0 {
            Ok(WriteAnswer::Written { commit_ts }) if commit_ts > not_after => Ok(Some(format!(
                "{} was put at {commit_ts}; its idempotency key expired at {not_after}",
                fixture.moves
            ))),
            Err(error) if error.reason == Reason::IdempotencyExpired => Ok(None),
            other => bail!("{other:?}"),
        }
    }

    pub(super) async fn forgotten(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let name = self.short_lived_key(&fixture).await?;
        let options = WriteOptions { idempotency: Some(name.clone()), ..WriteOptions::default() };
        required(self.client.write(put(&fixture.moves, "1"), options).await)?;
        tokio::time::sleep(Duration::from_millis(700)).await;
        self.change_leader(fixture.source, &[]).await?;
        let never =
            |place: &str| Some(format!("{} was put, but the {place} settled it as never applied", fixture.moves));
        let until = Instant::now() + REQUEST_TIMEOUT;
        loop {
            match self.client.settle(fixture.moves.clone(), &name).await {
                Ok(Settled::Never) => return Ok(never("source")),
                Err(error) if error.reason == Reason::IdempotencyExpired => break,
                _ if Instant::now() > until => bail!("the idempotency record was not collected"),
                _ => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
        let id = self.begin_move(&fixture.move_request).await?;
        self.wait_for_job(id, stop).await?;
        let settled = self.client.settle(fixture.moves.clone(), &name).await;
        Ok(never("target").filter(|_| matches!(settled, Ok(Settled::Never))))
    }

    pub(super) async fn late_step(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let late = self.separate_leader(fixture.source).await?;
        let arm = Held::at(self, "move.arm.unproposed", &[late])?;
        let id = self.begin_move(&fixture.move_request).await?;
        arm.reached().await?;
        required(self.client.change_job(id, JobAction::Abandon, ACTOR).await)?;
        // Replace the driver while its request stays paused on the source.
        self.change_leader(GroupId::DEFAULT, &[late]).await?;
        self.wait_for_job(id, stop).await?;
        drop(arm);
        tokio::time::sleep(Duration::from_millis(500)).await;
        let filter = JobFilter { ended: Some(false), ..JobFilter::default() };
        if !required(self.client.jobs(&filter).await)?.is_empty() {
            bail!("other moves are running");
        }
        let left = leftover_lines(&self.cluster.metrics(late).await?, false).unwrap_or_default();
        let leaves = left.into_iter().find(|line| line.contains("leaving"));
        Ok(leaves.map(|line| format!("job {id} has ended, but its range is still leaving: {line}")))
    }

    pub(super) async fn no_way_back(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let activate = Held::at(self, "move.activate.unsent", &drivers(&self.cluster))?;
        let id = self.begin_move(&fixture.move_request).await?;
        activate.reached().await?;
        let abandoned = self.client.change_job(id, JobAction::Abandon, ACTOR).await;
        drop(activate);
        if let Ok(job) = abandoned {
            // A concurrent move may have reached the point instead.
            ensure!(job.handed_over_version != 0, "job {id} was abandoned before its cutover");
            return Ok(Some(format!("job {id} was abandoned after its cutover")));
        }
        self.wait_for_job(id, stop).await.map(|()| None)
    }

    pub(super) async fn two_pieces(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        for key in [&fixture.stays, &fixture.moves] {
            required(self.client.put(key.clone(), "1").await)?;
        }
        let carve = Held::at(self, "job.carve.unsent", &drivers(&self.cluster))?;
        let id = self.begin_move(&fixture.move_request).await?;
        carve.reached().await?;
        let both = Interval::new(fixture.stays.clone(), fixture.range()?.end().clone())?;
        required(self.client.delete_range(both, |_| {}).await)?;
        let left = required(self.client.get(fixture.moves.clone()).await)?;
        drop(carve);
        self.wait_for_job(id, stop).await?;
        Ok(left.map(|_| format!("{} survived a range delete", fixture.moves)))
    }

    /// Moves a range away and back, fetching routes through `current`.
    async fn away_and_back(&self, fixture: &Fixture, current: &Client, stop: &CancellationToken) -> Result<()> {
        self.wait_for_job(self.begin_move(&fixture.move_request).await?, stop).await?;
        let back = self.rebuild_move(current, fixture.move_request.clone(), fixture.source).await?;
        self.wait_for_job(self.begin_move(&back).await?, stop).await
    }

    /// The stale map names the right group, so clients see nothing wrong. The ownership check detects any violation.
    pub(super) async fn old_map(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let (behind, other) = self.two_nodes(rng)?;
        let fixture = self.fixture(rng).await?;
        let gateway = self.cluster.plain_client(behind, REQUEST_TIMEOUT / 3).await?;
        let others = self.through(other).await?;
        let _stale = Held::at(self, "routes.heard", &[behind])?;
        others.away_and_back(&fixture, &others.client, stop).await?;
        let _ = gateway.put(fixture.moves.clone(), "1").await;
        ensure!(
            required(gateway.routes().await)?.version <= fixture.move_request.expected,
            "node {behind} received the new routes"
        );
        Ok(None)
    }

    pub(super) async fn sent_again(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let (behind, other) = self.two_nodes(rng)?;
        let fixture = self.fixture(rng).await?;
        let gateway = self.cluster.client(Some(behind), REQUEST_TIMEOUT).await?;
        let others = self.cluster.client(Some(other), REQUEST_TIMEOUT).await?;
        let options = WriteOptions { idempotency: Some(others.new_idempotency()), ..WriteOptions::default() };
        let first = required(others.write(put(&fixture.moves, "1"), options.clone()).await)?;
        let stale = Held::at(self, "routes.heard", &[behind])?;
        self.away_and_back(&fixture, &others, stop).await?;
        let again = gateway.write(put(&fixture.moves, "1"), options).await;
        drop(stale);
        match (again, first) {
            (Ok(WriteAnswer::Written { commit_ts }), WriteAnswer::Written { commit_ts: first }) => Ok((commit_ts
                != first)
                .then(|| format!("{} was put at {first}, and again at {commit_ts}", fixture.moves))),
            (Err(error), _) if self.is_alone() => {
                Ok(Some(format!("{} was put, and then refused: {error}", fixture.moves)))
            }
            (again, first) => bail!("{first:?}, then {again:?}"),
        }
    }

    /// Creates a range whose key has large versions that are expired but not yet collected. Needs a short
    /// `storage.gc_retention_ms`.
    async fn dead_fixture(&self, rng: &mut StdRng) -> Result<Fixture> {
        let fixture = self.fixture(rng).await?;
        for _ in 0..24 {
            required(self.client.put(fixture.moves.clone(), vec![b'v'; LARGE]).await)?;
        }
        let then = required(self.client.put(fixture.moves.clone(), "1").await)?;
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        self.change_leader(fixture.source, &[]).await?;
        self.wait_for_safe_point(&fixture, then).await.map(|()| fixture)
    }

    pub(super) async fn dead_versions(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.dead_fixture(rng).await?;
        required(self.client.put(format!("{}z", fixture.moves), vec![b'v'; TRAILING_BYTES]).await)?;
        let second = Held::at(self, "move.later_chunk.unsent", &drivers(&self.cluster))?;
        let id = self.begin_move(&fixture.move_request).await?;
        second.reached().await?;
        let copied = required(self.client.job(id).await)?.progress.context("the job reports no progress")?.bytes_copied;
        drop(second);
        self.wait_for_job(id, stop).await?;
        Ok((copied >= TRAILING_BYTES as u64).then(|| format!("the first chunk of job {id} scanned its whole range")))
    }

    pub(super) async fn dead_rows(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.dead_fixture(rng).await?;
        let id = self.begin_move(&fixture.move_request).await?;
        match self.wait_for_job(id, stop).await {
            Err(why) if self.is_alone() && !stop.is_cancelled() => Ok(Some(format!("{why:#}"))),
            over => over.map(|()| None),
        }
    }

    pub(super) async fn lost_chunk(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        // Each key fills one chunk.
        let keys = [0, 1, 2].map(|n| format!("{}{n}", fixture.moves));
        for key in &keys {
            required(self.client.put(key.clone(), vec![b'v'; LARGE]).await)?;
        }
        let driver = self.leader_of(GroupId::DEFAULT).await?;
        let first = Held::at(self, "move.first_chunk.unsent", &[driver])?;
        let later = Held::at(self, "move.later_chunk.unproposed", &self.cluster.nodes())?;
        let id = self.begin_move(&fixture.move_request).await?;
        first.reached().await?;
        later.reached().await.context("needs `migration.streams` of two or more")?;
        drop(later);
        // Longer than the target lets later chunks wait for the first.
        tokio::time::sleep(REQUEST_TIMEOUT).await;
        self.change_leader(GroupId::DEFAULT, &[]).await?;
        self.wait_for_job(id, stop).await?;
        drop(first);
        for key in keys {
            if required(self.client.get(key.clone()).await)?.is_none() {
                return Ok(Some(format!("{key} was lost by job {id}")));
            }
        }
        let job = required(self.client.job(id).await)?.job.context("job not found")?;
        Ok((job.starts > 1).then(|| format!("job {id} restarted because its copy had a gap")))
    }

    pub(super) async fn cut_key(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        for _ in 0..4 {
            required(self.client.put(fixture.moves.clone(), vec![b'v'; LARGE]).await)?;
        }
        let id = self.begin_move(&fixture.move_request).await?;
        let over = self.wait_for_job(id, stop).await;
        if required(self.client.job(id).await)?.job.context("job not found")?.starts <= 1 {
            return over.map(|()| None);
        }
        // The job would restart forever. If it has ended after all, this request is rejected.
        let _ = self.client.change_job(id, JobAction::Abandon, ACTOR).await;
        Ok(Some(format!("job {id} restarted because its copy differed from the source")))
    }

    pub(super) async fn left_behind(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let fixture = self.fixture(rng).await?;
        let write = async |name: &str| {
            for n in 0..WRITTEN {
                required(self.client.put(format!("{}{name}{n}", fixture.moves), vec![b'v'; LARGE]).await)?;
            }
            anyhow::Ok(())
        };
        // These rows let the driver measure the copy rate.
        write("before").await?;
        let drivers = drivers(&self.cluster);
        let copied = Held::at(self, "job.carve.unsent", &drivers)?;
        let id = self.begin_move(&MoveRequest { max_pause: Some(LONG_PAUSE), ..fixture.move_request.clone() }).await?;
        copied.reached().await?;
        write("meanwhile").await?;
        let fence = Held::at(self, "move.fence_writes.unsent", &drivers)?;
        drop(copied);
        fence.reached().await?;
        let left = required(self.client.job(id).await)?.progress.context("the job reports no progress")?.tracked_left;
        drop(fence);
        self.wait_for_job(id, stop).await?;
        ensure!(left < WRITTEN || self.is_alone(), "other faults may have made commits slower than the copy");
        Ok((left >= WRITTEN).then(|| format!("job {id} fences writes with {left} large rows left to copy")))
    }

    pub(super) async fn too_many(&self, rng: &mut StdRng, stop: &CancellationToken) -> ProbeResult {
        let prepare = Held::at(self, "move.prepare_import.unsent", &drivers(&self.cluster))?;
        let mut begun = Vec::new();
        let mut refused = false;
        while !refused && begun.len() <= MAX_MOVES {
            let fixture = self.fixture(rng).await?;
            match self.client.start_move(&fixture.move_request, ACTOR).await {
                Ok(job) => begun.push(JobId(job.job_id)),
                Err(error) => refused = !error.is_unknown() && error.reason == Reason::FailedPrecondition,
            }
        }
        for id in &begun {
            // Best effort; the loop below waits for every job to end.
            let _ = self.client.change_job(*id, JobAction::Abandon, ACTOR).await;
        }
        drop(prepare);
        let until = Instant::now() + WAIT_TIMEOUT;
        for id in &begun {
            self.follow(*id, until, stop, || false).await;
        }
        Ok((begun.len() > MAX_MOVES).then(|| format!("{} moves ran concurrently", begun.len())))
    }
}
