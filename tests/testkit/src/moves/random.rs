//! Moves random ranges to random groups.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use drover_client::{Client, End, GroupId, Interval, JobId, JobPhase, MoveRequest, MoveWhat, RouteId, Routes};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio_util::sync::CancellationToken;

use super::{Pace, route_of, running_jobs, wait_ended};
use crate::wait::wait_until;

/// The delay after a move could not be started.
const BACKOFF: Duration = Duration::from_millis(50);
const TIMEOUT: Duration = Duration::from_secs(120);

/// Draws one of `keys` and one of `groups`, and returns a move of that key's route, either whole or from the key on.
/// Returns `None` if the group already owns the route.
///
/// # Errors
/// If a list is empty or the routes are malformed.
pub fn random_move(
    map: &Routes,
    keys: &[impl AsRef<[u8]>],
    groups: &[GroupId],
    rng: &mut StdRng,
) -> Result<Option<MoveRequest>> {
    let key = keys.choose(rng).context("no keys to choose from")?.as_ref();
    let target = *groups.choose(rng).context("no groups to choose from")?;
    let route = route_of(map, key)?;
    let start = if rng.random_bool(0.5) { key.to_vec().into() } else { route.start.clone() };
    let range = Interval::new(start, route.end.clone().map_or(End::Unbounded, End::Key))?;
    Ok((route.group_id != target.0).then_some(MoveRequest {
        expected: map.version,
        route: RouteId(route.route_id),
        what: MoveWhat::Range(range),
        target,
        max_pause: None,
        max_bytes_per_second: None,
    }))
}

/// Runs random moves, one at a time.
pub struct Mover {
    /// The client that requests the moves.
    pub client: Client,
    /// The possible targets.
    pub groups: Vec<GroupId>,
    /// The keys whose routes are moved.
    pub keys: &'static [&'static str],
}

/// Counts of moves by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MoverReport {
    /// Moves that completed.
    pub done: usize,
    /// Moves that were abandoned.
    pub abandoned: usize,
    /// Moves that fenced or started more than once.
    pub repeated: usize,
}

impl Mover {
    /// Moves ranges until `stop` is cancelled and at least `moves` have completed.
    ///
    /// # Errors
    /// If a job takes over two minutes, or too few have completed two minutes after `stop`.
    pub async fn run(&self, seed: u64, moves: usize, stop: &CancellationToken) -> Result<MoverReport> {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut report = MoverReport::default();
        let mut stopped_at = None;
        while !stop.is_cancelled() || report.done < moves {
            let is_late = stop.is_cancelled() && stopped_at.get_or_insert_with(Instant::now).elapsed() > TIMEOUT;
            ensure!(!is_late, "expected {moves} completed moves: {report:?}");
            // Failures are expected here: a node may be down, or the routes may have changed.
            if self.start(&mut rng).await.is_err() {
                tokio::time::sleep(BACKOFF).await;
            }
            // A request with an unknown outcome may also have started a job.
            for job in wait_until("the list of jobs", TIMEOUT, async || running_jobs(&self.client).await).await? {
                let ended = wait_ended(&self.client, JobId(job.job_id), TIMEOUT).await?;
                report.repeated += usize::from(ended.starts > 1 || ended.fences > 1);
                match ended.phase() {
                    JobPhase::Done => report.done += 1,
                    _ => report.abandoned += 1,
                }
            }
        }
        Ok(report)
    }

    async fn start(&self, rng: &mut StdRng) -> Result<()> {
        if let Some(request) = random_move(&self.client.routes().await?, self.keys, &self.groups, rng)? {
            self.client.start_move(&MoveRequest { max_pause: Pace::RELAXED.max_pause, ..request }, "mover").await?;
        }
        Ok(())
    }
}
