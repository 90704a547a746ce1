//! A string whose parts are read and written separately.
//!
//! Each version of a row is replicated and kept, so changing a bit must not rewrite a whole bitmap.
//! [`StoredString::write`] therefore moves a string of more than a page from its metadata row to a map:
//!
//! ```text
//! state      the length in bytes
//! element    the index of a page (4, big-endian)
//! value      the page (4,096), with zeros after the end of the string
//! ```
//!
//! A missing page is all zeros. The first page always exists, so the map is never empty or inline.
//!
//! Reading pages costs more than reading one row. `APPEND`, `SETRANGE` and a renewed expiry therefore move only a string
//! of more than [`MAX_REWRITTEN_BYTES`], and `SET` always stores its value whole.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use bytes::Bytes;
use drover_kit::adapter::Purpose;

use super::{INLINE_BYTES, Map};
use crate::rows::{Generation, KeyMeta, Kind, Span, damaged};
use crate::{Db, Result};

pub(crate) const PAGE_BYTES: usize = 4096;
const _: () = assert!(PAGE_BYTES > INLINE_BYTES);
pub(crate) const MAX_REWRITTEN_BYTES: usize = 64 << 10;
/// One in this many renewals of an expiry moves a large string to pages. The move costs several rewrites, and the next
/// `SET` leaves its pages to the sweeper, so it pays only for a value that is renewed often. Chance finds such values
/// without storing a count.
const RENEWALS_PER_MOVE: u32 = 16;
/// The index of the string's length in the map's type state.
const LENGTH: usize = 0;

/// Whole pages by their index.
pub(crate) type Pages = BTreeMap<usize, Vec<u8>>;

/// A callback for each stored part of a string, with its offset. `Continue(n)` charges the `n` bytes that it kept.
type Visitor<'a> = dyn FnMut(usize, &[u8]) -> ControlFlow<(), usize> + Send + 'a;

/// A string that is stored either in its metadata row or in pages. It is empty if the key does not exist.
pub(crate) struct StoredString<'a> {
    name: &'a [u8],
    form: Form,
}

enum Form {
    Absent,
    Whole(Bytes, Option<u64>),
    Rows(Box<Map>),
}

impl<'a> StoredString<'a> {
    /// Opens a key's string. Fails with `WRONGTYPE` for another type.
    pub async fn open(db: &mut Db<'_>, name: &'a [u8]) -> Result<Self> {
        let meta = db.meta(name).await?;
        Self::of(db, name, meta.as_ref()).await
    }

    /// Like [`StoredString::open`], for a metadata row that is already read.
    pub async fn of(db: &mut Db<'_>, name: &'a [u8], meta: Option<&KeyMeta>) -> Result<Self> {
        let Some(meta) = meta else { return Ok(Self { name, form: Form::Absent }) };
        let form = match meta.string()? {
            Some(string) => Form::Whole(string, meta.expire_at),
            None => Form::Rows(Box::new(Map::open(db, name, Kind::String).await?)),
        };
        Ok(Self { name, form })
    }

    pub fn exists(&self) -> bool {
        !matches!(self.form, Form::Absent)
    }

    pub fn has_rows(&self) -> bool {
        matches!(self.form, Form::Rows(_))
    }

    pub fn len(&self) -> usize {
        if let Form::Rows(map) = &self.form { map.type_state[LENGTH] as usize } else { self.inline().len() }
    }

    pub fn expire_at(&self) -> Option<u64> {
        match &self.form {
            Form::Absent => None,
            Form::Whole(_, expire_at) => *expire_at,
            Form::Rows(map) => map.expire_at,
        }
    }

    /// Whether a change that leaves `len` bytes should move the string to pages, instead of rewriting it whole. Pages
    /// take longer keys and more rows, which must not make the command exceed a limit.
    pub async fn should_page(&self, db: &mut Db<'_>, len: usize) -> Result<bool> {
        if self.inline().len() <= MAX_REWRITTEN_BYTES {
            return Ok(false);
        }
        let key_bytes = db.locate(self.name).await?.key.len() + size_of::<Generation>() + size_of::<u32>();
        let rows = len.div_ceil(PAGE_BYTES);
        Ok(key_bytes <= db.txn.limits().key_bytes && db.txn.can_spare(rows, rows * (key_bytes + PAGE_BYTES)))
    }

