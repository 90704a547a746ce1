//! The steps that read all of the fallback, one page at a time.

use std::time::{Duration, Instant};

use drover_catalog::keyspace::{CopyCursor, KeyspaceEvent};
use drover_guards::{self as guards, Guard, Place};
use drover_raftgroup::reached;
use drover_types::{ChangesCursor, ChangesQuery, Error, Interval, KeyMapping, Reason, Summary, Timestamp};

use super::pacing;
use super::requests::unexpected;
use super::steps::Steps;

/// How often a comparison reports progress, so that a long one does not look stalled.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const CHECKSUM_PAGE_BYTES: u64 = 1 << 20;
const MISMATCH: &str = "the copy differs from the prefix, so it was repeated; the prefix's rows are kept";

#[expect(clippy::disallowed_methods, reason = "I/O driver: paces the pages")]
impl Steps<'_> {
    /// The versions in `side` that the adoption copies.
    fn history(&self, side: Interval) -> Result<ChangesQuery, Error> {
        let switch_ts = self.record.keyspace.switch_ts.ok_or_else(|| unexpected("copy without a switch"))?;
        Ok(ChangesQuery::new(side, self.record.keyspace.history_start, switch_ts))
    }

    fn fallback_keys(&self) -> KeyMapping {
        KeyMapping::new("", self.record.keyspace.prefix.clone().unwrap_or_default())
    }

    /// A timestamp at or above the `not_after` of every write that was recorded in `side`.
    pub(super) async fn bound_records(&self, side: Interval) -> Result<Timestamp, Error> {
        self.summarize(side, Summary::RecordBound, u64::max).await.map(Timestamp::from_raw)
    }

    pub(super) async fn copy(&self) -> Result<(), Error> {
        self.copy_chunk(self.record.cursor.clone()).await.map(drop)
    }

    /// Copies the chunk at `from`, and returns the start of the next. Chunks must be written one after the other: a
    /// dual read trusts any version in the primary, so a key's newer versions must be there first.
    async fn copy_chunk(&self, from: Option<CopyCursor>) -> Result<Option<CopyCursor>, Error> {
        let fallback = self.fallback_keys();
        let primary = KeyMapping::new("", self.primary.start().clone());
        let mut query =
            self.history(self.fallback()?)?.page(0, pacing::chunk_bytes(self.driver.options, self.record.options));
        query.cursor = from.as_ref().map(|(key, commit_ts)| ChangesCursor::new(fallback.route_key(key), *commit_ts));

        let turn = self.driver.copies.acquire().await.expect("the semaphore is never closed");
        let began = Instant::now();
        let mut page = self.requests.export(&query).await?;
        let mut bytes = 0;
        for change in &mut page.changes {
            bytes += change.page_bytes() as u64;
            change.key = primary.route_key(&fallback.user_key(&change.key).ok_or_else(|| unexpected("key"))?);
        }
        let to = match page.cursor.take() {
            Some(cursor) => {
                Some((fallback.user_key(&cursor.key).ok_or_else(|| unexpected("cursor"))?, cursor.commit_ts))
            }
            None => None,
        };
        reached(Place::KeyspaceExported).await;
        self.requests.backfill(&page.changes).await?;
        reached(Place::KeyspaceBackfilled).await;
        if !self.record.is_copied {
            self.record_event(KeyspaceEvent::Copied { from, to: to.clone(), rows: page.changes.len() as u64 }).await?;
        }
        drop((page, turn));

        if to.is_some() {
            self.rest(bytes, began.elapsed(), self.driver.catalog().is_held_by_job(&self.primary)).await;
        }
        Ok(to)
    }

    pub(super) async fn verify(&self) -> Result<KeyspaceEvent, Error> {
        let checksum = |side, prefix_bytes: usize| {
            self.summarize(side, Summary::Checksum { prefix_bytes: prefix_bytes as u32 }, u64::wrapping_add)
        };
        let fallback = checksum(self.fallback()?, self.fallback_keys().stored_prefix().len()).await?;
        let primary = checksum(self.primary.clone(), self.primary.start().len()).await?;
        if fallback == primary || !guards::on(Guard::AdoptionVerified) {
            reached(Place::KeyspaceVerified).await;
            return Ok(KeyspaceEvent::Verified);
        }
        tracing::warn!(keyspace = self.record.keyspace.name, fallback, primary, "the checksums differ; copying again");
        // This copy records no progress, so a difference that remains shows as a stalled adoption.
        let mut cursor = self.copy_chunk(None).await?;
        while cursor.is_some() {
            cursor = self.copy_chunk(cursor).await?;
        }
        Err(Error::definite(Reason::Internal, MISMATCH))
    }

    async fn summarize(&self, side: Interval, summary: Summary, combine: fn(u64, u64) -> u64) -> Result<u64, Error> {
        let reports = summary != Summary::RecordBound && self.record.tries.last_error != MISMATCH;
        let mut query = self.history(side)?.page(0, CHECKSUM_PAGE_BYTES);
        let mut total = 0;
        let mut reported = Instant::now();
        loop {
            let began = Instant::now();
            let (value, cursor) = self.requests.summarize(&query, summary).await?;
            total = combine(total, value);
            query.cursor = cursor;
            if query.cursor.is_none() {
                return Ok(total);
            }
            self.rest(0, began.elapsed(), false).await;
            if reports && reported.elapsed() >= PROGRESS_INTERVAL {
                self.record_event(KeyspaceEvent::Verifying).await?;
                reported = Instant::now();
            }
        }
    }

    async fn rest(&self, bytes: u64, worked: Duration, is_moving: bool) {
        let id = self.record.keyspace.id;
        let options = self.driver.options;
        self.driver.wait(id, |record| pacing::rest(options, record.options, bytes, worked, is_moving)).await;
    }
}
