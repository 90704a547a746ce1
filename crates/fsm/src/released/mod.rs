//! Types, functions and names of earlier releases, kept so that programs written against them still work.
//!
//! An alias whose path includes a public module is declared in that module.

mod apply;
pub mod command;
pub(crate) mod stored;

use drover_catalog::job::BaseChecksum;
use drover_guards::Moment;
use drover_hlc::Timestamp;
use drover_keys::{CatalogVersion, Interval, JobId};
use drover_kv::{Mutation, RefreshRequest, ScanPage, ScanRequest, TxnCommit, TxnWrite, WriteKind};
use drover_mvcc::ChecksumScan;
use drover_wire::{Released as _, Unreleased};

use crate::codec::txn::TxnRecord;
use crate::moving::{Moves, Released};
use crate::{ApplyError, ExpectedContents, FsmHandle, GroupState, MoveView, ReadError, TxnCrash, ValidationLimits};

pub use apply::{Body, Committed, DecodedEntry, Prepared, apply_batch};
pub use command::{Command, TimedWrite};
pub use stored::may_become_visible;

#[doc(hidden)]
pub use crate::{
    ExpectedContents as Kept, UnfinishedTxn as UnsettledTxn, decode_import_response as decode_import_answer,
    encode_import_response as encode_import_answer, recheck_snapshot as still_kept,
};

pub mod record {
    pub use super::stored::OutcomeRecord;
}

fn unreadable(what: &'static str) -> impl Fn(Unreleased) -> ApplyError {
    move |why| ApplyError::Corrupt { what, why: why.to_string() }
}

pub fn txn_fingerprint(start_ts: Timestamp, mutations: &[Mutation]) -> u64 {
    crate::node::txn_fingerprint(start_ts, &mutations.to_vec().into_node())
}

#[doc(hidden)]
impl TxnCrash {
    pub fn of(step: &TxnWrite) -> Self {
        Self::of_step(&step.clone().into_node())
    }

    pub fn in_write(kind: &WriteKind, moment: Moment) {
        Self::trigger(&kind.clone().into_node(), moment);
    }
}

#[doc(hidden)]
impl FsmHandle {
    pub fn scan(&self, request: &ScanRequest, observed: Option<CatalogVersion>) -> Result<ScanPage, ReadError> {
        self.scan_page(&request.clone().into_node(), observed)
    }

    pub fn primary_scan(&self, request: &ScanRequest, observed: Option<CatalogVersion>) -> Result<ScanPage, ReadError> {
        self.primary_scan_page(&request.clone().into_node(), observed)
    }

    pub fn refresh(
        &self,
        request: &RefreshRequest,
        limits: ValidationLimits,
        observed: Option<CatalogVersion>,
    ) -> Result<(), ReadError> {
        self.check_refresh(request, None, limits, observed)
    }

    pub fn unfenced(&self, kind: &WriteKind) -> Result<(), ReadError> {
        self.check_unfenced(&kind.clone().into_node())
    }

    pub fn commit_unlocked(&self, commit: &TxnCommit, observed: Option<CatalogVersion>) -> Result<(), ReadError> {
        self.check_commit_unlocked(&commit.clone().into_node(), observed)
    }

    pub fn bounded_reads(
        &self,
        commit: &TxnCommit,
        limits: ValidationLimits,
        observed: Option<CatalogVersion>,
    ) -> Result<(), ReadError> {
        self.check_reads_bounded(&commit.clone().into_node(), limits, observed)
    }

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