    /// The whole string, if the key exists.
    pub async fn value(&self, db: &mut Db<'_>) -> Result<Option<Bytes>> {
        match &self.form {
            Form::Absent => Ok(None),
            Form::Whole(string, _) => Ok(Some(string.clone())),
            Form::Rows(_) => Box::pin(self.read(db, 0..self.len())).await.map(Some),
        }
    }

    /// Copies a range, which is empty or within the string.
    pub async fn read(&self, db: &mut Db<'_>, range: Range<usize>) -> Result<Bytes> {
        db.txn.hold(range.len())?;
        let mut bytes = vec![0; range.len()];
        let start = range.start;
        let mut copy = |offset: usize, part: &[u8]| {
            bytes[offset - start..][..part.len()].copy_from_slice(part);
            ControlFlow::Continue(0)
        };
        self.walk(db, range, &mut copy).await?;
        Ok(bytes.into())
    }

    /// Visits the stored parts of `range`, a page at a time. The range must be empty or within the string.
    pub async fn walk(&self, db: &mut Db<'_>, range: Range<usize>, visit: &mut Visitor<'_>) -> Result<()> {
        if range.is_empty() {
            return Ok(());
        }
        let indexes = page_indexes(&range);
        let mut clipped = |index: usize, page: &[u8]| {
            let (offset, within) = overlap(index, &range);
            visit(offset, &page[within])
        };
        let Form::Rows(map) = &self.form else {
            tokio::task::consume_budget().await;
            let pages = self.inline().chunks(PAGE_BYTES).enumerate().take(indexes.end).skip(indexes.start);
            return Ok(db.txn.hold(pages.map_while(|(index, page)| clipped(index, page).continue_value()).sum())?);
        };
        let span = Span { start: element(indexes.start), end: Some(element(indexes.end)) };
        let mut result = Ok(());
        let mut checked = |element: Bytes, page: &Bytes| match element[..].try_into() {
            Ok(index) if page.len() == PAGE_BYTES => clipped(u32::from_be_bytes(index) as usize, page),
            _ => {
                result = Err(damaged());
                ControlFlow::Break(())
            }
        };
        map.walk(db, &span, false, indexes.len(), &mut checked).await?;
        result
    }

    /// Reads the pages that overlap `ranges` together. They may lie beyond the end.
    pub async fn pages(&self, db: &mut Db<'_>, ranges: &[Range<usize>]) -> Result<Pages> {
        let mut pages: Pages = ranges.iter().flat_map(page_indexes).map(|index| (index, Vec::new())).collect();
        db.txn.hold(pages.len() * PAGE_BYTES)?;
        if let Form::Rows(map) = &self.form {
            let elements: Vec<_> = pages.keys().copied().map(element).collect();
            for (stored, page) in map.get_many(db, &elements).await?.into_iter().zip(pages.values_mut()) {
                if stored.as_ref().is_some_and(|stored| stored.len() != PAGE_BYTES) {
                    return Err(damaged());
                }
                *page = padded(&stored.unwrap_or_default());
            }
        } else {
            for (index, page) in &mut pages {
                *page = padded(self.inline().chunks(PAGE_BYTES).nth(*index).unwrap_or_default());
            }
        }
        Ok(pages)
    }

    /// Overwrites the bytes from `start` on.
    pub async fn write_at(self, db: &mut Db<'_>, start: usize, bytes: &[u8]) -> Result<()> {
        let range = start..start + bytes.len();
        let mut pages = self.pages(db, std::slice::from_ref(&range)).await?;
        for (index, page) in &mut pages {
            let (offset, within) = overlap(*index, &range);
            page[within.clone()].copy_from_slice(&bytes[offset - start..][..within.len()]);
        }
        self.write(db, pages, range.end).await
    }

