//! Copies one span. Reading, compressing and uploading overlap, each at most one step ahead of the next.

use std::collections::BTreeMap;

use futures::TryStreamExt;
use object_store::path::Path;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio_util::task::AbortOnDropHandle;

use super::refuses_bounds;
use crate::error::refuse;
use crate::format::manifest::PartEntry;
use crate::format::part::{Index, Part, PartWriter, Position};
use crate::share::Wait;
use crate::{Damage, Id, Read, Result, Row, Runner};

/// Enough for the index of a part, unless its keys are long.
const INDEX_BYTES: u64 = 16 << 10;
const OTHER_ROWS: &str = "the cluster returns other rows than those of its stored parts";

impl Runner {
    /// Returns the parts of a span. A part that is already stored stays, and the copy continues from its end.
    pub(super) async fn copy_span(
        &self,
        id: &Id,
        span: u32,
        read: Read,
        stored: &BTreeMap<Path, u64>,
    ) -> Result<Vec<PartEntry>> {
        let mut entries = Vec::new();
        let mut next = Some(Position { backup: id.clone(), span, number: 0, after: None });
        // Whether another runner may add parts that the listing `stored` lacks.
        let mut has_rival = self.share.is_some();
        while let Some(mut position) = next {
            let is_stored =
                stored.contains_key(&position.path()) || (has_rival && self.wait_for_part(&position).await?);
            if !is_stored {
                let Some(taken) = self.write_parts(position, read.clone(), &mut entries).await? else { break };
                position = taken;
                has_rival = true;
            }
            let (index, entry) = self.stored_part(&position.path()).await?;
            if index.position != position {
                return Err(Damage::new(&position.path(), "it does not continue the previous part").into());
            }
            self.progress.update(|status| status.rows += entry.rows);
            entries.push(entry);
            next = index.next();
        }
        self.progress.update(|status| status.done += 1);
        Ok(entries)
    }

    /// Returns whether another runner stores the part at `position`. If the span has earlier parts, their writer may
    /// still be running, so a worker gives it some time instead of reading the same rows.
    async fn wait_for_part(&self, position: &Position) -> Result<bool> {
        let may_wait = self.share.is_some() && position.number > 0;
        let wait = Wait::new(self.takeover_delay);
        while !self.repository.exists(&position.path()).await? {
            if !may_wait || !wait.tick().await {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// A resume checks the whole part. A worker reads only its index, or each would download the whole backup.
    async fn stored_part(&self, path: &Path) -> Result<(Index, PartEntry)> {
        if self.share.is_some()
            && let Ok(decoded) = Index::decode(&self.repository.get(path, Some(0..INDEX_BYTES)).await?)
        {
            return Ok(decoded);
        }
        let Part { index, entry, .. } = self.repository.part(path).await?;
        Ok((index, entry))
    }

    /// Writes parts to the end of the span, or returns the position at which another runner was first.
    async fn write_parts(&self, from: Position, read: Read, entries: &mut Vec<PartEntry>) -> Result<Option<Position>> {
        let (sender, mut parts) = mpsc::channel(1);
        let stored_rows = entries.iter().map(|entry| entry.rows).sum();
        let builder = AbortOnDropHandle::new(tokio::spawn(self.clone().build_parts(from, stored_rows, read, sender)));
        while let Some(Part { index, entry, chunks }) = parts.recv().await {
            if self.repository.has_ended(&index.position.backup, false).await? {
                refuse!("it was abandoned");
            }
            if !self.repository.put_new(&index.position.path(), chunks).await? {
                return Ok(Some(index.position));
            }
            entries.push(entry);
        }
        builder.await?.map(|()| None)
    }

    /// Sends parts until the span ends or the receiver is gone.
    async fn build_parts(self, from: Position, stored_rows: u64, read: Read, sender: mpsc::Sender<Part>) -> Result<()> {
        // An encrypted part does not reveal its last key, so the stored rows are read again and counted.
        let (after, mut skip) = if self.recipients.is_empty() { (from.after.clone(), 0) } else { (None, stored_rows) };
        let last_ts = from.after.as_ref().map(|after| after.commit_ts);
        let mut pages = self.cluster.read(Read { after: after.clone(), ..read.clone() });
        let mut writer = PartWriter::new(from, self.sizes, self.recipients.clone());
        writer.longest = self.records_longest.then_some((0, 0));
        let mut page = match pages.try_next().await {
            // A forwarded key can be too long for a bound in `default`, so the stored rows are read and skipped.
            Err(error) if after.is_some() && refuses_bounds(&error) => {
                pages = self.cluster.read(read);
                pages.try_next().await?
            }
            page => page?,
        };
        while let Some(mut rows) = page {
            let bytes = rows.iter().map(Row::size).sum();
            self.pace(bytes).await;
            let skipped = skip.min(rows.len() as u64);
            skip -= skipped;
            let last_skipped = rows.drain(..skipped as usize).next_back().map(|row| row.commit_ts);
            if skip == 0 && last_skipped.is_some() && last_skipped != last_ts {
                refuse!("{OTHER_ROWS}");
            }
            rows.retain(|row| after.as_ref().is_none_or(|after| after.is_before(row)));
            self.progress.update(|status| {
                status.rows += rows.len() as u64;
                status.bytes += bytes as u64;
            });
            let compressing = spawn_blocking(move || {
                let full: Vec<_> = rows.into_iter().filter_map(|row| writer.push(row)).collect();
                (writer, full)
            });
            page = pages.try_next().await?;
            let full;
            (writer, full) = compressing.await?;
            for part in full {
                // Waiting until the part is taken keeps two in memory instead of three.
                if sender.send(part).await.is_err() || sender.reserve().await.is_err() {
                    return Ok(());
                }
            }
        }
        if skip > 0 {
            refuse!("{OTHER_ROWS}");
        }
        let _ = sender.send(spawn_blocking(|| writer.finish()).await?).await;
        Ok(())
    }
}
