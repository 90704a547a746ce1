//! Questions about ranges that move.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use drover_client::{
    Client, GroupId, Idempotency, Interval, JobAction, JobFilter, JobId, MoveRequest, Reason, Settled, Timestamp,
    WriteAnswer, WriteKind, WriteOptions,
};
use drover_testkit::cluster::leftover_lines;
use rand::rngs::StdRng;
use tokio_util::sync::CancellationToken;

use super::{COMES, Ground, Held, LOOK, SOON, Told, drivers, told};
use crate::nemesis::Nemesis;
use crate::nemesis::act::ACTOR;

/// Moves that may be under way at once.
const MOST_MOVES: usize = 64;
/// Bytes of a value, of which a portion looks at some.
pub(super) const LARGE: usize = 512 << 10;
/// Bytes of a value behind those, which fits into any portion.
const BEHIND: usize = 4 << 10;
/// So many of them take much longer to copy than a commit takes.
const WRITTEN: u64 = 16;
/// A pause into which they fit all the same.
pub(super) const LONG_PAUSE: Duration = Duration::from_secs(10);

fn put(key: &str, value: &'static str) -> WriteKind {
    WriteKind::Put { key: key.to_owned().into(), value: value.into(), ttl_ms: None }
}

impl Nemesis {
    pub(super) async fn read_elsewhere(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let (behind, other) = self.two_nodes(rng)?;
        let ground = self.ground(rng).await?;
        let txn = self.cluster.client(Some(behind), SOON).await?.begin();
        told(txn.get(ground.moves.clone()).await)?;
        let stale = Held::at(self, "routes.heard", &[behind])?;
        // The target serves the range, and the source still knows of it.
        let release = Held::at(self, "move.release.unproposed", &self.cluster.nodes())?;
        let id = self.begin_move(&ground.asked).await?;
        release.comes().await?;
        told(self.cluster.client(Some(other), SOON).await?.put(ground.moves.clone(), "1").await)?;
        txn.put(ground.stays.clone(), "1");
        let goes_on = async {
            tokio::time::sleep(Duration::from_millis(500)).await;
            drop((stale, release));
        };
        let (committed, ()) = tokio::join!(txn.commit(), goes_on);
        self.over(id, stop).await?;
        Ok(committed.is_ok().then(|| format!("it was committed, and {} had changed since it was read", ground.moves)))
    }

    /// A name for a put that is valid for half a second.
    async fn short_name(&self, ground: &Ground) -> Result<Idempotency> {
        let not_after = Timestamp::from_raw(self.now().await?.raw() + (500 << 16));
        Ok(Idempotency { key: ground.moves.clone().into(), not_after })
    }

    pub(super) async fn too_late(&self, rng: &mut StdRng) -> Told {
        let ((node, _), ground) = (self.two_nodes(rng)?, self.ground(rng).await?);
        let door = self.cluster.plain_client(node, SOON).await?;
        let name = self.short_name(&ground).await?;
        let (not_after, routed) = (name.not_after, Held::at(self, "request.routed", &[node])?);
        let goes_on = async {
            tokio::time::sleep(SOON / 3).await;
            drop(routed);
        };
        let options = WriteOptions { idempotency: Some(name), ..WriteOptions::default() };
        match tokio::join!(door.write(put(&ground.moves, "1"), options), goes_on).0 {
            Ok(WriteAnswer::Written { commit_ts }) if commit_ts > not_after => {
                Ok(Some(format!("{} was put at {commit_ts}, under a name that ended at {not_after}", ground.moves)))
            }
            Err(error) if error.reason == Reason::IdempotencyExpired => Ok(None),
            other => bail!("{other:?}"),
        }
    }

    pub(super) async fn forgotten(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let name = self.short_name(&ground).await?;
        let options = WriteOptions { idempotency: Some(name.clone()), ..WriteOptions::default() };
        told(self.client.write(put(&ground.moves, "1"), options).await)?;
        tokio::time::sleep(Duration::from_millis(700)).await;
        self.lead_anew(ground.source, &[]).await?;
        let never = |place: &str| Some(format!("{} was put, and the {place} says that it never will be", ground.moves));
        let until = Instant::now() + SOON;
        loop {
            match self.client.settle(ground.moves.clone(), &name).await {
                Ok(Settled::Never) => return Ok(never("source")),
                Err(error) if error.reason == Reason::IdempotencyExpired => break,
                _ if Instant::now() > until => bail!("its record is still there"),
                _ => tokio::time::sleep(LOOK).await,
            }
        }
        let id = self.begin_move(&ground.asked).await?;
        self.over(id, stop).await?;
        let settled = self.client.settle(ground.moves.clone(), &name).await;
        Ok(never("target").filter(|_| matches!(settled, Ok(Settled::Never))))
    }

