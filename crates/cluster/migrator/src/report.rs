//! Builds a job's progress report for operators. Does no I/O.

use std::time::Duration;

use drover_catalog::job::{JobPhase, JobProgress, JobStep, SplitJob, WaitingFor};
use drover_fsm::moving::ImportJob;
use tokio::time::Instant;

use crate::MigratorOptions;
use crate::budget::LASTING_MISS;
use crate::measure::Measurements;
use crate::observation::{Backlog, Observation, TrackerSize, estimate};
use crate::projection::{commit_time, eta, projected_pause};
use crate::stall::commits_are_slow;

/// The inputs of a report, apart from the observed source and target.
pub(crate) struct Report<'a> {
    pub(crate) job: &'a SplitJob,
    pub(crate) options: &'a MigratorOptions,
    pub(crate) measures: &'a Measurements,
    /// The range's size in the source's store, in bytes. Zero if unknown.
    pub(crate) size: u64,
    /// The write limit in bytes per second, if writers are throttled.
    pub(crate) limit: Option<u64>,
}

impl Report<'_> {
    /// The job's progress before it runs `step`.
    pub(crate) fn before(&self, observation: &Observation, step: &JobStep, now: Instant) -> JobProgress {
        let measured = self.measured(observation.import(), observation.backlog());
        let projected = observation.projected(self.measures);
        let obstacle = observation.obstacle(self.job, self.measures);
        let is_stuck = obstacle.is_some() && self.limit.is_none() && self.measures.missed_for(now) >= LASTING_MISS;
        let misses_pause =
            commits_are_slow(step, obstacle) || (is_stuck && *step == JobStep::CopyTracked { close: false });
        let eta_ms = match self.job.phase {
            JobPhase::Planned | JobPhase::Backfill if has_eta(step) && !misses_pause => measured.eta_ms,
            JobPhase::Fence | JobPhase::DeltaCopy | JobPhase::Cutover if self.measures.bytes_per_second() > 0 => {
                Some(ms(projected.saturating_sub(self.measures.fenced_for(now))))
            }
            _ => None,
        };
        let waits_for = if misses_pause { self.pause_that_fits(projected) } else { self.waits_for(projected, step) };
        let write_pause_ms = self.measures.last_pauses.map(|pauses| ms(pauses.write));
        let read_pause_ms = self.measures.last_pauses.map(|pauses| ms(pauses.read));
        JobProgress { job: self.job.id, waits_for, eta_ms, write_pause_ms, read_pause_ms, ..measured }
    }

    /// The job's progress after another chunk. `listed` is the last observed size of the source's tracker, and `known`
    /// is the report from the start of the round.
    pub(crate) fn during(&self, known: JobProgress, import: &ImportJob, listed: TrackerSize) -> JobProgress {
        let JobProgress { job, waits_for, write_pause_ms, read_pause_ms, .. } = known;
        let measured = self.measured(Some(import), listed.backlog(import.tracked));
        JobProgress { job, waits_for, write_pause_ms, read_pause_ms, ..measured }
    }

    /// The fields that follow from the size of the copy and from its backlog.
    fn measured(&self, import: Option<&ImportJob>, backlog: Backlog) -> JobProgress {
        let (bytes_copied, is_copied) = import.map_or((0, false), |import| (import.bytes, import.versions.done));
        let whole = if is_copied { bytes_copied } else { bytes_copied.max(self.size) };
        let bytes_total = whole.saturating_add(backlog.bytes);
        let projected = projected_pause(&estimate(backlog.bytes, self.measures));
        let eta = eta(bytes_total - bytes_copied, self.rate(), self.measures.written_per_second(), projected);
        JobProgress {
            bytes_copied,
            bytes_total,
            bytes_per_second: self.rate(),
            tracked_left: backlog.rows,
            projected_pause_ms: ms(projected),
            eta_ms: eta.filter(|_| self.size > 0 || is_copied).map(ms),
            ..JobProgress::default()
        }
    }

    /// The copy rate including pacing, in bytes per second.
    fn rate(&self) -> u64 {
        match self.job.paused {
            true => 0,
            false => self.options.paced_rate(self.measures.bytes_per_second(), self.job.options.max_bytes_per_second),
        }
    }

    fn pause_that_fits(&self, projected: Duration) -> String {
        let likely = projected.as_millis();
        let allowed = self.job.options.max_pause_ms;
        let estimate = estimate(0, self.measures);
        let commits = commit_time(&estimate).as_millis();
        let locks = estimate.drain.as_millis();
        format!(
            "a write pause within budget: {likely} ms are projected, and {allowed} ms are allowed (commits take \
             {commits} ms, and locks {locks} ms)"
        )
    }

    fn waits_for(&self, projected: Duration, step: &JobStep) -> String {
        if let Some(limit) = self.limit {
            return format!("the copy to catch up: writers are throttled to {limit} bytes per second");
        }
        let what = match step {
            JobStep::Wait(WaitingFor::Resume) => "an operator to resume it",
            JobStep::Wait(WaitingFor::Retry) => "an operator to retry or abandon it",
            JobStep::Wait(WaitingFor::Turn) => {
                return format!("its turn: at most {} ranges are copied concurrently", self.options.jobs_at_once);
            }
            JobStep::Wait(WaitingFor::Writers) => return self.pause_that_fits(projected),
            JobStep::Wait(WaitingFor::Source) => "a leader of the source",
            JobStep::Wait(WaitingFor::Target) if self.job.range_is_free => {
                "a leader of the target, to drop its copy; the range is free for other jobs"
            }
            JobStep::Wait(WaitingFor::Target) => "a leader of the target",
            JobStep::Scan => "the source to checksum its rows",
            JobStep::ResolveLocks => "transactions that hold locks in the range",
            _ => "",
        };
        what.to_owned()
    }
}

