//! Questions about what was before: versions that may be gone, writes and steps that come late, answers that were lost.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use drover_client::{
    Client, CompareAndSet, End, Expectation, GroupId, IdempotencyKeys, Interval, JobAction, JobFilter, JobId,
    MoveRequest, MoveWhat, Update, WriteKind, WriteOptions,
};
use drover_guards::KEEP;
use rand::Rng;
use rand::rngs::StdRng;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::replicas::OWNER;
use super::{Armed, COMES, Held, LOOK, Probe, SOON, Told, drivers, told};
use crate::cluster::DATA_GROUPS;
use crate::nemesis::Nemesis;
use crate::nemesis::act::ACTOR;
use crate::net::halves;

/// How long a request may take to come to the leader of its group, or an entry from there to others.
pub(super) const ARRIVES: Duration = Duration::from_millis(150);
/// How long it may take until somebody goes on who was let go: he looks for that twice a second.
pub(super) const GOES_ON: Duration = Duration::from_millis(700);

/// Until nobody may read an old version any more, by a `storage.gc_retention_ms` of a second.
pub(super) const EXPIRES: Duration = Duration::from_millis(1_500);
/// Until it is gone from the files, by a short `storage.flush_interval_ms`: four of them are put together.
const COLLECTED: Duration = Duration::from_secs(4);
/// Writes that are under way together, or one after the other.
const SOME: u32 = 8;

/// For how long a fence stands that may stand for a second.
pub(super) const TOO_LONG: Duration = Duration::from_millis(1_200);
/// For how long a replica hears nothing: not long enough to stand up for election.
const BEHIND: Duration = Duration::from_millis(300);
/// How a replica says that it did not take the sum that it was asked for.
const NOT_KEPT: &str = "no digest of log index";

/// Bytes of a value of which some hundred make a copy late.
const LARGE: usize = 128 << 10;
/// How fast a range is copied that is written to much faster.
const SLOW_COPY: u64 = 512 << 10;
/// What is said of its writers then.
const SLOWED: &str = "the copy does not catch up with the writers of the range; they are slowed down";
/// What some of their writes take then at least, one after the other.
const SLOWLY: Duration = Duration::from_millis(600);

/// For how long moves are begun and called off.
const AT_IT: Duration = Duration::from_secs(8);
/// Moves that are begun together.
const TOGETHER: u32 = 32;
/// Moves that are known at most: those that have ended and are kept, and those that may be under way.
const MOST_KNOWN: usize = 1_000 + 64;

impl Nemesis {
    /// Has a group collect what nobody may read any more. A new leader says at once up to where that is.
    pub(super) async fn collect(&self, group: GroupId) -> Result<()> {
        tokio::time::sleep(EXPIRES).await;
        self.lead_anew(group, &[]).await?;
        tokio::time::sleep(COLLECTED).await;
        Ok(())
    }

    pub(super) async fn old_snapshot(&self, rng: &mut StdRng) -> Told {
        let ground = self.ground(rng).await?;
        told(self.client.put(ground.moves.clone(), "1").await)?;
        let txn = self.client.begin();
        told(txn.get(ground.moves.clone()).await)?;
        told(self.client.delete(ground.moves.clone()).await)?;
        self.collect(ground.source).await?;
        txn.put(ground.stays, "1");
        let committed = txn.commit().await;
        Ok(committed.is_ok().then(|| format!("it was committed, and {} was deleted since it was read", ground.moves)))
    }

    pub(super) async fn collected(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        for n in 0..SOME {
            told(self.client.put(ground.moves.clone(), n.to_string()).await)?;
        }
        // All versions are copied then, and the source has not added up its own.
        let records = Held::at(self, "move.later_chunk.unsent", &drivers(&self.cluster))?;
        let id = self.begin_move(&ground.asked).await?;
        records.comes().await?;
        self.collect(ground.source).await?;
        drop(records);
        self.over(id, stop).await?;
        let job = told(self.client.job(id).await)?.job.context("the answer has no job in it")?;
        Ok((job.starts > 1).then(|| format!("the copy of job {id} differed from its source, and was made again")))
    }

    pub(super) async fn buried(&self, rng: &mut StdRng) -> Told {
        let ground = self.ground(rng).await?;
        let dead: Vec<Bytes> = (0..SOME).map(|n| format!("{}{n}", ground.stays).into()).collect();
        for key in &dead {
            told(self.client.put(key.clone(), "1").await)?;
            told(self.client.delete(key.clone()).await)?;
        }
        self.collect(ground.source).await?;
        let left = told(self.client.batch_get(dead, None).await)?.versions.into_iter().flatten().count();
        Ok((left > 0).then(|| format!("{left} keys like {} were deleted, and are there again", ground.stays)))
    }

