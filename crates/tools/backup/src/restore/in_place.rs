//! Keeps a GC hold during a restore in place. The restore needs the versions since its start to see which keys other
//! clients have written.

use std::time::Duration;

use drover_client::{Reason, Timestamp};

use super::{RestoreOptions, Restored};
use crate::error::refuse;
use crate::plan::pieces::Pieces;
use crate::{Error, Id, RestoreJob, Result, Runner};

/// How long an interrupted restore can be resumed.
pub(super) const LEASE: Duration = Duration::from_secs(3_600);
/// The lease of a read-only restore. It is short, because no later run can find and release that hold.
const UNRECORDED_LEASE: Duration = Duration::from_secs(300);

impl Runner {
    pub(super) async fn restore_in_place(
        &self,
        options: &RestoreOptions,
        job: RestoreJob,
        pieces: Pieces,
        began: Timestamp,
    ) -> Result<Restored> {
        let id = job.id.clone();
        let hold = id.restore_hold();
        let is_recorded = !self.repository.is_read_only;
        let lease = if is_recorded { LEASE } else { UNRECORDED_LEASE };
        let is_held = match options.resume && is_recorded {
            // Only the hold proves that the cluster has the same history, because a rebuilt one may reuse the id.
            true => self.cluster.renew_hold(&hold, lease).await?,
            false => self.cluster.set_hold(&[], &hold, Some(began), lease).await.map(|_| true)?,
        };
        let ended = tokio::select! {
            restored = self.run_restore(options, job, pieces), if is_held => Some(restored),
            () = self.cluster.keep_hold(&hold, lease), if is_held => None,
            else => None,
        };
        let restored = match ended {
            None => self.end_unheld(&id, "its hold expired or was released").await,
            Some(Err(Error::Cluster(error))) if error.reason == Reason::SnapshotTooOld => {
                self.end_unheld(&id, "the history since its start is gone, or keyspaces have changed").await
            }
            Some(restored) => restored,
        };
        if !is_recorded || self.progress.status().job.is_none() {
            // If this fails, the lease ends the hold.
            let _ = self.cluster.release_hold(&hold).await;
        }
        restored
    }

    async fn end_unheld(&self, id: &Id, why: &str) -> Result<Restored> {
        self.check_open(id).await?;
        self.set_resumable(None);
        if !self.repository.is_read_only {
            self.give_up(id).await?;
        }
        refuse!(
            "restore {id} cannot tell which keys were written after it began: {why}; the rows that it wrote stay; start \
             a new restore"
        )
    }
}
