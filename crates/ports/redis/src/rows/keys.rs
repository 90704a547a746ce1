//! Reads, writes and lists metadata rows.

use bytes::Bytes;
use drover_kit::adapter::{Page, Row};
use drover_types::{Interval, Reason, Timestamp, memcomparable};

use super::name::Location;
use super::{Generation, KeyMeta, Kind, MAX_REWRITTEN_BYTES, nested, tree};
use crate::{Db, Result};

/// The latest expiry that a row can have, in the year 4199. A later one becomes this.
const LAST_EXPIRY_MS: u64 = (1 << 46) - 1;
const CHUNK_KEYS: usize = 1024;

/// A key's type, expiry and generation, without its content.
pub(crate) struct KeySummary {
    /// `None` if the metadata row is damaged, which must not prevent its deletion.
    pub kind: Option<Kind>,
    /// Unix time in milliseconds.
    pub expire_at: Option<u64>,
    generation: Option<Generation>,
}

impl KeySummary {
    fn of(row: Row) -> Self {
        let expire_at = row.expire_at.map(|at| at.physical().unix_ms());
        let meta = decode(row).ok();
        let kind = meta.as_ref().map(KeyMeta::kind);
        Self { kind, expire_at, generation: meta.and_then(|meta| meta.generation().ok()?) }
    }
}

pub(super) fn decode(row: Row) -> Result<KeyMeta> {
    KeyMeta::decode(row.value, row.expire_at.map(|at| at.physical().unix_ms()))
}

/// Whether a metadata row has its key's whole value.
pub(crate) fn is_inline(row: &Row) -> bool {
    decode(row.clone()).is_ok_and(|meta| !meta.is_large())
}

/// The expiry of a row whose key expires at this Unix time.
pub(crate) fn expiry(unix_ms: u64) -> Timestamp {
    Timestamp::new(Timestamp::ZERO.physical().saturating_add_ms(unix_ms.min(LAST_EXPIRY_MS)), 0)
}

/// Where a scan for metadata rows should continue, given that its next row is `next`. If that is an element, the rest
/// of its collection is skipped.
pub(crate) fn next_meta_key(next: &Bytes) -> Option<Bytes> {
    match memcomparable::decode(next) {
        Ok((_, length)) if length < next.len() => Interval::prefix(next.slice(..length)).end().as_key().cloned(),
        _ => Some(next.clone()),
    }
}

/// The part of `range` from the [`next_meta_key`] on, if the scan has a `next` row.
pub(crate) fn remaining_keys(range: &Interval, next: Option<&Bytes>) -> Option<Interval> {
    Interval::new(next_meta_key(next?)?, range.end().clone()).ok()
}

/// The stored name of the key whose metadata row this is. `None` for any other row.
pub(crate) fn name_of(row: &[u8]) -> Option<Bytes> {
    memcomparable::decode(row).ok().filter(|(_, used)| *used == row.len()).map(|(name, _)| name.into())
}

