//! Starts, abandons and pauses moves.

use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use bytes::Bytes;
use drover_client::{
    Client, GroupId, JobAction, JobFilter, JobId, JobPhase, MoveRequest, MoveWhat, RouteId, SplitJob, has_ended,
};
use drover_testkit::moves::{random_move, route_of};
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::act::ACTOR;
use super::{Attempt, Fault, Nemesis, Outcome, Undo};
use crate::cluster::DATA_GROUPS;

/// Interval between polls of a job.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long a job may copy before the harness extends its write pause.
const EXTEND_PAUSE_AFTER: Duration = Duration::from_secs(4);
/// The extended write pause.
pub(super) const EXTENDED_PAUSE: Duration = Duration::from_secs(1);
/// A pause that suffices on any machine.
pub(super) const LONG_PAUSE: Duration = Duration::from_secs(20);
/// Keys at which a moved range may start, besides route boundaries.
const SPLIT_KEYS: [&str; 10] = ["bank/2", "bank/6", "c/", "d", "k/", "p/", "set/f", "set/n", "t/g", "t/p"];
/// History field for the outcome of a second move requested on a moving range.
pub const SECOND: &str = "second";
/// The pseudo-phase recorded when the harness stops observing a move.
pub const UNWATCHED: &str = "unwatched";
/// The value of [`SECOND`] if both moves ran concurrently.
pub const BOTH: &str = "both were running";
/// History field that marks a move whose write pause was extended.
pub const LONGER_PAUSE: &str = "longer_pause";
/// History field that says whether a move has linked its files instead of copying its rows.
pub const LINKED: &str = "linked";

impl Nemesis {
    /// Runs one move, and starts it again if it was abandoned.
    pub(super) async fn moves(&self, fault: Fault, rng: &mut StdRng, stop: &CancellationToken) -> Result<Attempt> {
        let Some(request) = self.find_move(rng).await? else {
            return Ok(Attempt::skipped("no range to move"));
        };
        let mut attempt = self.one_move(fault, request.clone(), rng, stop).await?;
        if fault == Fault::Abandon && attempt.outcome == Outcome::Installed && !stop.is_cancelled() {
            let target = request.target;
            let again = self.rebuild_move(&self.client, request, target).await?;
            // Another nemesis may have moved or split the range meanwhile.
            attempt.what["again"] = match self.one_move(Fault::Move, again, rng, stop).await {
                Ok(again) => again.what,
                Err(error) => format!("{error:#}").into(),
            };
        }
        Ok(attempt)
    }

    /// Runs a move until it ends or `stop` fires. The recovery phase waits for unfinished moves.
    pub(super) async fn one_move(
        &self,
        fault: Fault,
        request: MoveRequest,
        rng: &mut StdRng,
        stop: &CancellationToken,
    ) -> Result<Attempt> {
        let job = self.client.start_move(&request, ACTOR).await.map_err(|error| anyhow!("{error}"))?;
        let id = JobId(job.job_id);
        let mut what = json!({"job": job.job_id, "source": job.source_group, "target": job.target_group});
        what["start"] = job.start.escape_ascii().to_string().into();
        if fault == Fault::Move && rng.random_ratio(1, 3) {
            what[SECOND] = self.second_move(&job, &request).await.into();
        }
        // Choose when to abandon or pause the job.
        let began = Instant::now();
        let after = began + Duration::from_millis(rng.random_range(0..60));
        let mut acted = fault == Fault::Move;
        let mut last = None;
        while !stop.is_cancelled() {
            let Some(job) = self.poll_job(id, &mut last).await else {
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            };
            if has_ended(job.phase()) {
                let done = job.phase() == JobPhase::Done;
                what["ended"] = if done { "done".into() } else { "abandoned".into() };
                what[LINKED] = job.linked.into();
                let meant = if fault == Fault::Abandon { !done } else { done && acted };
                let outcome = if meant { Outcome::Installed } else { Outcome::Unclear };
                return Ok(Attempt { outcome, what, undo: Undo::Nothing });
            }
            if assist_job(&self.client, &job, began.elapsed()).await {
                what[LONGER_PAUSE] = true.into();
            }
            if !acted && Instant::now() >= after {
                acted = match fault {
                    Fault::Abandon => self.client.change_job(id, JobAction::Abandon, ACTOR).await.is_ok(),
                    _ => self.pause_briefly(id).await,
                };
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.note_unwatched(id);
        Ok(Attempt { outcome: Outcome::Unclear, what, undo: Undo::Nothing })
    }

    /// Lets the moves that a round has left finish, because they would block those of later rounds. The recovery phase
    /// reports any that never do.
    pub(crate) async fn finish_moves(&self, within: Duration) {
        let until = Instant::now() + within;
        let running = JobFilter { ended: Some(false), ..JobFilter::default() };
        while Instant::now() < until {
            let jobs = self.client.jobs(&running).await;
            if jobs.as_ref().is_ok_and(Vec::is_empty) {
                return;
            }
            for status in jobs.unwrap_or_default() {
                let Some(job) = status.job else { continue };
                let action = match job.phase() {
                    JobPhase::Failed => JobAction::Retry,
                    _ if job.paused => JobAction::Resume,
                    JobPhase::Backfill if u128::from(job.max_pause_ms) < LONG_PAUSE.as_millis() => {
                        JobAction::Adjust { max_pause: Some(LONG_PAUSE), max_bytes_per_second: None }
                    }
                    _ => continue,
                };
                // On failure, the next poll tries again.
                let _ = self.client.change_job(JobId(job.job_id), action, ACTOR).await;
            }
            tokio::time::sleep(10 * POLL_INTERVAL).await;
        }
    }

    /// Polls a job. Records phase changes, and the first failed poll after a successful one.
    pub(super) async fn poll_job(&self, id: JobId, last: &mut Option<(i32, u64)>) -> Option<SplitJob> {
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
            let source = job.source_group;
            let target = job.target_group;
            let mut what = json!({"job": id.0, "phase": phase, "epoch": job.epoch, "source": source, "target": target});
            if let [_, keyspace] = &self.prefixes[..] {
                what["in_keyspace"] = (job.start >= keyspace).into();
            }
            self.recorder.nemesis("move-phase", what);
        }
        Some(job)
    }

    /// Records that the move's phase is no longer being observed.
    pub(super) fn note_unwatched(&self, id: JobId) {
        self.recorder.nemesis("move-phase", json!({"job": id.0, "phase": UNWATCHED}));
    }

    /// Requests a second move of a moving range, which must be rejected. Returns the outcome.
    async fn second_move(&self, first: &SplitJob, request: &MoveRequest) -> &'static str {
        let others = (2..2 + DATA_GROUPS).find(|group| ![first.source_group, first.target_group].contains(group));
        let target = GroupId(others.unwrap_or(first.source_group));
        let Ok(again) = self.rebuild_move(&self.client, request.clone(), target).await else { return "not asked for" };
        match self.client.start_move(&again, ACTOR).await {
            Err(error) if error.is_unknown() => "unclear",
            Err(_) => "refused",
            Ok(_) => match self.client.job(JobId(first.job_id)).await.ok().and_then(|status| status.job) {
                Some(first) if !has_ended(first.phase()) => BOTH,
                _ => "the first one was over",
            },
        }
    }

