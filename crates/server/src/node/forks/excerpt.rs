//! The log excerpts that two replicas exchange, and the rules that detect a fork from them. This module does no I/O.
//!
//! Log ids alone do not show every fork. A restored node has forgotten its vote, so one term can have two leaders, whose
//! entries have equal ids. Fingerprints therefore include the content.
//!
//! A purged log has no entries to compare, so each store also lists *landmarks*: the entry that starts each term, and the
//! one in which its leader has logged a random id.

use std::cmp::Ordering;

use drover_fsm::Command;
use drover_rafttypes::{Entry, LogId, Payload};
use drover_wire::proto::storage::v1::Landmark;
use prost::Message;

/// How many entries are compared, starting at the commit index. One is not enough: two leaders of the same term write
/// identical first entries, and only the later ones differ.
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

    /// The fingerprint of the entry that a landmark stands for.
    fn of_landmark(&Landmark { index, term, id }: &Landmark) -> Self {
        let command = id.and_then(|id| Command::MarkLeadership(id).encode(term).ok()).map(|command| command.0);
        Self { index, term, checksum: Some(xxhash_rust::xxh3::xxh3_64(&command.unwrap_or_default())) }
    }

    /// Whether no log can have both entries. Terms never fall along a log.
    pub fn excludes(self, other: Self) -> bool {
        match self.index.cmp(&other.index) {
            Ordering::Less => self.term > other.term,
            Ordering::Equal => self.term != other.term || self.is_twin_of(other),
            Ordering::Greater => self.term < other.term,
        }
    }

    /// Whether the entries have one log id and different content, which no correct timeline allows.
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
    /// The landmarks around the last entry that both replicas have committed. Empty below cluster version 0.8.
    #[prost(message, repeated, tag = "4")]
    pub landmarks: Vec<Fingerprint>,
    /// `landmarks` is complete from its first element up to this index.
    #[prost(uint64, tag = "5")]
    pub landmarks_through: u64,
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
    /// The timelines differ at or before this index.
    Contradicts(u64),
}

impl Excerpt {
    pub fn commit_index(&self) -> u64 {
        self.committed.map_or(0, |entry| entry.index)
    }

    /// Takes a [`WINDOW`] on each side of index `shared` from a store's landmarks, which are complete up to `applied`.
    pub fn set_landmarks(&mut self, all: &[Landmark], applied: u64, shared: u64) {
        let middle = all.partition_point(|one| one.index <= shared);
        let window = WINDOW as usize;
        let near = all.iter().take(middle + window).skip(middle.saturating_sub(window));
        self.landmarks = near.map(Fingerprint::of_landmark).collect();
        self.landmarks_through = all.get(middle + window).map_or(applied, |next| next.index - 1);
    }

    pub fn compare(&self, theirs: &Self) -> Finding {
        let pairs = || self.known().flat_map(|mine| theirs.known().map(move |other| (mine, other)));
        let conflicts = |(mine, other): &(Fingerprint, Fingerprint)| self.has_committed(*mine) && mine.excludes(*other);
        let proves = |pair: &(Fingerprint, Fingerprint)| {
            pair.0.is_twin_of(pair.1) || (conflicts(pair) && theirs.has_committed(pair.1))
        };
        let is_shared = |mine: &Fingerprint| {
            // The id of a purged entry does not show that it had the same content.
            let mut comparable =
                theirs.entries.iter().filter(|other| other.checksum.is_some() || mine.checksum.is_none());
            comparable.any(|other| (other.index, other.term) == (mine.index, mine.term))
        };
        let apart = self.landmarks_missing_from(theirs).chain(theirs.landmarks_missing_from(self));
        if let Some(index) = pairs().filter(proves).map(|(mine, _)| mine.index).chain(apart).min() {
            Finding::Contradicts(index)
        } else if theirs.last_index < self.commit_index() || pairs().any(|pair| conflicts(&pair)) {
            Finding::Lacks(self.commit_index())
        } else if self.entries.iter().filter(|mine| mine.index >= self.commit_index()).all(is_shared) {
            Finding::Agrees
        } else {
            Finding::Unproven
        }
    }

    /// The indexes of the landmarks at which `other` has applied something else.
    fn landmarks_missing_from(&self, other: &Self) -> impl Iterator<Item = u64> {
        let listed = other.landmarks.first().map_or(u64::MAX, |first| first.index)..=other.landmarks_through;
        let missing = self.landmarks.iter().filter(move |one| !other.landmarks.contains(one));
        missing.map(|one| one.index).filter(move |index| listed.contains(index))
    }

