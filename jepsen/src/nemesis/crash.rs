//! Nodes that end themselves at a step of a transaction or of a move: those that were not come to before are tried first.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use drover_client::{GroupId, JobAction, JobId, JobPhase, MoveRequest, NodeId, has_ended};
use drover_guards::{CRASH_MESSAGE, CrashPoint, HOLD, JobMark, Moment, MoveEntry, Place, TxnEntry};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::act::ACTOR;
use super::jobs::{LONGER, push_on};
use super::{Broken, Fault, Mend, Nemesis};
use crate::cluster::DATA_GROUPS;

/// How long clients may take to come to a step of a transaction.
const TXN_COMES: Duration = Duration::from_secs(4);
/// How long a move may take to come to one of its own, beside other faults.
const MOVE_COMES: Duration = Duration::from_secs(15);
/// How often a move is asked for again that others were in the way of.
const ASKED: usize = 5;
/// Longer than a fence may stand that is allowed 100 ms.
const TOO_LONG: Duration = Duration::from_millis(2_500);
/// Too short for any fence.
const TOO_SHORT: Duration = Duration::from_millis(10);
/// By which a node that drives moves gives a copy up which has not caught up for a second.
const HASTY: [&str; 2] = ["--migration-catch-up-ms", "1s"];
/// Between two looks.
const LOOK: Duration = Duration::from_millis(20);
/// Where whoever drives a move waits, so that it can be called off, or its fence stands for too long.
const LATE: CrashPoint = CrashPoint::Job(JobMark::CutOver, Moment::Unsent);

/// The points that a nemesis may arm.
pub fn points(fault: Fault) -> Vec<CrashPoint> {
    let is_meant = |point: &CrashPoint| match point {
        CrashPoint::Txn(..) | CrashPoint::At(Place::TxnPrepared | Place::TxnTimestamped | Place::TxnRefreshed) => {
            fault == Fault::CrashTxn
        }
        CrashPoint::Move(..) => fault == Fault::CrashMove,
        // Its answer goes to people alone.
        CrashPoint::Job(JobMark::Abandon | JobMark::Retry, moment) => {
            fault == Fault::CrashMove && !moment.is_on_the_coordinator()
        }
        // A copy differs from its source by a defect only.
        CrashPoint::Job(JobMark::StartOver, _) => false,
        CrashPoint::Job(..) => fault == Fault::CrashMove,
        CrashPoint::At(_) => false,
    };
    CrashPoint::all().filter(is_meant).collect()
}

/// How a move comes to a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Course {
    /// By itself.
    Forward,
    /// Its fence stands for too long, so it is lifted and set again.
    Unfenced,
    /// It is called off when the copy is complete.
    Abandoned,
    /// It may hold writes back for too short a time, until it is given up; then it is tried again.
    Failing,
}

pub(super) fn course(point: CrashPoint) -> Course {
    match point {
        CrashPoint::Move(MoveEntry::Clear, _) | CrashPoint::Job(JobMark::Unfence, _) => Course::Unfenced,
        CrashPoint::Move(MoveEntry::Retire, _)
        | CrashPoint::Job(JobMark::Abandon | JobMark::Freed | JobMark::Abandoned, _) => Course::Abandoned,
        CrashPoint::Job(JobMark::Fail | JobMark::Retry, _) => Course::Failing,
        CrashPoint::At(_) | CrashPoint::Txn(..) | CrashPoint::Move(..) | CrashPoint::Job(..) => Course::Forward,
    }
}

