//! Moves ranges while a test runs: random ranges ([`random_move`], [`Mover`]), or one range back and forth
//! ([`Shuttle`]). [`Churn`] also splits and merges them.
//!
//! All submit jobs through the public client, as an operator does, and poll them until they end. Every wait for a job
//! has a timeout.

mod churn;
mod random;
mod shuttle;

use std::time::Duration;

use anyhow::Context;
pub use churn::{Churn, Churning};
use drover_client::{Client, Error, JobFilter, JobId, Route, Routes, SplitJob, has_ended};
pub use random::{Mover, MoverReport, random_move};
pub use shuttle::{Pace, Shuttle};

use crate::wait::{WaitError, wait_until};

/// Returns the route that contains `key`.
///
/// # Errors
/// If the routes have a gap there.
pub fn route_of<'a>(map: &'a Routes, key: &[u8]) -> anyhow::Result<&'a Route> {
    let contains = |route: &&Route| route.start <= key && route.end.as_ref().is_none_or(|end| key < end.as_ref());
    map.routes.iter().find(contains).with_context(|| format!("the routes do not cover {}", key.escape_ascii()))
}

/// Waits until a job has ended, and returns its final state.
///
/// # Errors
/// If it has not ended within `timeout`.
pub async fn wait_ended(client: &Client, job: JobId, timeout: Duration) -> Result<SplitJob, WaitError> {
    wait_until(&format!("job {job} to end"), timeout, async || {
        let status = client.job(job).await.map_err(|error| error.to_string())?;
        status.job.clone().filter(|job| has_ended(job.phase())).ok_or_else(|| format!("{status:?}"))
    })
    .await
}

async fn running_jobs(client: &Client) -> Result<Vec<SplitJob>, Error> {
    let filter = JobFilter { ended: Some(false), ..JobFilter::default() };
    Ok(client.jobs(&filter).await?.into_iter().filter_map(|status| status.job).collect())
}
