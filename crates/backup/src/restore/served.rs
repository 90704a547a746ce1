//! Takes a served keyspace from its clients for a restore, and gives it back.

use std::sync::Arc;

use drover_client::Interval;

use super::budget::Budget;
use super::write::{SharedSnapshot, Writer, Written};
use crate::error::refuse;
use crate::plan::batch::Batcher;
use crate::plan::served::{MARK_KEY, ServedPiece, mark};
use crate::{Id, RestoreJob, Result, Row, Runner, ServedChange};

impl Runner {
    /// Leaves the keyspace detached and marked as importing. Returns false if an earlier run has already completed it.
    pub(super) async fn begin_served(&self, job: &RestoreJob, piece: &ServedPiece, is_resumed: bool) -> Result<bool> {
        let target = &piece.target;
        let found = self.cluster.keyspaces().await?.get(&target.name).and_then(|found| found.served.clone());
        if let Some(found) = found.as_ref().filter(|found| is_resumed && found.revisions.is_none())
            && self.restore_mark(&target.name).await?.is_some_and(|found| found.value == mark(job).value)
        {
            if found.importing {
                self.end_served(job, piece).await?;
            }
            return Ok(false);
        }
        if let Some(found) = found.filter(|found| !found.importing) {
            if self.first_row(Some(&target.name), &Interval::all()).await?.is_some() {
                // Ids sort by time. A read-only repository does not record when the job began.
                let is_since_job = |at| self.repository.is_read_only || Id::new(at, u32::MAX) >= job.id;
                let is_restored = found.revisions.is_some_and(|new| piece.is_restored(new) && is_since_job(new.origin));
                return if is_resumed && is_restored { Ok(false) } else { not_empty(&target.name) };
            }
            self.cluster.change_served(target, ServedChange::Detach).await?;
            // A client may have written just before the detach.
            if found.attached && self.first_row(Some(&target.name), &Interval::all()).await?.is_some() {
                self.cluster.change_served(target, ServedChange::Attach).await?;
                return not_empty(&target.name);
            }
        }
        self.cluster.change_served(target, ServedChange::BeginImport).await?;
        Ok(true)
    }

    /// The row that ended the last restore into a keyspace without revisions.
    pub(crate) async fn restore_mark(&self, keyspace: &str) -> Result<Option<Row>> {
        self.first_row(Some(keyspace), &Interval::point(MARK_KEY)).await
    }

    pub(super) async fn end_served(&self, job: &RestoreJob, piece: &ServedPiece) -> Result<()> {
        if piece.revisions.is_none() {
            let target = Arc::new(self.target(job, Some(&piece.target.name), &SharedSnapshot::default()).await?);
            let mut writer = Writer::new(Budget::new(1), self.parallel);
            let mut batcher = Batcher::new(Interval::point(MARK_KEY), Vec::new(), self.batch_rows);
            for batch in batcher.push(mark(job)).into_iter().chain([batcher.finish()]) {
                writer.start(&target, batch).await?;
            }
            Written::check(vec![writer.finish().await?], self.parallel).await?;
        }
        let last_revision = piece.last_revision(self.cluster.now().await?);
        Ok(self.cluster.change_served(&piece.target, ServedChange::EndImport { last_revision }).await?)
    }
}

pub(super) fn not_empty<T>(name: &str) -> Result<T> {
    refuse!(
        "the served keyspace {name} is not empty: it has keys or internal rows, some of which outlast a flush by \
         minutes; nothing was changed in it; use \
         --keyspace with --to-keyspace and a new name, or stop its clients and delete it with `drover keyspace detach \
         {name}` and `drover keyspace drop {name}`, which also deletes the grants on it"
    )
}
