//! The requests that a transaction sends before its commit.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_coordinator::cursor::Cursor;
use drover_front::{Answer, Request, Session};
use drover_hlc::Timestamp;
use drover_keys::{End, Interval};
use drover_kv::{Entry, Error, Reason, ScanLimits};
use drover_wire::{ReadOptions, ScanPageRequest};
use tokio::time::Instant;

use super::Row;
use super::writes::Rows;
use crate::{Result, Store, unexpected};

/// The most rows that one request reads.
pub(super) const PAGE_ROWS: usize = 4096;
pub(super) const PAGE_BYTES: u64 = 1 << 20;

pub(super) struct Snapshot {
    pub store: Arc<Store>,
    pub at: Timestamp,
    /// The session of the running job.
    pub user: Session,
    deadline: Instant,
}

impl Snapshot {
    /// Takes a new snapshot, and returns those of `keys` that the same request could read.
    pub async fn take(store: &Arc<Store>, mut keys: Vec<Bytes>) -> Result<(Self, Rows)> {
        keys.retain(|key| store.attachment().limits().check_key(key).is_ok());
        keys.truncate(PAGE_ROWS);
        let fetched = if keys.is_empty() { None } else { Some(batch_get(store, &keys, None, None).await) };
        let (rows, at) = match fetched {
            None | Some(Err(Error { reason: Reason::BatchTooLarge, .. })) => {
                (Vec::new(), Box::pin(store.background.timestamp(None)).await?)
            }
            Some(fetched) => fetched?,
        };
        let deadline = Instant::now() + store.attachment().default_timeout();
        Ok((
            Self { store: Arc::clone(store), at, user: store.background.clone(), deadline },
            keys.into_iter().zip(rows).collect(),
        ))
    }

    pub async fn check(&self, reads: &[Interval], writes: &[Interval]) -> Result<()> {
        self.user.check(self.store.attachment().id(), reads, writes, None).await
    }

    /// Reads as many of the first `keys` as fit one response, at least one.
    pub async fn get(&self, keys: &[Bytes], at: Timestamp) -> Result<Vec<Option<Row>>> {
        let mut count = keys.len().min(PAGE_ROWS);
        loop {
            match batch_get(&self.store, &keys[..count], Some(at), self.timeout()?).await {
                Err(error) if error.reason == Reason::BatchTooLarge && count > 1 => count = count.div_ceil(8),
                result => return Ok(result?.0),
            }
        }
    }

    /// The timestamp of the newest put or delete that is still stored, even if it is after the snapshot.
    pub async fn latest_commit(&self, key: &Bytes) -> Result<Option<Timestamp>> {
        match self.execute(Request::LatestCommitTs { key: key.clone(), options: ReadOptions::default() }).await? {
            Answer::LatestCommitTs(at) => Ok(at),
            _ => Err(unexpected()),
        }
    }

    /// Reads up to `rows` rows from one end of `range`. Returns them, and the part of `range` that has no others.
    /// A leader skips a limited number of deleted rows, so that part may have no rows at all.
    pub async fn page(
        &self,
        range: &Interval,
        reverse: bool,
        keys_only: bool,
        rows: usize,
    ) -> Result<(Rows, Interval)> {
        let limits = ScanLimits { rows: rows.clamp(1, PAGE_ROWS) as u64, bytes: PAGE_BYTES };
        let mut request = ScanPageRequest { reverse, keys_only, limits, ..self.scan_of(range) };
        let (entries, _) = self.advance(&mut request).await?;
        let part = match request.cursor.as_ref().map(Cursor::start_of).transpose()? {
            None => Ok(range.clone()),
            Some(next) if reverse => Interval::new(next, range.end().clone()),
            Some(next) => Interval::new(range.start().clone(), End::Key(next)),
        };
        let rows = entries.into_iter().map(|entry| (entry.key, Some(entry.version.into()))).collect();
        Ok((rows, part.map_err(|_| unexpected())?))
    }

    pub async fn count(&self, range: &Interval) -> Result<u64> {
        let (mut request, mut total) = (ScanPageRequest { count_only: true, ..self.scan_of(range) }, 0);
        loop {
            total += self.advance(&mut request).await?.1;
            if request.cursor.is_none() {
                return Ok(total);
            }
        }
    }

    fn scan_of(&self, range: &Interval) -> ScanPageRequest {
        ScanPageRequest {
            interval: range.clone(),
            reverse: false,
            keys_only: false,
            count_only: false,
            limits: ScanLimits { rows: 0, bytes: 0 },
            cursor: None,
            options: ReadOptions { read_ts: Some(self.at), timeout_ms: None },
        }
    }

    /// Reads the rows and the count of one page, and moves the request's cursor past it.
    async fn advance(&self, request: &mut ScanPageRequest) -> Result<(Vec<Entry>, u64)> {
        let Answer::Scan { entries, count, cursor, .. } = self.execute(Request::Scan(request.clone())).await? else {
            return Err(unexpected());
        };
        request.cursor = cursor;
        Ok((entries, count))
    }

    async fn execute(&self, request: Request) -> Result<Answer> {
        self.store.execute(&self.store.background, request, self.timeout()?).await
    }

    fn timeout(&self) -> Result<Option<Duration>> {
        let message = "the command's reads took longer than limits.default_deadline_ms; nothing was changed; request less at a time";
        self.deadline
            .checked_duration_since(Instant::now())
            .map(Some)
            .ok_or_else(|| Error::definite(Reason::Timeout, message))
    }
}

async fn batch_get(
    store: &Store,
    keys: &[Bytes],
    read_ts: Option<Timestamp>,
    timeout: Option<Duration>,
) -> Result<(Vec<Option<Row>>, Timestamp)> {
    let request = Request::BatchGet { keys: keys.to_vec(), options: ReadOptions { read_ts, timeout_ms: None } };
    match store.execute(&store.background, request, timeout).await? {
        Answer::BatchGet { versions, read_ts } => {
            Ok((versions.into_iter().map(|version| version.map(Row::from)).collect(), read_ts))
        }
        _ => Err(unexpected()),
    }
}
