//! What two replicas tell each other of their logs, and what follows from it. This module does no I/O.
//!
//! Log ids alone do not show every fork. A restored node has forgotten its vote, so one term can have two leaders, whose
//! entries have equal ids. Fingerprints therefore include the content.

use std::cmp::Ordering;

use drover_rafttypes::{Entry, LogId, Payload};
use prost::Message;

/// How many entries are compared from the commit index on. The first entries of two terms are equal, the next are not.
pub const WINDOW: u64 = 8;

/// Identifies one entry.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct Fingerprint {
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// Absent if only the log id is known.
    #[prost(fixed64, optional, tag = "3")]
    pub checksum: Option<u64>,
}

impl Fingerprint {
    pub fn of_id(id: LogId) -> Self {
        Self { index: id.index, term: *id.leader_id, checksum: None }
    }

    pub fn of_entry(entry: &Entry) -> Self {
        let command: &[u8] = if let Payload::Normal(command) = &entry.payload { &command.0 } else { &[] };
        Self { checksum: Some(xxhash_rust::xxh3::xxh3_64(command)), ..Self::of_id(entry.log_id) }
    }

    /// Whether no log can have both entries. Terms never fall along a log.
    pub fn excludes(self, other: Self) -> bool {
        match self.index.cmp(&other.index) {
            Ordering::Less => self.term > other.term,
            Ordering::Equal => self.term != other.term || self.is_twin_of(other),
            Ordering::Greater => self.term < other.term,
        }
    }

    /// Whether the entries have one log id and different content, which no correct history allows.
    fn is_twin_of(self, other: Self) -> bool {
        (self.index, self.term) == (other.index, other.term)
            && self.checksum.zip(other.checksum).is_some_and(|(one, other)| one != other)
    }
}

/// A part of one replica's log.
#[derive(Clone, PartialEq, Message)]
pub struct Excerpt {
    /// The last entry that the replica knows to be committed.
    #[prost(message, optional, tag = "1")]
    pub committed: Option<Fingerprint>,
    #[prost(uint64, tag = "2")]
    pub last_index: u64,
    /// The last purged entry, the last that both replicas have committed, and a [`WINDOW`] from the commit index of the
    /// replica that asks. Each is left out if the log lacks it.
    #[prost(message, repeated, tag = "3")]
    pub entries: Vec<Fingerprint>,
}

/// How another replica's log relates to the local one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finding {
    /// It has the local entries.
    Agrees,
    /// It has purged them, or lacks some that may never have been committed. Both are normal.
    Unproven,
    /// It lacks an entry that the local replica has committed. That is normal only for a node that is behind.
    Lacks(u64),
    /// The histories differ at or before this index.
    Contradicts(u64),
}

impl Excerpt {
    pub fn commit_index(&self) -> u64 {
        self.committed.map_or(0, |entry| entry.index)
    }

    pub fn compare(&self, theirs: &Self) -> Finding {
        let pairs = || self.known().flat_map(|mine| theirs.known().map(move |other| (mine, other)));
        let conflicts = |(mine, other): &(Fingerprint, Fingerprint)| self.has_committed(*mine) && mine.excludes(*other);
        let proves = |pair: &(Fingerprint, Fingerprint)| {
            pair.0.is_twin_of(pair.1) || (conflicts(pair) && theirs.has_committed(pair.1))
        };
        let is_shared = |mine: &Fingerprint| {
            theirs.entries.iter().any(|other| (other.index, other.term) == (mine.index, mine.term))
        };
        if let Some(index) = pairs().filter(proves).map(|(mine, _)| mine.index).min() {
            Finding::Contradicts(index)
        } else if theirs.last_index < self.commit_index() || pairs().any(|pair| conflicts(&pair)) {
            Finding::Lacks(self.commit_index())
        } else if self.entries.iter().filter(|mine| mine.index >= self.commit_index()).all(is_shared) {
            Finding::Agrees
        } else {
            Finding::Unproven
        }
    }

    fn known(&self) -> impl Iterator<Item = Fingerprint> {
        self.entries.iter().copied().chain(self.committed)
    }

    fn has_committed(&self, entry: Fingerprint) -> bool {
        self.committed.is_some_and(|last| entry.index <= last.index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word is an entry: its term, and a letter for its content. `|` follows the committed ones, and `-` is purged.
    fn log(text: &str) -> Excerpt {
        let mut log = Excerpt::default();
        for word in text.split(' ') {
            let index = log.last_index + 1;
            match *word.as_bytes() {
                [b'|'] => log.committed = log.entries.last().map(|last| Fingerprint { checksum: None, ..*last }),
                [term, content] => {
                    let (term, checksum) = (u64::from(term - b'0'), Some(content.into()));
                    log.entries.push(Fingerprint { index, term, checksum });
                    log.last_index = index;
                }
                _ => log.last_index = index,
            }
        }
        log
    }

    #[test]
    fn only_histories_that_raft_cannot_produce_contradict_each_other() {
        use Finding::*;
        let table = [
            ("1a 1b |", "1a 1b 2c |", Agrees),
            ("1a | 1b", "1a 1b | 2c", Agrees),
            // A new leader replaces an uncommitted entry, or has purged its log.
            ("1a | 1b", "1a 2c |", Unproven),
            ("1a 1b |", "- - - 3c |", Unproven),
            // A deposed leader.
            ("1a 2b |", "1a | 1c 1d", Lacks(2)),
            ("1a 1b 1c |", "1a |", Lacks(3)),
            // A restored node has elected a leader in a later term, in an earlier one, and in the same.
            ("1a 2b 2c |", "1a 3d |", Contradicts(2)),
            ("1a 3b |", "1a 2c 2d |", Contradicts(2)),
            ("1a 3b |", "- - - 2d |", Contradicts(2)),
            ("1a 2b 2c |", "1a 2b 2d 3e |", Contradicts(3)),
            ("1a | 2b 2c", "1a 2b 2d |", Contradicts(3)),
        ];
        for (mine, theirs, finding) in table {
            assert_eq!(log(mine).compare(&log(theirs)), finding, "{mine} against {theirs}");
        }
    }

    #[test]
    fn an_excerpt_keeps_its_bytes() {
        let bytes = [0x0a, 4, 8, 1, 0x10, 2, 0x10, 1, 0x1a, 13, 8, 1, 0x10, 2, 0x19, b'a', 0, 0, 0, 0, 0, 0, 0];
        assert_eq!(log("2a |").encode_to_vec(), bytes);
    }
}
