//! `drover job watch`: follows a job until it finishes or fails.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use drover_client::{Client, JobId, JobPhase, SplitJob, SplitJobProgress, SplitJobStatus};
use indicatif::ProgressBar;

use super::text::{details, excess_line, headline, is_past_cutover, line};
use super::{Printer, json};
use crate::cli::{Exit, Output, notice, progress, retry};

/// Delay before reconnecting, possibly to another node.
const RECONNECT_DELAY: Duration = Duration::from_millis(200);
/// Interval between progress lines while a job stays in one phase.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// Shows a job until it finishes or fails: in place on a terminal, otherwise line by line. A caller that just started
/// the job passes it as `known`, so it is shown before any node responds.
pub async fn watch(
    client: &Client,
    printer: &Printer,
    job: JobId,
    known: Option<SplitJob>,
    output: &mut Output,
) -> anyhow::Result<Exit> {
    let live = !printer.json && std::io::stdout().is_terminal() && std::io::stderr().is_terminal();
    let bar = live.then(|| progress::bar(0, "{prefix}\n{bar:40} {bytes}/{total_bytes}\n{msg}"));
    let mut view = View { printer, bar, printed: None };
    let mut last = known.map(|job| SplitJobStatus { job: Some(job), progress: None });
    if let Some(status) = &last {
        view.show(status, output)?;
    }
    loop {
        // The stream closes when its node stops. Reconnect to another node.
        let pause = |error: &_| (last.is_some() && retry::may_pass(error)).then_some(RECONNECT_DELAY);
        let mut events = retry::with_pauses(pause, async || client.watch_job(job).await).await?;
        loop {
            match tokio::time::timeout(PROGRESS_INTERVAL, events.next()).await {
                Ok(Ok(Some(status))) => last = Some(status),
                Ok(Ok(None) | Err(_)) => break,
                // No new event, but the last change may not have been printed yet.
                Err(_) => {}
            }
            let Some(status) = &last else { continue };
            view.show(status, output)?;
            let job = status.job.as_ref();
            if let Some(end) = job.and_then(exit_for) {
                if let Some(advice) = job.and_then(advice) {
                    notice(&advice);
                }
                return Ok(end);
            }
        }
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}

/// The exit status for a job in this phase; `None` to keep watching.
fn exit_for(job: &SplitJob) -> Option<Exit> {
    match job.phase() {
        JobPhase::Done => Some(Exit::Done),
        JobPhase::Abandoned => Some(Exit::No),
        JobPhase::Failed => Some(Exit::JobFailed),
        _ => None,
    }
}

/// Advice for the user if the job failed or was abandoned.
fn advice(job: &SplitJob) -> Option<String> {
    let id = job.job_id;
    match (job.phase(), &job.failure) {
        (JobPhase::Failed, _) => Some(format!(
            "fix the cause, then resume the job with `drover job retry {id}` and watch it again, or cancel it with \
             `drover job abandon {id}`"
        )),
        (JobPhase::Abandoned, Some(failure)) => Some(format!("the job was abandoned after it failed: {}", failure.why)),
        (JobPhase::Abandoned, None) => Some("the job was abandoned; `drover audit` shows by whom".to_owned()),
        _ => None,
    }
}

/// Displays a watched job.
struct View<'a> {
    printer: &'a Printer,
    /// The progress bar, on a terminal.
    bar: Option<ProgressBar>,
    /// The last status printed, and when.
    printed: Option<(SplitJobStatus, Instant)>,
}

impl View<'_> {
    fn show(&mut self, status: &SplitJobStatus, output: &mut Output) -> std::io::Result<()> {
        if let Some(bar) = &self.bar {
            if status.job.as_ref().and_then(exit_for).is_none() {
                draw(bar, status);
                return Ok(());
            }
            bar.finish_and_clear();
        }
        let now = Instant::now();
        if !is_due(self.printed.as_ref(), status, now) {
            return Ok(());
        }
        let stopped = status.job.as_ref().filter(|job| !self.printer.json && exit_for(job).is_some());
        if let Some(excess) = stopped.and_then(excess_line) {
            output.line(&excess)?;
        }
        match self.printer.json {
            true => output.json(&json::status(&self.printer.keys, status))?,
            false => output.line(&line(status))?,
        }
        self.printed = Some((status.clone(), now));
        output.flush()
    }
}