    pub(super) async fn late_step(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let late = self.leads_only(ground.source).await?;
        let arm = Held::at(self, "move.arm.unproposed", &[late])?;
        let id = self.begin_move(&ground.asked).await?;
        arm.comes().await?;
        told(self.client.change_job(id, JobAction::Abandon, ACTOR).await)?;
        // Whoever has sent it is gone, and it stands there all the same.
        self.lead_anew(GroupId::DEFAULT, &[late]).await?;
        self.over(id, stop).await?;
        drop(arm);
        tokio::time::sleep(Duration::from_millis(500)).await;
        let filter = JobFilter { ended: Some(false), ..JobFilter::default() };
        if !told(self.client.jobs(&filter).await)?.is_empty() {
            bail!("others move ranges");
        }
        let left = leftover_lines(&self.cluster.metrics(late).await?, false).unwrap_or_default();
        let leaves = left.into_iter().find(|line| line.contains("leaving"));
        Ok(leaves.map(|line| format!("job {id} is over, and its range leaves: {line}")))
    }

    pub(super) async fn no_way_back(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let activate = Held::at(self, "move.activate.unsent", &drivers(&self.cluster))?;
        let id = self.begin_move(&ground.asked).await?;
        activate.comes().await?;
        let called_off = self.client.change_job(id, JobAction::Abandon, ACTOR).await;
        drop(activate);
        if let Ok(job) = called_off {
            // Where other ranges move as well, one of them may have come to the step.
            ensure!(job.handed_over_version != 0, "job {id} was called off before its range had changed hands");
            return Ok(Some(format!("job {id} was called off when its range had changed hands")));
        }
        self.over(id, stop).await.map(|()| None)
    }

    pub(super) async fn two_pieces(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        for key in [&ground.stays, &ground.moves] {
            told(self.client.put(key.clone(), "1").await)?;
        }
        let carve = Held::at(self, "job.carve.unsent", &drivers(&self.cluster))?;
        let id = self.begin_move(&ground.asked).await?;
        carve.comes().await?;
        let both = Interval::new(ground.stays.clone(), ground.range()?.end().clone())?;
        told(self.client.delete_range(both, |_| {}).await)?;
        let left = told(self.client.get(ground.moves.clone()).await)?;
        drop(carve);
        self.over(id, stop).await?;
        Ok(left.map(|_| format!("{} is there after a range delete over it", ground.moves)))
    }

    /// Moves a range twice, by the routes that `knows` hears of.
    async fn away_and_back(&self, ground: &Ground, knows: &Client, stop: &CancellationToken) -> Result<()> {
        self.over(self.begin_move(&ground.asked).await?, stop).await?;
        let back = self.asked_anew(knows, ground.asked.clone(), ground.source).await?;
        self.over(self.begin_move(&back).await?, stop).await
    }

    /// The old map names the right group, so a client sees nothing wrong: by which map the put was routed is for the logs to tell.
    pub(super) async fn old_map(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ((behind, other), ground) = (self.two_nodes(rng)?, self.ground(rng).await?);
        let (door, others) = (self.cluster.plain_client(behind, SOON / 3).await?, self.through(other).await?);
        let _stale = Held::at(self, "routes.heard", &[behind])?;
        others.away_and_back(&ground, &others.client, stop).await?;
        let _ = door.put(ground.moves.clone(), "1").await;
        ensure!(told(door.routes().await)?.version <= ground.asked.expected, "node {behind} has heard of the moves");
        Ok(None)
    }

    pub(super) async fn sent_again(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let (behind, other) = self.two_nodes(rng)?;
        let ground = self.ground(rng).await?;
        let door = self.cluster.client(Some(behind), SOON).await?;
        let others = self.cluster.client(Some(other), SOON).await?;
        let options = WriteOptions { idempotency: Some(others.new_idempotency()), ..WriteOptions::default() };
        let first = told(others.write(put(&ground.moves, "1"), options.clone()).await)?;
        let stale = Held::at(self, "routes.heard", &[behind])?;
        self.away_and_back(&ground, &others, stop).await?;
        let again = door.write(put(&ground.moves, "1"), options).await;
        drop(stale);
        match (again, first) {
            (Ok(WriteAnswer::Written { commit_ts }), WriteAnswer::Written { commit_ts: first }) => Ok((commit_ts
                != first)
                .then(|| format!("{} was put at {first}, and again at {commit_ts}", ground.moves))),
            (Err(error), _) if self.is_alone => {
                Ok(Some(format!("{} was put, and then refused: {error}", ground.moves)))
            }
            (again, first) => bail!("{first:?}, then {again:?}"),
        }
    }

    /// A range whose key has large versions that nobody can read any more, by a short `storage.gc_retention_ms`, and that are not
    /// collected yet.
    async fn dead_ground(&self, rng: &mut StdRng) -> Result<Ground> {
        let ground = self.ground(rng).await?;
        for _ in 0..24 {
            told(self.client.put(ground.moves.clone(), vec![b'v'; LARGE]).await)?;
        }
        let then = told(self.client.put(ground.moves.clone(), "1").await)?;
        tokio::time::sleep(Duration::from_millis(1_500)).await;
        self.lead_anew(ground.source, &[]).await?;
        self.gives_up(&ground, then).await.map(|()| ground)
    }

