//! The ordered map that every type of collection is made of.
//!
//! The keys of a map are called *elements*. A small map is stored inline in its metadata row. Beyond [`INLINE_BYTES`],
//! each element gets its own row, until the map is emptied or a compaction finds it small again.
//!
//! A command must not have two maps of one key open at once, and must [save](Map::save) a map that it has changed.

mod changes;
mod chunk;
mod draft;
mod pages;
mod ranks;

use std::ops::ControlFlow;

use bytes::Bytes;
pub(crate) use chunk::{Chunk, Position};
pub(super) use draft::draft_key;
use drover_kit::adapter::Row;
use drover_types::Timestamp;
pub(crate) use pages::{MAX_REWRITTEN_BYTES, PAGE_BYTES, Pages, StoredString};
pub(crate) use ranks::HAS_GAPS;

use super::index::log_key;
use super::index::node::Change;
use super::meta::{Elements, TypeState};
use super::name::Location;
use super::nested::FAMILY;
use super::{Generation, Kind, Pairs, Span, Visitor, directed, keys};
use crate::{Db, Error, Result};

const INLINE_BYTES: usize = 2048;
/// The memory of an element that is read, besides its bytes.
const ELEMENT_BYTES: usize = 64;
/// Skipping this many elements costs less than reading the index.
const SHORT_SKIP: u64 = 64;

/// Maps elements to values. In a sorted set, an element's first byte says whether it is ordered by member or by score.
pub(crate) struct Map {
    pub type_state: TypeState,
    location: Location,
    kind: Kind,
    expire_at: Option<u64>,
    elements: Elements,
    /// The type state when the map was opened, or `None` if the key did not exist.
    stored_type_state: Option<TypeState>,
    is_changed: bool,
    /// The changes that [`Map::save`] must add to the index. `None` if there can be no index.
    unindexed: Option<Vec<Change>>,
}

impl Map {
    /// Opens a key's map, which is empty if the key does not exist. Fails with `WRONGTYPE` for another type.
    pub async fn open(db: &mut Db<'_>, name: &[u8], kind: Kind) -> Result<Self> {
        let location = db.locate(name).await?;
        let row = db.txn.get(&location.key).await?;
        Self::new(location, kind, row)
    }

    /// Like [`Map::open`], without adding the key to the read set.
    pub async fn peek(db: &mut Db<'_>, name: &[u8], kind: Kind) -> Result<Self> {
        let location = db.locate(name).await?;
        let row = db.txn.peek(&location.key).await?;
        Self::new(location, kind, row)
    }

    /// Deletes a key of any type, and returns an empty map in its place.
    pub async fn replace(db: &mut Db<'_>, name: &[u8], kind: Kind) -> Result<Self> {
        db.remove(name).await?;
        Self::new(db.locate(name).await?, kind, None)
    }

    /// Opens a [nested](super::nested) map. After saving the first one, the caller must also save this map.
    pub async fn nested(&mut self, db: &mut Db<'_>, number: u64, kind: Kind) -> Result<Self> {
        let is_first = self.type_state[FAMILY] == 0;
        if is_first {
            self.type_state[FAMILY] = rand::random_range(1..=u64::MAX);
        }
        let location = self.location.nested(self.type_state[FAMILY], number);
        let row = if is_first { None } else { db.txn.get(&location.key).await? };
        Self::new(location, kind, row)
    }

    fn new(location: Location, kind: Kind, row: Option<Row>) -> Result<Self> {
        let meta = row.map(keys::decode).transpose()?;
        let (type_state, elements) = match &meta {
            Some(meta) if meta.kind() == kind => meta.collection()?,
            Some(_) => return Err(Error::WRONG_TYPE),
            None => (TypeState::default(), Elements::Inline(Vec::new())),
        };
        let stored_type_state = meta.is_some().then_some(type_state);
        let expire_at = meta.and_then(|meta| meta.expire_at);
        let unindexed = ranks::is_indexable(&location.key, kind, &type_state, &elements).then(Vec::new);
        Ok(Self { type_state, location, kind, expire_at, elements, stored_type_state, is_changed: false, unindexed })
    }

    /// Whether the key existed when it was opened.
    pub fn exists(&self) -> bool {
        self.stored_type_state.is_some()
    }