/// Whether to print a status: immediately if its headline changed, and at intervals if only its progress did.
fn is_due(printed: Option<&(SplitJobStatus, Instant)>, status: &SplitJobStatus, now: Instant) -> bool {
    let headline_of = |status: &SplitJobStatus| status.job.as_ref().map(headline);
    printed.is_none_or(|(before, at)| {
        before != status
            && (headline_of(before) != headline_of(status) || now.saturating_duration_since(*at) >= PROGRESS_INTERVAL)
    })
}

fn draw(bar: &ProgressBar, status: &SplitJobStatus) {
    let progress = status.progress.as_ref();
    let nothing = SplitJobProgress::default();
    let known = progress.unwrap_or(&nothing);
    let total = known.bytes_total.max(known.bytes_copied);
    bar.set_length(total);
    bar.set_position(if is_past_cutover(status) { total } else { known.bytes_copied });
    bar.set_prefix(status.job.as_ref().map(headline).unwrap_or_default());
    let message = details(status).join(", ");
    bar.set_message(drover_types::escape_controls(&message, &[]).into_owned());
    bar.tick();
}

#[cfg(test)]
mod tests {
    use drover_client::SplitJobFailure;

    use super::*;

    fn job(phase: JobPhase) -> SplitJob {
        SplitJob { job_id: 7, phase: phase.into(), ..SplitJob::default() }
    }

    #[test]
    fn a_watch_exits_with_advice_when_the_job_finishes_or_fails() {
        let failure = Some(SplitJobFailure { why: "no disk".to_owned(), ..SplitJobFailure::default() });
        // Job, exit code, expected advice.
        let table = [
            (job(JobPhase::Backfill), None, None),
            // A retried job.
            (SplitJob { failure: failure.clone(), ..job(JobPhase::Backfill) }, None, None),
            (SplitJob { paused: true, ..job(JobPhase::Backfill) }, None, None),
            (job(JobPhase::Cleanup), None, None),
            (job(JobPhase::Done), Some(0), None),
            (job(JobPhase::Abandoning), None, None),
            (job(JobPhase::Abandoned), Some(1), Some("drover audit")),
            (SplitJob { failure, ..job(JobPhase::Abandoned) }, Some(1), Some("no disk")),
            (job(JobPhase::Failed), Some(6), Some("drover job retry 7")),
        ];
        for (job, code, expected) in table {
            assert_eq!(exit_for(&job).map(Exit::code), code, "{job:?}");
            match (advice(&job), expected) {
                (None, None) => {}
                (Some(advice), Some(expected)) => assert!(advice.contains(expected), "{advice}"),
                (advice, _) => panic!("{advice:?} of {job:?}"),
            }
        }
    }

    #[test]
    fn phase_changes_print_immediately_and_progress_periodically() {
        let status = |phase, bytes_copied| SplitJobStatus {
            job: Some(job(phase)),
            progress: Some(SplitJobProgress { bytes_copied, ..SplitJobProgress::default() }),
        };
        let at = Instant::now();
        let soon = Duration::from_millis(1);
        let printed = (status(JobPhase::Backfill, 5), at);
        assert!(is_due(None, &printed.0, at));
        let table = [
            (status(JobPhase::Fence, 5), soon, true),
            (status(JobPhase::Backfill, 6), soon, false),
            (status(JobPhase::Backfill, 6), PROGRESS_INTERVAL - soon, false),
            (status(JobPhase::Backfill, 6), PROGRESS_INTERVAL, true),
            (status(JobPhase::Backfill, 5), PROGRESS_INTERVAL * 2, false),
        ];
        for (status, later, due) in table {
            assert_eq!(is_due(Some(&printed), &status, at + later), due, "{status:?} after {later:?}");
        }
    }
}
