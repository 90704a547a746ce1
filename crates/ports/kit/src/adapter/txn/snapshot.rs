//! The requests that a transaction sends before its commit.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use drover_coordinator::cursor::Cursor;
use drover_front::{Reader, Session, op};
use drover_types::{ChangesPage, ChangesQuery, End, Entry, Error, Interval, Reason, ScanLimits, Timestamp, Versioned};
use drover_wire::ScanPageRequest;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::Row;
use super::expiring::PostponedRows;
use super::writes::Rows;
use crate::adapter::large::MAX_LARGE_TIME;
use crate::adapter::{Result, Store};

/// The most rows that one request reads.
pub(super) const PAGE_ROWS: usize = 4096;
pub(super) const PAGE_BYTES: u64 = 1 << 20;
const MANY_REQUESTS: usize = 100;

pub(super) struct Snapshot {
    pub store: Arc<Store>,
    pub at: Timestamp,
    /// The session of the running job.
    pub user: Session,
    pub postponed: Mutex<PostponedRows>,
    pub read_time: Mutex<Duration>,
    taken: Instant,
    /// How long it may go on sending requests.
    lifetime: Duration,
    requests: AtomicUsize,
}

/// Adds the elapsed time to a total when it is dropped.
struct ReadTimer<'a>(&'a Mutex<Duration>, Instant);

impl Drop for ReadTimer<'_> {
    fn drop(&mut self) {
        *self.0.lock() += self.1.elapsed();
    }
}

impl Snapshot {
    pub fn new(store: &Arc<Store>, at: Timestamp, is_large: bool) -> Self {
        let lifetime = if is_large { MAX_LARGE_TIME } else { store.attachment().default_timeout() / 2 };
        let user = store.background.clone();
        let taken = Instant::now();
        let requests = AtomicUsize::new(0);
        Self {
            store: Arc::clone(store),
            at,
            user,
            postponed: Mutex::default(),
            read_time: Mutex::default(),
            taken,
            lifetime,
            requests,
        }
    }

    /// Takes a new snapshot, and returns those of `keys` that the same request could read.
    pub async fn take(store: &Arc<Store>, mut keys: Vec<Bytes>, is_large: bool) -> Result<(Self, Rows)> {
        keys.retain(|key| store.attachment().limits().check_key(key).is_ok());
        let fetched = if keys.is_empty() { None } else { Some(store.reader(None).get_many(&keys).await) };
        let (rows, at) = match fetched {
            None | Some(Err(Error { reason: Reason::BatchTooLarge, .. })) => {
                (Vec::new(), Box::pin(store.background.next_timestamp(None)).await?)
            }
            Some(fetched) => fetched?,
        };
        let snapshot = Self::new(store, at, is_large);
        let rows = snapshot.live_rows(&keys, rows, at);
        Ok((snapshot, keys.into_iter().zip(rows).collect()))
    }

    pub async fn check(&self, reads: &[Interval], writes: &[Interval]) -> Result<()> {
        self.user.authorize_ranges(self.store.attachment().id(), reads, writes, None).await
    }

    /// Reads as many of the first `keys` as fit one response, at least one.
    pub async fn get(&self, keys: &[Bytes], at: Timestamp) -> Result<Vec<Option<Row>>> {
        let _timer = self.time_read();
        Ok(self.live_rows(keys, self.reader()?.at(at).get_many(keys).await?.0, at))
    }

    /// Reads a row as it was stored at `at`, even if it was overdue.
    pub async fn stored(&self, key: &Bytes, at: Timestamp) -> Result<Option<Row>> {
        let _timer = self.time_read();
        Ok(self.reader()?.at(at).get(key.clone()).await?.map(Row::from))
    }

    /// The timestamp of the newest put or delete that is still stored, even if it is after the snapshot.
    pub async fn latest_commit(&self, key: &Bytes) -> Result<Option<Timestamp>> {
        self.count_request()?;
        let _timer = self.time_read();
        self.store.execute(&self.store.background, op::request::latest_commit_ts(key.clone()), None).await
    }

    pub async fn changes(&self, query: ChangesQuery) -> Result<ChangesPage> {
        self.count_request()?;
        let changes = op::request::changes(query.page(PAGE_ROWS as u64, PAGE_BYTES));
        let _timer = self.time_read();
        self.store.execute(&self.store.background, changes, None).await
    }

    /// Reads up to `rows` rows from one end of `range`. Returns them, and the part of `range` that was scanned. A
    /// leader skips a limited number of deleted rows, so that part may have no rows at all.
    pub async fn page(
        &self,
        range: &Interval,
        reverse: bool,
        keys_only: bool,
        rows: usize,
    ) -> Result<(Rows, Interval)> {
        let limits = ScanLimits { rows: rows.clamp(1, PAGE_ROWS) as u64, bytes: PAGE_BYTES };
        let reader = self.reader()?;
        let mut request = ScanPageRequest { reverse, keys_only, limits, ..reader.scan(range.clone()) };
        let _timer = self.time_read();
        let entries = reader.page(&mut request).await?.entries;
        let part = match request.cursor.as_ref().map(Cursor::start_of).transpose()? {
            None => Ok(range.clone()),
            Some(next) if reverse => Interval::new(next, range.end().clone()),
            Some(next) => Interval::new(range.start().clone(), End::Key(next)),
        };
        let live = |Entry { key, version }| self.live_row(&key, version, self.at).map(|row| (key, Some(row)));
        let rows = entries.into_iter().filter_map(live).collect();
        let part = part.map_err(|_| Error::definite(Reason::Internal, "a scan made no progress"))?;
        Ok((rows, part))
    }

    pub async fn count(&self, range: &Interval) -> Result<u64> {
        let _timer = self.time_read();
        self.reader()?.count(range.clone()).await
    }

    pub fn has_sent_requests(&self) -> bool {
        self.requests.load(Ordering::Relaxed) > 0
    }

    fn live_rows(&self, keys: &[Bytes], versions: Vec<Option<Versioned>>, at: Timestamp) -> Vec<Option<Row>> {
        keys.iter().zip(versions).map(|(key, version)| self.live_row(key, version?, at)).collect()
    }

    fn live_row(&self, key: &Bytes, version: Versioned, at: Timestamp) -> Option<Row> {
        let row = Row::from(version);
        let is_overdue = row.is_overdue(at);
        if row.is_postponed && at == self.at {
            self.postponed.lock().note(key, is_overdue);
        }
        (!is_overdue).then_some(row)
    }

    fn time_read(&self) -> ReadTimer<'_> {
        ReadTimer(&self.read_time, Instant::now())
    }

    fn reader(&self) -> Result<Reader<'_>> {
        self.count_request().map(|()| self.store.reader(None).at(self.at))
    }

    /// Counts a request, and fails with `BATCH_TOO_LARGE` if the transaction has sent many and exceeded its lifetime.
    /// Each request has its own timeout, so nothing else bounds their total time.
    fn count_request(&self) -> Result<()> {
        let requests = self.requests.fetch_add(1, Ordering::Relaxed);
        let lifetime = self.lifetime;
        if requests < MANY_REQUESTS || self.taken.elapsed() < lifetime {
            return Ok(());
        }
        let message =
            format!("the command's reads took over {lifetime:?}; nothing was changed; request less at a time");
        Err(Error::definite(Reason::BatchTooLarge, message))
    }
}