    pub fn len(&self) -> u64 {
        match &self.elements {
            Elements::Inline(pairs) => pairs.len() as u64,
            Elements::Rows(tree) => tree.extents.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The random id under which the elements are stored, or `None` if they are inline.
    pub fn generation(&self) -> Option<Generation> {
        if let Elements::Rows(tree) = &self.elements { Some(tree.generation) } else { None }
    }

    /// The elements of a large map that were written after `since`, or `None` if only a scan can tell.
    pub async fn added_after(&self, db: &Db<'_>, since: Timestamp) -> Result<Option<Vec<Bytes>>> {
        let Elements::Rows(tree) = &self.elements else { return Ok(None) };
        tree.added_after(db.txn, &self.location.key, since).await
    }

    pub async fn get(&self, db: &mut Db<'_>, element: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.get_many(db, &[Bytes::copy_from_slice(element)]).await?.pop().flatten())
    }

    pub async fn get_many(&self, db: &mut Db<'_>, elements: &[Bytes]) -> Result<Vec<Option<Bytes>>> {
        match &self.elements {
            Elements::Inline(pairs) => {
                Ok(elements.iter().map(|element| Some(pairs[find(pairs, element).ok()?].1.clone())).collect())
            }
            Elements::Rows(tree) => {
                let log = (db.is_write && self.unindexed.is_some()).then(|| log_key(tree, &self.location.key));
                tree.get_many(db.txn, &self.location.key, elements, log).await
            }
        }
    }

    /// Reads one element of many keys with few requests. A key of another type has none.
    pub async fn get_in_each(
        db: &mut Db<'_>,
        names: &[Bytes],
        kind: Kind,
        element: &Bytes,
    ) -> Result<Vec<Option<Bytes>>> {
        let metas = db.metas(names).await?;
        let mut rows = Vec::new();
        let metas: Vec<_> = metas.into_iter().map(|meta| meta.filter(|meta| meta.kind() == kind)).collect();
        for (name, meta) in names.iter().zip(&metas) {
            if let Some(meta) = meta
                && let Some(tree) = meta.tree()?
            {
                rows.push(tree.top_row(&db.locate(name).await?.key, element));
            }
        }
        // Prefetch the rows together, so that the reads below hit the cache.
        db.txn.peek_many(&rows).await?;
        let mut values = Vec::with_capacity(names.len());
        for (name, meta) in names.iter().zip(metas) {
            values.push(if meta.is_some() { Self::open(db, name, kind).await?.get(db, element).await? } else { None });
        }
        Ok(values)
    }

    /// The first or last `limit` elements of `span` and their values, in the order of the scan.
    pub async fn range(&self, db: &mut Db<'_>, span: &Span, reverse: bool, limit: usize) -> Result<Pairs> {
        self.page(db, span, reverse, 0, limit).await
    }

    /// Like [`Map::range`], after `skip` elements. Skipping takes no memory.
    pub async fn page(&self, db: &mut Db<'_>, span: &Span, reverse: bool, skip: u64, limit: usize) -> Result<Pairs> {
        if limit == 0 || skip >= self.len() {
            return Ok(Vec::new());
        }
        let (mut span, mut skip) =
            if skip > SHORT_SKIP { Box::pin(self.seek(db, span, reverse, skip)).await? } else { (span.clone(), skip) };
        // These kinds can have large values, so it is worth a further request to skip by keys alone.
        if let (Kind::List | Kind::Hash, Elements::Rows(tree), 1..) = (self.kind, &self.elements, skip)
            && tree.width.is_none()
        {
            let last = Box::pin(tree.nth_in(db.txn, &self.location.key, &span, reverse, skip - 1)).await?;
            let Some(last) = last else { return Ok(Vec::new()) };
            span = span.beyond(&last, reverse);
            skip = 0;
        }
        let mut pairs = Vec::new();
        let prefix_bytes = self.prefix_bytes();
        let total = limit.saturating_add(skip as usize);
        let mut visit = |element: Bytes, value: &Bytes| {
            if skip > 0 {
                skip -= 1;
                return ControlFlow::Continue(0);
            }
            let bytes = ELEMENT_BYTES + prefix_bytes + element.len() + value.len();
            pairs.push((element, value.clone()));
            ControlFlow::Continue(bytes)
        };
        self.walk(db, &span, reverse, total, &mut visit).await?;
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
        limit: usize,
        visit: &mut Visitor<'_>,
    ) -> Result<()> {
        let pairs = match &self.elements {
            Elements::Inline(pairs) => directed(pairs.iter().filter(|(element, _)| span.contains(element)), reverse),
            Elements::Rows(tree) => {
                return Box::pin(tree.walk(db.txn, &self.location.key, span, reverse, limit, visit)).await;
            }
        };
        let kept = pairs.take(limit).map_while(|(element, value)| visit(element.clone(), value).continue_value());
        Ok(db.txn.hold(kept.sum())?)
    }

    pub async fn count(&self, db: &mut Db<'_>, span: &Span) -> Result<u64> {
        match &self.elements {
            Elements::Inline(pairs) => Ok(pairs.iter().filter(|(element, _)| span.contains(element)).count() as u64),
            Elements::Rows(tree) => Box::pin(self.count_rows(db, tree, span)).await,
        }
    }

    /// The element of a stream at `index`, which exists.
    pub async fn nth(&self, db: &mut Db<'_>, index: u64) -> Result<Bytes> {
        match &self.elements {
            Elements::Inline(pairs) => Ok(pairs[index as usize].0.clone()),
            Elements::Rows(tree) => Box::pin(tree.nth(db.txn, &self.location.key, index)).await,
        }
    }

    fn prefix_bytes(&self) -> usize {
        self.location.key.len() + size_of::<Generation>()
    }
}

fn find(pairs: &[(Bytes, Bytes)], element: &[u8]) -> Result<usize, usize> {
    pairs.binary_search_by(|(other, _)| other[..].cmp(element))
}