    fn known(&self) -> impl Iterator<Item = Fingerprint> {
        self.entries.iter().chain(&self.landmarks).copied().chain(self.committed)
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
                    let term = u64::from(term - b'0');
                    let checksum = Some(content.into());
                    log.entries.push(Fingerprint { index, term, checksum });
                    log.last_index = index;
                }
                _ => log.last_index = index,
            }
        }
        log
    }

    #[test]
    fn only_timelines_that_raft_cannot_produce_contradict_each_other() {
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
    fn the_id_of_a_purged_entry_proves_no_agreement() {
        let mut theirs = log("- 2x 3c |");
        theirs.entries[0].checksum = None;
        assert_eq!(log("1a 2b |").compare(&theirs), Finding::Unproven);
    }

    /// A purged log that ends at `last`. Each leadership has its term, first index and id.
    fn purged(leaderships: &[(u64, u64, u64)], last: u64, shared: u64) -> Excerpt {
        let both = |&(term, index, id): &(u64, u64, u64)| {
            [Landmark { index, term, id: None }, Landmark { index: index + 1, term, id: Some(id) }]
        };
        let all = Vec::from_iter(leaderships.iter().flat_map(both).filter(|one| one.index <= last));
        let committed = Fingerprint { index: last, term: all.last().map_or(1, |one| one.term), checksum: None };
        let mut log = Excerpt { committed: Some(committed), last_index: last, ..Excerpt::default() };
        log.entries.push(committed);
        log.set_landmarks(&all, last, shared);
        log
    }

    #[test]
    fn landmarks_tell_the_timelines_of_purged_logs_apart() {
        use Finding::*;
        let many = Vec::from_iter((1..40).map(|term| (term, 10 * term - 9, 7)));
        // The leaderships of a replica whose log ends at 20, and those of a leader whose log ends at 500.
        let table: &[(&str, &[_], &[_], _)] = &[
            ("far behind", &[(1, 1, 7), (2, 11, 7)], &many, Unproven),
            ("behind the leader's list", &[(1, 1, 7), (2, 11, 7)], &many[5..], Unproven),
            ("from before the first id", &[], &many[2..], Unproven),
            ("one term, two leaders", &[(1, 1, 7), (2, 11, 8)], &many, Contradicts(12)),
            ("a term that the leader has skipped", &[(1, 1, 7), (2, 11, 7)], &[(1, 1, 7), (3, 90, 7)], Contradicts(11)),
            ("a single lost entry", &[(1, 1, 7)], &[(1, 1, 7), (2, 20, 7)], Contradicts(20)),
            ("a term that began later", &[(1, 1, 7), (2, 5, 7)], &[(1, 1, 7), (2, 90, 8)], Contradicts(5)),
        ];
        for (case, mine, theirs, finding) in table {
            assert_eq!(purged(mine, 20, 20).compare(&purged(theirs, 500, 20)), *finding, "{case}");
        }
        // Each excerpt leaves out landmarks that the other has.
        for (behind, ahead) in (1..400).map(|last| (purged(&many, last, last), purged(&many, 500, last))) {
            assert_eq!((behind.compare(&ahead), ahead.compare(&behind)), (Unproven, Lacks(500)));
        }
    }

    #[test]
    fn a_landmark_exposes_its_twin_in_a_log_that_is_not_known_to_be_committed() {
        for (id, finding) in [(7, Finding::Unproven), (8, Finding::Contradicts(12))] {
            let log_id =
                drover_rafttypes::decode_log_id(&drover_wire::proto::storage::v1::LogId { term: 2, index: 12 });
            let payload = Payload::Normal(Command::MarkLeadership(id).encode(2).unwrap());
            let mut mine = purged(&[(1, 1, 7)], 10, 10);
            mine.entries.push(Fingerprint::of_entry(&Entry { log_id, payload }));
            assert_eq!(mine.compare(&purged(&[(1, 1, 7), (2, 11, 7)], 500, 10)), finding);
        }
    }

    #[test]
    fn an_excerpt_keeps_its_bytes() {
        let entry = [13, 8, 1, 0x10, 2, 0x19, b'a', 0, 0, 0, 0, 0, 0, 0];
        let excerpt = Excerpt { landmarks: log("2a").entries, landmarks_through: 1, ..log("2a |") };
        let bytes = [&[0x0a, 4, 8, 1, 0x10, 2, 0x10, 1, 0x1a][..], &entry, &[0x22], &entry, &[0x28, 1]].concat();
        assert_eq!(excerpt.encode_to_vec(), bytes);
    }
}
