//! Changes a map, and moves its elements between the metadata row and generations.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_types::Interval;

use super::{ELEMENT_BYTES, HAS_GAPS, INLINE_BYTES, Map, find};
use crate::rows::extents::Extents;
use crate::rows::index::Index;
use crate::rows::meta::Elements;
use crate::rows::nested::FAMILY;
use crate::rows::tree::{self, MIN_WIDTH, Tree};
use crate::rows::{KeyMeta, Kind, Span, damaged};
use crate::{Db, Error, Result};

/// A map is *compacted*, or copied to a new generation without its tombstones, once it has this many deletions in all,
/// and `COMPACTION_RATIO` for each remaining element.
const COMPACTION_DELETIONS: u64 = 1024;
const COMPACTION_RATIO: u64 = 8;
/// A compaction is skipped if it would exceed these limits, because it runs within a client's command.
const COMPACTION_ROWS: u64 = 16_384;
const COMPACTION_BYTES: usize = 2 << 20;
const COMPACTION_REQUESTS: usize = 64;

impl Map {
    /// Returns whether the element is new.
    pub async fn put(&mut self, db: &mut Db<'_>, element: Bytes, value: Bytes) -> Result<bool> {
        let is_new = self.get(db, &element).await?.is_none();
        self.write(db, element, value, is_new).await?;
        Ok(is_new)
    }

    /// Adds an element that is known to be absent.
    pub async fn insert(&mut self, db: &mut Db<'_>, element: Bytes, value: Bytes) -> Result<()> {
        self.write(db, element, value, true).await
    }

    /// Removes an element that is known to be present.
    pub async fn delete(&mut self, db: &mut Db<'_>, element: &Bytes) -> Result<()> {
        self.is_changed = true;
        match &mut self.elements {
            Elements::Inline(pairs) => {
                find(pairs, element).map(|index| drop(pairs.remove(index))).map_err(|_| damaged())
            }
            Elements::Rows(tree) => {
                // A list without gaps deletes only at its ends, so no tombstones lie between its elements.
                let is_anywhere = self.kind != Kind::List || self.type_state[HAS_GAPS] != 0;
                tree.deletions = tree.deletions.saturating_add(is_anywhere.into());
                if let Some(changes) = &mut self.unindexed {
                    changes.push((element.clone(), -1));
                }
                tree.delete(db.txn, &self.location.key, element).await
            }
        }
    }

    /// Whether to remove this many elements of a list or stream by [`Map::narrow`], which costs the sweeper a scan.
    pub fn should_narrow(&self, db: &Db<'_>, removed: u64) -> bool {
        let bytes = (removed as usize).saturating_mul(self.prefix_bytes() + ELEMENT_BYTES);
        let is_large = self.generation().is_some() && !db.txn.can_spare(removed as usize, bytes);
        is_large && removed < self.len()
    }

    /// Shrinks the map to the `kept` elements from `first` to `last` in constant time, and leaves the other rows to the
    /// sweeper. A later insert must not extend the map past such a row without overwriting it, or the row would
    /// reappear.
    pub async fn narrow(&mut self, db: &mut Db<'_>, first: &[u8], last: &[u8], kept: u64) -> Result<()> {
        let Elements::Rows(tree) = &mut self.elements else { unreachable!("only a large map should be narrowed") };
        tree.extents = Extents::between(first, last, kept);
        tree.is_trimmed = true;
        self.is_changed = true;
        db.txn.discard(tree::rows_of(&self.location.key, &tree.generation));
        if self.unindexed.take().is_some() { Index::delete(db.txn, tree, &self.location.key).await } else { Ok(()) }
    }

    /// The elements of the first `limit` rows in `span` that trims have left after the map, or before it if `reverse`.
    pub async fn trimmed(&self, db: &mut Db<'_>, span: &Span, reverse: bool, limit: usize) -> Result<Vec<Bytes>> {
        let Elements::Rows(tree) = &self.elements else { return Ok(Vec::new()) };
        let key = &self.location.key;
        let key_bytes = db.txn.limits().key_bytes;
        let [before, after] = &tree.trimmed(key, key_bytes)[..] else { return Ok(Vec::new()) };
        let rows = span.rows(&tree.top_row(key, &Bytes::new()), key_bytes);
        let mut rest = rows.and_then(|rows| rows.intersection(if reverse { before } else { after }));
        let mut keys = Vec::<Bytes>::new();
        while let Some(rows) = rest.filter(|_| keys.len() < limit) {
            let (page, next) = db.txn.key_page(rows, reverse, limit - keys.len()).await?;
            keys.extend(page);
            rest = next;
        }
        Ok(keys.iter().map(|key| key.slice(self.prefix_bytes()..)).collect())
    }

    /// Removes all elements in constant time. The expiry and `type_state` stay.
    pub fn clear(&mut self, db: &mut Db<'_>) {
        if let Some(generation) = self.generation() {
            db.txn.discard(tree::rows_of(&self.location.key, &generation));
        }
        self.is_changed |= !self.is_empty();
        self.elements = Elements::Inline(Vec::new());
        self.unindexed = None;
    }