impl Db<'_> {
    pub async fn meta(&mut self, name: &[u8]) -> Result<Option<KeyMeta>> {
        let key = self.locate(name).await?.key;
        self.txn.get(&key).await?.map(decode).transpose()
    }

    pub async fn metas(&mut self, names: &[Bytes]) -> Result<Vec<Option<KeyMeta>>> {
        let keys = self.locate_all(names).await?;
        self.txn.get_many(&keys).await?.into_iter().map(|row| row.map(decode).transpose()).collect()
    }

    /// Reads the types and generations of many keys, in chunks, so that their values need not fit in memory together.
    /// With `validate`, the keys join the read set.
    pub async fn summaries(&mut self, names: &[Bytes], validate: bool) -> Result<Vec<Option<KeySummary>>> {
        let mut summaries = Vec::new();
        let mut chunk = CHUNK_KEYS;
        while summaries.len() < names.len() {
            let keys = self.locate_all(&names[summaries.len()..names.len().min(summaries.len() + chunk)]).await?;
            let savepoint = self.txn.savepoint();
            let rows = if validate { self.txn.get_many(&keys).await } else { self.txn.peek_many(&keys).await };
            self.txn.release(savepoint);
            match rows {
                Err(error) if error.reason == Reason::BatchTooLarge && keys.len() > 1 => {
                    chunk = keys.len().div_ceil(16)
                }
                rows => summaries.extend(rows?.into_iter().map(|row| row.map(KeySummary::of))),
            }
        }
        Ok(summaries)
    }

    async fn locate_all(&mut self, names: &[Bytes]) -> Result<Vec<Bytes>> {
        let mut keys = Vec::with_capacity(names.len());
        for name in names {
            keys.push(self.locate(name).await?.key);
        }
        Ok(keys)
    }

    /// Overwrites a key without reading it. An expiry in the past deletes the key.
    pub async fn store(&mut self, name: &[u8], meta: &KeyMeta) -> Result<()> {
        let location = self.locate(name).await?;
        self.store_at(&location, meta)
    }

    pub(super) fn store_at(&mut self, location: &Location, meta: &KeyMeta) -> Result<()> {
        self.plan_sweeps(&location.key, meta);
        Ok(self.txn.put(location.key.clone(), location.value(meta)?, meta.expire_at.map(expiry))?)
    }

    /// Tells the sweeper of the elements that a new metadata row leaves behind, now or when it expires. Only those under
    /// a blind write of a short string wait for its walk.
    fn plan_sweeps(&mut self, key: &Bytes, meta: &KeyMeta) {
        // The expiry of the old row, if that has elements.
        let old = self.txn.known(key).map(|old| old.filter(|old| !is_inline(old)).map(|old| old.expire_at));
        // A string that moves to pages may find those of its previous value, which a blind write has replaced.
        let has_moved = old.map_or(meta.encoded().len() > MAX_REWRITTEN_BYTES, |old| old.is_some() != meta.is_large());
        if meta.kind() == Kind::String && has_moved {
            self.txn.sweep_at(key.clone(), None, false);
        }
        let at = meta.expire_at.filter(|_| meta.is_large()).map(expiry);
        if at.is_some_and(|at| old.flatten().flatten().is_none_or(|old| at < old)) {
            // An expired string must leave its quota as soon as a short one does.
            self.txn.sweep_at(key.clone(), at, meta.kind() == Kind::String);
        }
    }

    /// Deletes a key, and returns what it was.
    pub async fn remove(&mut self, name: &[u8]) -> Result<Option<KeyMeta>> {
        let Some(meta) = self.meta(name).await? else { return Ok(None) };
        let summary = KeySummary { kind: Some(meta.kind()), expire_at: meta.expire_at, generation: meta.generation()? };
        self.unlink(name, &summary).await?;
        Ok(Some(meta))
    }

    /// Deletes a metadata row, and leaves its elements to the sweeper.
    pub async fn unlink(&mut self, name: &[u8], summary: &KeySummary) -> Result<()> {
        let key = self.locate(name).await?.key;
        if let Some(generation) = &summary.generation {
            self.txn.discard(tree::rows_of(&key, generation));
        }
        if summary.kind == Some(Kind::Stream) {
            self.txn.discard(nested::rows_of(&key));
        }
        Ok(self.txn.delete(key)?)
    }

    /// Scans up to `rows` rows of `range` with one request. Returns the names of the keys among them, and the rest of
    /// the range. The rest starts after the last key's elements, so no collection costs more than one page.
    ///
    /// The names are not added to the read set or charged as memory, and long ones have their short form.
    pub async fn names(&mut self, range: Interval, rows: usize) -> drover_kit::adapter::Result<Page<Bytes>> {
        let (keys, rest) = self.txn.key_page(range.clone(), false, rows).await?;
        let names = keys.iter().filter_map(|key| name_of(key)).collect();
        Ok((names, remaining_keys(&range, rest.as_ref().map(Interval::start))))
    }
}
