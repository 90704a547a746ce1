//! A job's progress, and the refusal that a dry run predicts.

use drover_wire::proto::v1;
use serde::Serialize;
use utoipa::ToSchema;

use super::present;

#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Progress {
    waits_for: Option<String>,
    bytes_copied: u64,
    /// An estimate.
    bytes_total: u64,
    bytes_per_second: u64,
    /// The write pause if the fence started now.
    projected_pause_ms: u64,
    eta_ms: Option<u64>,
}

impl From<v1::SplitJobProgress> for Progress {
    fn from(progress: v1::SplitJobProgress) -> Self {
        Self {
            waits_for: present(progress.waits_for),
            bytes_copied: progress.bytes_copied,
            bytes_total: progress.bytes_total,
            bytes_per_second: progress.bytes_per_second,
            projected_pause_ms: progress.projected_pause_ms,
            eta_ms: progress.eta_ms,
        }
    }
}

#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Refusal {
    reason: String,
    message: String,
}

impl From<v1::MoveRefusal> for Refusal {
    fn from(refusal: v1::MoveRefusal) -> Self {
        Self { reason: refusal.reason, message: refusal.message }
    }
}
