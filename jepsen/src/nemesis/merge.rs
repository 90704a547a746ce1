//! Merges adjacent routes.

use std::time::{Duration, Instant};

use anyhow::Result;
use drover_client::{JobId, MergeOptions, MergeProgress, Reason, RouteId};
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::act::ACTOR;
use super::jobs::LONG_PAUSE;
use super::{Attempt, Nemesis, Undo, assist_job};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Nemesis {
    /// Runs one merge until it ends or `stop` fires. The recovery phase waits for an unfinished move.
    pub(super) async fn merge(&self, rng: &mut StdRng, stop: &CancellationToken) -> Result<Attempt> {
        let map = self.client.routes().await?;
        let Some([left, right]) = map.routes.windows(2).choose(rng) else {
            return Ok(Attempt::skipped("there is only one route"));
        };
        let mut options = MergeOptions::default();
        options.max_pause = Some(LONG_PAUSE);
        let plan = self.client.plan_merge(RouteId(left.route_id), RouteId(right.route_id), options).await?;
        let began = Instant::now();
        let mut last = None;
        while !stop.is_cancelled() {
            match self.client.advance_merge(&plan, options, ACTOR).await {
                Ok(MergeProgress::Merged(..)) => {
                    let what = json!({"key": drover_types::escape(&right.start), "moved": last.is_some()});
                    return Ok(Attempt::installed(what, Undo::Nothing));
                }
                Ok(MergeProgress::Moving(job)) => {
                    self.poll_job(JobId(job.job_id), &mut last).await;
                    assist_job(&self.client, &job, began.elapsed()).await;
                }
                Err(error) if error.is_unknown() || error.is_transient() || error.reason == Reason::Timeout => {}
                Err(error) => return Err(error.into()),
                Ok(_) => {}
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(Attempt::unclear("the run ended first"))
    }
}
