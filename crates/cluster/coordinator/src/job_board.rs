//! In-memory progress of the jobs that this node drives.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use drover_catalog::job::JobProgress;
use drover_types::JobId;
use parking_lot::RwLock;

/// Progress of each job. The migrator updates it on the leader of the default group.
#[derive(Debug, Default)]
pub struct JobBoard {
    jobs: RwLock<BTreeMap<JobId, JobProgress>>,
    /// Number of driver failures.
    failed_drivers: AtomicU64,
}

impl JobBoard {
    /// Records a job's progress.
    pub fn set(&self, progress: JobProgress) {
        self.jobs.write().insert(progress.job, progress);
    }

    /// Records that a job's driver has failed `times` times and restarts after `pause`.
    pub fn driver_failed(&self, job: JobId, times: u32, pause: Duration) {
        self.failed_drivers.fetch_add(1, Ordering::Relaxed);
        let mut jobs = self.jobs.write();
        let known = jobs.entry(job).or_insert_with(|| JobProgress { job, ..JobProgress::default() });
        known.waits_for = format!("a driver restart in {} ms after failure {times}; see the log", pause.as_millis());
    }

    /// Number of driver failures across all jobs since the process started.
    pub fn failed_drivers(&self) -> u64 {
        self.failed_drivers.load(Ordering::Relaxed)
    }

    /// Drops the progress of a job that has ended or is now driven by another node.
    pub fn remove(&self, job: JobId) {
        self.jobs.write().remove(&job);
    }

    /// Returns the progress of `jobs`, omitting those that have reported none.
    pub fn get(&self, jobs: &[JobId]) -> Vec<JobProgress> {
        let known = self.jobs.read();
        jobs.iter().filter_map(|job| known.get(job).cloned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_board_keeps_the_latest_progress_until_the_job_is_removed() {
        let board = JobBoard::default();
        let progress = |job, bytes_copied| JobProgress { job: JobId(job), bytes_copied, ..JobProgress::default() };
        board.set(progress(1, 5));
        board.set(progress(2, 6));
        board.set(progress(1, 7));
        assert_eq!(board.get(&[JobId(2), JobId(9), JobId(1)]), [progress(2, 6), progress(1, 7)]);
        board.remove(JobId(1));
        board.remove(JobId(9));
        assert_eq!(board.get(&[JobId(1), JobId(2)]), [progress(2, 6)]);
    }

    #[test]
    fn a_driver_failure_is_counted_and_shown_in_job_progress() {
        let board = JobBoard::default();
        board.set(JobProgress { job: JobId(1), bytes_copied: 5, ..JobProgress::default() });
        for job in [1, 2] {
            board.driver_failed(JobId(job), 3, Duration::from_millis(400));
        }
        let waits_for = "a driver restart in 400 ms after failure 3; see the log".to_owned();
        let progress = |job, bytes_copied| JobProgress {
            job: JobId(job),
            bytes_copied,
            waits_for: waits_for.clone(),
            ..JobProgress::default()
        };
        assert_eq!(board.get(&[JobId(1), JobId(2)]), [progress(1, 5), progress(2, 0)]);
        assert_eq!(board.failed_drivers(), 2);
    }
}