/// The phase of a move in which a step is made, as its answers name it; `None`: none of those that a whole move goes through.
pub fn phase(point: CrashPoint) -> Option<&'static str> {
    let (before, then) = match point {
        CrashPoint::At(_) | CrashPoint::Txn(..) => return None,
        CrashPoint::Move(entry, _) => {
            use MoveEntry::*;
            let phase = match entry {
                PrepareImport | Arm | FirstChunk | LaterChunk | ListedChunk => "backfill",
                FenceWrites | Seal => "fence",
                LastChunk => "delta_copy",
                FenceReads | Activate => "cutover",
                Release => "cleanup",
                Clear | Retire => return None,
            };
            (Some(phase), Some(phase))
        }
        CrashPoint::Job(mark, _) => match mark {
            JobMark::Begin => (None, Some("backfill")),
            JobMark::Scanned | JobMark::Carve => (Some("backfill"), Some("backfill")),
            JobMark::Fence => (Some("backfill"), Some("fence")),
            JobMark::Sealed => (Some("fence"), Some("delta_copy")),
            JobMark::CutOver => (Some("delta_copy"), Some("cutover")),
            JobMark::HandOver => (Some("cutover"), Some("cutover")),
            JobMark::Activated => (Some("cutover"), Some("cleanup")),
            JobMark::Finish => (Some("cleanup"), None),
            JobMark::Unfence
            | JobMark::StartOver
            | JobMark::Fail
            | JobMark::Retry
            | JobMark::Abandon
            | JobMark::Freed
            | JobMark::Abandoned => (None, None),
        },
    };
    let is_made = match point {
        CrashPoint::Move(_, moment) | CrashPoint::Job(_, moment) => moment >= Moment::Committed,
        CrashPoint::At(_) | CrashPoint::Txn(..) => false,
    };
    if is_made { then } else { before }
}

/// How often clients pass a step before the crash. What is rare is not waited for.
fn passes(point: CrashPoint, rng: &mut StdRng) -> u64 {
    match point {
        CrashPoint::Txn(TxnEntry::Heartbeat | TxnEntry::Rollback | TxnEntry::ResolveRolledBack, _) => 0,
        CrashPoint::Txn(..) | CrashPoint::At(_) => rng.random_range(0..4),
        CrashPoint::Move(..) | CrashPoint::Job(..) => 0,
    }
}

/// One that was not tried, if there is one left: of the phase of moves in which the fewest were come to.
fn draw(points: &[CrashPoint], tried: &BTreeMap<CrashPoint, bool>, rng: &mut StdRng) -> CrashPoint {
    let left: Vec<CrashPoint> = points.iter().filter(|point| !tried.contains_key(point)).copied().collect();
    let from = if left.is_empty() { points } else { &left };
    let had = |of: &CrashPoint| tried.iter().filter(|(other, came)| **came && phase(**other) == phase(*of)).count();
    let fewest = from.iter().map(had).min();
    let from: Vec<&CrashPoint> = from.iter().filter(|point| Some(had(point)) == fewest).collect();
    **from.choose(rng).expect("there are points")
}

impl Nemesis {
    /// Lets a node end itself at a step that it comes to by what clients or a move do.
    pub(super) async fn crash(&self, fault: Fault, rng: &mut StdRng, stop: &CancellationToken) -> Result<Broken> {
        let tried = || self.tried.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let point = draw(&self.allowed(points(fault))?, &tried(), rng);
        tried().entry(point).or_insert(false);
        let victims = match fault {
            Fault::CrashMove => self.crash_a_move(point, rng, stop).await?,
            _ => self.crash_a_transaction(point, rng, stop).await?,
        };
        if victims.is_empty() {
            let mut broken = Broken::skipped("nobody came there in time");
            broken.what["point"] = point.to_string().into();
            return Ok(broken);
        }
        tried().insert(point, true);
        let what = json!({"nodes": victims, "point": point.to_string()});
        Ok(Broken::installed(what, Mend::Start(victims)))
    }

