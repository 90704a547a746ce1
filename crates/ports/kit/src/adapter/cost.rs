//! Where one pipeline's time went, for the slow log. Time that is not counted here is reported as queueing.

use std::time::Duration;

use drover_front::trace::{self, Phase};
use tokio::time::Instant;

use crate::adapter::Txn;

#[derive(Default)]
pub(crate) struct Cost {
    /// The time spent on reads, including the batch's prefetch for all of its jobs.
    pub reads: Duration,
    pub commit: Duration,
    pub forwarded: Duration,
    pub attempts: u32,
    run: Duration,
    /// The longest run of a job, and that job's index.
    longest: (Duration, usize),
}

impl Cost {
    pub fn add_job(&mut self, index: usize, time: RunTime) {
        let RunTime { run, reads } = time;
        self.run += run;
        self.reads += reads;
        self.longest = self.longest.max((run + reads, index));
    }

    /// Adds the times to the trace of the current command, and returns the index of the job that ran longest.
    pub fn report(self) -> usize {
        let Self { reads, commit, forwarded, attempts, run, longest } = self;
        let parts = [(Phase::Run, run), (Phase::Reads, reads), (Phase::Commit, commit), (Phase::Forwarded, forwarded)];
        trace::explain_queue(&parts, attempts.saturating_sub(1));
        longest.1
    }
}

/// How long one run of a job computed, and how long it read.
pub(crate) struct RunTime {
    pub run: Duration,
    pub reads: Duration,
}

/// Times one run of one job.
pub(crate) struct Stopwatch {
    started: Instant,
    earlier_reads: Duration,
}

impl Stopwatch {
    #[inline(never)]
    pub fn start(txn: &Txn) -> Self {
        Self { started: Instant::now(), earlier_reads: txn.read_time() }
    }

    #[inline(never)]
    pub fn stop(self, txn: &Txn) -> RunTime {
        let took = self.started.elapsed();
        let reads = txn.read_time().saturating_sub(self.earlier_reads).min(took);
        RunTime { run: took - reads, reads }
    }
}
