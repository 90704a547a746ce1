//! Moves one range between two groups, back and forth.

use std::time::Duration;

use drover_client::{
    Client, End, Error, GroupId, Interval, JobAction, JobId, JobPhase, MoveRequest, MoveWhat, Reason, RouteId,
    SplitJobStatus, has_ended,
};

use super::{route_of, running_jobs, wait_ended};
use crate::wait::{WaitError, wait_until};

/// The timeout for one cluster operation, including retries while nodes are down.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The limits of a move. `None` selects the cluster's default.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Pace {
    /// The maximum write pause.
    pub max_pause: Option<Duration>,
    /// The maximum copy rate while the source still serves the range.
    pub max_bytes_per_second: Option<u64>,
}

impl Pace {
    /// Allows a write pause long enough for a move to finish on a busy machine.
    pub const RELAXED: Pace = Pace { max_pause: Some(Duration::from_secs(1)), max_bytes_per_second: None };
}

/// A range, and the two groups that it moves between.
pub struct Shuttle {
    /// The client that requests the moves.
    pub client: Client,
    /// The range.
    pub interval: Interval,
    /// The groups.
    pub groups: [GroupId; 2],
}

impl Shuttle {
    /// Returns the source and the target of the next move.
    ///
    /// # Errors
    /// If the routes are unavailable for a minute.
    pub async fn direction(&self) -> Result<(GroupId, GroupId), WaitError> {
        let route = self.route().await?.1;
        let [first, second] = self.groups;
        Ok(if route.group_id == first.0 { (first, second) } else { (second, first) })
    }

    async fn route(&self) -> Result<(drover_client::CatalogVersion, drover_client::Route), WaitError> {
        wait_until("the routes", TIMEOUT, async || {
            let routes = self.client.routes().await?;
            anyhow::Ok((routes.version, route_of(&routes, self.interval.start())?.clone()))
        })
        .await
    }

    /// Starts moving the range to the other group, retrying on errors.
    ///
    /// # Errors
    /// If no attempt succeeds within a minute.
    pub async fn begin(&self, pace: Pace) -> Result<JobId, WaitError> {
        let (_, target) = self.direction().await?;
        wait_until("a move to begin", TIMEOUT, async || {
            // An earlier attempt with an unknown outcome may have started the job.
            if let Some(job) = self.live().await?.pop() {
                return Ok(job);
            }
            let (expected, route) =
                self.route().await.map_err(|error| Error::definite(Reason::Timeout, error.to_string()))?;
            let request = MoveRequest {
                expected,
                route: RouteId(route.route_id),
                what: MoveWhat::Range(self.interval.clone()),
                target,
                max_pause: pace.max_pause,
                max_bytes_per_second: pace.max_bytes_per_second,
            };
            self.client.start_move(&request, "shuttle").await.map(|job| JobId(job.job_id))
        })
        .await
    }

    async fn live(&self) -> Result<Vec<JobId>, Error> {
        let jobs = running_jobs(&self.client).await?.into_iter();
        let here = jobs.filter(|job| job.start == *self.interval.start() && job.end.as_ref() == end(&self.interval));
        Ok(here.map(|job| JobId(job.job_id)).collect())
    }

    /// Returns a job's status, retrying on errors.
    ///
    /// # Errors
    /// If no attempt succeeds within a minute.
    pub async fn status(&self, job: JobId) -> Result<SplitJobStatus, WaitError> {
        wait_until(&format!("job {job}"), TIMEOUT, async || self.client.job(job).await).await
    }

    /// Abandons a job.
    ///
    /// # Errors
    /// If no attempt succeeds within a minute.
    pub async fn abandon(&self, job: JobId) -> Result<(), WaitError> {
        let what = format!("job {job} to be abandoned");
        wait_until(&what, TIMEOUT, async || self.client.change_job(job, JobAction::Abandon, "shuttle").await.map(drop))
            .await
    }

    /// Changes a job's limits, unless the job has ended.
    ///
    /// # Errors
    /// If no attempt succeeds within a minute.
    pub async fn adjust(&self, job: JobId, pace: Pace) -> Result<(), WaitError> {
        let what = format!("job {job} to be adjusted to {pace:?}");
        let Pace { max_pause, max_bytes_per_second } = pace;
        let adjust = JobAction::Adjust { max_pause, max_bytes_per_second };
        wait_until(&what, TIMEOUT, async || match self.client.change_job(job, adjust, "shuttle").await {
            Ok(_) => Ok(()),
            Err(error) => match self.phase(job).await {
                Ok(phase) if has_ended(phase) => Ok(()),
                Ok(_) | Err(_) => Err(error.to_string()),
            },
        })
        .await
    }

    /// Retries a failed job.
    ///
    /// # Errors
    /// If no attempt succeeds within a minute.
    pub async fn retry(&self, job: JobId) -> Result<(), WaitError> {
        let what = format!("job {job} to be retried");
        wait_until(&what, TIMEOUT, async || match self.client.change_job(job, JobAction::Retry, "shuttle").await {
            Ok(_) => Ok(()),
            // The request is refused if an earlier attempt succeeded but its response was lost.
            Err(error) => match self.phase(job).await {
                Ok(phase) if phase != JobPhase::Failed => Ok(()),
                Ok(_) | Err(_) => Err(error.to_string()),
            },
        })
        .await
    }

    /// Waits until a job has ended, or has failed and needs an operator.
    ///
    /// # Errors
    /// If `timeout` expires.
    pub async fn ended_or_failed(&self, job: JobId, timeout: Duration) -> Result<JobPhase, WaitError> {
        wait_until(&format!("job {job} to end or to fail"), timeout, async || {
            let status = self.client.job(job).await.map_err(|error| error.to_string())?;
            let phase = status.job.as_ref().map(|job| job.phase());
            phase.filter(|phase| *phase == JobPhase::Failed || has_ended(*phase)).ok_or_else(|| format!("{status:?}"))
        })
        .await
    }

    /// Returns a job's current phase.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn phase(&self, job: JobId) -> Result<JobPhase, String> {
        let status = self.client.job(job).await.map_err(|error| error.to_string())?;
        Ok(status.job.as_ref().map(|job| job.phase()).ok_or("a job without a record")?)
    }

    /// Waits until a job has ended.
    ///
    /// # Errors
    /// If `timeout` expires.
    pub async fn ended(&self, job: JobId, timeout: Duration) -> Result<JobPhase, WaitError> {
        Ok(wait_ended(&self.client, job, timeout).await?.phase())
    }
}

fn end(interval: &Interval) -> Option<&bytes::Bytes> {
    match interval.end() {
        End::Key(end) => Some(end),
        End::Unbounded => None,
    }
}
