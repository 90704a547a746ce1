//! The keys of the rows.

use bytes::Bytes;
use drover_types::{End, Interval};

use super::{Due, Generation, Group, QueueMeta, Sequence, decode};
use crate::sqs::name::Name;

/// The terminator of a queue's name in a key. A name has no zero byte, so this makes it equal to its memcomparable
/// encoding.
const NAME_END: &[u8] = b"\0\x01";
/// The prefix of every [`moving_key`].
pub(crate) const MOVING: &[u8] = b"\0\0m";
/// The highest number that a value can store.
const MAX_NUMBER: u64 = (1 << super::codec::INTEGER_BITS) - 1;

pub(crate) fn meta_key(name: &Name) -> Bytes {
    [name.as_str().as_bytes(), NAME_END].concat().into()
}

pub(crate) fn echoed_key(name: &Name) -> Bytes {
    [name.as_str().as_bytes(), NAME_END, b"e"].concat().into()
}

pub(crate) fn tags_key(name: &Name) -> Bytes {
    [name.as_str().as_bytes(), NAME_END, b"t"].concat().into()
}

pub(crate) fn tasks_key(name: &Name) -> Bytes {
    [name.as_str().as_bytes(), NAME_END, b"m"].concat().into()
}

pub(crate) fn moving_key(name: &Name) -> Bytes {
    [MOVING, name.as_str().as_bytes(), NAME_END].concat().into()
}

/// All rows of a queue.
pub(crate) fn queue_range(name: &Name) -> Interval {
    Interval::prefix(meta_key(name))
}

/// The queue that a key belongs to.
pub(crate) fn name_of(key: &[u8]) -> Option<Name> {
    let (name, rest) = key.split_at(key.iter().position(|byte| *byte == 0)?);
    Name::new(str::from_utf8(name).ok()?).filter(|_| rest.starts_with(NAME_END))
}

/// The keys of one generation.
#[derive(Clone, Default)]
pub(crate) struct Keys(Bytes);

impl Keys {
    pub fn new(name: &Name, generation: Generation) -> Self {
        Self([name.as_str().as_bytes(), NAME_END, b"g", &generation.0].concat().into())
    }

    pub fn body(&self, sequence: Sequence) -> Bytes {
        [&self.0[..], b"b", &sequence.0.to_be_bytes()].concat().into()
    }

    pub fn body_prefix(&self) -> Bytes {
        [&self.0[..], b"b"].concat().into()
    }

    pub fn returned(&self, id: [u8; 16]) -> Bytes {
        [&self.0[..], b"v", &id].concat().into()
    }

    pub fn delivery(&self, sequence: Sequence) -> Bytes {
        [&self.0[..], b"s", &sequence.0.to_be_bytes()].concat().into()
    }

    pub fn due(&self, due: Due) -> Bytes {
        [&self.0[..], b"d", &due.at_ms.to_be_bytes(), &due.sequence.0.to_be_bytes()].concat().into()
    }

    pub fn group(&self, group: &str) -> Bytes {
        [&self.0[..], b"g", group.as_bytes(), b"\0"].concat().into()
    }

    pub fn member(&self, group: &str, sequence: Sequence) -> Bytes {
        [&self.0[..], b"m", group.as_bytes(), b"\0", &sequence.0.to_be_bytes()].concat().into()
    }

    pub fn sent(&self, scope: &str, id: &str) -> Bytes {
        [&self.0[..], b"u", scope.as_bytes(), b"\0", id.as_bytes()].concat().into()
    }

    pub fn attempt(&self, id: &str) -> Bytes {
        [&self.0[..], b"a", id.as_bytes()].concat().into()
    }

    pub fn retention_change(&self) -> Bytes {
        [&self.0[..], b"r"].concat().into()
    }

    pub fn deliveries(&self, last: Sequence) -> Interval {
        Interval::point(self.delivery(Sequence(0))).hull(&Interval::point(self.delivery(last)))
    }

    /// The bodies of `count` messages.
    pub fn bodies(&self, first: Sequence, count: u64) -> Interval {
        Interval::point(self.body(first)).hull(&Interval::point(self.body(Sequence(first.0 + count - 1))))
    }

    pub fn members(&self, group: &Group) -> Interval {
        let [first, last] = [group.first, group.last].map(|sequence| Interval::point(self.member(&group.id, sequence)));
        first.hull(&last)
    }

    /// `None` if the range is empty.
    pub fn due_range(&self, start: Due, end: Due) -> Option<Interval> {
        Interval::new(self.due(start), End::Key(self.due(end))).ok()
    }

    /// The first [`Due`] at or after `key`, which may be any key within a [`Keys::due_range`].
    pub fn due_at(&self, key: &[u8]) -> Due {
        let number = round_up(&key[self.0.len() + 1..], 16);
        match ((number >> 64) as u64, number as u64) {
            (at_ms, sequence @ ..=MAX_NUMBER) => Due { at_ms, sequence: Sequence(sequence) },
            (at_ms, _) => Due::after(at_ms),
        }
    }

    /// The first sequence number at or after a key in [`Keys::members`].
    pub fn member_at(&self, group: &str, key: &[u8]) -> Sequence {
        Sequence(round_up(&key[self.0.len() + group.len() + 2..], 8) as u64)
    }
}

/// The lowest big-endian number of `width` bytes that does not sort below `bytes`. Their length may differ, because a
/// scan page can end at any key, such as a range's boundary.
fn round_up(bytes: &[u8], width: usize) -> u128 {
    let padded = bytes.iter().copied().chain(std::iter::repeat(0)).take(width);
    padded.fold(0, |number, byte| number << 8 | u128::from(byte)) + u128::from(bytes.len() > width)
}

/// For a row of a generation, the key of its queue's metadata row and the prefix of that generation.
pub(crate) fn generation_of(row: &Bytes) -> Option<(Bytes, Bytes)> {
    let meta = meta_key(&name_of(row)?);
    let end = meta.len() + 1 + size_of::<Generation>();
    (row.len() >= end && row[meta.len()] == b'g').then(|| (meta, row.slice(..end)))
}

/// Whether the generation with this prefix is still in use. A purge leaves dead ones to the sweeper.
pub(crate) fn is_live(prefix: &[u8], meta: Bytes) -> bool {
    decode::<QueueMeta>(&meta).ok().is_none_or(|meta| prefix.ends_with(&meta.generation.0))
}
