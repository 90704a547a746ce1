use std::ops::Range;
use std::time::{Duration, Instant, SystemTime};

use drover_client::{
    Client, End, Error, GroupId, Interval, JobFilter, JobId, JobPhase, MoveRequest, MoveWhat, Reason, Route, RouteId,
    Routes, SplitJob, SplitJobStatus,
};

/// Interval between job polls, which is also the precision of phase timings.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Poll interval while the job's ETA exceeds [`SLOW_POLL_ETA`]. Each poll is a request, and its impact on clients would
/// be attributed to the move.
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(200);
const SLOW_POLL_ETA: Duration = Duration::from_secs(5);
/// Delay before retrying after a transient error.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long to retry starting a move or fetching its status.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// The reason a range move failed.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    /// No single route covers the range.
    #[error("no single route covers the range")]
    NoRoute,
    /// A request to start the move or fetch its status failed.
    #[error(transparent)]
    Client(#[from] Error),
    /// The job was abandoned.
    #[error("job {0} was abandoned")]
    CalledOff(JobId),
    /// The job failed and needs an operator.
    #[error("job {0} failed: {1}")]
    Failed(JobId, String),
}

/// Options for a range move.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MoveOptions {
    /// Maximum write pause. `None` uses the cluster's setting.
    pub max_pause: Option<Duration>,
    /// Maximum copy rate, or zero for no limit. `None` uses the cluster's setting.
    pub max_bytes_per_second: Option<u64>,
}

/// A completed range move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Moved {
    /// The job that moved the range.
    pub job: JobId,
    /// The source group.
    pub source: GroupId,
    /// The target group.
    pub target: GroupId,
    /// When the move was requested.
    pub began: SystemTime,
    /// Time from the request until the job finished.
    pub took: Duration,
    /// Time from the request until the backfill finished, including catching up with writers.
    pub backfill: Duration,
    /// Row bytes copied, as reported by polls. A row that changed during the move counts each time it is copied.
    pub bytes: u64,
    /// Whether the range's files were linked. Only the writes during the move were copied then.
    pub linked: bool,
    /// Number of times writes were fenced.
    pub fences: u64,
    /// Time windows covering the fences and the cutover, each from the last poll before to the first poll after.
    pub closed: Vec<(Instant, Instant)>,
}

/// The time windows during which a range was fenced, inferred by polling its job.
#[derive(Debug)]
struct FenceWindows {
    /// Start and end of each window. Only the last window can still grow.
    times: Vec<(Instant, Instant)>,
    is_fenced: bool,
    fences: u32,
    /// When the last poll was sent.
    last_poll: Instant,
}

impl FenceWindows {
    fn new(began: Instant) -> Self {
        Self { times: Vec::new(), is_fenced: false, fences: 0, last_poll: began }
    }

    /// Records the time from a poll's request to its response, and the phase and fence count that it returned.
    fn observe(&mut self, poll: Range<Instant>, phase: JobPhase, fences: u32) {
        match self.times.last_mut() {
            // The range was fenced at the previous poll, so extend that window, even if this is a new fence.
            Some(last) if self.is_fenced => last.1 = poll.end,
            _ if fences > self.fences => self.times.push((self.last_poll, poll.end)),
            _ => {}
        }
        self.is_fenced = is_fenced(phase);
        self.fences = fences;
        self.last_poll = poll.start;
    }
}

fn is_fenced(phase: JobPhase) -> bool {
    matches!(phase, JobPhase::Fence | JobPhase::DeltaCopy | JobPhase::Cutover)
}

/// Returns whether the job has finished its backfill or has ended.
fn has_left_backfill(phase: JobPhase) -> bool {
    is_fenced(phase) || matches!(phase, JobPhase::Cleanup | JobPhase::Done | JobPhase::Abandoned)
}

/// Returns the route that covers the whole interval, and its group.
///
/// # Errors
/// If no single route covers the interval.
pub fn route_over(routes: &Routes, interval: &Interval) -> Result<(RouteId, GroupId), MoveError> {
    let covers = |route: &&Route| {
        let end = route.end.clone().map_or(End::Unbounded, End::Key);
        Interval::new(route.start.clone(), end).is_ok_and(|whole| whole.covers(interval))
    };
    let route = routes.routes.iter().find(covers).ok_or(MoveError::NoRoute)?;
    Ok((RouteId(route.route_id), GroupId(route.group_id)))
}

/// Moves an interval to another group and waits for the job to finish. Calls `on_status` after each poll. Retries
/// transient failures to start or poll the job for up to a minute.
///
/// # Errors
/// If the job cannot be started or polled, fails, or is abandoned.
pub async fn move_range(
    client: &Client,
    interval: &Interval,
    target: GroupId,
    options: MoveOptions,
    actor: &str,
    mut on_status: impl FnMut(&SplitJobStatus),
) -> Result<Moved, MoveError> {
    let began = SystemTime::now();
    let start = Instant::now();
    let record = begin(client, interval, target, options, actor).await?;
    let job = JobId(record.job_id);
    let source = GroupId(record.source_group);
    let mut backfill = None;
    let mut bytes = 0;
    let mut closed = FenceWindows::new(start);
    loop {
        let sent = Instant::now();
        let status = with_retries(|| client.job(job)).await?;
        let now = start.elapsed();
        on_status(&status);
        bytes = status.progress.as_ref().map_or(0, |progress| progress.bytes_copied).max(bytes);
        let eta = status.progress.as_ref().and_then(|progress| progress.eta_ms).map(Duration::from_millis);
        let record = status.job.unwrap_or_default();
        let phase = record.phase();
        closed.observe(sent..start + now, phase, record.fences);
        if has_left_backfill(phase) {
            backfill.get_or_insert(now);
        }
        match phase {
            JobPhase::Failed => return Err(MoveError::Failed(job, record.failure.unwrap_or_default().why)),
            JobPhase::Abandoned => return Err(MoveError::CalledOff(job)),
            JobPhase::Done => {
                let backfill = backfill.unwrap_or(now);
                let fences = record.fences.into();
                let linked = record.linked;
                let closed = closed.times;
                return Ok(Moved { job, source, target, began, took: now, backfill, bytes, linked, fences, closed });
            }
            _ => {}
        }
        tokio::time::sleep(if eta.is_some_and(|eta| eta > SLOW_POLL_ETA) { SLOW_POLL_INTERVAL } else { POLL_INTERVAL })
            .await;
    }
}

