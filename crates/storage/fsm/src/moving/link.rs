//! The replicated state of a move that links the source's files into an empty group, instead of copying rows.
//!
//! The source logs a [`LinkMark`]. Each replica of the target then links the range's rows as of that entry from its own
//! node, and the target logs a [`Link`]. Only the first import of a job is ever linked.

use drover_mvcc::RowChecksum;
use drover_types::{JobId, ReplicaId, ShardId, Timestamp};

use super::{ImportJob, Moves, SourceJob, Stream};

/// An outgoing range at the entry whose rows a link has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct LinkMark {
    /// The entry's index in the source's log.
    pub index: u64,
    /// The number of rows tracked until then.
    pub tracked_rows: u64,
    /// The checksum of those writes.
    pub change: RowChecksum,
    /// An upper bound on the commit timestamps.
    pub highest: Timestamp,
}

/// What the target must know about linked rows without reading them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Link {
    /// The shard that the import has reserved for a copy.
    pub reserved: ShardId,
    /// The source's shard, which prefixes the keys in the files.
    pub shard: ShardId,
    /// See [`super::Chunk::armed_at`].
    pub armed_at: u64,
    /// Each replica's files may lack any garbage up to this safe point.
    pub safe_point: Timestamp,
    /// The state of the range that the files have.
    pub mark: LinkMark,
    /// The target's next replica id when the driver listed its members. A replica with this id or a higher one lacks
    /// the files.
    pub next_replica: ReplicaId,
}

/// Names the files that a replica of the target has linked for one import.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LinkId {
    /// The job that moves the range.
    pub job: JobId,
    /// See [`Link::reserved`].
    pub reserved: ShardId,
}

impl SourceJob {
    /// Returns the link that replaces the copy in shard `reserved`, if the range has been marked.
    pub fn link(&self, reserved: ShardId, next_replica: ReplicaId) -> Option<Link> {
        let mark = self.link_mark?;
        Some(Link {
            reserved,
            shard: self.shard,
            armed_at: self.armed_at,
            safe_point: self.safe_point,
            mark,
            next_replica,
        })
    }
}

impl ImportJob {
    /// Whether the import has reserved this shard, and has received nothing.
    pub fn is_unused(&self, reserved: ShardId) -> bool {
        self.shard == reserved && self.armed_at == 0
    }

    /// Continues as if all versions and records, and the writes before the mark, had been copied. The checksum covers
    /// only those writes, so the range's base checksum is zero.
    pub(crate) fn take_link(&mut self, link: &Link) {
        self.shard = link.shard;
        self.armed_at = link.armed_at;
        self.versions = Stream { done: true, ..Stream::default() };
        self.records = self.versions.clone();
        self.tracked = link.mark.tracked_rows;
        self.sum = link.mark.change;
        self.highest = link.mark.highest;
        self.linked_safe_point = Some(link.safe_point);
    }
}

impl Moves {
    /// Whether a later entry may still install the files of `id`. Once this is false, it stays false.
    pub fn may_link(&self, id: LinkId) -> bool {
        !self.is_retired(id.job) && self.import(id.job).is_none_or(|import| import.is_unused(id.reserved))
    }
}
