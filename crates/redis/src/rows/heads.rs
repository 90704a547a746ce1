//! Reads, writes and lists metadata rows.

use bytes::Bytes;
use drover_adapter::Row;
use drover_hlc::Timestamp;
use drover_keys::{Interval, memcomparable};
use drover_kv::Reason;

use super::name::Location;
use super::{Generation, Head, Kind, nested, tree};
use crate::{Db, Result};

/// The latest expiry that a row can have, in the year 4199. A later one becomes this.
const LAST_EXPIRY_MS: u64 = (1 << 46) - 1;
const CHUNK_KEYS: usize = 1024;

/// A key's type and generation, without its content.
pub(crate) struct Outline {
    /// `None` if the metadata row is damaged, which must not prevent its deletion.
    pub kind: Option<Kind>,
    generation: Option<Generation>,
}

impl Outline {
    fn of(row: Row) -> Self {
        let head = decode(row).ok();
        Self { kind: head.as_ref().map(Head::kind), generation: head.and_then(|head| head.generation().ok()?) }
    }
}

pub(super) fn decode(row: Row) -> Result<Head> {
    Head::decode(row.value, row.expire_at.map(|at| at.physical().unix_ms()))
}

/// Where a scan for metadata rows should continue, given that its next row is `next`. If that is an element, the rest
/// of its collection is skipped.
pub(crate) fn next_head(next: &Bytes) -> Option<Bytes> {
    match memcomparable::decode(next) {
        Ok((_, head)) if head < next.len() => Interval::prefix(next.slice(..head)).end().as_key().cloned(),
        _ => Some(next.clone()),
    }
}

impl Db<'_> {
    pub async fn head(&mut self, name: &[u8]) -> Result<Option<Head>> {
        let key = self.locate(name).await?.key;
        self.txn.get(&key).await?.map(decode).transpose()
    }

    pub async fn heads(&mut self, names: &[Bytes]) -> Result<Vec<Option<Head>>> {
        let keys = self.locate_all(names).await?;
        self.txn.get_many(&keys).await?.into_iter().map(|row| row.map(decode).transpose()).collect()
    }

    /// Reads the types and generations of many keys, in chunks, so that their values need not fit in memory together.
    /// With `validate`, the keys join the read set.
    pub async fn outlines(&mut self, names: &[Bytes], validate: bool) -> Result<Vec<Option<Outline>>> {
        let (mut outlines, mut chunk) = (Vec::new(), CHUNK_KEYS);
        while outlines.len() < names.len() {
            let keys = self.locate_all(&names[outlines.len()..names.len().min(outlines.len() + chunk)]).await?;
            let savepoint = self.txn.savepoint();
            let rows = if validate { self.txn.get_many(&keys).await } else { self.txn.peek_many(&keys).await };
            self.txn.release(savepoint);
            match rows {
                Err(error) if error.reason == Reason::BatchTooLarge && keys.len() > 1 => {
                    chunk = keys.len().div_ceil(16)
                }
                rows => outlines.extend(rows?.into_iter().map(|row| row.map(Outline::of))),
            }
        }
        Ok(outlines)
    }

    async fn locate_all(&mut self, names: &[Bytes]) -> Result<Vec<Bytes>> {
        let mut keys = Vec::with_capacity(names.len());
        for name in names {
            keys.push(self.locate(name).await?.key);
        }
        Ok(keys)
    }

    /// Overwrites a key without reading it, so any old elements remain until the sweeper's periodic walk finds them. An
    /// expiry in the past deletes the key.
    pub async fn store(&mut self, name: &[u8], head: &Head) -> Result<()> {
        let location = self.locate(name).await?;
        self.store_at(&location, head)
    }

    pub(super) fn store_at(&mut self, location: &Location, head: &Head) -> Result<()> {
        let time = |ms: u64| Timestamp::new(Timestamp::ZERO.physical().saturating_add_ms(ms.min(LAST_EXPIRY_MS)), 0);
        Ok(self.txn.put(location.key.clone(), location.value(head)?, head.expire_at.map(time))?)
    }

    /// Deletes a key, and returns what it was.
    pub async fn remove(&mut self, name: &[u8]) -> Result<Option<Head>> {
        let Some(head) = self.head(name).await? else { return Ok(None) };
        self.unlink(name, &Outline { kind: Some(head.kind()), generation: head.generation()? }).await?;
        Ok(Some(head))
    }

    /// Deletes a metadata row, and leaves its elements to the sweeper.
    pub async fn unlink(&mut self, name: &[u8], outline: &Outline) -> Result<()> {
        let key = self.locate(name).await?.key;
        if let Some(generation) = &outline.generation {
            self.txn.discard(tree::rows_of(&key, generation));
        }
        if outline.kind == Some(Kind::Stream) {
            self.txn.discard(nested::rows_of(&key));
        }
        Ok(self.txn.delete(key)?)
    }

    /// Scans up to `rows` rows of `range` with one request. Returns the names of the keys among them, and the rest of
    /// the range. The rest starts after the last key's elements, so no collection costs more than one page.
    ///
    /// The names are not added to the read set or charged as memory, and long ones have their short form.
    pub async fn names(
        &mut self,
        range: Interval,
        rows: usize,
    ) -> drover_adapter::Result<(Vec<Bytes>, Option<Interval>)> {
        let (keys, rest) = self.txn.key_page(range.clone(), false, rows).await?;
        let next = rest.as_ref().map(Interval::start).and_then(next_head);
        let heads =
            keys.iter().filter_map(|key| memcomparable::decode(key).ok().filter(|(_, used)| *used == key.len()));
        let names = heads.map(|(name, _)| name.into()).collect();
        Ok((names, next.and_then(|next| Interval::new(next, range.end().clone()).ok())))
    }
}
