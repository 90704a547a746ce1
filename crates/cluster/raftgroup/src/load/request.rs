//! The load and the keys of each kind of request.

use std::collections::BTreeSet;

use bytes::Bytes;
use drover_types::{
    Change, ChangesPage, ChangesQuery, Entry, Interval, Mutation, ReadSet, ScanPage, ScanRequest, TxnWrite, Versioned,
    WriteKind,
};

use super::TxnKeys;

/// The payload that counts as much as a request.
const UNIT_BYTES: usize = 4 << 10;
/// A sample keeps this many keys of a transaction, besides its lowest, its highest and its primary.
const INNER_TXN_KEYS: usize = 5;
/// And this much of each.
const TXN_KEY_BYTES: usize = 256;

/// A request, whose load is spread evenly over its keys.
pub(crate) struct Request<'a> {
    keys: Keys<'a>,
    bytes: usize,
    pub is_write: bool,
    txn: Option<Txn<'a>>,
}

/// What one step of a commit knows of its transaction.
struct Txn<'a> {
    mutations: &'a [Mutation],
    reads: Option<&'a ReadSet>,
    primary: Option<&'a Bytes>,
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
        Self { keys, bytes: kind.payload_bytes(), is_write: true, txn: Txn::of(kind) }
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

    pub fn refresh(reads: &'a ReadSet, primary: Option<&'a Bytes>) -> Self {
        let txn = Some(Txn { mutations: &[], reads: Some(reads), primary });
        Self { txn, ..Self::read(Keys::Reads(reads), reads.payload_bytes()) }
    }

    fn read(keys: Keys<'a>, bytes: usize) -> Self {
        Self { keys, bytes, is_write: false, txn: None }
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

    pub fn txn_keys(&self) -> Option<TxnKeys> {
        let Txn { mutations, reads, primary } = self.txn.as_ref()?;
        let intervals = reads.iter().flat_map(|reads| &reads.intervals);
        let last_keys: Vec<Bytes> = intervals.clone().map(last_key).collect();
        let mut all: Vec<&Bytes> = mutations.iter().map(|mutation| &mutation.key).collect();
        all.extend(reads.iter().flat_map(|reads| &reads.keys));
        all.extend(intervals.map(Interval::start).chain(&last_keys));
        let inner = all.iter().step_by(all.len().div_ceil(INNER_TXN_KEYS).max(1));
        let kept = inner.chain(all.iter().min()).chain(all.iter().max()).copied().chain(*primary);
        let kept: BTreeSet<&[u8]> = kept.map(|key| &key[..key.len().min(TXN_KEY_BYTES)]).collect();
        Some(kept.into_iter().map(Bytes::copy_from_slice).collect())
    }
}

impl<'a> Txn<'a> {
    fn of(kind: &'a WriteKind) -> Option<Self> {
        let WriteKind::Txn(step) = kind else { return None };
        match &**step {
            TxnWrite::Commit(commit) => {
                Some(Self { mutations: &commit.mutations, reads: Some(&commit.reads), primary: None })
            }
            TxnWrite::Prepare(prepare) => {
                Some(Self { mutations: &prepare.mutations, reads: None, primary: Some(&prepare.primary) })
            }
            _ => None,
        }
    }
}

/// A key at the top of the interval. Its end would not do, because that may be the first key of the next route.
fn last_key(interval: &Interval) -> Bytes {
    let key = match interval.end().as_key().and_then(|end| end.split_last()) {
        Some((0, rest)) => rest.to_vec(),
        Some((last, rest)) => [rest, &[last - 1, u8::MAX]].concat(),
        None => vec![u8::MAX],
    };
    Bytes::from(key).max(interval.start().clone())
}