    /// Writes have their timestamps, and stand still while others lead. A comparison, or a read, then finds nothing.
    pub(super) async fn late_write(&self, probe: Probe, rng: &mut StdRng) -> Told {
        let ground = self.ground(rng).await?;
        let late = self.leads(ground.source).await?;
        let door = self.cluster.plain_client(late, SOON * 2).await?;
        let held = Held::at(self, "write.timestamped", &[late])?;
        let (keys, mut puts): (Vec<Bytes>, _) =
            ((0..SOME).map(|n| format!("{}{n}", ground.stays).into()).collect(), JoinSet::new());
        for key in keys.clone() {
            let door = door.clone();
            // What becomes of it is seen later.
            puts.spawn(async move { door.put(key, "1").await.is_ok() });
        }
        held.comes().await?;
        tokio::time::sleep(ARRIVES).await;
        let then = self.now().await?;
        self.lead_anew(ground.source, &[]).await?;
        let mut absent = Vec::new();
        for key in keys {
            let is_absent = if probe == Probe::FailedCompare {
                let compared = self.client.compare_and_set(key.clone(), Expectation::Present, Update::Delete).await;
                told(compared)? == CompareAndSet::Failed { current: None }
            } else {
                told(self.client.get(key.clone()).await)?.is_none()
            };
            if is_absent {
                absent.push(key);
            }
        }
        self.lead(ground.source, late).await?;
        drop(held);
        while puts.join_next().await.is_some() {}
        let seen = told(self.client.batch_get(absent.clone(), Some(then)).await)?.versions;
        let wrong = absent.iter().zip(seen).find(|(_, seen)| seen.is_some());
        Ok(wrong.map(|(key, _)| {
            format!("{} was there at {then}, and was found absent later", String::from_utf8_lossy(key))
        }))
    }

