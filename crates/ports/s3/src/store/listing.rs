//! Lists objects or uploads in the byte order of their keys.
//!
//! A page is read at one snapshot, and has only the keys that the user may read. The scan seeks past each common
//! prefix. It continues through any number of deleted rows until the page is full, because `ListObjects` (version 1)
//! can resume only from a returned key.

use bytes::Bytes;
use drover_front::Session;
use drover_kit::adapter::starting_at;
use drover_types::{Interval, ScanLimits};

use super::records::{self, malformed};
use super::{Metadata, Object, Result, Storage, Upload, keys};

const PAGE_BYTES: u64 = 1 << 20;
/// The row limit of the first scan if there is a delimiter. It is modest because all those rows may lie in one common
/// prefix.
const FIRST_ROWS: usize = 256;
/// The lowest row limit of a later scan. Reading through a small folder is cheaper than another request to seek past
/// it.
const SEEK_ROWS: usize = 32;
/// The memory of an entry besides its key.
const ENTRY_BYTES: usize = 384;

#[derive(Debug, Clone, Default)]
pub(crate) struct Query {
    pub prefix: String,
    pub delimiter: String,
    /// The listing starts after this key. If it lies in a common prefix, that whole prefix is skipped.
    pub after: String,
    pub limit: usize,
}

impl Query {
    fn common_prefix<'a>(&self, key: &'a str) -> Option<&'a str> {
        let rest = key.strip_prefix(&self.prefix).filter(|_| !self.delimiter.is_empty())?;
        Some(&key[..self.prefix.len() + rest.find(&self.delimiter)? + self.delimiter.len()])
    }
}

pub(crate) struct Listing<T> {
    pub entries: Vec<(String, T)>,
    pub prefixes: Vec<String>,
    /// The last key or prefix, if more follow.
    pub next: Option<String>,
}

/// An item of a listing: an object or an upload.
pub(crate) trait Entry: Sized {
    /// Whether the first bytes of a value suffice.
    const HEADS: bool;

    fn rows(names: &Interval) -> Interval;

    /// Decodes a row into its name, `bucket/key`, and the entry.
    fn read(row: &[u8], value: &Bytes) -> Option<(Vec<u8>, Self)>;
}

/// A listed object has only its summary: its size, its time, its ETag and the kind of its checksum.
impl Entry for Object {
    const HEADS: bool = true;

    fn rows(names: &Interval) -> Interval {
        names.clone()
    }

    fn read(row: &[u8], value: &Bytes) -> Option<(Vec<u8>, Self)> {
        Some((row.to_vec(), Self::from_summary(value).ok()?))
    }
}

/// An id and its upload, without the metadata.
impl Entry for (String, Upload) {
    const HEADS: bool = false;

    fn rows(names: &Interval) -> Interval {
        keys::uploads(names)
    }

    fn read(row: &[u8], value: &Bytes) -> Option<(Vec<u8>, Self)> {
        let (name, id) = keys::split_upload(row)?;
        Some((name, (id.to_owned(), Upload { metadata: Metadata::default(), ..records::decode(value).ok()? })))
    }
}

/// Builds a page from ascending rows.
pub(super) struct Walk<'a, T> {
    bucket: &'a str,
    query: &'a Query,
    /// The next row key of interest. Lower ones were already listed, or belong to a common prefix that was.
    pub start: Bytes,
    pub listing: Listing<T>,
}

impl<'a, T: Entry> Walk<'a, T> {
    pub fn new(bucket: &'a str, query: &'a Query, after_id: Option<&str>) -> Self {
        let after = keys::name(bucket, &query.after);
        let seen = match (query.common_prefix(&query.after), after_id) {
            (Some(prefix), _) => T::rows(&Interval::prefix(keys::name(bucket, prefix))),
            (None, Some(id)) => Interval::point(keys::upload(&after, id)),
            (None, None) => T::rows(&Interval::point(after)),
        };
        let listing = Listing { entries: Vec::new(), prefixes: Vec::new(), next: None };
        Self { bucket, query, start: end_of(&seen), listing }
    }

