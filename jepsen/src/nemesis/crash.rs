//! Crashes nodes at the steps of transactions and moves. Untried crash points come first.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use drover_client::{GroupId, JobAction, JobId, JobPhase, MoveRequest, NodeId, has_ended};
use drover_guards::{CRASH_MESSAGE, CrashPoint, HOLD, JobMark, Moment, MoveEntry, Place, TxnEntry};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::act::ACTOR;
use super::jobs::{EXTENDED_PAUSE, assist_job};
use super::{Attempt, Fault, Nemesis, Undo};
use crate::cluster::DATA_GROUPS;

/// How long to wait for a transaction to reach a point.
const TXN_TIMEOUT: Duration = Duration::from_secs(4);
/// How long to wait for a move to reach a point, allowing for other faults.
const MOVE_TIMEOUT: Duration = Duration::from_secs(15);
/// Attempts to start a move that conflicts with others.
const START_ATTEMPTS: usize = 5;
/// Long enough to expire a fence whose write pause is limited to 100 ms.
const TOO_LONG: Duration = Duration::from_millis(2_500);
/// A write pause too short for any fence.
const TOO_SHORT: Duration = Duration::from_millis(10);
/// Server arguments that make the driver fail a copy that has not caught up within a second.
const SHORT_CATCH_UP: [&str; 2] = ["--migration-catch-up-ms", "1s"];
/// Interval between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Where the driver is paused so that the move can be abandoned or its fence can expire.
const BEFORE_CUTOVER: CrashPoint = CrashPoint::Job(JobMark::CutOver, Moment::Unsent);

/// The points that a nemesis may arm.
pub fn points(fault: Fault) -> Vec<CrashPoint> {
    let is_selected = |point: &CrashPoint| match point {
        CrashPoint::Txn(..) | CrashPoint::At(Place::TxnPrepared | Place::TxnTimestamped | Place::TxnRefreshed) => {
            fault == Fault::CrashTxn
        }
        CrashPoint::Move(..) => fault == Fault::CrashMove,
        // Only the operator, here the harness, receives this response.
        CrashPoint::Job(JobMark::Abandon | JobMark::Retry, moment) => {
            fault == Fault::CrashMove && !moment.is_on_the_coordinator()
        }
        // Only a bug makes a copy differ from its source.
        CrashPoint::Job(JobMark::StartOver, _) => false,
        CrashPoint::Job(..) => fault == Fault::CrashMove,
        CrashPoint::At(_) => false,
    };
    CrashPoint::all().filter(is_selected).collect()
}

/// The scenario in which a move reaches a crash point.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scenario {
    /// The move runs normally.
    Forward,
    /// The fence expires, so the driver lifts it and fences again.
    Unfenced,
    /// The move is abandoned after the copy completes.
    Abandoned,
    /// The move fails because its write pause is too short, and is then retried.
    Failing,
}

pub(super) fn scenario(point: CrashPoint) -> Scenario {
    match point {
        CrashPoint::Move(MoveEntry::Clear, _) | CrashPoint::Job(JobMark::Unfence, _) => Scenario::Unfenced,
        CrashPoint::Move(MoveEntry::Retire, _)
        | CrashPoint::Job(JobMark::Abandon | JobMark::Freed | JobMark::Abandoned, _) => Scenario::Abandoned,
        CrashPoint::Job(JobMark::Fail | JobMark::Retry, _) => Scenario::Failing,
        CrashPoint::At(_) | CrashPoint::Txn(..) | CrashPoint::Move(..) | CrashPoint::Job(..) => Scenario::Forward,
    }
}

/// Returns the API name of a crash point's move phase, or `None` outside the phases of a successful move.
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

/// Chooses how many times a point is passed before the crash. Rare points crash the first time.
fn passes(point: CrashPoint, rng: &mut StdRng) -> u64 {
    match point {
        CrashPoint::Txn(TxnEntry::Heartbeat | TxnEntry::Rollback | TxnEntry::ResolveRolledBack, _) => 0,
        CrashPoint::Txn(..) | CrashPoint::At(_) => rng.random_range(0..4),
        CrashPoint::Move(..) | CrashPoint::Job(..) => 0,
    }
}

/// Picks a point from the least covered move phase, preferring untried points.
fn draw(points: &[CrashPoint], tried: &BTreeMap<CrashPoint, bool>, rng: &mut StdRng) -> CrashPoint {
    let left: Vec<CrashPoint> = points.iter().filter(|point| !tried.contains_key(point)).copied().collect();
    let from = if left.is_empty() { points } else { &left };
    let had = |of: &CrashPoint| tried.iter().filter(|(other, came)| **came && phase(**other) == phase(*of)).count();
    let fewest = from.iter().map(had).min();
    let from: Vec<&CrashPoint> = from.iter().filter(|point| Some(had(point)) == fewest).collect();
    **from.choose(rng).expect("there are points")
}

