//! Detaches a served keyspace for a restore, and attaches it afterwards.
//!
//! The target is never quite empty: a node writes leases and the like to each keyspace that it serves. The restore
//! therefore refuses only a keyspace with a client's data, and deletes the other rows once it has detached it.

use std::sync::Arc;

use bytes::Bytes;
use drover_client::{Interval, Timestamp};
use drover_types::protocols::Protocol;
use futures::TryStreamExt;

use super::budget::Budget;
use super::write::{SharedSnapshot, Writer, Written, insert};
use crate::cluster::retry;
use crate::error::refuse;
use crate::format::served::Served;
use crate::plan::batch::Batcher;
use crate::plan::served::{MARK_KEY, ServedPiece, mark};
use crate::{Id, Read, RestoreJob, Result, Row, Runner, ServedChange};

type RowTest<'a> = dyn Fn(&Row) -> bool + Sync + 'a;

impl Runner {
    /// Leaves the keyspace detached and marked as importing. Returns false if an earlier run has already completed it.
    /// `is_counted` says whether some run has counted the job's rows.
    pub(super) async fn begin_served(
        &self,
        job: &RestoreJob,
        piece: &ServedPiece,
        is_resumed: bool,
        is_counted: bool,
    ) -> Result<bool> {
        let target = &piece.target;
        let name = &piece.target.name;
        // Ids sort by time. A read-only repository does not record when the job began.
        let is_since_job = |at| (is_resumed && self.repository.is_read_only) || Id::new(at, u32::MAX) >= job.id;
        // An earlier restore of the same backup has left an equal mark.
        let is_own_mark =
            |row: &Row| row.key == MARK_KEY && row.value == mark(job).value && is_since_job(row.commit_ts);
        let found = self.served(name).await?;
        if let Some(found) = found.as_ref().filter(|found| is_resumed && found.revisions.is_none())
            && self.restore_mark(name).await?.is_some_and(|row| is_own_mark(&row))
        {
            if found.importing {
                self.end_served(job, piece).await?;
            }
            return Ok(false);
        }
        if let Some(found) = found.filter(|found| !found.importing) {
            let must_stay = |row: &Row| piece.rules.is_data(&row.key) || is_own_mark(row);
            let is_restored = found.revisions.is_some_and(|new| piece.is_restored(new) && is_since_job(new.origin));
            // Never clear a keyspace that another run has opened, even one without a client's data. That run may be
            // about to end the job, and no worker would write a recorded slice again.
            if is_restored && is_counted {
                return Ok(false);
            }
            if self.leftovers(name, self.cluster.now().await?, &must_stay).await?.is_none() {
                return if is_resumed && is_restored { Ok(false) } else { not_empty(name) };
            }
            self.cluster.change_served(target, ServedChange::Detach).await?;
            // A client may have written just before the detach.
            if !self.clear(&job.id, name, &must_stay, is_resumed).await? {
                if found.attached {
                    self.cluster.change_served(target, ServedChange::Attach).await?;
                }
                return not_empty(name);
            }
        }
        self.cluster.change_served(target, ServedChange::BeginImport).await?;
        Ok(true)
    }

    /// Refuses a keyspace that has a client's data, or any row of an unfinished import or restore.
    pub(super) async fn check_served_is_empty(&self, name: &str, served: &Served) -> Result<()> {
        let must_stay = |row: &Row| served.importing || Protocol::named(&served.protocol).is_data(&row.key);
        self.leftovers(name, self.cluster.now().await?, &must_stay).await?.map_or_else(|| not_empty(name), |_| Ok(()))
    }

    async fn served(&self, name: &str) -> Result<Option<Served>> {
        Ok(self.cluster.keyspaces().await?.get(name).and_then(|found| found.served.clone()))
    }

    /// Empties a detached keyspace. Returns false, and deletes nothing, if one of its rows must stay.
    async fn clear(&self, id: &Id, name: &str, must_stay: &RowTest<'_>, is_resumed: bool) -> Result<bool> {
        // Take the snapshot first. It then has no row that another run of this job has restored, and a late deletion
        // conflicts with such a row.
        let at = self.cluster.now().await?;
        self.check_open(id).await?;
        if self.served(name).await?.is_some_and(|found| found.importing) {
            // Another run has started an import meanwhile. It can belong to this job only if this run is a resume.
            return if is_resumed { Ok(true) } else { not_empty(name) };
        }
        let Some(deletions) = self.leftovers(name, at, must_stay).await? else { return Ok(false) };
        let cluster = self.cluster.keyspace(name).await?;
        for batch in deletions.chunks(self.batch_rows) {
            retry!(insert(&*cluster, at, batch))?;
        }
        Ok(true)
    }

    /// The deletions that would empty a keyspace, or `None` if one of its rows must stay.
    async fn leftovers(&self, name: &str, at: Timestamp, must_stay: &RowTest<'_>) -> Result<Option<Vec<Row>>> {
        let mut pages = self.cluster.keyspace(name).await?.read(Read::new(Interval::all(), at, None));
        let mut deletions = Vec::new();
        while let Some(page) = pages.try_next().await? {
            if page.iter().any(must_stay) {
                return Ok(None);
            }
            // Copy the key. A slice of the page would keep its values in memory.
            let deletion =
                |row: Row| Row { key: Bytes::copy_from_slice(&row.key), value: None, expire_at: None, ..row };
            deletions.extend(page.into_iter().map(deletion));
        }
        Ok(Some(deletions))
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

fn not_empty<T>(name: &str) -> Result<T> {
    refuse!(
        "the served keyspace {name} is not empty: it has data, or rows that outlast deleted data by minutes; nothing \
         was changed in it; use --keyspace with --to-keyspace and a new name, or stop its clients and delete it with \
         `drover keyspace detach {name}` and `drover keyspace drop {name} --yes`, which also deletes the grants on it"
    )
}
