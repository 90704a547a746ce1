//! A job's progress, and the result of a dry run.

use drover_wire::proto::v1::{self, MoveRefusal};
use serde::Serialize;
use utoipa::ToSchema;

use super::present;

#[derive(Debug, Serialize, ToSchema)]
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

/// The result of a dry run. A null figure is unknown.
#[derive(Debug, Serialize, ToSchema)]
pub struct MovePlan {
    /// Null if the move would be accepted now.
    refusal: Option<MoveRefusal>,
    source_group: Option<u64>,
    /// The size of the range's compressed files, without write buffers.
    approximate_bytes: Option<u64>,
    /// The estimated uncompressed size, including unflushed writes.
    row_bytes: Option<u64>,
    keys: Option<u64>,
    /// The time of the copy at the rate limit, which is a lower bound.
    copy_ms: Option<u64>,
    /// The time of the copy at the speed of the last move.
    likely_copy_ms: Option<u64>,
    target_nodes: Vec<TargetNode>,
}

#[derive(Debug, Serialize, ToSchema)]
struct TargetNode {
    node_id: u64,
    /// The free space above the node's reserve, once its running moves have finished.
    available_bytes: Option<u64>,
}

impl From<&v1::MovePlan> for MovePlan {
    fn from(plan: &v1::MovePlan) -> Self {
        let target_nodes = plan.rooms.iter().map(|node| {
            let available = node.free_bytes.saturating_sub(node.reserve_bytes).saturating_sub(node.pending_bytes);
            TargetNode { node_id: node.node_id, available_bytes: node.error.is_empty().then_some(available) }
        });
        Self {
            refusal: plan.refusal.clone(),
            source_group: present(plan.source_group),
            approximate_bytes: plan.approximate_bytes,
            row_bytes: plan.row_bytes,
            keys: plan.keys,
            copy_ms: plan.copy_ms,
            likely_copy_ms: plan.likely_copy_ms,
            target_nodes: target_nodes.collect(),
        }
    }
}
