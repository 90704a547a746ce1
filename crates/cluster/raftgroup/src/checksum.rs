//! Computes the checksum of an outgoing range, on any replica of the source.
//!
//! The scan of a large range takes longer than the default group may keep its leader, and so the job its driver. The scan
//! therefore runs in a task of its own, and the replica keeps the result for the next driver.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use drover_catalog::job::BaseChecksum;
use drover_fsm::MoveView;
use drover_types::{Error, JobEpoch, JobId, Reason};
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};

use crate::group::Group;

/// Bytes of rows checksummed in one step.
const STEP_BYTES: usize = 1 << 20;

/// A scan belongs to one epoch. After a mismatch, the job thus gets a new checksum as well as a new copy.
pub(crate) type Checksums = BTreeMap<(JobId, JobEpoch), Shared<BoxFuture<'static, Result<BaseChecksum, Error>>>>;

impl Group {
    /// Returns the checksum of an outgoing range as of log index `armed_at`. The first call starts a scan of one
    /// snapshot, which continues if the future is dropped. It stops with the replica, or with the job's epoch.
    ///
    /// # Errors
    /// [`Reason::FailedPrecondition`] if the range is not armed here at `armed_at`, or the epoch has ended. The call
    /// after an error starts a new scan.
    pub async fn base_checksum(self: &Arc<Self>, job: JobId, armed_at: u64) -> Result<BaseChecksum, Error> {
        let epoch = self.armed_epoch(job, armed_at)?;
        let state = self.fsm.state();
        let start = || {
            let task = tokio::spawn(Arc::clone(self).scan_checksum(job, armed_at, epoch));
            let panicked = |error| Error::definite(Reason::Internal, format!("failed to checksum a range: {error}"));
            task.map(move |joined| joined.map_err(panicked)?).boxed().shared()
        };
        let scan = {
            let mut scans = self.checksums.lock();
            scans.retain(|(job, epoch), scan| {
                state.moves.source(*job).is_some_and(|source| source.epoch == *epoch)
                    && !matches!(scan.peek(), Some(Err(_)))
            });
            scans.entry((job, epoch)).or_insert_with(start).clone()
        };
        scan.await
    }

    fn armed_epoch(&self, job: JobId, armed_at: u64) -> Result<JobEpoch, Error> {
        let state = self.fsm.state();
        state.moves.source(job).filter(|source| source.armed_at == armed_at).map(|source| source.epoch).ok_or_else(
            || {
                let message =
                    format!("job {job} is not armed at log index {armed_at} on this replica (not yet, or no longer)");
                Error::definite(Reason::FailedPrecondition, message)
            },
        )
    }

    async fn scan_checksum(self: Arc<Self>, job: JobId, armed_at: u64, epoch: JobEpoch) -> Result<BaseChecksum, Error> {
        let begin = move |view: MoveView| Ok((view.start_checksum(job, armed_at)?, view));
        let (mut scan, mut view) = self.with_move_view(begin).await?;
        while self.armed_epoch(job, armed_at)? == epoch {
            let began = Instant::now();
            let read = move || view.base_checksum(job, armed_at, &mut scan, STEP_BYTES).map(|base| (base, scan, view));
            let base;
            (base, scan, view) = self.read_blocking(read).await?;
            if let Some(base) = base {
                return Ok(base);
            }
            // Leave half the time to clients.
            tokio::time::sleep(began.elapsed()).await;
        }
        Err(Error::definite(Reason::FailedPrecondition, format!("job {job} has left the epoch of this checksum")))
    }
}