/// Whether the job will finish unaided in a predictable time. The duration of a checksum is unknown.
fn has_eta(step: &JobStep) -> bool {
    use WaitingFor::{Nothing, Resume, Retry, Turn, Writers};
    !matches!(step, JobStep::Scan | JobStep::Wait(Resume | Retry | Turn | Writers | Nothing))
}

fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use drover_fsm::moving::{MoveFacts, Stream};
    use drover_types::{GroupId, Interval, JobEpoch, JobId, ShardId};

    use super::*;
    use crate::test_job::job;

    const MIB: u64 = 1 << 20;

    fn import(bytes: u64, versions: bool, records: bool) -> ImportJob {
        let begun = ImportJob::begun(JobId(5), JobEpoch(1), Interval::all(), ShardId(9), GroupId(2));
        let stream = |done| Stream { done, ..Stream::default() };
        ImportJob { bytes, versions: stream(versions), records: stream(records), ..begun }
    }

    fn seen(import: ImportJob) -> Observation {
        let target = Some(MoveFacts { import: Some(import), ..MoveFacts::default() });
        Observation { target, ..Observation::default() }
    }

    /// The measurements of a copy of 10 MiB per second.
    fn measures() -> Measurements {
        let mut measures = Measurements::default();
        measures.copied(10 * MIB, MIB, Duration::from_secs(1));
        measures
    }

    /// The progress of a job that copies 10 MiB per second at a 50% duty cycle.
    fn reported(phase: JobPhase, size: u64, observation: &Observation, step: &JobStep) -> JobProgress {
        let job = &job(5, phase);
        let options = &MigratorOptions::default();
        Report { job, options, measures: &measures(), size, limit: None }.before(observation, step, Instant::now())
    }

    #[test]
    fn an_eta_needs_a_size_a_rate_and_a_running_job() {
        use JobPhase::{Backfill, Cleanup, Failed, Planned};
        let copies = JobStep::CopyVersions;
        let waits = JobStep::Wait(WaitingFor::Resume);
        let part = seen(import(10 * MIB, false, false));
        let all = seen(import(10 * MIB, true, true));
        let table = [
            ("nothing is copied yet", reported(Planned, 0, &Observation::default(), &JobStep::PrepareImport), None),
            ("half is copied", reported(Backfill, 20 * MIB, &part, &copies), Some(2_000)),
            ("more than estimated", reported(Backfill, MIB, &part, &copies), Some(0)),
            ("unknown size", reported(Backfill, 0, &part, &copies), None),
            ("all is copied", reported(Backfill, 0, &all, &JobStep::CopyTracked { close: false }), Some(0)),
            ("checksumming", reported(Backfill, 0, &all, &JobStep::Scan), None),
            ("it is paused", reported(Backfill, 20 * MIB, &part, &waits), None),
            ("it has failed", reported(Failed, 20 * MIB, &part, &waits), None),
            ("cleaning up", reported(Cleanup, 20 * MIB, &Observation::default(), &JobStep::Release), None),
        ];
        for (case, progress, eta_ms) in table {
            assert_eq!(progress.eta_ms, eta_ms, "{case}");
        }
    }

    #[test]
    fn a_job_reports_that_it_waits_for_the_checksum() {
        let reported = reported(JobPhase::Backfill, 0, &seen(import(10 * MIB, true, true)), &JobStep::Scan);
        assert_eq!(reported.waits_for, "the source to checksum its rows");
    }

    #[test]
    fn the_remaining_work_shrinks_with_each_chunk() {
        let job = job(5, JobPhase::Backfill);
        let options = MigratorOptions::default();
        let measures = measures();
        let report = Report { job: &job, options: &options, measures: &measures, size: 40 * MIB, limit: None };
        let known = JobProgress { waits_for: "kept from the last report".to_owned(), ..JobProgress::default() };
        // The tracker has five rows of 1 MiB. The copy has none, then two; then the tracker grows to eight.
        let during = |copied: u64, tracked: u64, listed: u64| {
            let import = ImportJob { tracked, ..import(copied * MIB, copied >= 40, copied >= 41) };
            let reported = report.during(known.clone(), &import, TrackerSize { rows: listed, bytes: listed * MIB });
            assert_eq!(reported.waits_for, known.waits_for);
            let pause_s = reported.projected_pause_ms as f64 / 1_000.0;
            (reported.bytes_copied / MIB, reported.bytes_total / MIB, reported.tracked_left, pause_s, reported.eta_ms)
        };
        assert_eq!(during(10, 0, 5), (10, 45, 5, 0.5, Some(7_500)));
        assert_eq!(during(40, 0, 5), (40, 45, 5, 0.5, Some(1_500)));
        assert_eq!(during(43, 2, 5), (43, 46, 3, 0.3, Some(900)), "copying tracked writes");
        assert_eq!(during(43, 2, 8), (43, 49, 6, 0.6, Some(1_800)), "more was written meanwhile");
        assert_eq!(during(49, 8, 8), (49, 49, 0, 0.0, Some(0)));
    }

    #[test]
    fn the_reported_rate_includes_pacing() {
        // Rate limit, whether the job is paused, reported rate, in MiB per second. The raw rate is 10, at a duty cycle
        // of 50% with a limit and 100% without.
        for (allowed, paused, expect) in [(0, false, 10), (20, false, 5), (2, false, 2), (0, true, 0), (2, true, 0)] {
            let mut job = SplitJob { paused, ..job(5, JobPhase::Backfill) };
            job.options.max_bytes_per_second = allowed * MIB;
            let options = MigratorOptions::default();
            let measures = measures();
            let report = Report { job: &job, options: &options, measures: &measures, size: 20 * MIB, limit: None };
            let before = report.before(&Observation::default(), &JobStep::CopyVersions, Instant::now());
            let during = report.during(before.clone(), &import(MIB, false, false), TrackerSize::default());
            let reported = (before.bytes_per_second.div_ceil(MIB), during.bytes_per_second.div_ceil(MIB));
            assert_eq!(reported, (expect, expect), "{allowed}, {paused}");
        }
    }

    #[test]
    fn slow_commits_report_a_wait_reason_and_no_eta() {
        let mut measures = measures();
        let options = MigratorOptions::default();
        measures.committed(Duration::from_millis(10));
        let observation = seen(import(10 * MIB, true, true));
        // The budget in milliseconds, and whether five commits plus the backlog fit in it.
        for (max_pause_ms, fits) in [(49, false), (1_000, true)] {
            let mut job = job(5, JobPhase::Backfill);
            job.options.max_pause_ms = max_pause_ms;
            let report = Report { job: &job, options: &options, measures: &measures, size: 0, limit: None };
            let reported = report.before(&observation, &JobStep::CopyTracked { close: false }, Instant::now());
            assert_eq!((reported.waits_for.is_empty(), reported.eta_ms.is_some()), (fits, fits), "{reported:?}");
        }
    }

    #[test]
    fn a_job_reports_its_write_limit() {
        let job = &job(5, JobPhase::Backfill);
        let options = &MigratorOptions::default();
        let report = Report { job, options, measures: &Measurements::default(), size: 0, limit: Some(70_000) };
        let reported = report.before(&Observation::default(), &JobStep::CopyTracked { close: false }, Instant::now());
        assert!(reported.waits_for.ends_with("writers are throttled to 70000 bytes per second"), "{reported:?}");
    }
}
