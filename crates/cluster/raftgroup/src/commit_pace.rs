//! Decides which of a leader's appends tell a follower of new commits.
//!
//! Applying a batch of entries costs as much as several rows, and a store inserts many sorted rows faster than a few.
//! Clients read only from leaders, so most appends repeat the last commit index, and the follower applies several
//! entries at once. A heartbeat always carries the current index.

use drover_rafttypes::{Entry, LogId, Payload};

/// An append carries the current commit once this many entries have been sent without it.
const MAX_ENTRIES: usize = 16;
/// The same limit in bytes. It bounds what a new leader must apply before it serves.
const MAX_BYTES: usize = 256 << 10;

/// What one replication stream has told its follower.
#[derive(Default)]
pub(crate) struct CommitPace {
    told: Option<LogId>,
    period: Option<u64>,
    /// What the stream has sent since then.
    entries: usize,
    bytes: usize,
}

impl CommitPace {
    /// Returns the commit to send with `entries`. It is the current one if the `period` has changed or is `None`, and in
    /// an append without entries, which exists only to carry it.
    pub fn next(&mut self, committed: Option<LogId>, entries: &[Entry], period: Option<u64>) -> Option<LogId> {
        self.entries += entries.len();
        for entry in entries {
            self.bytes += if let Payload::Normal(command) = &entry.payload { command.0.len() } else { MAX_BYTES };
        }
        let is_due = self.entries >= MAX_ENTRIES || self.bytes >= MAX_BYTES;
        if is_due || entries.is_empty() || period.is_none() || period != self.period {
            *self = Self { told: committed, period, ..Self::default() };
        }
        self.told
    }
}

#[cfg(test)]
mod tests {
    use drover_rafttypes::{CommandBytes, decode_log_id};
    use drover_wire::proto::storage::v1 as pb;

    use super::*;

    #[test]
    fn a_commit_waits_for_a_bounded_number_of_entries_bytes_and_heartbeats() {
        // The size of each append's entry, the appends per period, and how many in a row carry the same commit.
        let table = [
            (Some(10), 100, MAX_ENTRIES as u64),
            (Some(MAX_BYTES / 2), 100, 2),
            (Some(10), 5, 5),
            (Some(10), 0, 1),
            (None, 100, 1),
        ];
        let id = |index| decode_log_id(&pb::LogId { term: 1, index });
        for row @ (bytes, per_period, repeats) in table {
            let mut pace = CommitPace::default();
            for committed in 0..40_u64 {
                let payload = bytes.map(|bytes| Payload::Normal(CommandBytes(vec![0; bytes].into())));
                let entry = payload.map(|payload| Entry { log_id: id(committed + 1), payload });
                let told = pace.next(Some(id(committed)), entry.as_slice(), committed.checked_div(per_period));
                assert_eq!(told, Some(id(committed - committed % repeats)), "{row:?}");
            }
        }
    }
}
