//! Scans for the visible version of each plain key, or for its versions between two timestamps.
//!
//! A key's versions are adjacent, newest first. Most keys have few versions, so a scan first steps over a few rows and
//! only then falls back to a seek. A key with 100,000 versions costs a handful of steps and a seek.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_types::{KeyFamily, Timestamp, memcomparable, split_versioned_key};

use crate::bounds::PhysicalRange;
use crate::cursor::Cursor;
use crate::engine::{Family, RawIter};
use crate::error::StoreError;
use crate::value::Stored;

/// Rows to step over before seeking.
const STEPS: usize = 4;
const SHARD_BYTES: usize = 8;

/// A visitor that receives `(route key, commit timestamp, version)`. It breaks to stop the scan.
pub(crate) type Visit<'v> = dyn FnMut(Bytes, Timestamp, Stored) -> ControlFlow<()> + 'v;

/// A visitor that receives a route key and its visible version, or `None` if all its versions are too new. It breaks to
/// stop the scan.
pub(crate) type VisitKey<'v, V = Stored> = dyn FnMut(Bytes, Option<(Timestamp, V)>) -> ControlFlow<()> + 'v;

/// A visitor that receives a row's route key, commit timestamp and stored size, and its version if that was requested.
/// It breaks to stop the scan.
pub(crate) type VisitRow<'v> = dyn FnMut(Bytes, Timestamp, usize, Option<Stored>) -> ControlFlow<()> + 'v;

/// Calls `visit` if the key has a visible version.
pub(crate) fn visit_version(
    visit: &mut Visit<'_>,
    key: Bytes,
    version: Option<(Timestamp, Stored)>,
) -> ControlFlow<()> {
    version.map_or(ControlFlow::Continue(()), |(commit_ts, stored)| visit(key, commit_ts, stored))
}

/// The decoded key prefix that all versions of a row share.
pub(crate) struct RowPrefix {
    pub(crate) route_key: Vec<u8>,
    /// Length of `shard | memcomparable(route_key)`.
    route_len: usize,
    pub(crate) family: KeyFamily,
}

impl RowPrefix {
    pub(crate) fn decode(prefix: &[u8]) -> Result<Self, StoreError> {
        let bad = |reason: &dyn std::fmt::Display| StoreError::bad_row(Family::Data.name(), prefix, reason);
        let rest = prefix.get(SHARD_BYTES..).ok_or_else(|| bad(&"key ends inside the shard"))?;
        let (route_key, used) = memcomparable::decode(rest).map_err(|e| bad(&e))?;
        let family = *rest.get(used).ok_or_else(|| bad(&"key ends before the family"))?;
        if KeyFamily(family) == KeyFamily::PLAIN && rest.len() > used + 1 {
            return Err(bad(&"bytes left over after a plain key"));
        }
        Ok(Self { route_key, route_len: SHARD_BYTES + used, family: KeyFamily(family) })
    }

    /// Returns the lower bound of all rows under this route key.
    pub(crate) fn route_start(&self, prefix: &[u8]) -> Vec<u8> {
        prefix[..self.route_len].to_vec()
    }

    /// Returns the exclusive upper bound of all rows under this route key, in any key family. It replaces the route
    /// key's terminator `00 01` with `00 02`, which no encoded key contains.
    pub(crate) fn route_end(&self, prefix: &[u8]) -> Vec<u8> {
        let mut end = self.route_start(prefix);
        *end.last_mut().expect("an encoded route key ends with its terminator") += 1;
        end
    }
}

/// Splits a stored key into row prefix and timestamp.
pub(crate) fn split(key: &[u8]) -> Result<(&[u8], Timestamp), StoreError> {
    let (prefix, raw) = split_versioned_key(key).map_err(|e| StoreError::bad_row(Family::Data.name(), key, e))?;
    Ok((prefix, Timestamp::from_raw(raw)))
}

/// Returns the physical key of the version of `prefix` at `at`. Seeking to it finds the newest version at or below
/// `at`.
pub(crate) fn version_key(prefix: &[u8], at: Timestamp) -> Vec<u8> {
    [prefix, &version_stamp(at)].concat()
}

/// Returns the lowest physical key above that of the version of `prefix` at `at`.
pub(crate) fn after_version(prefix: &[u8], at: Timestamp) -> Vec<u8> {
    [prefix, &version_stamp(at), &[0]].concat()
}

/// Returns the timestamp suffix of a version's key, inverted so that newer versions sort first.
pub(crate) fn version_stamp(at: Timestamp) -> [u8; 8] {
    (!at.raw()).to_be_bytes()
}

/// Decodes a stored value. `key` is only used in the error message.
pub(crate) fn decode_value(key: &[u8], value: &[u8]) -> Result<Stored, StoreError> {
    Stored::decode(value).map_err(|reason| StoreError::bad_row(Family::Data.name(), key, reason))
}

/// Decodes a stored value, like [`decode_value`].
pub(crate) type Decode<V> = fn(&[u8], &[u8]) -> Result<V, StoreError>;

/// Returns the current row's timestamp if the cursor is on a version of `prefix`.
fn version_of<C: Cursor>(cursor: &C, prefix: &[u8]) -> Option<Timestamp> {
    let (key, _) = cursor.entry()?;
    let (head, raw) = split_versioned_key(key).ok()?;
    (head == prefix).then(|| Timestamp::from_raw(raw))
}

