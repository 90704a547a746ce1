//! Offers sorted rows as table files, for a restore, a standby and `drover load`
//! (`docs/internals/design/0060-ingestion.md`).
//!
//! A file is only a faster way to write rows. The caller writes every part that was not ingested in transactions, and
//! those report any lasting error.

use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use drover_client::{Client, Declined, Error, IngestOutcome, IngestPart, Interval, ScanQuery, SortedRows, Timestamp};
use drover_types::ingestion::MIN_FILE_BYTES;
use parking_lot::Mutex;

use crate::plan::offers::OfferPolicy;

/// The time for one file, unless the client allows more. It includes the wait for a node's memory.
const FILE_DEADLINE: Duration = Duration::from_secs(60);

/// A keyspace that takes table files. A timestamp of `None` selects the present.
#[async_trait]
pub trait FileSink: Send + Sync {
    /// Whether any key of the interval is live.
    async fn has_live_key(&self, keys: &Interval, at: Option<Timestamp>) -> Result<bool, Error>;
    /// See [`Client::ingest`].
    async fn send_file(&self, rows: SortedRows, snapshot: Option<Timestamp>) -> Vec<IngestPart>;
}

#[async_trait]
impl FileSink for Client {
    async fn has_live_key(&self, keys: &Interval, at: Option<Timestamp>) -> Result<bool, Error> {
        let mut scan = self.scan(ScanQuery { at, ..ScanQuery::new(keys.clone()) }.keys_only().limit(1));
        while let Some(page) = scan.next_page().await? {
            if !page.entries.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn send_file(&self, rows: SortedRows, snapshot: Option<Timestamp>) -> Vec<IngestPart> {
        self.with_deadline(self.deadline().max(FILE_DEADLINE)).ingest(rows, snapshot).await
    }
}

/// Offers the files of one bulk write, and stops sending them when that is pointless.
#[derive(Debug)]
pub struct Ingester {
    min_file_bytes: usize,
    policy: Mutex<OfferPolicy>,
}

impl Default for Ingester {
    fn default() -> Self {
        Self::new(MIN_FILE_BYTES)
    }
}

impl Ingester {
    /// Enough concurrent files to keep three nodes busy.
    pub const FILES_AT_ONCE: usize = 4;

    pub(crate) fn new(min_file_bytes: usize) -> Self {
        Self { min_file_bytes, policy: Mutex::default() }
    }

    /// Offers rows that lie in `keys`, and returns all of them, in at least one part.
    ///
    /// A part is ingested only if all of `keys` is empty at `snapshot`. A node checks only each part's own interval, and
    /// only after it has received the rows.
    pub async fn offer(
        &self,
        sink: &dyn FileSink,
        keys: &Interval,
        rows: SortedRows,
        snapshot: Option<Timestamp>,
    ) -> Vec<IngestPart> {
        if rows.packed_bytes() < self.min_file_bytes {
            return one_part(rows, IngestOutcome::Declined(Declined::TooFew));
        }
        let skipped = self.policy.lock().skip_next();
        if let Some(why) = skipped {
            return one_part(rows, IngestOutcome::Declined(why));
        }
        let parts = match sink.has_live_key(keys, snapshot).await {
            Ok(false) => sink.send_file(rows, snapshot).await,
            Ok(true) => one_part(rows, IngestOutcome::Declined(Declined::Occupied)),
            Err(error) => one_part(rows, IngestOutcome::Failed(error)),
        };
        for part in &parts {
            self.policy.lock().observe(&part.outcome);
        }
        parts
    }
}

fn one_part(rows: SortedRows, outcome: IngestOutcome) -> Vec<IngestPart> {
    vec![IngestPart { rows, outcome }]
}

/// The key, the value and the expiry of a row.
pub type UnpackedRow = (Bytes, Bytes, Option<Timestamp>);

/// Removes the rows of the first chunk, for writing them in transactions. They share the chunk's memory. Returns `None`
/// if no row is left.
pub fn unpack_chunk(rows: &mut SortedRows) -> Option<Vec<UnpackedRow>> {
    let chunk = rows.chunks().first()?.clone();
    let taken = rows.take_bytes(chunk.len());
    let unpacked = taken.iter().map(|row| (chunk.slice_ref(row.key), chunk.slice_ref(row.value), row.expire_at));
    Some(unpacked.collect())
}

#[cfg(test)]
mod tests {
    use drover_client::RowPacker;

    use super::*;

    #[test]
    fn unpacking_returns_every_row_of_a_part_that_starts_within_a_chunk() {
        let row = |number: u8| {
            let value = Bytes::from(vec![number; usize::from(number % 4) * 100_000]);
            let expire_at = (number == 5).then(|| Timestamp::from_raw(7));
            (Bytes::from(vec![number]), value, expire_at)
        };
        let rows: Vec<UnpackedRow> = (0..10).map(row).collect();
        let mut packer = RowPacker::default();
        for (key, value, expire_at) in &rows {
            packer.push(key, value, *expire_at).unwrap();
        }
        let mut packed = packer.take();
        assert_eq!(packed.take_while(|row| row.key[0] == 0).len(), 1);
        let unpacked: Vec<UnpackedRow> = std::iter::from_fn(|| unpack_chunk(&mut packed)).flatten().collect();
        assert!(unpacked == rows[1..]);
    }
}
