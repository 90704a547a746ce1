//! The values of an index's rows, and the rules that reshape them. Nothing here does I/O.
//!
//! ```text
//! node    (start | count | the child's id, or 0)+
//! log     (01 | added element  or  02 | removed element)* | zeros up to 512 bytes
//! ```

use bytes::{Buf, Bytes};

use crate::rows::codec::{MAX_COUNT, put_bytes, put_integer, take_bytes, take_integer};
use crate::rows::common_bytes;
use crate::rows::extents::Extents;

/// The elements of a new leaf. Two neighbours merge when they have no more than this together.
const LEAF_ELEMENTS: u64 = 64;
/// The longest start of a leaf. Elements that share this many bytes cannot be separated.
pub(super) const START_BYTES: usize = 512;
/// A larger node splits. An entry counts as its start and `ENTRY_BYTES`, so a change of counts never splits a node.
const NODE_BYTES: usize = 3072;
const ENTRY_BYTES: usize = 16;
const _: () = assert!(START_BYTES + ENTRY_BYTES < NODE_BYTES / 2, "a split must leave two entries in a part");
/// The log always has this size, so that appending to it does not count as growth in a full database.
const LOG_BYTES: usize = 512;

pub(super) type NodeId = u64;

/// An element, with 1 if it was added, or -1 if it was removed.
pub(in crate::rows) type Change = (Bytes, i64);

/// Counts the elements from `start` up to the start of the next entry. It is a *leaf* if it has no child.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Entry {
    pub start: Bytes,
    pub count: u64,
    pub child: Option<NodeId>,
}

/// Ascending entries.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(in crate::rows) struct Node(pub(super) Vec<Entry>);

impl Node {
    /// The root of a collection without an index: one leaf for each extent.
    pub(super) fn of_extents(extents: &Extents) -> Self {
        let starts = extents.all.windows(2).map(|pair| separator(&pair[0].high, &pair[1].low));
        let leaves = [Bytes::new()].into_iter().chain(starts).zip(&extents.all);
        Self(leaves.map(|(start, extent)| Entry { start, count: extent.live, child: None }).collect())
    }

    /// Brings a stored node up to date with the `changes` in its range. Returns `None` if it disagrees with `parent`,
    /// the entry that points to it.
    pub(super) fn updated(mut self, parent: &Entry, changes: &[Change]) -> Option<Self> {
        // The node's range grows when the entry before `parent` is dropped, which does not rewrite the node.
        self.0.first_mut()?.start = parent.start.clone();
        for (element, delta) in changes {
            let position = self.position(element);
            self.0[position].count = self.0[position].count.wrapping_add_signed(*delta);
        }
        let is_valid = self.0.is_sorted_by(|a, b| a.start < b.start) && self.0.iter().all(|it| it.count <= MAX_COUNT);
        (is_valid && self.count() == parent.count).then_some(self)
    }

    pub(super) fn count(&self) -> u64 {
        self.0.iter().map(|entry| entry.count).sum()
    }

    /// The position of the entry that covers `element`.
    pub(super) fn position(&self, element: &Bytes) -> usize {
        self.0[1..].partition_point(|entry| entry.start <= *element)
    }

    /// Those of the ascending `changes` that an entry covers.
    pub(super) fn share<'a>(&self, position: usize, changes: &'a [Change]) -> &'a [Change] {
        let before = |entry: &Entry| changes.partition_point(|(element, _)| *element < entry.start);
        &changes[before(&self.0[position])..self.0.get(position + 1).map_or(changes.len(), before)]
    }

    /// Appends an entry, and merges it with the last one if they are small leaves.
    pub(super) fn push(&mut self, entry: Entry) {
        match self.0.last_mut() {
            Some(last) if entry.child.is_none() && last.count + entry.count <= LEAF_ELEMENTS => {
                last.count += entry.count
            }
            _ => self.0.push(entry),
        }
    }

    pub(super) fn is_overfull(&self) -> bool {
        self.0.iter().map(|entry| ENTRY_BYTES + entry.start.len()).sum::<usize>() > NODE_BYTES
    }

    /// The nodes to store in place of this one: itself, or half-full parts if it is overfull. Those without elements are
    /// dropped, and a neighbour takes over their range.
    pub(super) fn split(self) -> Vec<Self> {
        let part_bytes = if self.is_overfull() { NODE_BYTES / 2 } else { usize::MAX };
        let mut parts = Vec::new();
        let mut part = Self::default();
        let mut bytes = 0;
        for entry in self.0 {
            bytes += ENTRY_BYTES + entry.start.len();
            part.0.push(entry);
            if bytes >= part_bytes {
                parts.push(std::mem::take(&mut part));
                bytes = 0;
            }
        }
        parts.into_iter().chain([part]).filter(|part| part.count() > 0).collect()
    }

    pub fn encode(&self) -> Bytes {
        let mut out = Vec::new();
        for Entry { start, count, child } in &self.0 {
            put_bytes(&mut out, start);
            put_integer(&mut out, *count);
            put_integer(&mut out, child.unwrap_or(0));
        }
        out.into()
    }

    pub fn decode(mut input: Bytes) -> Option<Self> {
        let mut entries = Vec::new();
        while !input.is_empty() {
            let start = take_bytes(&mut input)?;
            let count = take_integer(&mut input)?;
            entries.push(Entry { start, count, child: Some(take_integer(&mut input)?).filter(|id| *id != 0) });
        }
        Some(Self(entries))
    }
}

/// Cuts a leaf, given the first [`START_BYTES`] of its first elements. The last piece has all the others.
pub(super) fn cut(mut rest: Entry, elements: &[Bytes]) -> Vec<Entry> {
    let mut pieces = Vec::new();
    let mut count = 0;
    for (index, pair) in elements.windows(2).enumerate() {
        count += 1;
        // Cut before the last element too, because a step may read fewer elements than a leaf has.
        if pair[0] != pair[1] && (count >= LEAF_ELEMENTS || index + 2 == elements.len()) {
            let start = std::mem::replace(&mut rest.start, separator(&pair[0], &pair[1]));
            pieces.push(Entry { start, count, child: None });
            rest.count -= count;
            count = 0;
        }
    }
    pieces.push(rest);
    pieces
}

/// The shortest prefix of `high` that is above `low`.
fn separator(low: &[u8], high: &Bytes) -> Bytes {
    high.slice(..=common_bytes(low, high))
}

/// Returns `None` if the changes do not fit.
pub(in crate::rows) fn encode_log(changes: &[Change]) -> Option<Bytes> {
    let mut out = Vec::with_capacity(LOG_BYTES);
    for (element, delta) in changes {
        out.push(if *delta > 0 { 1 } else { 2 });
        put_bytes(&mut out, &element[..element.len().min(LOG_BYTES)]);
        if out.len() >= LOG_BYTES {
            return None;
        }
    }
    out.resize(LOG_BYTES, 0);
    Some(out.into())
}

pub(in crate::rows) fn decode_log(mut input: Bytes) -> Option<Vec<Change>> {
    let mut changes = Vec::new();
    loop {
        match input.try_get_u8().ok()? {
            0 => return Some(changes),
            1 => changes.push((take_bytes(&mut input)?, 1)),
            2 => changes.push((take_bytes(&mut input)?, -1)),
            _ => return None,
        }
    }
}