impl Nemesis {
    /// Arms a crash point and waits for a transaction or move to reach it.
    pub(super) async fn crash(&self, fault: Fault, rng: &mut StdRng, stop: &CancellationToken) -> Result<Attempt> {
        let tried = || self.tried.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let point = draw(&self.allowed(points(fault))?, &tried(), rng);
        tried().entry(point).or_insert(false);
        let victims = match fault {
            Fault::CrashMove => self.crash_a_move(point, rng, stop).await?,
            _ => self.crash_a_transaction(point, rng, stop).await?,
        };
        if victims.is_empty() {
            let mut attempt = Attempt::skipped("the point was not reached in time");
            attempt.what["point"] = point.to_string().into();
            return Ok(attempt);
        }
        tried().insert(point, true);
        let what = json!({"nodes": victims, "point": point.to_string()});
        Ok(Attempt::installed(what, Undo::Start(victims)))
    }

    /// Crashes a node during a client's transaction. Returns the crashed nodes.
    async fn crash_a_transaction(
        &self,
        point: CrashPoint,
        rng: &mut StdRng,
        stop: &CancellationToken,
    ) -> Result<Vec<u64>> {
        // Any node can coordinate, but only leaders reach the points on an entry's path.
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
        let since = self.cluster.log_len(node);
        self.cluster.arm(node, &[format!("{point}:{}", passes(point, rng))])?;
        let until = Instant::now() + TXN_TIMEOUT;
        while Instant::now() < until && !self.crashed_at(node, point, since) && !stop.is_cancelled() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.disarm_all()?;
        Ok(Some(node).filter(|node| self.crashed_at(*node, point, since)).into_iter().collect())
    }