    /// Deletes the map and those that are nested in it, in constant time.
    pub fn destroy(self, db: &mut Db<'_>) -> Result<()> {
        db.txn.delete(self.location.key.clone())?;
        db.txn.discard(Interval::prefix(self.location.key));
        Ok(())
    }

    /// Makes [`Map::save`] write the metadata row, which wakes the clients that wait for it.
    pub fn touch(&mut self) {
        self.is_changed = true;
    }

    /// Writes the metadata row if anything has changed. Only a stream exists without elements.
    pub async fn save(mut self, db: &mut Db<'_>) -> Result<()> {
        if !self.is_changed && self.type_state == self.stored_type_state.unwrap_or_default() {
            return Ok(());
        }
        if let (Elements::Rows(tree), Some(changes @ [_, ..])) = (&self.elements, self.unindexed.as_deref()) {
            Box::pin(Index::record(db.txn, tree, &self.location.key, changes)).await?;
        }
        if self.is_empty() {
            if self.kind != Kind::Stream {
                return if self.exists() { Ok(db.txn.delete(self.location.key)?) } else { Ok(()) };
            }
            self.elements = Elements::Inline(Vec::new());
        }
        if let Elements::Rows(tree) = &mut self.elements {
            tree.shrink(db.txn, &self.location.key).await?;
            let rows = tree.extents.len();
            if rows <= COMPACTION_ROWS && tree.deletions >= COMPACTION_DELETIONS.max(COMPACTION_RATIO * rows) {
                tree.deletions = 0;
                // Check first that the scan is short. A compaction that timed out would fail every later write too.
                if Box::pin(tree.is_scanned_in(db.txn, &self.location.key, COMPACTION_REQUESTS)).await? {
                    Box::pin(self.compact(db)).await?;
                }
            }
        }
        db.store_at(
            &self.location,
            &KeyMeta::of_collection(self.kind, &self.type_state, &self.elements, self.expire_at),
        )
    }

    /// Copies the live elements to a new generation, which has no tombstones. Does nothing if they are too large.
    async fn compact(&mut self, db: &mut Db<'_>) -> Result<()> {
        let mut pairs = Vec::new();
        let mut bytes = 0;
        let prefix_bytes = self.prefix_bytes();
        let mut visit = |element: Bytes, value: &Bytes| {
            bytes += prefix_bytes + element.len() + value.len();
            pairs.push((element, value.clone()));
            if bytes <= COMPACTION_BYTES { ControlFlow::Continue(0) } else { ControlFlow::Break(()) }
        };
        self.walk(db, &Span::all(), false, usize::MAX, &mut visit).await?;
        if bytes <= COMPACTION_BYTES && db.txn.can_spare(pairs.len(), bytes) {
            self.clear(db);
            for (element, value) in pairs {
                self.insert(db, element, value).await?;
            }
        }
        Ok(())
    }

    /// Gives an empty map the same elements, type state and expiry, but not the nested maps.
    pub async fn copy_to(&self, db: &mut Db<'_>, copy: &mut Self) -> Result<()> {
        db.txn.expect_writes(self.len() as usize)?;
        copy.type_state[..FAMILY].copy_from_slice(&self.type_state[..FAMILY]);
        copy.expire_at = self.expire_at;
        copy.is_changed = true;
        for (element, value) in self.range(db, &Span::all(), false, usize::MAX).await? {
            copy.insert(db, element, value).await?;
        }
        Ok(())
    }

    /// Adds or changes an element. The caller must know whether it `is_new`.
    pub async fn write(&mut self, db: &mut Db<'_>, element: Bytes, value: Bytes, is_new: bool) -> Result<()> {
        // Check inline elements too. One that does not fit a row would keep the map from ever moving to rows.
        self.check_length(db, element.len())?;
        self.is_changed = true;
        let pairs = match &mut self.elements {
            Elements::Inline(pairs) => pairs,
            Elements::Rows(tree) => {
                if let Some(changes) = self.unindexed.as_mut().filter(|_| is_new) {
                    changes.push((element.clone(), 1));
                }
                return tree.put(db.txn, &self.location.key, self.kind, (element, value), is_new).await;
            }
        };
        match find(pairs, &element) {
            Ok(index) if !is_new => pairs[index].1 = value,
            Err(index) if is_new => pairs.insert(index, (element, value)),
            _ => return Err(damaged()),
        }
        if pairs.iter().map(|(element, value)| element.len() + value.len() + 2).sum::<usize>() <= INLINE_BYTES {
            return Ok(());
        }
        let mut tree = Tree::create(db.txn, &self.location.key);
        for pair in std::mem::take(pairs) {
            tree.put(db.txn, &self.location.key, self.kind, pair, true).await?;
        }
        self.elements = Elements::Rows(tree);
        Ok(())
    }

    fn check_length(&self, db: &Db<'_>, element_bytes: usize) -> Result<()> {
        let bytes = self.prefix_bytes() + element_bytes;
        let limit = db.txn.limits().key_bytes;
        if bytes <= limit || self.prefix_bytes() + MIN_WIDTH <= limit {
            return Ok(());
        }
        Err(Error::fatal(format!(
            "the key and its field or member take {bytes} bytes, the limit is {limit}; nothing was changed; shorten \
             the key, or raise limits.key_bytes"
        )))
    }
}