async fn begin(
    client: &Client,
    interval: &Interval,
    target: GroupId,
    options: MoveOptions,
    actor: &str,
) -> Result<SplitJob, MoveError> {
    let until = Instant::now() + RETRY_TIMEOUT;
    loop {
        let routes = with_retries(|| client.routes()).await?;
        let (route, _) = route_over(&routes, interval)?;
        let request = MoveRequest {
            expected: routes.version,
            route,
            what: MoveWhat::Range(interval.clone()),
            target,
            max_pause: options.max_pause,
            max_bytes_per_second: options.max_bytes_per_second,
        };
        let error = match client.start_move(&request, actor).await {
            Ok(job) => return Ok(job),
            Err(error) => error,
        };
        // A request with an unknown outcome may have started the job.
        if error.is_unknown()
            && let Some(job) = find_started_job(client, interval, target).await?
        {
            return Ok(job);
        }
        let retryable = error.is_unknown() || error.is_transient() || is_temporary(error.reason);
        if !retryable || Instant::now() > until {
            return Err(error.into());
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Returns whether a rejection is temporary: the route map has changed, or an earlier job is still running.
fn is_temporary(reason: Reason) -> bool {
    matches!(reason, Reason::VersionMismatch | Reason::UnknownRoute | Reason::FailedPrecondition)
}

async fn find_started_job(client: &Client, interval: &Interval, target: GroupId) -> Result<Option<SplitJob>, Error> {
    let filter = JobFilter { ended: Some(false), target: Some(target), ..JobFilter::default() };
    let jobs = with_retries(|| client.jobs(&filter)).await?;
    Ok(jobs.into_iter().filter_map(|status| status.job).find(|job| job.start == interval.start()))
}

/// Retries a request on transient errors and unknown outcomes, for up to a minute.
async fn with_retries<T>(send: impl AsyncFn() -> Result<T, Error>) -> Result<T, Error> {
    let until = Instant::now() + RETRY_TIMEOUT;
    loop {
        match send().await {
            Err(error) if (error.is_transient() || error.is_unknown()) && Instant::now() < until => {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}

#[cfg(test)]
mod tests {
    use drover_client::CatalogVersion;

    use super::*;

    #[test]
    fn a_fence_window_spans_the_polls_around_the_fence() {
        use JobPhase::{Backfill, Cleanup, Cutover, Fence};
        let began = Instant::now();
        let at = |ms| began + Duration::from_millis(ms);
        // Each case lists the phase and fence count per poll, then the expected windows. Polls are 10 ms apart and take
        // 2 ms.
        let table = [
            (vec![(Backfill, 0), (Backfill, 0)], vec![]),
            (vec![(Backfill, 0), (Fence, 1), (Cutover, 1), (Cleanup, 1), (Cleanup, 1)], vec![(10, 42)]),
            (vec![(Backfill, 0), (Cleanup, 1), (Cleanup, 1)], vec![(10, 22)]),
            (vec![(Fence, 1), (Backfill, 1), (Backfill, 1), (Fence, 2), (Cleanup, 2)], vec![(0, 22), (30, 52)]),
            (vec![(Backfill, 0), (Backfill, 1), (Backfill, 1)], vec![(10, 22)]),
            (vec![(Fence, 1), (Fence, 2), (Cleanup, 2)], vec![(0, 32)]),
        ];
        for (polls, times) in table {
            let mut closed = FenceWindows::new(began);
            for (n, (phase, fences)) in polls.iter().enumerate() {
                let sent = 10 * (n as u64 + 1);
                closed.observe(at(sent)..at(sent + 2), *phase, *fences);
            }
            assert_eq!(
                closed.times,
                times.iter().map(|(from, to)| (at(*from), at(*to))).collect::<Vec<_>>(),
                "{polls:?}"
            );
        }
    }

    #[test]
    fn one_route_must_cover_the_whole_range() {
        let route = |start: &'static str, end: Option<&'static str>, id: u64| Route {
            start: start.into(),
            end: end.map(Into::into),
            route_id: id,
            group_id: id + 10,
            ..Route::default()
        };
        let routes = Routes { version: CatalogVersion(1), routes: vec![route("", Some("g"), 1), route("g", None, 2)] };
        let over = |start: &'static str, end: End| {
            route_over(&routes, &Interval::new(start, end).unwrap()).ok().map(|(route, group)| (route.0, group.0))
        };
        assert_eq!(over("a", End::Key("g".into())), Some((1, 11)));
        assert_eq!(over("g", End::Key("h".into())), Some((2, 12)));
        assert_eq!(over("k", End::Unbounded), Some((2, 12)));
        assert_eq!(over("a", End::Key("h".into())), None);
        assert_eq!(over("a", End::Unbounded), None);
    }
}