    /// Starts a move with the point armed on all nodes, because other faults change leaders. Returns the crashed nodes.
    async fn crash_a_move(&self, point: CrashPoint, rng: &mut StdRng, stop: &CancellationToken) -> Result<Vec<u64>> {
        let scenario = scenario(point);
        if scenario == Scenario::Failing {
            self.shorten_catch_up().await?;
        }
        let nodes: Vec<(u64, u64)> =
            self.cluster.nodes().into_iter().map(|node| (node, self.cluster.log_len(node))).collect();
        let victims = || -> Vec<u64> {
            let ended = nodes.iter().filter(|(node, since)| self.crashed_at(*node, point, *since));
            ended.map(|(node, _)| *node).collect()
        };
        let arm = |holds: bool| {
            let lines: Vec<String> =
                std::iter::once(point.to_string()).chain(holds.then(|| format!("{HOLD}{BEFORE_CUTOVER}"))).collect();
            nodes.iter().try_for_each(|(node, _)| self.cluster.arm(*node, &lines))
        };
        let mut held = matches!(scenario, Scenario::Unfenced | Scenario::Abandoned);
        let any_crashed = async || {
            while victims().is_empty() {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        arm(held)?;
        // The request itself may crash a node. Stop before a retry crashes the next one.
        let started = tokio::select! {
            started = self.start_some_move(rng, (scenario == Scenario::Failing).then_some(TOO_SHORT)) => started,
            () = any_crashed() => Err(anyhow!("a node crashed at {point}")),
        };
        let id = match started {
            Ok(id) => id,
            Err(error) => {
                self.disarm_all()?;
                let victims = victims();
                return if victims.is_empty() { Err(error) } else { Ok(victims) };
            }
        };
        let began = Instant::now();
        let mut last = None;
        while began.elapsed() < MOVE_TIMEOUT && victims().is_empty() && !stop.is_cancelled() {
            if let Some(job) = self.poll_job(id, &mut last).await {
                if has_ended(job.phase()) {
                    break;
                }
                if scenario != Scenario::Failing || job.phase() == JobPhase::Failed {
                    assist_job(&self.client, &job, began.elapsed()).await;
                }
            }
            let lift_after = if scenario == Scenario::Abandoned { TOO_LONG / 3 } else { TOO_LONG };
            if held && began.elapsed() > lift_after {
                if scenario == Scenario::Abandoned {
                    let _ = self.client.change_job(id, JobAction::Abandon, ACTOR).await;
                }
                arm(false)?;
                held = false;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.disarm_all()?;
        if scenario == Scenario::Failing {
            self.unblock_job(id).await;
        }
        self.note_unwatched(id);
        Ok(victims())
    }

    /// Restarts the driver with a short catch-up timeout, which lasts until its next restart.
    async fn shorten_catch_up(&self) -> Result<()> {
        let driver = self.cluster.leader(&self.client, GroupId::DEFAULT).await;
        let driver = driver.ok_or_else(|| anyhow!("no leader is known"))?;
        self.cluster.kill(driver)?;
        self.cluster.start_node_with(driver, &SHORT_CATCH_UP)?;
        let id = NodeId(self.cluster.id(driver));
        let lead = async || match self.client.transfer_leader(GroupId::DEFAULT, id).await {
            Ok(_) => Ok(()),
            Err(error) => Err(anyhow!("{error}")),
        };
        self.until(MOVE_TIMEOUT, "the driver did not regain leadership", lead).await
    }

    /// Lets a deliberately failed move finish, so that its range can move again. A job that has not failed or has ended
    /// rejects the retry.
    async fn unblock_job(&self, id: JobId) {
        let allowed = JobAction::Adjust { max_pause: Some(EXTENDED_PAUSE), max_bytes_per_second: None };
        for action in [allowed, JobAction::Retry] {
            let _ = self.client.change_job(id, action, ACTOR).await;
        }
    }

    /// Starts a random move with `max_pause`, or the default pause. Retries, because other nemeses also change routes.
    pub(super) async fn start_some_move(&self, rng: &mut StdRng, max_pause: Option<Duration>) -> Result<JobId> {
        let mut why = anyhow!("no range to move");
        for _ in 0..START_ATTEMPTS {
            let Some(request) = self.find_move(rng).await? else { break };
            let request = MoveRequest { max_pause, ..request };
            match self.client.start_move(&request, ACTOR).await {
                Ok(job) => return Ok(JobId(job.job_id)),
                Err(error) => why = anyhow!("{error}"),
            }
        }
        Err(why)
    }

    fn disarm_all(&self) -> Result<()> {
        self.cluster.nodes().into_iter().try_for_each(|node| self.cluster.arm(node, &[]))
    }

    /// Whether the node's log shows a crash at `point` after offset `since`.
    fn crashed_at(&self, node: u64, point: CrashPoint, since: u64) -> bool {
        self.cluster.log_since(node, since).contains(&format!("{CRASH_MESSAGE}{point}\n"))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::SeedableRng;

    use super::*;

    #[test]
    fn every_crash_point_is_tried_before_any_repeats() {
        let mut rng = StdRng::seed_from_u64(1);
        for fault in [Fault::CrashTxn, Fault::CrashMove] {
            let all = points(fault);
            let mut tried = BTreeMap::new();
            while tried.len() < all.len() {
                let point = draw(&all, &tried, &mut rng);
                assert_eq!(tried.insert(point, rng.random_bool(0.5)), None, "{point} was drawn twice");
            }
            assert!(tried.contains_key(&draw(&all, &tried, &mut rng)));
        }
        let both = points(Fault::CrashTxn).len() + points(Fault::CrashMove).len();
        let of_others = Place::ALL.len() - 3;
        let of_operators = 2 * 2;
        let of_defects = Moment::ALL.len();
        assert_eq!(both + of_others + of_operators + of_defects, CrashPoint::all().count());
    }

    #[test]
    fn every_move_phase_is_drawn() {
        let mut rng = StdRng::seed_from_u64(1);
        let mut tried = BTreeMap::new();
        let all = points(Fault::CrashMove);
        for n in 0..12 {
            // The first points are not reached, so they do not count.
            tried.insert(draw(&all, &tried, &mut rng), n >= 6);
        }
        let phases: BTreeSet<_> = tried.iter().filter(|(_, came)| **came).map(|(point, _)| phase(*point)).collect();
        let five = ["backfill", "fence", "delta_copy", "cutover", "cleanup"].map(Some);
        assert_eq!(phases, five.into_iter().chain([None]).collect());
    }

    #[test]
    fn rare_crash_points_get_their_own_scenario() {
        let scenario_of = |name: &str| scenario(name.parse().unwrap());
        assert_eq!(scenario_of("move.clear.applied"), Scenario::Unfenced);
        assert_eq!(scenario_of("job.abandoned.unsent"), Scenario::Abandoned);
        assert_eq!(scenario_of("job.retry.applied"), Scenario::Failing);
        assert_eq!(scenario_of("move.activate.committed"), Scenario::Forward);
    }
}