    /// Extends the string to at least `len` bytes, and replaces some of its pages. The expiry stays.
    pub async fn write(self, db: &mut Db<'_>, mut pages: Pages, len: usize) -> Result<()> {
        let len = len.max(self.len());
        let mut map = match self.form {
            Form::Rows(map) => *map,
            _ if len <= PAGE_BYTES => return self.write_whole(db, pages, len).await,
            _ => {
                db.txn.hold(self.len())?;
                for (index, page) in self.inline().chunks(PAGE_BYTES).enumerate() {
                    pages.entry(index).or_insert_with(|| padded(page));
                }
                pages.retain(|_, page| page[..] != [0; PAGE_BYTES]);
                pages.entry(0).or_insert_with(|| padded(&[]));
                Map { expire_at: self.expire_at(), ..Map::replace(db, self.name, Kind::String).await? }
            }
        };
        let elements: Vec<_> = pages.keys().copied().map(element).collect();
        for (old, (index, page)) in map.get_many(db, &elements).await?.into_iter().zip(pages) {
            map.write(db, element(index), page.into(), old.is_none()).await?;
        }
        map.type_state[LENGTH] = len as u64;
        map.is_changed = true;
        map.save(db).await
    }

    async fn write_whole(&self, db: &mut Db<'_>, pages: Pages, len: usize) -> Result<()> {
        db.txn.hold(len)?;
        let mut string = self.inline().to_vec();
        string.resize(len.next_multiple_of(PAGE_BYTES), 0);
        for (index, page) in pages {
            string[index * PAGE_BYTES..][..PAGE_BYTES].copy_from_slice(&page);
        }
        db.store(self.name, &KeyMeta::of_string(&string[..len], self.expire_at())).await
    }

    fn inline(&self) -> &[u8] {
        if let Form::Whole(string, _) = &self.form { string } else { &[] }
    }
}

impl Db<'_> {
    /// Changes the expiry of a key of any type, which rewrites its metadata row. A large string whose expiry keeps
    /// being renewed moves out of that row.
    pub async fn store_expiry(&mut self, name: &[u8], mut meta: KeyMeta, expire_at: Option<u64>) -> Result<()> {
        let is_renewed = meta.expire_at.is_some() && expire_at > Some(self.now_ms().unsigned_abs());
        meta.expire_at = expire_at;
        if !is_renewed || meta.kind() != Kind::String || rand::random_range(0..RENEWALS_PER_MOVE) != 0 {
            return self.store(name, &meta).await;
        }
        let string = StoredString::of(self, name, Some(&meta)).await?;
        let should_page = string.should_page(self, string.len()).await?;
        self.store(name, &meta).await?;
        // A full database admits expiries because they add nothing, but pages take more space.
        if should_page && self.txn.has_space(Purpose::Adds) {
            Box::pin(string.write(self, Pages::new(), 0)).await?;
        }
        Ok(())
    }
}

fn element(index: usize) -> Bytes {
    Bytes::copy_from_slice(&(index as u32).to_be_bytes())
}

fn padded(bytes: &[u8]) -> Vec<u8> {
    [bytes, &[0; PAGE_BYTES][bytes.len()..]].concat()
}

fn page_indexes(range: &Range<usize>) -> Range<usize> {
    range.start / PAGE_BYTES..range.end.div_ceil(PAGE_BYTES)
}

/// Where a page's part of `range` starts in the string, and where it is in the page.
fn overlap(index: usize, range: &Range<usize>) -> (usize, Range<usize>) {
    let base = index * PAGE_BYTES;
    (range.start.max(base), range.start.saturating_sub(base)..(range.end - base).min(PAGE_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{empty_db, run};

    #[tokio::test]
    async fn pages_keep_their_stored_form() {
        let db = &mut empty_db();
        assert_eq!(run(db, "SETBIT b 65537 1").await, "0");
        let rows = db.txn.scan(drover_types::Interval::all(), false, 9).await.unwrap();
        let [(key, meta), _, (last, page)] = &rows[..] else { panic!("{} rows", rows.len()) };
        assert_eq!(meta.value[..4], *b"\x10\x01\x81\x40");
        assert_eq!(*last, [key, &meta.value[4..12], b"\0\0\0\x02"].concat());
        assert_eq!(page.value, padded(b"\x40"));
    }
}