    fn count(&self) -> usize {
        self.listing.entries.len() + self.listing.prefixes.len()
    }

    pub fn is_done(&self) -> bool {
        self.listing.next.is_some() || self.query.limit == 0
    }

    /// Adds a row to the page. Returns the memory that this took, for the caller to charge.
    pub fn visit(&mut self, row: &[u8], value: &Bytes) -> Result<usize> {
        if *row < self.start[..] {
            return Ok(0);
        }
        if self.count() == self.query.limit {
            let Listing { entries, prefixes, next } = &mut self.listing;
            *next = entries.last().map(|(key, _)| key).max(prefixes.last()).cloned();
            return Ok(0);
        }
        let (name, entry) = T::read(row, value).ok_or_else(malformed)?;
        let key = str::from_utf8(&name[self.bucket.len() + 1..]).map_err(|_| malformed())?;
        match self.query.common_prefix(key) {
            Some(prefix) => {
                self.start = end_of(&T::rows(&Interval::prefix(keys::name(self.bucket, prefix))));
                self.listing.prefixes.push(prefix.to_owned());
            }
            None => self.listing.entries.push((key.to_owned(), entry)),
        }
        Ok(key.len() + ENTRY_BYTES)
    }
}

fn end_of(rows: &Interval) -> Bytes {
    rows.end().as_key().expect("a bucket's rows have an end").clone()
}

impl Storage {
    /// Lists objects or uploads. With `after_id`, a listing of uploads continues within the key `query.after`.
    pub async fn list<T: Entry>(
        &self,
        user: &Session,
        bucket: &str,
        query: &Query,
        after_id: Option<&str>,
    ) -> Result<Listing<T>> {
        let mut walk = Walk::<T>::new(bucket, query, after_id);
        keys::check_bucket(bucket)?;
        let session = self.bind(user);
        let mut at = None;
        let mut charges = Vec::new();
        let mut rows = if query.delimiter.is_empty() { query.limit + 1 } else { FIRST_ROWS.min(query.limit + 1) };
        for names in self.readable(user, Interval::prefix(keys::name(bucket, &query.prefix))).await? {
            while let Some(range) = starting_at(&T::rows(&names), walk.start.clone()).filter(|_| !walk.is_done()) {
                let reader = self.reader(&session).at(at);
                let end = end_of(&range);
                let before = walk.count();
                let mut scan = reader.scan(range);
                scan.limits = ScanLimits { rows: rows as u64, bytes: PAGE_BYTES };
                let page = if T::HEADS { reader.prefixes(&mut scan).await?.0 } else { reader.page(&mut scan).await? };
                let kept = page.entries.iter().map(|entry| walk.visit(&entry.key, &entry.version.value));
                charges.push(user.memory().receive(kept.sum::<Result<_>>()?)?);
                at = Some(page.read_ts);
                walk.start = page.end.unwrap_or(end).max(walk.start);
                rows = (8 * (walk.count() - before)).min(query.limit + 1 - walk.count()).max(SEEK_ROWS);
            }
        }
        if walk.count() == 0 {
            self.check_existed(user, bucket, at).await?;
        }
        Ok(walk.listing)
    }

    /// The parts of `names` that the user may read. Fails if there is none.
    async fn readable(&self, user: &Session, names: Interval) -> Result<Vec<Interval>> {
        let keyspace = self.store.attachment().id();
        let mut rights = user.caller().current_permissions()?;
        if !rights.keys.of(keyspace).read.covers(&names) {
            rights = user.caller().refreshed_permissions().await?;
        }
        let mut parts: Vec<_> = rights.keys.of(keyspace).read.clip(&names).collect();
        if parts.is_empty() {
            parts.push(names);
        }
        self.check(user, &parts, &[]).await.map(|()| parts)
    }
}