    /// Lets a node end itself at a step of some client's transaction. Who did.
    async fn crash_a_transaction(
        &self,
        point: CrashPoint,
        rng: &mut StdRng,
        stop: &CancellationToken,
    ) -> Result<Vec<u64>> {
        // Any node coordinates; only leaders come to what happens to an entry.
        let coordinates = match point {
            CrashPoint::Txn(_, moment) => moment.is_on_the_coordinator(),
            CrashPoint::At(_) | CrashPoint::Move(..) | CrashPoint::Job(..) => true,
        };
        let node = if coordinates {
            self.cluster.nodes().choose(rng).copied()
        } else {
            self.cluster.leader(&self.client, GroupId(2 + rng.random_range(0..DATA_GROUPS))).await
        };
        let node = node.ok_or_else(|| anyhow!("no leader is known"))?;
        let since = self.cluster.has_said(node);
        self.cluster.arm(node, &[format!("{point}:{}", passes(point, rng))])?;
        let until = Instant::now() + TXN_COMES;
        while Instant::now() < until && !self.ended_at(node, point, since) && !stop.is_cancelled() {
            tokio::time::sleep(LOOK).await;
        }
        self.disarm_all()?;
        Ok(Some(node).filter(|node| self.ended_at(*node, point, since)).into_iter().collect())
    }

    /// Moves a range, and lets whoever comes to a step of that end itself there: who leads changes while other things break. Who
    /// did.
    async fn crash_a_move(&self, point: CrashPoint, rng: &mut StdRng, stop: &CancellationToken) -> Result<Vec<u64>> {
        let course = course(point);
        if course == Course::Failing {
            self.drive_hastily().await?;
        }
        let nodes: Vec<(u64, u64)> =
            self.cluster.nodes().into_iter().map(|node| (node, self.cluster.has_said(node))).collect();
        let victims = || -> Vec<u64> {
            let ended = nodes.iter().filter(|(node, since)| self.ended_at(*node, point, *since));
            ended.map(|(node, _)| *node).collect()
        };
        let arm = |holds: bool| {
            let lines: Vec<String> =
                std::iter::once(point.to_string()).chain(holds.then(|| format!("{HOLD}{LATE}"))).collect();
            nodes.iter().try_for_each(|(node, _)| self.cluster.arm(*node, &lines))
        };
        let mut held = matches!(course, Course::Unfenced | Course::Abandoned);
        let somebody_ended = async || {
            while victims().is_empty() {
                tokio::time::sleep(LOOK).await;
            }
        };
        arm(held)?;
        // Who is asked for the move may end right there: the next one that is asked must not.
        let started = tokio::select! {
            started = self.start_some_move(rng, (course == Course::Failing).then_some(TOO_SHORT)) => started,
            () = somebody_ended() => Err(anyhow!("a node has ended at {point}")),
        };
        let id = match started {
            Ok(id) => id,
            Err(error) => {
                self.disarm_all()?;
                let victims = victims();
                return if victims.is_empty() { Err(error) } else { Ok(victims) };
            }
        };
        let (began, mut last) = (Instant::now(), None);
        while began.elapsed() < MOVE_COMES && victims().is_empty() && !stop.is_cancelled() {
            if let Some(job) = self.look_at(id, &mut last).await {
                if has_ended(job.phase()) {
                    break;
                }
                if course != Course::Failing || job.phase() == JobPhase::Failed {
                    push_on(&self.client, &job, began.elapsed()).await;
                }
            }
            let lift_after = if course == Course::Abandoned { TOO_LONG / 3 } else { TOO_LONG };
            if held && began.elapsed() > lift_after {
                if course == Course::Abandoned {
                    let _ = self.client.change_job(id, JobAction::Abandon, ACTOR).await;
                }
                arm(false)?;
                held = false;
            }
            tokio::time::sleep(LOOK).await;
        }
        self.disarm_all()?;
        if course == Course::Failing {
            self.let_it_pass(id).await;
        }
        self.note_unwatched(id);
        Ok(victims())
    }

    /// Has moves driven by a node that soon gives up what does not catch up, until it is started again.
    async fn drive_hastily(&self) -> Result<()> {
        let driver = self.cluster.leader(&self.client, GroupId::DEFAULT).await;
        let driver = driver.ok_or_else(|| anyhow!("no leader is known"))?;
        self.cluster.kill(driver)?;
        self.cluster.start_node_with(driver, &HASTY)?;
        let id = NodeId(self.cluster.id(driver));
        let lead = async || match self.client.transfer_leader(GroupId::DEFAULT, id).await {
            Ok(_) => Ok(()),
            Err(error) => Err(anyhow!("{error}")),
        };
        self.until(MOVE_COMES, "it does not lead again", lead).await
    }

