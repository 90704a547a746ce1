//! Checks that a group's nodes have disk space for the copy of a range. Does no I/O.

use std::sync::Arc;

use bytesize::ByteSize;
use drover_catalog::job::JobProgress;
use drover_types::{Error, GroupId, NodeId, Reason};
use drover_wire::proto::v1::{NodeRoom, NodeStatus};

/// Extracts the disk space from a node's status.
pub fn space_of(status: &NodeStatus) -> NodeRoom {
    NodeRoom {
        node_id: status.node_id,
        free_bytes: status.disk_free_bytes,
        reserve_bytes: status.disk_reserve_bytes,
        error: status.error.clone(),
        pending_bytes: 0,
        raftlog_max_bytes: status.raftlog_max_bytes,
    }
}

/// Sets the bytes that running moves will still write to each node. `moves` holds each move's target nodes and
/// remaining bytes.
pub fn set_pending(spaces: &mut [NodeRoom], moves: &[(Arc<[NodeId]>, u64)]) {
    for space in spaces {
        let there = moves.iter().filter(|(nodes, _)| nodes.contains(&NodeId(space.node_id)));
        space.pending_bytes = there.fold(0, |sum, (_, bytes)| sum.saturating_add(*bytes));
    }
}

/// Refuses a copy unless every node of `target` can hold it, in both store and Raft log, without using the reserve.
/// Ignores unreachable nodes, so that a lost node cannot block moves.
///
/// # Errors
/// [`Reason::FailedPrecondition`], definite. The message names the node with the least space.
pub fn check_space(target: GroupId, copy: RangeSize, spaces: &[NodeRoom]) -> Result<(), Error> {
    let in_log = |space: &NodeRoom| copy.rows.min(space.raftlog_max_bytes);
    let above = |space: &NodeRoom| {
        i128::from(space.free_bytes)
            - i128::from(space.reserve_bytes)
            - i128::from(space.pending_bytes)
            - i128::from(in_log(space))
    };
    let known = spaces.iter().filter(|space| space.error.is_empty());
    match known.min_by_key(|space| above(space)) {
        Some(space) if above(space) < i128::from(copy.files) => {
            let message = format!(
                "node {} holds a replica of group {target} and has no space for a copy of about {} plus {} in the Raft \
                 log: {} are free, {} are reserved, and running moves need {}; nothing was changed. Free space there, \
                 or move the range to another group",
                space.node_id,
                ByteSize(copy.files),
                ByteSize(in_log(space)),
                ByteSize(space.free_bytes),
                ByteSize(space.reserve_bytes),
                ByteSize(space.pending_bytes),
            );
            Err(Error::definite(Reason::FailedPrecondition, message))
        }
        Some(_) | None => Ok(()),
    }
}

/// The estimated size of a range to copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RangeSize {
    /// Compressed bytes on disk.
    pub files: u64,
    /// Uncompressed row bytes, as transferred.
    pub rows: u64,
}

impl RangeSize {
    /// The size that remains to be copied, given the job's progress.
    pub fn left(self, progress: Option<&JobProgress>) -> Self {
        let Some(JobProgress { bytes_total: total, bytes_copied: copied, .. }) = progress else { return self };
        let left = |bytes: u64| {
            let left = u128::from(bytes) * u128::from(total.saturating_sub(*copied));
            left.checked_div(u128::from(*total)).map_or(bytes, |left| u64::try_from(left).unwrap_or(u64::MAX))
        };
        Self { files: left(self.files), rows: left(self.rows) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(node_id: u64, free_bytes: u64, reserve_bytes: u64) -> NodeRoom {
        NodeRoom { node_id, free_bytes, reserve_bytes, ..NodeRoom::default() }
    }

    #[test]
    fn pending_bytes_are_summed_per_node() {
        let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect::<Arc<[_]>>();
        let mut spaces = [space(1, 100, 0), space(2, 100, 0), space(3, 100, 0)];
        set_pending(&mut spaces, &[(nodes(&[1, 2]), 5), (nodes(&[2]), 7), (nodes(&[9]), 90), (nodes(&[2]), u64::MAX)]);
        assert_eq!(spaces.map(|space| space.pending_bytes), [5, u64::MAX, 0]);
    }

    #[test]
    fn a_copy_needs_space_above_the_reserve_on_every_reachable_node() {
        let silent = NodeRoom { error: "no response".to_owned(), ..space(9, 0, 0) };
        // Space per node, size of the copy on disk, and the node expected to refuse it.
        let table = [
            (vec![space(1, 110, 10), space(2, 500, 10)], 100, None),
            (vec![space(1, 109, 10), space(2, 500, 10)], 100, Some(1)),
            (vec![space(1, 109, 10), space(2, 108, 10)], 100, Some(2)),
            (vec![space(1, 110, 10), silent.clone()], 100, None),
            (vec![silent], 100, None),
            (vec![], 100, None),
            // Running moves count against the free space.
            (vec![NodeRoom { pending_bytes: 40, ..space(1, 150, 10) }], 100, None),
            (vec![NodeRoom { pending_bytes: 41, ..space(1, 150, 10) }, space(2, 120, 10)], 100, Some(1)),
            // A disk below its reserve refuses even an empty copy.
            (vec![space(1, 9, 10)], 0, Some(1)),
            (vec![space(1, u64::MAX, 0)], u64::MAX, None),
            (vec![space(1, u64::MAX, 1)], u64::MAX, Some(1)),
            (vec![space(1, 0, u64::MAX)], 0, Some(1)),
        ];
        for (spaces, files, refused) in table {
            match (check_space(GroupId(7), RangeSize { files, rows: 0 }, &spaces), refused) {
                (Ok(()), None) => {}
                (Err(error), Some(node)) => {
                    assert_eq!((error.reason, error.is_unknown()), (Reason::FailedPrecondition, false));
                    assert!(error.message.starts_with(&format!("node {node} holds a replica of group 7")), "{error}");
                    assert!(error.message.contains("nothing was changed"), "{error}");
                }
                (got, _) => panic!("{spaces:?} for {files}: {got:?}"),
            }
        }
    }

    #[test]
    fn a_copy_needs_raft_log_space_up_to_the_log_limit() {
        for (raftlog_max_bytes, rows, in_log) in
            [(500, 0, 0), (500, 300, 300), (500, 900, 500), (8 << 30, u64::MAX, 8 << 30)]
        {
            let fits = |disk_free_bytes| {
                let status = NodeStatus { disk_free_bytes, raftlog_max_bytes, ..NodeStatus::default() };
                check_space(GroupId(7), RangeSize { files: 100, rows }, &[space_of(&status)])
            };
            let free_bytes = 100 + in_log;
            assert!(fits(free_bytes).is_ok() && fits(free_bytes - 1).is_err(), "{rows}");
        }
    }

    #[test]
    fn remaining_size_is_proportional_to_uncopied_bytes() {
        let size = RangeSize { files: 1_000, rows: 10_000 };
        let progress = |bytes_copied, bytes_total| JobProgress { bytes_copied, bytes_total, ..JobProgress::default() };
        assert_eq!(size.left(None), size);
        for (copied, total, left) in [(0, 0, 1_000), (0, 10_000, 1_000), (7_500, 10_000, 250), (12_000, 10_000, 0)] {
            let left = RangeSize { files: left, rows: left * 10 };
            assert_eq!(size.left(Some(&progress(copied, total))), left, "{copied} of {total}");
        }
    }
}
