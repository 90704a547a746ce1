//! Counts and skips elements with the [`Index`]. It never makes a command scan further than it would without one.

use bytes::Bytes;
use drover_kit::adapter::Row;

use super::Map;
use crate::rows::index::{Index, LONG_SCAN, Leaf, MIN_ELEMENTS, Target};
use crate::rows::meta::{Elements, TypeState};
use crate::rows::tree::{MIN_WIDTH, Tree};
use crate::rows::{Kind, Span, damaged, keys, nested};
use crate::{Db, Result};

/// The index of a flag in a list's type state. Without gaps, an element's position gives its rank.
pub(crate) const HAS_GAPS: usize = 1;

/// Whether a stored map may have an index.
pub(super) fn is_indexable(meta_key: &[u8], kind: Kind, type_state: &TypeState, elements: &Elements) -> bool {
    let has_ranks = match kind {
        Kind::Hash | Kind::Set | Kind::SortedSet => true,
        Kind::List => type_state[HAS_GAPS] != 0,
        Kind::String | Kind::Stream => false,
    };
    let is_large = matches!(elements, Elements::Rows(tree) if tree.extents.len() >= MIN_ELEMENTS);
    has_ranks && is_large && nested::family(meta_key).is_none()
}

impl Map {
    /// The tree of a metadata row, if it may have an index.
    pub(in crate::rows) fn indexable_tree(meta_key: &[u8], row: Option<Row>) -> Result<Option<Tree>> {
        let Some(meta) = row.map(keys::decode).transpose()?.filter(|meta| meta.is_large()) else { return Ok(None) };
        let (type_state, elements) = meta.collection()?;
        if is_indexable(meta_key, meta.kind(), &type_state, &elements) { meta.tree() } else { Ok(None) }
    }

    /// Whether a list may get gaps. Its rows must have space for long positions.
    pub fn allows_gaps(&self, db: &Db<'_>) -> bool {
        self.generation().is_some() && self.prefix_bytes() + MIN_WIDTH <= db.txn.limits().key_bytes
    }

    /// Whether the index finds a random rank without a long scan. If not, this asks the builder for that.
    pub async fn has_fast_ranks(&self, db: &mut Db<'_>) -> Result<bool> {
        let Some((_, index)) = self.index(db).await? else { return Ok(false) };
        let rank = rand::random_range(0..self.len());
        let leaf = index.find(db.txn, Target::Rank(rank)).await?;
        self.note_scan(db, &leaf, leaf.count);
        Ok(leaf.count <= LONG_SCAN)
    }

    pub(super) async fn count_rows(&self, db: &mut Db<'_>, tree: &Tree, span: &Span) -> Result<u64> {
        let index = if tree.cuts_extent(db.txn, &self.location.key, span) { self.index(db).await? } else { None };
        let Some((_, index)) = index else { return tree.count(db.txn, &self.location.key, span).await };
        let first = index.find(db.txn, edge(span, false)).await?;
        let last = index.find(db.txn, edge(span, true)).await?;
        let mut count = self.count_in(db, tree, &first, span).await?;
        if first.span.start < last.span.start {
            count += last.before - (first.before + first.count) + self.count_in(db, tree, &last, span).await?;
        }
        Ok(count)
    }

    /// Skips whole leaves. Returns the rest of `span`, and how many of its elements remain to be skipped.
    pub(in crate::rows) async fn seek(
        &self,
        db: &mut Db<'_>,
        span: &Span,
        reverse: bool,
        skip: u64,
    ) -> Result<(Span, u64)> {
        let Some((tree, index)) = self.index(db).await? else { return Ok((span.clone(), skip)) };
        let first = index.find(db.txn, edge(span, reverse)).await?;
        if skip < first.count {
            self.note_scan(db, &first, skip);
            return Ok((span.clone(), skip));
        }
        let beyond = skip - self.count_in(db, tree, &first, span).await?;
        let rank =
            if reverse { first.before.checked_sub(beyond + 1) } else { Some(first.before + first.count + beyond) };
        let nothing = Span { start: Bytes::new(), end: Some(Bytes::new()) };
        let Some(rank) = rank.filter(|rank| *rank < self.len()) else { return Ok((nothing, 0)) };
        let leaf = index.find(db.txn, Target::Rank(rank)).await?;
        let (onward, skip) = match reverse {
            false => (Span { start: leaf.span.start.clone(), end: None }, rank - leaf.before),
            true => (Span { end: leaf.span.end.clone(), ..Span::all() }, leaf.before + leaf.count - 1 - rank),
        };
        let rest = span.intersect(&onward);
        if rest.contains(&rest.start) {
            self.note_scan(db, &leaf, skip);
        }
        Ok((rest, skip))
    }

    async fn index(&self, db: &mut Db<'_>) -> Result<Option<(&Tree, Index)>> {
        match (&self.elements, &self.unindexed) {
            (Elements::Rows(tree), Some(changes)) if !self.is_empty() => {
                Ok(Some((tree, Box::pin(Index::open(db.txn, tree, &self.location.key, changes)).await?)))
            }
            _ => Ok(None),
        }
    }

    /// Counts the elements of `span` in one leaf.
    async fn count_in(&self, db: &mut Db<'_>, tree: &Tree, leaf: &Leaf, span: &Span) -> Result<u64> {
        let part = leaf.span.intersect(span);
        if part == leaf.span {
            return Ok(leaf.count);
        }
        let count = tree.count(db.txn, &self.location.key, &part).await;
        if tree.cuts_extent(db.txn, &self.location.key, &part) {
            // A count may fail because it is too long.
            self.note_scan(db, leaf, *count.as_ref().unwrap_or(&leaf.count));
        }
        Some(count?).filter(|count| *count <= leaf.count).ok_or_else(damaged)
    }

    fn note_scan(&self, db: &Db<'_>, leaf: &Leaf, elements: u64) {
        if elements > LONG_SCAN {
            db.txn.request_maintenance(&self.location.key, &leaf.span.start);
        }
    }
}

/// Where a scan of `span` starts.
fn edge(span: &Span, reverse: bool) -> Target<'_> {
    if reverse {
        span.end.as_ref().map_or(Target::Rank(u64::MAX), Target::Element)
    } else {
        Target::Element(&span.start)
    }
}
