//! Finds the elements of a large collection by rank (`docs/internals/design/0048-ranks.md`).
//!
//! # Model
//!
//! The index is a B-tree of counts. A *leaf* counts the elements in a range, and a command scans only within the leaves
//! that it ends in. A collection without an index has one leaf for each extent.
//!
//! Writers only keep the counts right. They append their changes to the *log*, and fold it into the nodes when it is
//! full. A leaf may thus have any size. A reader that scans far in one asks the `builder` to cut it, so a collection gets
//! an index only if commands use its ranks.
//!
//! A recovery can leave a node missing or out of date. A reader scans that node's range as one leaf, and the builder or a
//! writer then starts the index again.
//!
//! # Invariants
//!
//! - The index exists if its log does, and only while the collection has [`MIN_ELEMENTS`].
//! - The builder validates the metadata row and writes the log. A writer validates the log, even an absent one, and
//!   writes the metadata row. Neither can therefore overlook the other.
//! - All leaves have the same depth.

mod builder;
pub(super) mod node;
#[cfg(test)]
mod tests;

pub(super) use builder::build;
use bytes::Bytes;
use drover_kit::adapter::Txn;
use drover_types::Interval;
use futures::future::BoxFuture;
use node::{Change, Entry, Node, NodeId, decode_log, encode_log};

use super::tree::Tree;
use super::{Span, damaged};
use crate::Result;

/// The writers of a smaller collection do not look for an index, so this is part of the format.
pub(super) const MIN_ELEMENTS: u64 = 1024;
/// A command that passes more elements than this in a leaf asks the builder to cut it.
pub(super) const LONG_SCAN: u64 = 256;
/// The ids of two rows. The other nodes have random ones.
const LOG: NodeId = 0;
const ROOT: NodeId = 1;

/// The index of one collection, as a transaction sees it.
pub(super) struct Index {
    prefix: Bytes,
    /// Its counts include the changes.
    root: Node,
    /// What the stored nodes do not count yet, ascending.
    changes: Vec<Change>,
}

/// What to find the leaf of.
#[derive(Clone, Copy)]
pub(super) enum Target<'a> {
    Element(&'a Bytes),
    /// A rank beyond the end selects the last leaf.
    Rank(u64),
}

#[derive(Default)]
pub(super) struct Leaf {
    pub span: Span,
    /// The number of elements before the span, and within it.
    pub before: u64,
    pub count: u64,
}

pub(super) fn log_key(tree: &Tree, meta_key: &[u8]) -> Bytes {
    key(&tree.index_prefix(meta_key), LOG)
}

fn key(prefix: &[u8], id: NodeId) -> Bytes {
    [prefix, &id.to_be_bytes()].concat().into()
}

async fn delete_rows(txn: &mut Txn, prefix: Bytes) -> Result<()> {
    let keys = txn.keys(Interval::prefix(prefix), usize::MAX).await?;
    Ok(keys.into_iter().try_for_each(|key| txn.delete(key))?)
}

impl Index {
    /// Opens the index of a tree that is not empty. The tree counts the `unsaved` changes, and the log does not.
    pub async fn open(txn: &mut Txn, tree: &Tree, meta_key: &[u8], unsaved: &[Change]) -> Result<Self> {
        let index = Self { prefix: tree.index_prefix(meta_key), root: Node::default(), changes: Vec::new() };
        let log = index.read(txn, &[LOG, ROOT]).await?.swap_remove(0);
        if let Some(mut changes) = log.and_then(decode_log) {
            changes.extend_from_slice(unsaved);
            changes.sort_unstable();
            let whole = Entry { count: tree.extents.len(), ..Entry::default() };
            if let Some(root) = index.load(txn, ROOT, &whole, &changes).await? {
                return Ok(Self { root, changes, ..index });
            }
        }
        Ok(Self { root: Node::of_extents(&tree.extents), ..index })
    }

    /// Adds a command's changes to the index, if there is one.
    pub async fn record(txn: &mut Txn, tree: &Tree, meta_key: &[u8], unsaved: &[Change]) -> Result<()> {
        if tree.extents.len() < MIN_ELEMENTS {
            return Self::delete(txn, tree, meta_key).await;
        }
        let key = log_key(tree, meta_key);
        let Some(log) = txn.get(&key).await? else { return Ok(()) };
        match decode_log(log.value).and_then(|changes| encode_log(&[&changes[..], unsaved].concat())) {
            Some(log) => Ok(txn.put(key, log, None)?),
            None => Self::open(txn, tree, meta_key, unsaved).await?.save(txn, &[]).await,
        }
    }

    /// Deletes the index, if there is one. It has a row for every few thousand elements.
    pub async fn delete(txn: &mut Txn, tree: &Tree, meta_key: &[u8]) -> Result<()> {
        if txn.get(&log_key(tree, meta_key)).await?.is_some() {
            delete_rows(txn, tree.index_prefix(meta_key)).await?;
        }
        Ok(())
    }

