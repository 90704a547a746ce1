//! Moves ranges, calls moves off, and pauses them.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use drover_client::{Client, GroupId, JobAction, JobId, JobPhase, MoveRequest, MoveWhat, RouteId, SplitJob, has_ended};
use drover_testkit::moves::{random_move, route_of};
use rand::Rng;
use rand::rngs::StdRng;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::act::ACTOR;
use super::{Broken, Fault, Mend, Nemesis, Outcome};
use crate::cluster::DATA_GROUPS;

/// Between two looks at a job.
const LOOK: Duration = Duration::from_millis(20);
/// For how long a range is copied before its job may hold writes back for longer.
const PATIENCE: Duration = Duration::from_secs(4);
/// For how long it may then.
pub(super) const LONGER: Duration = Duration::from_secs(1);
/// Where a range may begin, other than where a route does.
const PLACES: [&str; 10] = ["bank/2", "bank/6", "c/", "d", "k/", "p/", "set/f", "set/n", "t/g", "t/p"];
/// What is said of a second move that was asked for while a range moves.
pub const SECOND: &str = "second";
/// What is noted in the place of a phase when nobody looks at a move any more.
pub const UNWATCHED: &str = "unwatched";
/// It says that both were under way.
pub const BOTH: &str = "both were under way";
/// What is said of a move that was allowed to hold writes back for longer than moves are by themselves.
pub const LONGER_PAUSE: &str = "longer_pause";

impl Nemesis {
    /// One move; one that was called off is asked for again.
    pub(super) async fn moves(&self, fault: Fault, rng: &mut StdRng, stop: &CancellationToken) -> Result<Broken> {
        let Some(asked) = self.draw_move_at_last(rng).await? else {
            return Ok(Broken::skipped("every range is where it was to go"));
        };
        let mut broken = self.one_move(fault, asked.clone(), rng, stop).await?;
        if fault == Fault::Abandon && broken.outcome == Outcome::Installed && !stop.is_cancelled() {
            let target = asked.target;
            let again = self.asked_anew(&self.client, asked, target).await?;
            // Somebody else may have moved or divided the range meanwhile.
            broken.what["again"] = match self.one_move(Fault::Move, again, rng, stop).await {
                Ok(again) => again.what,
                Err(error) => format!("{error:#}").into(),
            };
        }
        Ok(broken)
    }

    /// What is still under way at `stop` is left to the end of the run, which waits for it.
    pub(super) async fn one_move(
        &self,
        fault: Fault,
        asked: MoveRequest,
        rng: &mut StdRng,
        stop: &CancellationToken,
    ) -> Result<Broken> {
        let job = self.client.start_move(&asked, ACTOR).await.map_err(|error| anyhow!("{error}"))?;
        let id = JobId(job.job_id);
        let mut what = json!({"job": job.job_id, "source": job.source_group, "target": job.target_group});
        if fault == Fault::Move && rng.random_ratio(1, 3) {
            what[SECOND] = self.second_move(&job, &asked).await.into();
        }
        // When something is done about it.
        let began = Instant::now();
        let after = began + Duration::from_millis(rng.random_range(0..60));
        let mut acted = fault == Fault::Move;
        let mut last = None;
        while !stop.is_cancelled() {
            let Some(job) = self.look_at(id, &mut last).await else {
                tokio::time::sleep(LOOK).await;
                continue;
            };
            if has_ended(job.phase()) {
                let done = job.phase() == JobPhase::Done;
                what["ended"] = if done { "done".into() } else { "abandoned".into() };
                let meant = if fault == Fault::Abandon { !done } else { done && acted };
                let outcome = if meant { Outcome::Installed } else { Outcome::Unclear };
                return Ok(Broken { outcome, what, mend: Mend::Nothing });
            }
            if push_on(&self.client, &job, began.elapsed()).await {
                what[LONGER_PAUSE] = true.into();
            }
            if !acted && Instant::now() >= after {
                acted = match fault {
                    Fault::Abandon => self.client.change_job(id, JobAction::Abandon, ACTOR).await.is_ok(),
                    _ => self.stand_still(id).await,
                };
            }
            tokio::time::sleep(LOOK).await;
        }
        self.note_unwatched(id);
        Ok(Broken { outcome: Outcome::Unclear, what, mend: Mend::Nothing })
    }

