//! Names from earlier releases, kept so that programs written against them still compile.

use drover_hlc::Timestamp;
use drover_keys::{Interval, JobId, ShardId};

use crate::{Batch, ChecksumScan, GroupStore, RecordPosition, RecordRow, RowChecksum, StoreError, StoreSnapshot};

#[doc(hidden)]
pub use crate::{
    ChecksumScan as Summing, ExportChunk as Portion, RecordPosition as RecordPlace, RowChecksum as RowSum,
    SweepProgress as Swept, TrackedChunk as TrackedPortion,
};

impl Batch<'_> {
    #[doc(hidden)]
    pub fn set_youngest(&mut self, max_commit_ts: Timestamp) {
        self.set_max_commit_ts(max_commit_ts);
    }

    #[doc(hidden)]
    pub fn empty(&mut self, shard: ShardId, interval: &Interval) {
        self.delete_range(shard, interval);
    }

    #[doc(hidden)]
    pub fn empty_tracker(&mut self, shard: ShardId, job: JobId) {
        self.delete_tracker(shard, job);
    }
}

impl RecordRow {
    #[doc(hidden)]
    pub fn place(&self) -> RecordPosition {
        self.position()
    }
}

impl StoreSnapshot {
    #[doc(hidden)]
    pub fn sum(&self, shard: ShardId, interval: &Interval, safe_point: Timestamp) -> Result<RowChecksum, StoreError> {
        self.checksum(shard, interval, safe_point)
    }

    #[doc(hidden)]
    pub fn sum_on(&self, checksum_scan: &mut ChecksumScan, bytes: usize) -> Result<Option<RowChecksum>, StoreError> {
        self.advance_checksum(checksum_scan, bytes)
    }
}

impl GroupStore {
    #[doc(hidden)]
    pub fn holds_writers_up(&self) -> bool {
        self.is_write_stalled()
    }

    #[doc(hidden)]
    pub fn wait_for_room(&self) -> Result<(), StoreError> {
        self.wait_until_writable()
    }
}