/// Visits each plain key in `range` with its newest version at or below `at`, in key order.
pub(crate) fn forward<C: Cursor, V>(
    cursor: &mut C,
    range: &PhysicalRange,
    at: Timestamp,
    decode: Decode<V>,
    visit: &mut VisitKey<'_, V>,
) -> Result<(), StoreError> {
    let mut prefix = Vec::new();
    cursor.seek(&range.lower);
    while let Some((key, value)) = cursor.entry().filter(|(key, _)| range.ends_after(key)) {
        let (head, commit_ts) = split(key)?;
        head.clone_into(&mut prefix);
        let row = RowPrefix::decode(head)?;
        if row.family != KeyFamily::PLAIN {
            cursor.seek(&row.route_end(&prefix));
        } else if commit_ts > at {
            descend(cursor, &prefix, at);
            if version_of(cursor, &prefix).is_none() {
                // The cursor may also have left the key because it failed.
                cursor.status()?;
                if visit(row.route_key.into(), None).is_break() {
                    return Ok(());
                }
            }
        } else {
            let stored = decode(key, value)?;
            if visit(row.route_key.into(), Some((commit_ts, stored))).is_break() {
                return Ok(());
            }
            skip_versions(cursor, &prefix);
        }
    }
    cursor.status()
}

/// Visits the versions in `(after, through]` of plain keys, from the position of `rows` to its bound. Of a key's newer
/// and older versions, it visits only the first of each. `with_base` also decodes that older version.
pub(crate) fn between(
    rows: &mut RawIter<'_>,
    after: Timestamp,
    through: Timestamp,
    with_base: bool,
    visit: &mut VisitRow<'_>,
) -> Result<ControlFlow<()>, StoreError> {
    let mut prefix = Vec::new();
    while let Some((key, value)) = rows.item() {
        let (head, commit_ts) = split(key)?;
        head.clone_into(&mut prefix);
        let row = RowPrefix::decode(head)?;
        if row.family != KeyFamily::PLAIN {
            rows.seek(row.route_end(&prefix));
            continue;
        }
        let is_wanted = (with_base || after < commit_ts) && commit_ts <= through;
        let version = is_wanted.then(|| decode_value(key, value)).transpose()?;
        if visit(row.route_key.into(), commit_ts, key.len() + value.len(), version).is_break() {
            return Ok(ControlFlow::Break(()));
        }
        if commit_ts > through {
            descend(rows, &prefix, through);
        } else if commit_ts > after {
            rows.next();
        } else {
            skip_versions(rows, &prefix);
        }
    }
    rows.status()?;
    Ok(ControlFlow::Continue(()))
}

/// Moves from a version of `prefix` above `at` to the newest one at or below it, or past the key if there is none.
fn descend<C: Cursor>(cursor: &mut C, prefix: &[u8], at: Timestamp) {
    for _ in 0..STEPS {
        cursor.next();
        if version_of(cursor, prefix).is_none_or(|commit_ts| commit_ts <= at) {
            return;
        }
    }
    cursor.seek(&version_key(prefix, at));
}

/// Moves to the first row after all versions of `prefix`.
fn skip_versions<C: Cursor>(cursor: &mut C, prefix: &[u8]) {
    for _ in 0..STEPS {
        cursor.next();
        if version_of(cursor, prefix).is_none() {
            return;
        }
    }
    cursor.seek(&after_version(prefix, Timestamp::ZERO));
}

/// Visits each plain key within the bounds of `rows` with its newest version at or below `at`, in descending key order.
pub(crate) fn reverse<V>(
    rows: &mut RawIter<'_>,
    at: Timestamp,
    decode: Decode<V>,
    visit: &mut VisitKey<'_, V>,
) -> Result<(), StoreError> {
    let mut prefix = Vec::new();
    rows.seek_to_last();
    // Each iteration starts on the oldest version of the highest remaining key.
    while let Some((key, _)) = rows.item() {
        let (head, commit_ts) = split(key)?;
        head.clone_into(&mut prefix);
        let row = RowPrefix::decode(head)?;
        if row.family != KeyFamily::PLAIN {
            prefix.truncate(row.route_len);
            prefix.push(KeyFamily::PLAIN.0);
            rows.seek_for_prev(version_key(&prefix, Timestamp::ZERO));
        } else if commit_ts > at {
            if visit(row.route_key.into(), None).is_break() {
                return Ok(());
            }
            rows.seek_for_prev(&prefix);
        } else {
            let version = ascend(rows, &prefix, commit_ts, at, decode)?;
            if visit(row.route_key.into(), Some(version)).is_break() {
                return Ok(());
            }
        }
    }
    Ok(rows.status()?)
}

/// Returns the newest version of `prefix` at or below `at` and moves to the previous key. The cursor must be on the
/// oldest version, which must be at or below `at`.
fn ascend<V>(
    rows: &mut RawIter<'_>,
    prefix: &[u8],
    oldest: Timestamp,
    at: Timestamp,
    decode: Decode<V>,
) -> Result<(Timestamp, V), StoreError> {
    let mut found = (oldest, decode(prefix, rows.value().unwrap_or_default()));
    for _ in 0..STEPS {
        rows.prev();
        rows.status()?;
        match version_of(rows, prefix) {
            Some(commit_ts) if commit_ts <= at => {
                found = (commit_ts, decode(prefix, rows.value().unwrap_or_default()));
            }
            above => {
                if above.is_some() {
                    rows.seek_for_prev(prefix);
                }
                return Ok((found.0, found.1?));
            }
        }
    }
    rows.seek(version_key(prefix, at));
    let Some(commit_ts) = version_of(rows, prefix) else {
        rows.status()?;
        return Err(StoreError::bad_row(Family::Data.name(), prefix, "a version disappeared from a snapshot"));
    };
    let stored = decode(prefix, rows.value().unwrap_or_default())?;
    rows.seek_for_prev(prefix);
    Ok((commit_ts, stored))
}
