//! Size limits. Sizes of data are those of its JSON encoding.

/// The longest name of a namespace or a collection.
pub const MAX_NAME_BYTES: usize = 200;
/// The largest batch of ops in one call.
pub const MAX_BATCH_BYTES: usize = 4 << 20;
/// The largest segment that is read.
pub const MAX_SEGMENT_BYTES: usize = 16 << 20;
/// The largest rollup or legacy state object. A larger state stays readable, but cannot be compacted.
pub const MAX_ROLLUP_BYTES: usize = 256 << 20;
/// The most calls that queue for the next segment. Further calls wait for space.
pub const MAX_QUEUED_CALLS: usize = 4096;

/// A segment of this size accepts no further call.
pub(crate) const FULL_SEGMENT_BYTES: usize = 8 << 20;

const _: () = assert!(FULL_SEGMENT_BYTES + MAX_BATCH_BYTES < MAX_SEGMENT_BYTES);
