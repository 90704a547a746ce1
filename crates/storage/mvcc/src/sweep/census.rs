//! Counts the versions that a sweep must retain in one span, and decides when to sweep it again.

use drover_types::Timestamp;

use crate::spans::{Span, target_bytes};
use crate::value::{absent_from, is_tombstone};

/// The totals of one span.
pub(super) struct Census {
    span: Span,
    keys: u64,
    /// Bytes of older versions, which are garbage once the safe point reaches `history_until`.
    history: u64,
    history_until: Timestamp,
    /// The sum, over those bytes, of the timestamp at which each becomes garbage.
    history_moment: u128,
    /// The expiry and the size of each newest version that has one.
    expiries: Vec<(Timestamp, u64)>,
    /// Key prefix and commit timestamp of the previous version, which may belong to the previous step.
    prefix: Vec<u8>,
    commit_ts: Timestamp,
}

impl Census {
    pub fn new() -> Self {
        let (keys, history, history_until, history_moment, expiries, prefix, commit_ts) = Default::default();
        Self { span: Span::EMPTY, keys, history, history_until, history_moment, expiries, prefix, commit_ts }
    }

    /// Whether the span is so large that the key with this prefix should start another.
    pub fn ends_before(&self, prefix: &[u8]) -> bool {
        self.span.bytes >= 2 * target_bytes(prefix) && self.prefix != prefix
    }

    /// Counts the next version that the sweep does not delete.
    pub fn count(
        &mut self,
        prefix: &[u8],
        commit_ts: Timestamp,
        value: &[u8],
        bytes: u64,
        safe_point: Option<Timestamp>,
    ) {
        self.span.newest = self.span.newest.max(commit_ts);
        let replaced_at = std::mem::replace(&mut self.commit_ts, commit_ts);
        if self.prefix != prefix {
            prefix.clone_into(&mut self.prefix);
            self.keys += 1;
            self.expiries.extend(absent_from(value).map(|at| (at.max(commit_ts), bytes)));
        } else if Some(replaced_at) <= safe_point {
            // The compaction filter removes this version.
            return;
        } else {
            self.history += bytes;
            self.history_until = self.history_until.max(replaced_at);
            self.history_moment += u128::from(bytes) * u128::from(replaced_at.raw());
        }
        self.span.bytes += bytes;
        if is_tombstone(value) {
            self.span.expect_garbage(commit_ts);
        }
    }

    /// Returns the span. `lazily` delays a sweep that would find little.
    pub fn finish(&mut self, keeps_history: bool, lazily: impl Fn(Timestamp) -> Timestamp) -> Span {
        let mut span = self.span;
        let live = self.span.bytes - self.history;
        span.spare_writes = self.keys * live.max(target_bytes(&self.prefix)) / (2 * live).max(1);
        span.expect_garbage(match self.history {
            0 => Timestamp::MAX,
            bytes if bytes < live / 2 => lazily(self.history_until),
            // A client's compaction may never reach the last version, and a sweep for each first one would never rest.
            bytes if keeps_history => Timestamp::from_raw((self.history_moment / u128::from(bytes)) as u64),
            _ => self.history_until,
        });
        // Scattered expiries would keep every span due, so wait for an eighth of its size or for the last of them.
        self.expiries.sort_unstable();
        let mut awaited = self.expiries.iter().map(|(_, bytes)| bytes).sum::<u64>().min(span.bytes / 8);
        for &(at, bytes) in &self.expiries {
            awaited = awaited.saturating_sub(bytes);
            span.expect_garbage(if awaited == 0 { at } else { lazily(at) });
        }
        span
    }
}