    /// Pauses a job briefly. Returns whether it was paused and resumed.
    async fn pause_briefly(&self, id: JobId) -> bool {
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

    /// Draws a move that changes ownership, or returns `None` after 20 attempts.
    pub(super) async fn find_move(&self, rng: &mut StdRng) -> Result<Option<MoveRequest>> {
        let keys = self.route_keys(&SPLIT_KEYS);
        for _ in 0..20 {
            if let Some(request) = self.draw_move(&keys, rng).await? {
                return Ok(Some(request));
            }
        }
        Ok(None)
    }

    /// Rebuilds a move request for the target `to`, using the current routes of `client`.
    pub(super) async fn rebuild_move(&self, client: &Client, request: MoveRequest, to: GroupId) -> Result<MoveRequest> {
        let map = client.routes().await.map_err(|error| anyhow!("{error}"))?;
        let MoveWhat::Range(range) = &request.what else { return Err(anyhow!("{:?} names no range", request.what)) };
        let route = RouteId(route_of(&map, range.start())?.route_id);
        Ok(MoveRequest { expected: map.version, route, target: to, ..request })
    }

    async fn draw_move(&self, keys: &[Bytes], rng: &mut StdRng) -> Result<Option<MoveRequest>> {
        let map = self.client.routes().await.map_err(|error| anyhow!("{error}"))?;
        let groups: Vec<GroupId> = (2..2 + DATA_GROUPS).map(GroupId).collect();
        // An adoption waits for moves.
        let max_pause = self.faults.contains(&Fault::Adopt).then_some(LONG_PAUSE);
        Ok(random_move(&map, keys, &groups, rng)?.map(|request| MoveRequest { max_pause, ..request }))
    }
}

/// Helps a job finish, as an operator would. Retries a failed job, and extends the write pause if commits on this
/// machine are too slow for the job to fence. `watched` is how long the caller has polled it. Returns whether the pause
/// was extended.
pub async fn assist_job(client: &Client, job: &SplitJob, watched: Duration) -> bool {
    let action = match job.phase() {
        JobPhase::Failed => JobAction::Retry,
        JobPhase::Backfill
            if watched > EXTEND_PAUSE_AFTER && u128::from(job.max_pause_ms) < EXTENDED_PAUSE.as_millis() =>
        {
            JobAction::Adjust { max_pause: Some(EXTENDED_PAUSE), max_bytes_per_second: None }
        }
        _ => return false,
    };
    // On failure, the caller's next poll tries again.
    client.change_job(JobId(job.job_id), action, ACTOR).await.is_ok() && job.phase() == JobPhase::Backfill
}
