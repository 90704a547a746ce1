//! Typed reads of one keyspace.

use std::time::Duration;

use bytes::Bytes;
use drover_coordinator::cursor::Cursor;
use drover_types::{Entry, Error, Interval, KeyspaceId, Reason, Timestamp, Versioned, value_prefix};
use drover_wire::{ReadOptions, ScanPageRequest};
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::op::request::{Scanned, Versions};
use crate::op::{self, Op};
use crate::{Answer, Request, Session};

/// The most keys that one request of [`Reader::get_many`] names.
const BATCH_KEYS: usize = 4096;

/// Reads with a session's rights. Errors are those of [`Session::run`], and always definite. A response is charged
/// only until it is returned, so the caller must charge the rows that it keeps across an `await`.
#[derive(Clone, Copy)]
#[must_use]
pub struct Reader<'a> {
    session: &'a Session,
    keyspace: KeyspaceId,
    read_ts: Option<Timestamp>,
    deadline: Option<Instant>,
}

/// One page of a scan. It may be short or empty even if more follow.
pub struct Page {
    /// The rows, unless the scan only counts.
    pub entries: Vec<Entry>,
    /// Their number.
    pub count: u64,
    /// The snapshot of all pages.
    pub read_ts: Timestamp,
    /// The boundary between this page and the next. A page covers a bounded number of keys, deleted ones included.
    pub end: Option<Bytes>,
}

impl Session {
    /// Reads the latest state of a keyspace. All reads share `timeout`; without one, each has the default.
    pub fn reader(&self, keyspace: KeyspaceId, timeout: Option<Duration>) -> Reader<'_> {
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        Reader { session: self, keyspace, read_ts: None, deadline }
    }
}

impl<'a> Reader<'a> {
    /// Reads the snapshot at an issued timestamp.
    pub fn at(self, read_ts: impl Into<Option<Timestamp>>) -> Self {
        Self { read_ts: read_ts.into(), ..self }
    }

    /// Reads one key.
    pub async fn get(self, key: Bytes) -> Result<Option<Versioned>, Error> {
        Ok(self.execute(op::request::get(key, self.options())).await?.version)
    }

    /// Reads as many of the first `keys` as fit one response, at least one.
    pub async fn get_many(self, keys: &[Bytes]) -> Result<Versions, Error> {
        let mut count = keys.len().min(BATCH_KEYS);
        loop {
            match self.get_all(keys[..count].to_vec()).await {
                Err(error) if error.reason == Reason::BatchTooLarge && count > 1 => count = count.div_ceil(8),
                result => return result,
            }
        }
    }

    pub(super) async fn get_all(self, keys: Vec<Bytes>) -> Result<Versions, Error> {
        self.execute(op::request::batch_get(keys, self.options())).await
    }

    /// An ascending scan with the default limits, for [`Reader::page`].
    pub fn scan(self, interval: Interval) -> ScanPageRequest {
        let (reverse, keys_only, count_only, limits, cursor) = Default::default();
        ScanPageRequest {
            prefixes_only: false,
            interval,
            reverse,
            keys_only,
            count_only,
            limits,
            cursor,
            options: self.options(),
        }
    }

    /// Reads the next page of a scan, and moves its cursor, which is `None` after the last page.
    pub async fn page(self, scan: &mut ScanPageRequest) -> Result<Page, Error> {
        let Scanned { entries, count, cursor, read_ts } = self.execute(op::request::scan(scan.clone())).await?;
        let end = cursor.as_ref().map(Cursor::start_of).transpose()?;
        scan.cursor = cursor;
        Ok(Page { entries, count, read_ts, end })
    }

    /// Like [`Reader::page`], but may cut each value to no fewer than 64 bytes. Also returns the values' full lengths.
    /// The byte limit applies to the values as they are returned, and `keys_only` has no effect.
    pub async fn prefixes(&self, scan: &mut ScanPageRequest) -> Result<(Page, Vec<usize>), Error> {
        let mut request = ScanPageRequest { keys_only: false, prefixes_only: true, ..scan.clone() };
        let mut page = self.page(&mut request).await?;
        let values = page.entries.iter_mut().map(|entry| &mut entry.version.value);
        let lengths = values.map(value_prefix::take_length).collect::<Option<_>>().ok_or_else(without_length)?;
        scan.cursor = request.cursor;
        Ok((page, lengths))
    }

    /// Counts the keys of a range.
    pub async fn count(self, interval: Interval) -> Result<u64, Error> {
        let mut scan = ScanPageRequest { keys_only: true, count_only: true, ..self.scan(interval) };
        let mut total = 0;
        loop {
            total += self.page(&mut scan).await?.count;
            if scan.cursor.is_none() {
                return Ok(total);
            }
        }
    }

    fn options(self) -> ReadOptions {
        ReadOptions { read_ts: self.read_ts, timeout_ms: None }
    }

    async fn execute<R>(self, op: Op<Request, R>) -> Result<R, Error> {
        let (request, expected) = op.split();
        expected.check(self.run(request).await?)
    }

    fn run(self, request: Request) -> BoxFuture<'a, Result<Answer, Error>> {
        Box::pin(async move {
            let timeout = self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
            if timeout.is_some_and(|timeout| timeout.is_zero()) {
                let message = "the reads did not finish in time; nothing was changed; request less at a time";
                return Err(Error::definite(Reason::Timeout, message));
            }
            Ok(self.session.run(request.in_keyspace(self.keyspace), timeout).await?.answer)
        })
    }
}

fn without_length() -> Error {
    Error::definite(Reason::Internal, "a scan of prefixes returned a value without its length; nothing was changed")
}