    /// A put whose answer is lost on the way, and whose range changes hands before it can be sent again, through a node that lets
    /// nobody wait for that, by a `limits.max_parked_requests` of zero.
    pub(super) async fn turned_away(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let leader = self.leads(ground.source).await?;
        let driver = drivers(&self.cluster).into_iter().find(|node| *node != leader).context("nobody drives moves")?;
        let mut nodes = self.cluster.nodes().into_iter();
        let door = nodes.find(|node| ![leader, driver].contains(node)).context("there are no three nodes")?;
        self.lead(GroupId::DEFAULT, driver).await?;
        let client = self.cluster.plain_client(door, COMES).await?;
        let options = WriteOptions { idempotency: Some(self.client.new_idempotency()), ..WriteOptions::default() };
        let put = WriteKind::Put { key: ground.moves.clone().into(), value: "1".into(), ttl_ms: None };
        let held = Held::at(self, "write.timestamped", &[leader])?;
        let changes_hands = async {
            tokio::time::sleep(ARRIVES).await;
            self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[door], &[leader])))?;
            drop(held);
            tokio::time::sleep(ARRIVES).await;
            let hand_over = Held::at(self, "job.hand_over.unsent", &[driver])?;
            let id = self.begin_move(&ground.asked).await?;
            hand_over.comes().await?;
            self.cluster.net.change(|faults| faults.heal(OWNER))?;
            anyhow::Ok((hand_over, id))
        };
        let (answer, changing) = tokio::join!(client.write(put, options), changes_hands);
        let (hand_over, id) = changing?;
        drop(hand_over);
        self.over(id, stop).await?;
        let is_there = told(self.client.get(ground.moves.clone()).await)?.is_some();
        let refused = answer.err().filter(|error| is_there && !error.is_unknown());
        Ok(refused.map(|error| format!("{} is there, and was refused for certain: {error}", ground.moves)))
    }

    async fn may_pause(&self, id: JobId, ms: u64) -> Result<()> {
        let adjust = JobAction::Adjust { max_pause: Some(Duration::from_millis(ms)), max_bytes_per_second: None };
        told(self.client.change_job(id, adjust, ACTOR).await).map(drop)
    }

    /// A fence is lifted, a key is put, and another fence is set. The replica beside who drives the move has heard of the first one only,
    /// and he does not reach its leader.
    pub(super) async fn old_seal(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let (leader, driver) = (self.leads_only(ground.source).await?, self.leads(GroupId::DEFAULT).await?);
        let third = self.cluster.nodes().into_iter().find(|node| ![leader, driver].contains(node));
        let third = third.context("there are no three nodes")?;
        self.lead(ground.asked.target, third).await?;
        let between = self.through(third).await?;
        let cut_over = Held::at(self, "job.cut_over.unsent", &[driver])?;
        let id = self.begin_move(&ground.asked).await?;
        cut_over.comes().await?;
        self.may_pause(id, 100).await?;
        tokio::time::sleep(ARRIVES).await;
        self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[driver], &[leader])))?;
        tokio::time::sleep(TOO_LONG).await;
        let lift = Held::at(self, "move.clear.unsent", &[driver])?;
        drop(cut_over);
        lift.comes().await?;
        between.may_pause(id, 10_000).await?;
        let fence = Held::at(self, "move.fence_writes.unsent", &[driver])?;
        let noted = Held::at(self, "job.fence.unsent", &[driver])?;
        drop(lift);
        fence.comes().await?;
        told(between.client.put(ground.moves.clone(), "1").await)?;
        drop((fence, noted));
        between.over(id, stop).await?;
        let is_lost = told(between.client.get(ground.moves.clone()).await)?.is_none();
        Ok(is_lost.then(|| format!("{} was put, and is gone since job {id}", ground.moves)))
    }

    /// A fence is lifted, and another one set. Then the first is lifted once more.
    pub(super) async fn late_lift(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let (late, drivers) = (self.leads_only(ground.source).await?, drivers(&self.cluster));
        let cut_over = Held::at(self, "job.cut_over.unsent", &drivers)?;
        let id = self.begin_move(&ground.asked).await?;
        cut_over.comes().await?;
        self.may_pause(id, 100).await?;
        tokio::time::sleep(TOO_LONG).await;
        let lift = Held::at(self, "move.clear.unproposed", &[late])?;
        drop(cut_over);
        lift.comes().await?;
        // It is sent again, and passes.
        let kept = Armed::by(&self.cluster, late, format!("{KEEP}{}", lift.point))?;
        drop(lift);
        self.may_pause(id, 1_000).await?;
        let hand_over = Held::at(self, "job.hand_over.unsent", &drivers)?;
        hand_over.comes().await?;
        drop(kept);
        tokio::time::sleep(GOES_ON).await;
        let written = self.client.with_deadline(SOON / 2).put(ground.moves.clone(), "1").await;
        // When the time is over nobody is held any more, and the range changes hands.
        let is_open = written.is_ok() && !stop.is_cancelled();
        if is_open {
            told(self.client.change_job(id, JobAction::Abandon, ACTOR).await)?;
        }
        drop(hand_over);
        self.over(id, stop).await?;
        Ok(is_open.then(|| format!("{} was put while job {id} was about to hand its range over", ground.moves)))
    }

    /// A replica hears of the entry at which its sum is asked for together with what comes behind it.
    pub(super) async fn late_digest(&self, rng: &mut StdRng) -> Told {
        let group = GroupId(2 + rng.random_range(0..DATA_GROUPS));
        let leader = self.leads(group).await?;
        let mut replicas = self.cluster.replicas(group.0).into_iter();
        let behind = replicas.find(|node| *node != leader).context("it has one replica")?;
        let door = self.cluster.client(Some(leader), SOON * 2).await?;
        self.cluster.net.change(|faults| faults.cut(OWNER, halves(&[behind], &self.cluster.nodes())))?;
        let hears_again = async {
            tokio::time::sleep(BEHIND).await;
            self.cluster.net.change(|faults| faults.heal(OWNER))
        };
        let (compared, healed) = tokio::join!(door.compare_digests(group), hears_again);
        healed?;
        let wrong = match &compared {
            Ok(all) if all.digests.iter().all(|digest| digest.error.is_empty()) => !all.equal,
            Ok(all) => all.digests.iter().any(|digest| digest.error.contains(NOT_KEPT)),
            Err(error) => error.message.contains(NOT_KEPT),
        };
        if wrong {
            return Ok(Some(format!("the replicas of group {group} do not say the same of one entry: {compared:?}")));
        }
        let answers = told(compared)?;
        ensure!(answers.equal, "not all replicas have answered: {answers:?}");
        Ok(None)
    }

    pub(super) async fn outrun(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let ground = self.ground(rng).await?;
        let value = Bytes::from(vec![b'v'; LARGE]);
        for n in 0..SOME * 3 {
            told(self.client.put(format!("{}{n}", ground.moves), value.clone()).await)?;
        }
        let since: Vec<(u64, u64)> =
            drivers(&self.cluster).into_iter().map(|node| (node, self.cluster.has_said(node))).collect();
        let id = self.begin_move(&MoveRequest { max_bytes_per_second: Some(SLOW_COPY), ..ground.asked }).await?;
        let mut writers: JoinSet<()> = JoinSet::new();
        for writer in 0..4 {
            let (client, key, value) = (self.client.clone(), format!("{}w{writer}", ground.moves), value.clone());
            writers.spawn(async move {
                loop {
                    // One that is refused makes the copy no later, and the next one does.
                    let _ = client.put(key.clone(), value.clone()).await;
                }
            });
        }
        let are_slowed = || since.iter().any(|(node, since)| self.cluster.said_since(*node, *since).contains(SLOWED));
        let until = Instant::now() + COMES;
        while !are_slowed() && Instant::now() < until {
            tokio::time::sleep(LOOK * 5).await;
        }
        writers.shutdown().await;
        // Until the leader of the source knows.
        tokio::time::sleep(ARRIVES * 2).await;
        let began = Instant::now();
        for _ in 0..SOME / 2 {
            told(self.client.put(ground.moves.clone(), value.clone()).await)?;
        }
        let (took, were_slowed) = (began.elapsed(), are_slowed());
        told(self.client.change_job(id, JobAction::Abandon, ACTOR).await)?;
        self.over(id, stop).await?;
        ensure!(were_slowed, "the copy kept up with the writers");
        let ms = took.as_millis();
        Ok((took < SLOWLY).then(|| format!("the writers of job {id} were to be slowed down, and take {ms} ms")))
    }

    pub(super) async fn long_history(&self, rng: &mut StdRng, stop: &CancellationToken) -> Told {
        let until = Instant::now() + AT_IT;
        while Instant::now() < until && !stop.is_cancelled() {
            let ground = self.ground(rng).await?;
            let mut moves = JoinSet::new();
            for n in 0..TOGETHER {
                let name = format!("{}{n:02}", ground.moves);
                let range = Interval::new(name.clone(), End::Key(format!("{name}~").into()))?;
                let asked = MoveRequest { what: MoveWhat::Range(range), ..ground.asked.clone() };
                let client = self.client.clone();
                moves.spawn(async move {
                    // Whether it is refused or goes on to its end: there are others.
                    if let Ok(job) = client.start_move(&asked, ACTOR).await {
                        let _ = client.change_job(JobId(job.job_id), JobAction::Abandon, ACTOR).await;
                    }
                });
            }
            while moves.join_next().await.is_some() {}
        }
        let known = told(self.client.jobs(&JobFilter::default()).await)?.len();
        Ok((known > MOST_KNOWN).then(|| format!("{known} moves are known, nearly all of them over")))
    }

    /// A node is lost that has passed a write on and has no answer yet: it is gone until the client gives up, or comes back soon if the
    /// client has not named its write.
    pub(super) async fn lost_answer(&self, probe: Probe, rng: &mut StdRng) -> Told {
        let ground = self.ground(rng).await?;
        let leader = self.leads(ground.source).await?;
        let mut nodes = self.cluster.nodes().into_iter();
        let door = nodes.find(|node| *node != leader).context("there is one node")?;
        let is_named = probe == Probe::LostAnswer;
        let builder = Client::builder().endpoints([self.cluster.endpoint(door)]).only_these_endpoints();
        let builder = match is_named {
            true => builder.deadline(SOON),
            false => builder.deadline(COMES).idempotency_keys(IdempotencyKeys::Off),
        };
        let client = told(builder.connect().await)?;
        let held = Held::at(self, "write.timestamped", &[leader])?;
        let is_lost = async {
            tokio::time::sleep(ARRIVES).await;
            self.cluster.kill(door)?;
            drop(held);
            if is_named { Ok(()) } else { self.cluster.start_node(door) }
        };
        let update = Update::Put { value: "1".into(), ttl_ms: None };
        let written = client.compare_and_set(ground.moves.clone(), Expectation::Absent, update);
        let (written, lost) = tokio::join!(written, is_lost);
        self.cluster.start_node(door)?;
        lost?;
        let key = &ground.moves;
        let is_there = told(self.client.get(key.clone()).await)?.is_some();
        Ok(match written {
            Err(error) if is_there && !error.is_unknown() => {
                Some(format!("{key} is there, and was refused for certain: {error}"))
            }
            Ok(CompareAndSet::Failed { .. }) if is_there => {
                Some(format!("{key} was put once, by one client, and was sent again when it was there"))
            }
            _ => None,
        })
    }
}
