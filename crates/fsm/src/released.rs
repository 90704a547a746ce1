//! Names from earlier releases, kept so that programs written against them still compile.
//!
//! An alias whose path includes a public module is declared in that module.

use drover_catalog::job::BaseChecksum;
use drover_hlc::Timestamp;
use drover_keys::{Interval, JobId};
use drover_mvcc::ChecksumScan;

use crate::codec::txn::TxnRecord;
use crate::moving::{Moves, Released};
use crate::{ExpectedContents, FsmHandle, GroupState, MoveView, ReadError};

#[doc(hidden)]
pub use crate::{
    ExpectedContents as Kept, UnfinishedTxn as UnsettledTxn, decode_import_response as decode_import_answer,
    encode_import_response as encode_import_answer, recheck_snapshot as still_kept,
};

impl FsmHandle {
    #[doc(hidden)]
    pub fn kept(&self) -> ExpectedContents {
        self.expected_contents()
    }
}

impl Moves {
    #[doc(hidden)]
    pub fn gone(&self, interval: &Interval) -> Option<&Released> {
        self.last_release(interval)
    }
}

impl MoveView {
    #[doc(hidden)]
    pub fn summing(&self, job: JobId, armed_at: u64) -> Result<ChecksumScan, ReadError> {
        self.start_checksum(job, armed_at)
    }

    #[doc(hidden)]
    pub fn base_sum(
        &self,
        job: JobId,
        armed_at: u64,
        summing: &mut ChecksumScan,
        bytes: usize,
    ) -> Result<Option<BaseChecksum>, ReadError> {
        self.base_checksum(job, armed_at, summing, bytes)
    }
}

impl GroupState {
    #[doc(hidden)]
    pub fn mends_at(&self) -> Option<Timestamp> {
        self.coalesces_at()
    }
}

impl TxnRecord {
    #[doc(hidden)]
    pub fn is_settled(&self) -> bool {
        self.is_finished()
    }
}