    pub(super) async fn long_look(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.dead_ground(rng).await?;
        told(self.client.put(format!("{}z", ground.moves), vec![b'v'; BEHIND]).await)?;
        let second = Held::at(self, "move.later_chunk.unsent", &drivers(&self.cluster))?;
        let id = self.begin_move(&ground.asked).await?;
        second.comes().await?;
        let copied = told(self.client.job(id).await)?.progress.context("nobody says how far the job is")?.bytes_copied;
        drop(second);
        self.over(id, stop).await?;
        Ok((copied >= BEHIND as u64).then(|| format!("the first portion of job {id} has looked at all of its range")))
    }

    pub(super) async fn dead_rows(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.dead_ground(rng).await?;
        let id = self.begin_move(&ground.asked).await?;
        match self.over(id, stop).await {
            Err(why) if self.is_alone && !stop.is_cancelled() => Ok(Some(format!("{why:#}"))),
            over => over.map(|()| None),
        }
    }

    pub(super) async fn lost_chunk(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        // A chunk each.
        let keys = [0, 1, 2].map(|n| format!("{}{n}", ground.moves));
        for key in &keys {
            told(self.client.put(key.clone(), vec![b'v'; LARGE]).await)?;
        }
        let driver = self.leads(GroupId::DEFAULT).await?;
        let first = Held::at(self, "move.first_chunk.unsent", &[driver])?;
        let later = Held::at(self, "move.later_chunk.unproposed", &self.cluster.nodes())?;
        let id = self.begin_move(&ground.asked).await?;
        first.comes().await?;
        later.comes().await.context("it takes `migration.streams` of two or more")?;
        drop(later);
        // Longer than the target lets them wait for the first one.
        tokio::time::sleep(SOON).await;
        self.lead_anew(GroupId::DEFAULT, &[]).await?;
        self.over(id, stop).await?;
        drop(first);
        for key in keys {
            if told(self.client.get(key.clone()).await)?.is_none() {
                return Ok(Some(format!("{key} was put, and is gone since job {id}")));
            }
        }
        let job = told(self.client.job(id).await)?.job.context("the job is not known")?;
        Ok((job.starts > 1).then(|| format!("the copy of job {id} had a gap, and was begun anew")))
    }

    pub(super) async fn cut_key(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        for _ in 0..4 {
            told(self.client.put(ground.moves.clone(), vec![b'v'; LARGE]).await)?;
        }
        let id = self.begin_move(&ground.asked).await?;
        let over = self.over(id, stop).await;
        if told(self.client.job(id).await)?.job.context("the job is not known")?.starts <= 1 {
            return over.map(|()| None);
        }
        // It would go on for ever. That is refused if it is over after all.
        let _ = self.client.change_job(id, JobAction::Abandon, ACTOR).await;
        Ok(Some(format!("the copy of job {id} differed from its source, and was made again")))
    }

    pub(super) async fn left_behind(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let write = async |name: &str| {
            for n in 0..WRITTEN {
                told(self.client.put(format!("{}{name}{n}", ground.moves), vec![b'v'; LARGE]).await)?;
            }
            anyhow::Ok(())
        };
        // By these it is known how fast the copy is.
        write("before").await?;
        let drivers = drivers(&self.cluster);
        let copied = Held::at(self, "job.carve.unsent", &drivers)?;
        let id = self.begin_move(&MoveRequest { max_pause: Some(LONG_PAUSE), ..ground.asked.clone() }).await?;
        copied.comes().await?;
        write("meanwhile").await?;
        let fence = Held::at(self, "move.fence_writes.unsent", &drivers)?;
        drop(copied);
        fence.comes().await?;
        let left = told(self.client.job(id).await)?.progress.context("nobody says how far the job is")?.tracked_left;
        drop(fence);
        self.over(id, stop).await?;
        ensure!(left < WRITTEN || self.is_alone, "commits may take longer than the copy while other things break");
        Ok((left >= WRITTEN).then(|| format!("job {id} holds writes back with {left} large rows left to be copied")))
    }

    pub(super) async fn too_many(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let prepare = Held::at(self, "move.prepare_import.unsent", &drivers(&self.cluster))?;
        let (mut begun, mut refused) = (Vec::new(), false);
        while !refused && begun.len() <= MOST_MOVES {
            let ground = self.ground(rng).await?;
            match self.client.start_move(&ground.asked, ACTOR).await {
                Ok(job) => begun.push(JobId(job.job_id)),
                Err(error) => refused = !error.is_unknown() && error.reason == Reason::FailedPrecondition,
            }
        }
        for id in &begun {
            // What is left of them is called off when they are over.
            let _ = self.client.change_job(*id, JobAction::Abandon, ACTOR).await;
        }
        drop(prepare);
        let until = Instant::now() + COMES;
        for id in &begun {
            self.follow(*id, until, stop, || false).await;
        }
        Ok((begun.len() > MOST_MOVES).then(|| format!("{} moves were under way at once", begun.len())))
    }
}
