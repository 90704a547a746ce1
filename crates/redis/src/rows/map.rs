//! The ordered map that every type of collection is made of.
//!
//! A map starts in its head, and moves to rows of its own when it outgrows [`INLINE_BYTES`]. It returns only by becoming
//! empty. A command opens a key at most once at a time, and must [save](Map::save) a map that it has changed.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_adapter::Row;
use drover_keys::Interval;

use super::extents::Extents;
use super::head::{Elements, Meta};
use super::{Generation, Head, Kind, Span, damaged, elements_prefix, head_key, heads};
use crate::{Db, Error, Result};

const INLINE_BYTES: usize = 2048;
/// The memory of an element that is read, besides its bytes.
const ELEMENT_BYTES: usize = 64;

/// Sees an element and its value, and continues with the number of bytes that it kept.
type Visitor<'a> = dyn FnMut(Bytes, &Bytes) -> ControlFlow<(), usize> + Send + 'a;

/// Maps elements to values. The first byte of a sorted set's element names its order.
pub(crate) struct Map {
    pub meta: Meta,
    key: Bytes,
    kind: Kind,
    expire_at: Option<u64>,
    elements: Elements,
    /// `None` if the key does not exist.
    stored_meta: Option<Meta>,
    is_changed: bool,
}

/// A part of a span that has rows, and their number if the head knows it.
struct Part {
    rows: Interval,
    live: Option<u64>,
}

impl Map {
    /// The map is empty if the key does not exist. Another type is `WRONGTYPE`.
    pub async fn open(db: &mut Db<'_>, name: &[u8], kind: Kind) -> Result<Self> {
        Self::new(name, kind, db.head(name).await?)
    }

    /// Opens a map for reads that may be stale by the time of the commit.
    pub async fn peek(db: &mut Db<'_>, name: &[u8], kind: Kind) -> Result<Self> {
        Self::new(name, kind, db.txn.peek(&head_key(name)).await?.map(heads::decode).transpose()?)
    }

    /// Deletes a key of any type, and returns an empty map in its place.
    pub async fn replace(db: &mut Db<'_>, name: &[u8], kind: Kind) -> Result<Self> {
        db.remove(name).await?;
        Self::new(name, kind, None)
    }

    fn new(name: &[u8], kind: Kind, head: Option<Head>) -> Result<Self> {
        let (meta, elements) = match &head {
            Some(head) if head.kind() == kind => head.collection()?,
            Some(_) => return Err(Error::WRONG_TYPE),
            None => (Meta::default(), Elements::Inline(Vec::new())),
        };
        let (stored_meta, expire_at) = (head.is_some().then_some(meta), head.and_then(|head| head.expire_at));
        Ok(Self { meta, key: head_key(name), kind, expire_at, elements, stored_meta, is_changed: false })
    }

    /// Whether the key existed when it was opened.
    pub fn exists(&self) -> bool {
        self.stored_meta.is_some()
    }