    /// Lets a move go on that was to fail: nobody else could move its range. One that has not failed, or is over, refuses that.
    async fn let_it_pass(&self, id: JobId) {
        let allowed = JobAction::Adjust { max_pause: Some(LONGER), max_bytes_per_second: None };
        for action in [allowed, JobAction::Retry] {
            let _ = self.client.change_job(id, action, ACTOR).await;
        }
    }

    /// Begins a move, which may hold writes back for so long; none: as long as any. Others change the routes and move ranges, too, so it
    /// may take some attempts.
    pub(super) async fn start_some_move(&self, rng: &mut StdRng, max_pause: Option<Duration>) -> Result<JobId> {
        let mut why = anyhow!("nothing is to be moved");
        for _ in 0..ASKED {
            let Some(asked) = self.draw_move_at_last(rng).await? else { break };
            let asked = MoveRequest { max_pause, ..asked };
            match self.client.start_move(&asked, ACTOR).await {
                Ok(job) => return Ok(JobId(job.job_id)),
                Err(error) => why = anyhow!("{error}"),
            }
        }
        Err(why)
    }

    fn disarm_all(&self) -> Result<()> {
        self.cluster.nodes().into_iter().try_for_each(|node| self.cluster.arm(node, &[]))
    }

    /// Whether a node has ended itself at a point, by what it said behind so many bytes.
    fn ended_at(&self, node: u64, point: CrashPoint, since: u64) -> bool {
        self.cluster.said_since(node, since).contains(&format!("{CRASH_MESSAGE}{point}\n"))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng;

    use super::*;

    #[test]
    fn every_step_of_transactions_and_moves_is_tried_before_one_is_tried_again() {
        let mut rng = StdRng::seed_from_u64(1);
        for fault in [Fault::CrashTxn, Fault::CrashMove] {
            let all = points(fault);
            let mut tried = BTreeMap::new();
            while tried.len() < all.len() {
                let point = draw(&all, &tried, &mut rng);
                assert_eq!(tried.insert(point, rng.random_bool(0.5)), None, "{point} came twice");
            }
            assert!(tried.contains_key(&draw(&all, &tried, &mut rng)));
        }
        let both = points(Fault::CrashTxn).len() + points(Fault::CrashMove).len();
        let (of_others, of_people, of_defects) = (Place::ALL.len() - 3, 2 * 2, Moment::ALL.len());
        assert_eq!(both + of_others + of_people + of_defects, CrashPoint::all().count());
    }

    #[test]
    fn each_phase_of_moves_has_its_turn() {
        let (mut rng, mut tried) = (StdRng::seed_from_u64(1), BTreeMap::new());
        let all = points(Fault::CrashMove);
        for n in 0..12 {
            // The first attempts come to nothing: they do not count.
            tried.insert(draw(&all, &tried, &mut rng), n >= 6);
        }
        let phases: BTreeSet<_> = tried.iter().filter(|(_, came)| **came).map(|(point, _)| phase(*point)).collect();
        let five = ["backfill", "fence", "delta_copy", "cutover", "cleanup"].map(Some);
        assert_eq!(phases, five.into_iter().chain([None]).collect());
    }

    #[test]
    fn moves_come_to_rare_steps_on_purpose() {
        let course_of = |name: &str| course(name.parse().unwrap());
        assert_eq!(course_of("move.clear.applied"), Course::Unfenced);
        assert_eq!(course_of("job.abandoned.unsent"), Course::Abandoned);
        assert_eq!(course_of("job.retry.applied"), Course::Failing);
        assert_eq!(course_of("move.activate.committed"), Course::Forward);
    }
}
