//! The load and the keys of each kind of request.

use bytes::Bytes;
use drover_types::{
    Change, ChangesPage, ChangesQuery, Entry, Mutation, ReadSet, ScanPage, ScanRequest, TxnWrite, Versioned, WriteKind,
};

/// The payload that counts as much as a request.
const UNIT_BYTES: usize = 4 << 10;

/// A request, whose load is spread evenly over its keys.
pub(crate) struct Request<'a> {
    keys: Keys<'a>,
    bytes: usize,
    pub is_write: bool,
}

enum Keys<'a> {
    One(&'a Bytes),
    Many(&'a [Bytes]),
    Mutations(&'a [Mutation]),
    Rows(&'a [Entry]),
    Changes(&'a [Change]),
    Reads(&'a ReadSet),
}

impl<'a> Request<'a> {
    /// A write. Steps that only maintain a transaction's record have no keys here, and so are not counted.
    pub fn write(kind: &'a WriteKind) -> Self {
        let keys = match kind {
            WriteKind::Txn(step) => match &**step {
                TxnWrite::Commit(commit) => Keys::Mutations(&commit.mutations),
                TxnWrite::Prepare(prepare) => Keys::Mutations(&prepare.mutations),
                TxnWrite::Decide(decide) => Keys::Many(&decide.keys),
                TxnWrite::Resolve(resolve) => Keys::Many(&resolve.keys),
                TxnWrite::Rollback(_) | TxnWrite::Heartbeat(_) | TxnWrite::Finish(_) => Keys::Many(&[]),
            },
            kind => Keys::One(kind.record_key()),
        };
        Self { keys, bytes: kind.payload_bytes(), is_write: true }
    }

    pub fn get(key: &'a Bytes, version: Option<&Versioned>) -> Self {
        Self::read(Keys::One(key), key.len() + version.map_or(0, |version| version.value.len()))
    }

    pub fn batch_get(keys: &'a [Bytes], versions: &[Option<Versioned>]) -> Self {
        let values = versions.iter().flatten().map(|version| &version.value);
        Self::read(Keys::Many(keys), keys.iter().chain(values).map(Bytes::len).sum())
    }

    /// A page without rows counts at the start of its interval.
    pub fn scan(request: &'a ScanRequest, page: &'a ScanPage) -> Self {
        let rows = &page.entries;
        let keys = if rows.is_empty() { Keys::One(request.interval.start()) } else { Keys::Rows(rows) };
        Self::read(keys, rows.iter().map(|row| row.key.len() + row.version.value.len()).sum())
    }

    pub fn changes(query: &'a ChangesQuery, page: &'a ChangesPage) -> Self {
        let keys = if page.changes.is_empty() { Keys::One(query.next_key()) } else { Keys::Changes(&page.changes) };
        Self::read(keys, page.changes.iter().map(Change::page_bytes).sum())
    }

    pub fn refresh(reads: &'a ReadSet) -> Self {
        Self::read(Keys::Reads(reads), reads.payload_bytes())
    }

    fn read(keys: Keys<'a>, bytes: usize) -> Self {
        Self { keys, bytes, is_write: false }
    }

    pub fn units(&self) -> u64 {
        1 + (self.bytes / UNIT_BYTES) as u64
    }

    pub fn key_count(&self) -> usize {
        match self.keys {
            Keys::One(_) => 1,
            Keys::Many(keys) => keys.len(),
            Keys::Mutations(mutations) => mutations.len(),
            Keys::Rows(rows) => rows.len(),
            Keys::Changes(changes) => changes.len(),
            Keys::Reads(reads) => reads.keys.len() + reads.intervals.len(),
        }
    }

    pub fn key(&self, index: usize) -> &'a [u8] {
        let key: &Bytes = match self.keys {
            Keys::One(key) => key,
            Keys::Many(keys) => &keys[index],
            Keys::Mutations(mutations) => &mutations[index].key,
            Keys::Rows(rows) => &rows[index].key,
            Keys::Changes(changes) => &changes[index].key,
            Keys::Reads(reads) if index < reads.keys.len() => &reads.keys[index],
            Keys::Reads(reads) => reads.intervals[index - reads.keys.len()].start(),
        };
        key
    }
}
