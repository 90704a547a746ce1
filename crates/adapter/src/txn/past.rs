//! Reads of old snapshots and of write times, for the tools that list and revert objects.

use bytes::Bytes;
use drover_front::{Attachment, Session};
use drover_hlc::Timestamp;
use futures::future::{BoxFuture, try_join_all};

use super::{Row, Snapshot, Txn};
use crate::node::{Result, Store};

/// How many absent rows are looked up at once.
const PARALLEL: usize = 16;

/// A row, and whether it was written or deleted after some time.
type Dated = (Option<Row>, bool);

impl Txn {
    /// Reads a keyspace as it was at `at`, with the rights of `session`. It never commits.
    pub fn past(attachment: &Attachment, session: &Session, at: Timestamp) -> Self {
        let snapshot = Some(Snapshot::new(&Store::new(attachment.clone()), at, true));
        let mut txn = Self { snapshot, limits: *attachment.limits(), ..Self::empty(at) };
        txn.act_for(attachment.bind(session));
        txn
    }

    /// Whether each row was written or deleted after `since`, as far as the store still knows. The rows count as read.
    /// An absent row costs one request.
    pub fn written_after<'a>(&'a mut self, keys: &'a [Bytes], since: Timestamp) -> BoxFuture<'a, Result<Vec<bool>>> {
        Box::pin(async move {
            let rows = self.get_many(keys).await?;
            self.are_written_after(keys, &rows, since).await
        })
    }

    /// Like [`Txn::written_after`], but also returns the rows, and does not add them to the read set.
    pub fn peek_since<'a>(&'a mut self, keys: &'a [Bytes], since: Timestamp) -> BoxFuture<'a, Result<Vec<Dated>>> {
        Box::pin(async move {
            let rows = self.peek_many(keys).await?;
            let written = self.are_written_after(keys, &rows, since).await?;
            Ok(rows.into_iter().zip(written).collect())
        })
    }

    async fn are_written_after(&self, keys: &[Bytes], rows: &[Option<Row>], since: Timestamp) -> Result<Vec<bool>> {
        let mut written = Vec::with_capacity(keys.len());
        for (keys, rows) in keys.chunks(PARALLEL).zip(rows.chunks(PARALLEL)) {
            let mut checks = Vec::new();
            for (key, row) in keys.iter().zip(rows) {
                checks.push(self.is_written_after(key, row.as_ref(), since));
            }
            written.extend(try_join_all(checks).await?);
        }
        Ok(written)
    }

    pub(super) async fn is_written_after(&self, key: &Bytes, row: Option<&Row>, since: Timestamp) -> Result<bool> {
        match &self.snapshot {
            _ if self.writes.rows().contains_key(key) => Ok(true),
            Some(snapshot) if key.len() <= self.limits.key_bytes => snapshot.is_written_after(key, row, since).await,
            _ => Ok(false),
        }
    }
}
