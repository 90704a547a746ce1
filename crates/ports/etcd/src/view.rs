//! Reads stored keys at one timestamp.

use bytes::Bytes;
use drover_etcdtypes::row::{MARK_KEY, decode_mark};
use drover_front::{Page, Reader};
use drover_guards::{self as guards, Guard};
use drover_types::{Entry, Interval, ScanLimits, Timestamp, Versioned};

use crate::{Call, Error, Result, pb};

/// The keyspace at one revision.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub call: &'a Call,
    pub at: Timestamp,
}

impl<'a> View<'a> {
    pub fn revision(self) -> i64 {
        self.call.store.revisions.revision(self.at)
    }

    /// The `header` field of a response at this revision.
    pub fn header(self) -> Option<pb::ResponseHeader> {
        self.call.store.header(self.revision())
    }

    /// The compaction mark: the lowest revision that is not compacted. Garbage collection may have removed higher ones.
    pub async fn mark(self) -> Result<i64> {
        let stored = self.get(MARK_KEY.into()).await?.map(|version| decode_mark(version.value)).transpose()?;
        Ok(stored.unwrap_or(0).max(self.call.store.revisions.floor))
    }

    /// The view at a revision that a client has named.
    pub async fn rewind(self, revision: i64) -> Result<Self> {
        if revision > self.revision() {
            return Err(Error::FUTURE_REVISION);
        }
        if revision < self.mark().await? && guards::on(Guard::CompactedRevisionRefused) {
            return Err(Error::COMPACTED);
        }
        Ok(Self { at: self.call.store.revisions.timestamp(revision), ..self })
    }

    pub async fn get(self, key: Bytes) -> Result<Option<Versioned>> {
        Ok(self.reader().get(key).await?)
    }

    /// Returns one item per key, and charges the values to the call.
    pub async fn get_many(self, keys: &[Bytes]) -> Result<Vec<Option<Versioned>>> {
        let mut found = Vec::new();
        let mut batch = keys.len();
        while found.len() < keys.len() {
            let (versions, _) = self.reader().get_many(&keys[found.len()..keys.len().min(found.len() + batch)]).await?;
            self.call.hold(versions.iter().flatten().map(|version| version.value.len()).sum())?;
            batch = versions.len();
            found.extend(versions);
        }
        Ok(found)
    }

    /// Passes up to `limit` rows (zero for all) to `take`, page by page. Returns whether more rows may follow.
    pub async fn scan(
        self,
        interval: &Interval,
        limit: u64,
        mut take: impl FnMut(Vec<Entry>) -> Result<()>,
    ) -> Result<bool> {
        let mut request = self.reader().scan(interval.clone());
        request.limits = ScanLimits { rows: limit, bytes: 0 };
        loop {
            let Page { entries, count, .. } = self.reader().page(&mut request).await?;
            take(entries)?;
            request.limits.rows = request.limits.rows.saturating_sub(count);
            if request.cursor.is_none() || limit > 0 && request.limits.rows == 0 {
                return Ok(request.cursor.is_some());
            }
        }
    }

    pub async fn count(self, interval: &Interval) -> Result<u64> {
        Ok(self.reader().count(interval.clone()).await?)
    }

    fn reader(self) -> Reader<'a> {
        self.call.reader().at(self.at)
    }
}