    /// How a move stands now. Takes down a phase that is another one than the last time, and that nobody answers.
    pub(super) async fn look_at(&self, id: JobId, last: &mut Option<(i32, u64)>) -> Option<SplitJob> {
        let Some(job) = self.client.job(id).await.ok().and_then(|status| status.job) else {
            if last.take().is_some() {
                self.note_unwatched(id);
            }
            return None;
        };
        let now = Some((job.phase, job.epoch));
        if *last != now {
            *last = now;
            let phase = job.phase().as_str_name().trim_start_matches("PHASE_").to_lowercase();
            let (source, target) = (job.source_group, job.target_group);
            let what = json!({"job": id.0, "phase": phase, "epoch": job.epoch, "source": source, "target": target});
            self.recorder.nemesis("move-phase", what);
        }
        Some(job)
    }

    /// Takes down that nobody looks at a move any more, whatever phase it is in.
    pub(super) fn note_unwatched(&self, id: JobId) {
        self.recorder.nemesis("move-phase", json!({"job": id.0, "phase": UNWATCHED}));
    }

    /// Asks for another move of a range that moves: whether it was refused, as it has to be.
    async fn second_move(&self, first: &SplitJob, asked: &MoveRequest) -> &'static str {
        let others = (2..2 + DATA_GROUPS).find(|group| ![first.source_group, first.target_group].contains(group));
        let target = GroupId(others.unwrap_or(first.source_group));
        let Ok(again) = self.asked_anew(&self.client, asked.clone(), target).await else { return "not asked for" };
        match self.client.start_move(&again, ACTOR).await {
            Err(error) if error.is_unknown() => "unclear",
            Err(_) => "refused",
            Ok(_) => match self.client.job(JobId(first.job_id)).await.ok().and_then(|status| status.job) {
                Some(first) if !has_ended(first.phase()) => BOTH,
                _ => "the first one was over",
            },
        }
    }

    /// Pauses a job for a while; whether it was.
    async fn stand_still(&self, id: JobId) -> bool {
        if self.client.change_job(id, JobAction::Pause, ACTOR).await.is_err() {
            return false;
        }
        tokio::time::sleep(Duration::from_millis(700)).await;
        for _ in 0..50 {
            if self.client.change_job(id, JobAction::Resume, ACTOR).await.is_ok() {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        false
    }

    /// A move that changes something, unless there is none in many attempts.
    pub(super) async fn draw_move_at_last(&self, rng: &mut StdRng) -> Result<Option<MoveRequest>> {
        for _ in 0..20 {
            if let Some(asked) = self.draw_move(rng).await? {
                return Ok(Some(asked));
            }
        }
        Ok(None)
    }

    /// A move of the same range by the routes that `client` hears of now, to a group of choice.
    pub(super) async fn asked_anew(&self, client: &Client, asked: MoveRequest, to: GroupId) -> Result<MoveRequest> {
        let map = client.routes().await.map_err(|error| anyhow!("{error}"))?;
        let MoveWhat::Range(range) = &asked.what else { return Err(anyhow!("{:?} names no range", asked.what)) };
        let route = RouteId(route_of(&map, range.start())?.route_id);
        Ok(MoveRequest { expected: map.version, route, target: to, ..asked })
    }

    async fn draw_move(&self, rng: &mut StdRng) -> Result<Option<MoveRequest>> {
        let map = self.client.routes().await.map_err(|error| anyhow!("{error}"))?;
        let groups: Vec<GroupId> = (2..2 + DATA_GROUPS).map(GroupId).collect();
        random_move(&map, &PLACES, &groups, rng)
    }
}

/// Does what whoever watches over a job does, so that it comes to its end: one that has failed is tried again, and one that does not
/// come to hold writes back, as commits take too long on this machine, may do so for longer: whether it got that. `watched`: for how long
/// it was looked at.
pub async fn push_on(client: &Client, job: &SplitJob, watched: Duration) -> bool {
    let action = match job.phase() {
        JobPhase::Failed => JobAction::Retry,
        JobPhase::Backfill if watched > PATIENCE && u128::from(job.max_pause_ms) < LONGER.as_millis() => {
            JobAction::Adjust { max_pause: Some(LONGER), max_bytes_per_second: None }
        }
        _ => return false,
    };
    // Whoever watches looks again.
    client.change_job(JobId(job.job_id), action, ACTOR).await.is_ok() && job.phase() == JobPhase::Backfill
}