    /// Descends to a leaf, with one read for each level below the root.
    pub async fn find(&self, txn: &mut Txn, target: Target<'_>) -> Result<Leaf> {
        let mut leaf = Leaf::default();
        let mut below = None;
        let mut changes = &self.changes[..];
        loop {
            let node: &Node = below.as_ref().unwrap_or(&self.root);
            let mut position: usize = 0;
            while let [entry, next, ..] = &node.0[position..] {
                let is_inside = match target {
                    Target::Element(element) => *element < next.start,
                    Target::Rank(rank) => rank < leaf.before + entry.count,
                };
                if is_inside {
                    leaf.span.end = Some(next.start.clone());
                    break;
                }
                leaf.before += entry.count;
                position += 1;
            }
            let entry = node.0[position].clone();
            leaf.span.start = entry.start.clone();
            leaf.count = entry.count;
            changes = node.share(position, changes);
            let Some(id) = entry.child else { return Ok(leaf) };
            let Some(child) = self.load(txn, id, &entry, changes).await? else { return Ok(leaf) };
            below = Some(child);
        }
    }

    /// Folds the changes into the nodes, and empties the log. Any `pieces` replace the leaf that they were cut from.
    async fn save(&self, txn: &mut Txn, pieces: &[Entry]) -> Result<()> {
        let mut root = match self.rewrite(txn, &self.root, &self.changes, pieces).await {
            Err(error) if error == damaged() => return delete_rows(txn, self.prefix.clone()).await,
            root => root?,
        };
        while root.is_overfull() {
            root = Node(self.store(txn, None, root)?);
        }
        txn.put(key(&self.prefix, ROOT), root.encode(), None)?;
        Ok(txn.put(key(&self.prefix, LOG), encode_log(&[]).expect("an empty log fits"), None)?)
    }

    /// Stores the changed nodes below `node`, and returns its new entries.
    fn rewrite<'a>(
        &'a self,
        txn: &'a mut Txn,
        node: &'a Node,
        changes: &'a [Change],
        pieces: &'a [Entry],
    ) -> BoxFuture<'a, Result<Node>> {
        Box::pin(async move {
            let mut changed: Vec<_> = changes.iter().filter_map(|it| node.0[node.position(&it.0)].child).collect();
            changed.dedup();
            // Prefetch the children together, so that the reads below hit the cache.
            self.read(txn, &changed).await?;
            let cut = pieces.first().map(|piece| node.position(&piece.start));
            let mut new = Node::default();
            for (position, entry) in node.0.iter().enumerate() {
                let pieces = if cut == Some(position) { pieces } else { &[] };
                match entry.child {
                    Some(id) if changed.contains(&id) || !pieces.is_empty() => {
                        let changes = node.share(position, changes);
                        let child = self.load(txn, id, entry, changes).await?.ok_or_else(damaged)?;
                        let child = self.rewrite(txn, &child, changes, pieces).await?;
                        new.0.extend(self.store(txn, Some(id), child)?);
                    }
                    _ if pieces.is_empty() => new.push(entry.clone()),
                    _ => pieces.iter().for_each(|piece| new.push(piece.clone())),
                }
            }
            Ok(new)
        })
    }

    /// Replaces the row `old` with the parts of `node`, and returns the entries that point to them.
    fn store(&self, txn: &mut Txn, mut old: Option<NodeId>, node: Node) -> Result<Vec<Entry>> {
        let mut entries = Vec::new();
        for part in node.split() {
            let id = old.take().unwrap_or_else(|| rand::random_range(ROOT + 1..=NodeId::MAX));
            txn.put(key(&self.prefix, id), part.encode(), None)?;
            entries.push(Entry { start: part.0[0].start.clone(), count: part.count(), child: Some(id) });
        }
        if let Some(id) = old {
            txn.delete(key(&self.prefix, id))?;
        }
        Ok(entries)
    }

    /// Returns `None` if the node is missing, or disagrees with `parent`.
    async fn load(&self, txn: &mut Txn, id: NodeId, parent: &Entry, changes: &[Change]) -> Result<Option<Node>> {
        let value = self.read(txn, &[id]).await?.swap_remove(0);
        Ok(value.and_then(|value| Node::decode(value)?.updated(parent, changes)))
    }

    /// Reads rows without keeping their memory charged, because a command holds only one path at a time.
    async fn read(&self, txn: &mut Txn, ids: &[NodeId]) -> Result<Vec<Option<Bytes>>> {
        let keys: Vec<_> = ids.iter().map(|id| key(&self.prefix, *id)).collect();
        let savepoint = txn.savepoint();
        let rows = txn.peek_many(&keys).await;
        txn.release(savepoint);
        Ok(rows?.into_iter().map(|row| Some(row?.value)).collect())
    }
}
