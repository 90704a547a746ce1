//! Reads of old snapshots and of write times.

use bytes::Bytes;
use drover_front::{Attachment, Session};
use drover_types::{ChangesQuery, Interval, Reason, Timestamp};
use futures::future::{BoxFuture, try_join_all};

use super::cache::bounds;
use super::{Row, Snapshot, Txn};
use crate::adapter::{Result, Store};

/// How many absent rows are looked up at once.
const PARALLEL: usize = 16;
/// [`Txn::put_after`] gives up beyond this many versions, or this many requests.
const MAX_CHANGES: usize = 4_096;
const MAX_CHANGE_PAGES: usize = 64;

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

    /// The keys in `range` that were put after `since`, also by this transaction. They may repeat, may have been deleted
    /// again, and are not added to the read set. `None` if there are many, or the store no longer knows.
    pub async fn put_after(&self, range: &Interval, since: Timestamp) -> Result<Option<Vec<Bytes>>> {
        let own = self.writes.rows().range::<Bytes, _>(bounds(range)).filter(|(_, row)| row.is_some());
        let mut keys: Vec<_> = own.map(|(key, _)| key.clone()).collect();
        let Some(snapshot) = self.snapshot.as_ref().filter(|_| since < self.now) else { return Ok(Some(keys)) };
        let mut query = ChangesQuery::new(range.clone(), since, self.now);
        for _ in 0..MAX_CHANGE_PAGES {
            let page = match snapshot.changes(query.clone()).await {
                Err(error) if error.reason == Reason::SnapshotTooOld => break,
                page => page?,
            };
            // A slice would keep the values of its whole page in memory.
            let puts = page.changes.iter().filter(|change| change.value.is_some());
            keys.extend(puts.map(|change| Bytes::copy_from_slice(&change.key)));
            match page.cursor {
                None => return Ok(Some(keys)),
                Some(_) if keys.len() > MAX_CHANGES => break,
                Some(cursor) => query = query.resume(cursor),
            }
        }
        Ok(None)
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