    pub fn len(&self) -> u64 {
        match &self.elements {
            Elements::Inline(pairs) => pairs.len() as u64,
            Elements::Rows(_, extents) => extents.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub async fn get(&self, db: &mut Db<'_>, element: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.get_many(db, &[Bytes::copy_from_slice(element)]).await?.pop().flatten())
    }

    pub async fn get_many(&self, db: &mut Db<'_>, elements: &[Bytes]) -> Result<Vec<Option<Bytes>>> {
        let (generation, extents) = match &self.elements {
            Elements::Inline(pairs) => {
                return Ok(elements.iter().map(|element| Some(pairs[find(pairs, element).ok()?].1.clone())).collect());
            }
            Elements::Rows(generation, extents) => (generation, extents),
        };
        db.txn.hold(elements.len() * self.prefix_bytes())?;
        let possible = |element: &&Bytes| extents.may_contain(element);
        let keys: Vec<_> =
            elements.iter().filter(possible).map(|element| row(&self.key, generation, element)).collect();
        let mut values = db.txn.peek_many(&keys).await?.into_iter().map(|row| Some(row?.value));
        Ok(elements.iter().map(|element| if possible(&element) { values.next()? } else { None }).collect())
    }

    /// The first or last `limit` elements of `span` and their values, in the order of the scan.
    pub async fn range(
        &self,
        db: &mut Db<'_>,
        span: &Span,
        reverse: bool,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>> {
        self.page(db, span, reverse, 0, limit).await
    }

    /// Like [`Map::range`], after `skip` elements. Skipping takes time but no memory.
    pub async fn page(
        &self,
        db: &mut Db<'_>,
        span: &Span,
        reverse: bool,
        mut skip: u64,
        limit: usize,
    ) -> Result<Vec<(Bytes, Bytes)>> {
        let (mut pairs, prefix_bytes) = (Vec::new(), self.prefix_bytes());
        let total = if limit == 0 || skip >= self.len() { 0 } else { limit.saturating_add(skip as usize) };
        let mut visit = |element: Bytes, value: &Bytes| {
            if skip > 0 {
                skip -= 1;
                return ControlFlow::Continue(0);
            }
            let bytes = ELEMENT_BYTES + prefix_bytes + element.len() + value.len();
            pairs.push((element, value.clone()));
            ControlFlow::Continue(bytes)
        };
        self.walk(db, span, reverse, total, &mut visit).await?;
        Ok(pairs)
    }

    /// Like [`Map::range`], without the values.
    pub async fn elements(&self, db: &mut Db<'_>, span: &Span, reverse: bool, limit: usize) -> Result<Vec<Bytes>> {
        let mut elements = Vec::new();
        let mut visit = |element: Bytes, _: &Bytes| {
            // A slice could keep the whole page in memory.
            elements.push(Bytes::copy_from_slice(&element));
            ControlFlow::Continue(ELEMENT_BYTES + element.len())
        };
        self.walk(db, span, reverse, limit, &mut visit).await?;
        Ok(elements)
    }

    /// Visits up to `limit` elements in bounded memory, until `visit` breaks.
    pub async fn walk(
        &self,
        db: &mut Db<'_>,
        span: &Span,
        reverse: bool,
        mut limit: usize,
        visit: &mut Visitor<'_>,
    ) -> Result<()> {
        if let Elements::Inline(pairs) = &self.elements {
            let pairs = directed(pairs.iter().filter(|(element, _)| span.contains(element)), reverse);
            let kept = pairs.take(limit).map_while(|(element, value)| visit(element.clone(), value).continue_value());
            return Ok(db.txn.hold(kept.sum())?);
        }
        for Part { rows, live } in directed(self.parts(db, span).into_iter(), reverse) {
            if limit == 0 {
                break;
            }
            let (wanted, mut last_bytes) = (limit, 0);
            let step = |key: &Bytes, row: &Row| {
                let kept = visit(key.slice(self.prefix_bytes()..), &row.value);
                limit = if kept.is_break() { 0 } else { limit - 1 };
                if limit > 0 {
                    return kept;
                }
                last_bytes = kept?;
                ControlFlow::Break(())
            };
            db.txn.walk(rows, reverse, wanted, step).await?;
            db.txn.hold(last_bytes)?;
            if limit > 0 && live.is_some_and(|live| live != (wanted - limit) as u64) {
                return Err(damaged());
            }
        }
        Ok(())
    }

    pub async fn count(&self, db: &mut Db<'_>, span: &Span) -> Result<u64> {
        if let Elements::Inline(pairs) = &self.elements {
            return Ok(pairs.iter().filter(|(element, _)| span.contains(element)).count() as u64);
        }
        let mut count = 0;
        for Part { rows, live } in self.parts(db, span) {
            count += if let Some(live) = live { live } else { db.txn.count(rows).await? };
        }
        Ok(count)
    }

    fn parts(&self, db: &Db<'_>, span: &Span) -> Vec<Part> {
        let Elements::Rows(generation, extents) = &self.elements else { return Vec::new() };
        let prefix = elements_prefix(&self.key, generation);
        let parts = extents.all.iter().filter_map(|extent| {
            let whole = extent.span();
            let part = whole.intersect(span);
            Some(Part {
                rows: part.rows(&prefix, db.txn.limits().key_bytes)?,
                live: (part == whole).then_some(extent.live),
            })
        });
        parts.collect()
    }

    fn prefix_bytes(&self) -> usize {
        self.key.len() + size_of::<Generation>()
    }
}

/// Changes.
impl Map {
    /// Returns whether the element is new.
    pub async fn put(&mut self, db: &mut Db<'_>, element: Bytes, value: Bytes) -> Result<bool> {
        let is_new = self.get(db, &element).await?.is_none();
        self.write(db, element, value, is_new)?;
        Ok(is_new)
    }

    /// Adds an element that is known to be absent.
    pub fn insert(&mut self, db: &mut Db<'_>, element: Bytes, value: Bytes) -> Result<()> {
        self.write(db, element, value, true)
    }

    /// Changes an element that is known to be present.
    pub fn update(&mut self, db: &mut Db<'_>, element: Bytes, value: Bytes) -> Result<()> {
        self.write(db, element, value, false)
    }

    /// Removes an element that is known to be present.
    pub fn delete(&mut self, db: &mut Db<'_>, element: &[u8]) -> Result<()> {
        self.is_changed = true;
        let was_present = match &mut self.elements {
            Elements::Inline(pairs) => find(pairs, element).map(|index| pairs.remove(index)).is_ok(),
            Elements::Rows(generation, extents) => {
                db.txn.delete(row(&self.key, generation, element))?;
                extents.delete(element)
            }
        };
        if was_present { Ok(()) } else { Err(damaged()) }
    }

    /// Removes all elements in constant time. The expiry and `meta` stay.
    pub fn clear(&mut self, db: &mut Db<'_>) {
        if let Elements::Rows(generation, _) = &self.elements {
            db.txn.discard(Interval::prefix(elements_prefix(&self.key, generation)));
        }
        self.is_changed |= !self.is_empty();
        self.elements = Elements::Inline(Vec::new());
    }

    /// Writes the head if anything has changed. Only a stream exists without elements.
    pub async fn save(mut self, db: &mut Db<'_>) -> Result<()> {
        if !self.is_changed && self.meta == self.stored_meta.unwrap_or_default() {
            return Ok(());
        }
        if self.is_empty() {
            if self.kind != Kind::Stream {
                return if self.exists() { Ok(db.txn.delete(self.key)?) } else { Ok(()) };
            }
            self.elements = Elements::Inline(Vec::new());
        }
        if let Elements::Rows(generation, extents) = &mut self.elements {
            while let Some(index) = extents.stale() {
                Box::pin(shrink(db, &elements_prefix(&self.key, generation), extents, index)).await?;
            }
        }
        db.store_at(self.key, &Head::of_collection(self.kind, &self.meta, &self.elements, self.expire_at))
    }

    /// Replaces another key with a copy, which has the same expiry.
    pub async fn copy(&self, db: &mut Db<'_>, name: &[u8]) -> Result<()> {
        let (rows, limit) = (self.len(), db.txn.limits().txn_mutations);
        if rows >= limit as u64 {
            return Err(Error::fatal(format!(
                "the key has {rows} rows, and a command writes at most {limit} (txn.max_mutations); nothing was changed; \
                 copy its elements in smaller steps"
            )));
        }
        let mut copy = Self::replace(db, name, self.kind).await?;
        (copy.meta, copy.expire_at, copy.is_changed) = (self.meta, self.expire_at, true);
        for (element, value) in self.range(db, &Span::all(), false, usize::MAX).await? {
            copy.insert(db, element, value)?;
        }
        copy.save(db).await
    }

    fn write(&mut self, db: &mut Db<'_>, element: Bytes, value: Bytes, is_new: bool) -> Result<()> {
        // This applies to a small map too, which could otherwise never grow.
        let (bytes, limit) = (self.prefix_bytes() + element.len(), db.txn.limits().key_bytes);
        if bytes > limit {
            return Err(Error::fatal(format!(
                "the key and its field or member take {bytes} bytes, the limit is {limit}; nothing was changed; shorten \
                 them, or raise limits.key_bytes"
            )));
        }
        self.is_changed = true;
        let pairs = match &mut self.elements {
            Elements::Inline(pairs) => pairs,
            Elements::Rows(generation, extents) => {
                if is_new {
                    extents.insert(self.kind, &element);
                }
                return Ok(db.txn.put(row(&self.key, generation, &element), value, None)?);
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
        let (pairs, generation) = (std::mem::take(pairs), rand::random());
        db.txn.assume_empty(Interval::prefix(elements_prefix(&self.key, &generation)));
        self.elements = Elements::Rows(generation, Extents::default());
        pairs.into_iter().try_for_each(|(element, value)| self.insert(db, element, value))
    }
}

/// Narrows an extent to its first and last element.
async fn shrink(db: &mut Db<'_>, prefix: &Bytes, extents: &mut Extents, index: usize) -> Result<()> {
    let rows = extents.all[index].span().rows(prefix, db.txn.limits().key_bytes).ok_or_else(damaged)?;
    let (first, _) = db.txn.scan(rows.clone(), false, 1).await?.pop().ok_or_else(damaged)?;
    let (last, _) = db.txn.scan(rows, true, 1).await?.pop().ok_or_else(damaged)?;
    extents.shrink(index, &first[prefix.len()..], &last[prefix.len()..]);
    Ok(())
}

fn row(head_key: &[u8], generation: &Generation, element: &[u8]) -> Bytes {
    [head_key, generation, element].concat().into()
}

fn find(pairs: &[(Bytes, Bytes)], element: &[u8]) -> Result<usize, usize> {
    pairs.binary_search_by(|(other, _)| other[..].cmp(element))
}

fn directed<I: DoubleEndedIterator>(mut items: I, reverse: bool) -> impl Iterator<Item = I::Item> {
    std::iter::from_fn(move || if reverse { items.next_back() } else { items.next() })
}
