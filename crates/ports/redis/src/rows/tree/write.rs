//! Inserts, updates and deletes elements. The caller knows whether an element exists, so each change adjusts the counts
//! on its way down.

use bytes::Bytes;
use drover_kit::adapter::Txn;
use drover_types::Interval;

use super::{BRANCH_WIDTH, Content, Level, Node, Place, Tree};
use crate::Result;
use crate::rows::extents::Extents;
use crate::rows::{Kind, common_bytes, damaged};

impl Tree {
    /// Starts a generation.
    pub fn create(txn: &mut Txn, meta_key: &[u8]) -> Self {
        let tree = Self::new(rand::random());
        txn.assume_empty(Interval::prefix(tree.top(meta_key).prefix));
        tree
    }

    pub async fn put(
        &mut self,
        txn: &mut Txn,
        meta_key: &[u8],
        kind: Kind,
        (element, value): (Bytes, Bytes),
        is_new: bool,
    ) -> Result<()> {
        let width = txn.limits().key_bytes.saturating_sub(meta_key.len() + self.generation.len());
        self.width = self.width.or((element.len() > width).then_some(width));
        if is_new {
            self.extents.insert(kind, &element);
        }
        let mut place = self.top(meta_key).place(&element);
        while let Some(rest) = &place.rest
            && let Some(mut node) = self.node(txn, &place.key).await?
        {
            match node.content {
                Content::Leaf(_) if node.label == rest => break,
                Content::Branch(..) if rest.starts_with(&node.label) => {}
                _ => node = self.split(txn, meta_key, node, rest)?,
            }
            let Content::Branch(id, extents) = &mut node.content else { return Err(damaged()) };
            let rest = rest.slice(node.label.len()..);
            let next = self.below(meta_key, id).place(&rest);
            if is_new {
                extents.insert(Kind::Set, &rest);
                txn.put(place.key, node.encode(&self.generation), None)?;
            }
            place = next;
        }
        self.store(txn, place, Content::Leaf(value))
    }

    pub async fn delete(&mut self, txn: &mut Txn, meta_key: &[u8], element: &Bytes) -> Result<()> {
        if !self.extents.delete(element) {
            return Err(damaged());
        }
        let mut place = self.top(meta_key).place(element);
        while let Some(rest) = &place.rest
            && let Some(mut node) = self.node(txn, &place.key).await?
            && let Content::Branch(id, extents) = &mut node.content
        {
            let rest = rest.slice_ref(rest.strip_prefix(&node.label[..]).ok_or_else(damaged)?);
            let below = self.below(meta_key, id);
            // Shrink before counting the deletion, while the level's rows still match its extents.
            below.shrink(txn, extents).await?;
            match (extents.delete(&rest), extents.len()) {
                (false, _) => return Err(damaged()),
                (true, 0) => txn.delete(place.key)?,
                (true, _) => txn.put(place.key, node.encode(&self.generation), None)?,
            }
            place = below.place(&rest);
        }
        Ok(txn.delete(place.key)?)
    }

    pub async fn shrink(&mut self, txn: &mut Txn, meta_key: &[u8]) -> Result<()> {
        self.top(meta_key).shrink(txn, &mut self.extents).await
    }

    /// Moves a node down to a new level, and returns the branch that takes its place and can also hold `other`.
    fn split(&self, txn: &mut Txn, meta_key: &[u8], node: Node, other: &[u8]) -> Result<Node> {
        let shared = common_bytes(&node.label, other) / BRANCH_WIDTH * BRANCH_WIDTH;
        let id = rand::random();
        let rest = node.label.slice(shared..);
        let below = self.below(meta_key, &id);
        let extents = Extents::between(&rest, &rest, node.elements());
        self.store(txn, below.place(&rest), node.content)?;
        txn.assume_empty(Interval::prefix(below.prefix));
        Ok(Node { label: node.label.slice(..shared), content: Content::Branch(id, extents) })
    }

    fn store(&self, txn: &mut Txn, Place { key, rest }: Place, content: Content) -> Result<()> {
        let value = match (rest, content) {
            (Some(label), content) => Node { label, content }.encode(&self.generation),
            (None, Content::Leaf(value)) => value,
            (None, Content::Branch(..)) => return Err(damaged()),
        };
        Ok(txn.put(key, value, None)?)
    }

    /// Reads a node without keeping its memory charged, because a change holds only one at a time.
    async fn node(&self, txn: &mut Txn, key: &Bytes) -> Result<Option<Node>> {
        let savepoint = txn.savepoint();
        let row = txn.peek(key).await;
        txn.release(savepoint);
        row?.map(|row| self.decode(row.value)).transpose()
    }
}

impl Level {
    /// Narrows the extents with many deletions to their first and last row.
    async fn shrink(&self, txn: &mut Txn, extents: &mut Extents) -> Result<()> {
        while let Some(index) = extents.stale() {
            let rows = extents.all[index].span().rows(&self.prefix, txn.limits().key_bytes).ok_or_else(damaged)?;
            let (first, _) = Box::pin(txn.scan(rows.clone(), false, 1)).await?.pop().ok_or_else(damaged)?;
            let (last, _) = Box::pin(txn.scan(rows, true, 1)).await?.pop().ok_or_else(damaged)?;
            extents.shrink(index, &first[self.prefix.len()..], &last[self.prefix.len()..]);
        }
        Ok(())
    }
}
