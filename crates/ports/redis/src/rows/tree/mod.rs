//! The rows of a large collection.
//!
//! # Model
//!
//! An element is normally the suffix of its row's key. One that is too long for that is cut at the tree's *width*: the
//! key has this first *chunk*, and the value has the rest. If several elements share a chunk, its row is a *branch*. It
//! stores the rest of their common prefix, the *label*, and points to a further *level* of rows, whose keys have the
//! next [`BRANCH_WIDTH`] bytes.
//!
//! This is a radix tree. A scan finds the elements in their exact order, and a common prefix of any length costs one
//! more read. Most collections have only the top level.
//!
//! # Invariants
//!
//! - The extents of a level count elements, including those below its branches.
//! - A branch has at least one element, and the length of its label is a multiple of [`BRANCH_WIDTH`].
//! - No function recurses, because clients choose the depth.

mod node;
mod read;
mod write;

use bytes::Bytes;
use drover_kit::adapter::Txn;
use drover_types::{Interval, Timestamp};
pub(super) use node::Node;
use node::{BranchId, Content};

use super::extents::{BOUND_BYTES, Extents};
use super::{Generation, Span, damaged};
use crate::Result;

/// The chunk length below a branch. It equals the length of an extent's bounds, so that they distinguish all rows of
/// the level.
const BRANCH_WIDTH: usize = BOUND_BYTES;
/// A key's name must leave this much for the rows below a branch.
pub(super) const MIN_WIDTH: usize = size_of::<BranchId>() + BRANCH_WIDTH;
/// The masks of [`Tree::sibling`].
const BRANCHES: u64 = 1;
const INDEX: u64 = 2;

/// The part of a metadata row that describes a large collection's rows. The methods take the key of that metadata row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Tree {
    pub generation: Generation,
    pub extents: Extents,
    /// The chunk length of the top level. It is fixed when the first long element is written, so that raising
    /// `limits.key_bytes` does not change where elements are.
    pub width: Option<usize>,
    /// The tombstones that may lie between the elements.
    pub deletions: u64,
    /// Whether a trim has left rows outside the extents.
    pub is_trimmed: bool,
}

/// The rows under one prefix.
#[derive(Clone)]
struct Level {
    prefix: Bytes,
    width: usize,
}

/// The row of an element within one level.
struct Place {
    key: Bytes,
    /// The element's bytes after the chunk. `None` if the element is shorter than the width, so that the row holds a
    /// plain value instead of a [`Node`].
    rest: Option<Bytes>,
}

/// The overlap of a span and one extent. `live` is its number of elements, if it is the whole extent.
struct Part {
    rows: Interval,
    live: Option<u64>,
}

impl Tree {
    pub fn new(generation: Generation) -> Self {
        Self { generation, extents: Extents::default(), width: None, deletions: 0, is_trimmed: false }
    }

    /// Whether the rows under `prefix`, which ends with a generation, belong to this tree.
    pub fn owns(&self, prefix: &[u8]) -> bool {
        [0, BRANCHES, INDEX].into_iter().any(|mask| prefix.ends_with(&self.sibling(mask)))
    }

    pub fn index_prefix(&self, meta_key: &[u8]) -> Bytes {
        [meta_key, &self.sibling(INDEX)].concat().into()
    }

    /// Whether `span` has only a part of some extent, so that counting it takes a scan.
    pub fn cuts_extent(&self, txn: &Txn, meta_key: &[u8], span: &Span) -> bool {
        self.top(meta_key).parts(txn, &self.extents, span).iter().any(|part| part.live.is_none())
    }

    /// The ranges in which trims may have left rows, ascending.
    pub fn trimmed(&self, meta_key: &[u8], key_bytes: usize) -> Vec<Interval> {
        let (true, [extent]) = (self.is_trimmed, &self.extents.all[..]) else { return Vec::new() };
        let Span { start, end } = extent.span();
        let prefix = self.top(meta_key).prefix;
        let sides = [Some(Span { end: Some(start), ..Span::all() }), end.map(|start| Span { start, end: None })];
        sides.into_iter().filter_map(|side| side?.rows(&prefix, key_bytes)).collect()
    }

    /// The elements that were written after `since`. `None` if there are many, or one is too long for its row's key.
    pub async fn added_after(&self, txn: &Txn, meta_key: &[u8], since: Timestamp) -> Result<Option<Vec<Bytes>>> {
        let Level { prefix, width } = self.top(meta_key);
        let Some(rows) = Span::all().rows(&prefix, txn.limits().key_bytes) else { return Ok(None) };
        let element = |row: Bytes| Some(row.slice(prefix.len()..)).filter(|element| element.len() < width);
        Ok(txn.put_after(&rows, since).await?.and_then(|rows| rows.into_iter().map(element).collect()))
    }

    /// The row at which a lookup of `element` starts.
    pub fn top_row(&self, meta_key: &[u8], element: &Bytes) -> Bytes {
        self.top(meta_key).place(element).key
    }

    /// The id under which the lower levels or the index are stored. They cannot share the generation itself, where any
    /// key could be an element.
    fn sibling(&self, mask: u64) -> Generation {
        (u64::from_be_bytes(self.generation) ^ mask).to_be_bytes()
    }

    fn top(&self, meta_key: &[u8]) -> Level {
        Level { prefix: [meta_key, &self.generation].concat().into(), width: self.width.unwrap_or(usize::MAX) }
    }

    fn below(&self, meta_key: &[u8], branch: &BranchId) -> Level {
        Level { prefix: [meta_key, &self.sibling(BRANCHES), branch].concat().into(), width: BRANCH_WIDTH }
    }

    fn decode(&self, value: Bytes) -> Result<Node> {
        Node::decode(&self.generation, value).ok_or_else(damaged)
    }
}

/// A range with all rows of a generation, and almost certainly no others.
pub(super) fn rows_of(meta_key: &[u8], generation: &Generation) -> Interval {
    Interval::prefix([meta_key, &generation[..generation.len() - 1]].concat())
}

impl Level {
    fn place(&self, element: &Bytes) -> Place {
        let key = [&self.prefix, &element[..element.len().min(self.width)]].concat().into();
        Place { key, rest: (element.len() >= self.width).then(|| element.slice(self.width..)) }
    }

    fn parts(&self, txn: &Txn, extents: &Extents, span: &Span) -> Vec<Part> {
        let parts = extents.all.iter().filter_map(|extent| {
            let whole = extent.span();
            let part = whole.intersect(span);
            let live = (part == whole).then_some(extent.live);
            Some(Part { rows: part.truncated(self.width).rows(&self.prefix, txn.limits().key_bytes)?, live })
        });
        parts.collect()
    }
}
