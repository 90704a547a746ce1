//! Reads stored keys at one timestamp.

use bytes::Bytes;
use drover_etcdtypes::row::{MARK_KEY, decode_mark};
use drover_front::{Answer, Request};
use drover_hlc::Timestamp;
use drover_keys::Interval;
use drover_kv::{Entry, Reason, ScanLimits, Versioned};
use drover_wire::{ReadOptions, ScanPageRequest};

use crate::{Call, Error, Result, pb};

/// The keyspace at one revision.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub call: &'a Call,
    pub at: Timestamp,
}

impl View<'_> {
    pub fn revision(self) -> i64 {
        self.call.store.revisions.revision(self.at)
    }

    /// The `header` field of a response at this revision.
    pub fn header(self) -> Option<pb::ResponseHeader> {
        self.call.store.header(self.revision())
    }

    /// The lowest revision that is not compacted. Garbage collection may have removed higher ones.
    pub async fn mark(self) -> Result<i64> {
        let stored = self.get(MARK_KEY.into()).await?.map(|version| decode_mark(version.value)).transpose()?;
        Ok(stored.unwrap_or(0).max(self.call.store.revisions.floor))
    }

    /// The view at a revision that a client has named.
    pub async fn rewind(self, revision: i64) -> Result<Self> {
        if revision > self.revision() {
            return Err(Error::FUTURE_REVISION);
        }
        if revision < self.mark().await? {
            return Err(Error::COMPACTED);
        }
        Ok(Self { at: self.call.store.revisions.timestamp(revision), ..self })
    }

    pub async fn get(self, key: Bytes) -> Result<Option<Versioned>> {
        match self.call.execute(Request::Get { key, options: self.options() }).await? {
            Answer::Get { version, .. } => Ok(version),
            _ => Err(Error::unexpected()),
        }
    }

    /// Returns one item per key, and charges the values to the call.
    pub async fn get_many(self, keys: &[Bytes]) -> Result<Vec<Option<Versioned>>> {
        let (mut found, mut batch) = (Vec::new(), keys.len());
        while found.len() < keys.len() {
            let keys = keys[found.len()..].iter().take(batch).cloned().collect();
            match self.call.execute(Request::BatchGet { keys, options: self.options() }).await {
                Ok(Answer::BatchGet { versions, .. }) => {
                    self.call.hold(versions.iter().flatten().map(|version| version.value.len()).sum())?;
                    found.extend(versions);
                }
                Ok(_) => return Err(Error::unexpected()),
                Err(error) if error.reason() == Some(Reason::BatchTooLarge) && batch > 1 => batch = batch.div_ceil(4),
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }

    /// Passes up to `limit` rows (zero for all) to `take`, page by page. Returns whether more rows may follow.
    pub async fn scan(
        self,
        interval: &Interval,
        reverse: bool,
        limit: u64,
        mut take: impl FnMut(Vec<Entry>) -> Result<()>,
    ) -> Result<bool> {
        let mut request =
            ScanPageRequest { reverse, limits: ScanLimits { rows: limit, bytes: 0 }, ..self.request(interval) };
        loop {
            let (entries, count) = self.next_page(&mut request).await?;
            take(entries)?;
            request.limits.rows = request.limits.rows.saturating_sub(count);
            if request.cursor.is_none() || limit > 0 && request.limits.rows == 0 {
                return Ok(request.cursor.is_some());
            }
        }
    }

    pub async fn count(self, interval: &Interval) -> Result<u64> {
        let (mut request, mut count) =
            (ScanPageRequest { keys_only: true, count_only: true, ..self.request(interval) }, 0);
        loop {
            count += self.next_page(&mut request).await?.1;
            if request.cursor.is_none() {
                return Ok(count);
            }
        }
    }

    /// Reads a page's rows and their number, and advances the request's cursor.
    async fn next_page(self, request: &mut ScanPageRequest) -> Result<(Vec<Entry>, u64)> {
        let Answer::Scan { entries, count, cursor, .. } = self.call.execute(Request::Scan(request.clone())).await?
        else {
            return Err(Error::unexpected());
        };
        request.cursor = cursor;
        Ok((entries, count))
    }

    fn request(self, interval: &Interval) -> ScanPageRequest {
        let (reverse, keys_only, count_only, limits, cursor) = Default::default();
        ScanPageRequest {
            interval: interval.clone(),
            reverse,
            keys_only,
            count_only,
            limits,
            cursor,
            options: self.options(),
        }
    }

    fn options(self) -> ReadOptions {
        ReadOptions { read_ts: Some(self.at), timeout_ms: None }
    }
}
