//! Rows of a response that are read only while it is sent.
//!
//! A gRPC message starts with its length, so the rows are first measured at their snapshot. The response then has a
//! *placeholder* instead of them: a `KeyValue` without a key, whose `version` is a 1-based index into the call's list
//! of [`Deferred`].

use bytes::Bytes;
use drover_etcdtypes::row::stored_key;
use drover_types::Timestamp;
use tonic::Code;

use super::scan::{Scan, ScannedRow};
use crate::{Call, Error, Result, pb};

const PAGE_BYTES: usize = 1 << 20;

/// A non-empty run of rows that one placeholder stands for.
pub(crate) struct Deferred {
    /// The encoded size of the rows that remain.
    pub bytes: usize,
    source: Source,
}

enum Source {
    Scan(Scan),
    /// Stored keys with the encoded sizes of their rows, in reverse order so that they can be popped.
    Keys(Timestamp, Vec<(Bytes, usize)>),
}

impl Deferred {
    /// Defers the rows of `scan`, which must not have started. `bytes` is their encoded size.
    pub(super) fn of_scan(scan: Scan, bytes: usize) -> Self {
        Self { bytes, source: Source::Scan(scan.with_page_bytes(PAGE_BYTES)) }
    }

    /// Defers `rows`, which need not be in key order. Only their keys stay in memory.
    pub(super) fn of_rows(at: Timestamp, rows: &[ScannedRow]) -> Self {
        let keys: Vec<_> = rows.iter().rev().map(|row| (stored_key(&row.kv.key), row.encoded_bytes())).collect();
        Self { bytes: keys.iter().map(|(_, bytes)| bytes).sum(), source: Source::Keys(at, keys) }
    }

    /// Reads the next page, which may be empty. The caller must charge its memory, and may retry after an error.
    pub async fn next(&mut self, call: &Call) -> Result<Option<Vec<pb::KeyValue>>> {
        let rows = match &mut self.source {
            _ if self.bytes == 0 => return Ok(None),
            Source::Scan(scan) => scan.next(call).await?.ok_or_else(resized)?,
            Source::Keys(_, keys) if keys.is_empty() => return Err(resized()),
            Source::Keys(at, keys) => get_page(call, *at, keys).await?,
        };
        self.bytes = self.bytes.checked_sub(rows.iter().map(ScannedRow::encoded_bytes).sum()).ok_or_else(resized)?;
        Ok(Some(rows.into_iter().map(|row| row.kv).collect()))
    }
}

async fn get_page(call: &Call, at: Timestamp, remaining: &mut Vec<(Bytes, usize)>) -> Result<Vec<ScannedRow>> {
    let mut keys = Vec::new();
    let mut total = 0;
    for (key, bytes) in remaining.iter().rev() {
        keys.push(key.clone());
        total += bytes;
        if total >= PAGE_BYTES {
            break;
        }
    }
    let (versions, _) = call.reader().at(at).get_many(&keys).await?;
    remaining.truncate(remaining.len() - versions.len());
    keys.iter()
        .zip(versions)
        .map(|(key, row)| Ok(call.store.key_value(key, row.ok_or_else(resized)?)?.into()))
        .collect()
}

fn resized() -> Error {
    Error::new(Code::Internal, "etcdserver: two reads of one snapshot returned different rows")
}
