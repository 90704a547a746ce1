//! A block: one zstd frame of length-delimited protobuf rows, by ascending key and then descending timestamp.
//! In an encrypted backup, it is an age file that contains the frame.

use std::io::Read;

use bytes::Bytes;
use drover_client::{Interval, Timestamp};
use prost::Message;
use serde::{Deserialize, Serialize};

use super::encryption::{Identities, Recipients, undecryptable};
use super::{check, checksum, is_default, text};

/// Higher levels make compression slower than the scan.
const ZSTD_LEVEL: i32 = 1;
/// Above any block that ends with the largest value that a cluster can allow.
const MAX_RAW_BYTES: u64 = 256 << 20;
/// A claimed size is trusted up to this much before the data confirms it.
const PREALLOCATED_BYTES: u64 = 10 << 20;

/// One version of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    pub key: Bytes,
    pub commit_ts: Timestamp,
    /// `None` for a deletion.
    pub value: Option<Bytes>,
    pub expire_at: Option<Timestamp>,
}

/// The position after a row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cursor {
    #[serde(with = "text")]
    pub key: Bytes,
    #[serde(with = "text")]
    pub commit_ts: Timestamp,
}

impl Cursor {
    pub(crate) fn is_before(&self, row: &Row) -> bool {
        (&self.key, row.commit_ts) < (&row.key, self.commit_ts)
    }
}

#[derive(Message)]
struct StoredRow {
    #[prost(bytes = "bytes", tag = "1")]
    key: Bytes,
    #[prost(fixed64, tag = "2")]
    commit_ts: u64,
    #[prost(bytes = "bytes", optional, tag = "3")]
    value: Option<Bytes>,
    #[prost(fixed64, optional, tag = "4")]
    expire_at: Option<u64>,
}

impl Row {
    pub(crate) fn size(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len)
    }

    pub(crate) fn is_live_at(&self, at: Timestamp) -> bool {
        self.value.is_some() && self.expire_at.is_none_or(|expiry| expiry > at)
    }

    /// A copy with its own memory. A decoded row is a slice, and keeps its whole block in memory.
    pub(crate) fn copied(&self) -> Self {
        let value = self.value.as_deref().map(Bytes::copy_from_slice);
        Self { key: Bytes::copy_from_slice(&self.key), value, ..*self }
    }

    pub(crate) fn encode(self, raw: &mut Vec<u8>) {
        let Row { key, commit_ts, value, expire_at } = self;
        let stored = StoredRow { key, commit_ts: commit_ts.raw(), value, expire_at: expire_at.map(Timestamp::raw) };
        stored.encode_length_delimited(raw).expect("a vector grows");
    }
}

/// The smallest interval with both keys. It shares no memory with them, because a key may pin a whole page.
pub fn between(first: &[u8], last: &[u8]) -> Interval {
    Interval::point(first.to_vec()).hull(&Interval::point(last.to_vec()))
}

/// A block's entry in the index of its part.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Block {
    #[serde(with = "text")]
    pub keys: Interval,
    pub rows: u32,
    pub raw_bytes: u32,
    pub bytes: u32,
    /// Of the stored bytes, so it reveals nothing of an encrypted block, and checking it needs no identity.
    pub checksum: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    pub encrypted: bool,
    /// The sizes of its longest key and its longest value. Recorded from cluster version 0.8, since earlier releases refuse it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub longest: Option<(u32, u32)>,
}

impl Block {
    pub fn compress(keys: Interval, rows: u32, raw: &[u8], recipients: &Recipients) -> (Self, Bytes) {
        let mut stored = zstd::bulk::compress(raw, ZSTD_LEVEL).expect("the level is valid and the buffer suffices");
        let encrypted = !recipients.is_empty();
        if encrypted {
            stored = recipients.encrypt(&stored);
        }
        stored.shrink_to_fit();
        let [raw_bytes, bytes] = [raw.len(), stored.len()].map(|n| u32::try_from(n).expect("values are far smaller"));
        (Self { keys, rows, raw_bytes, bytes, checksum: checksum(&stored), encrypted, longest: None }, stored.into())
    }

    pub fn decode(&self, stored: &[u8], identities: &Identities) -> Result<Vec<Row>, String> {
        check(stored, self.checksum)?;
        match self.encrypted {
            true => identities.decrypt(stored).and_then(|frame| self.decode_frame(&frame)).map_err(undecryptable),
            false => self.decode_frame(stored),
        }
    }

    fn decompress(&self, frame: &[u8]) -> Result<Vec<u8>, String> {
        let limit = u64::from(self.raw_bytes).min(MAX_RAW_BYTES) + 1;
        let capacity = limit.min(PREALLOCATED_BYTES) as usize;
        // One call writes each byte once, while a stream copies it from its window. A stream is still needed for a larger
        // block, and says what is wrong with a damaged one.
        if let Ok(raw) = zstd::bulk::decompress(frame, capacity) {
            return Ok(raw);
        }
        let mut raw = Vec::with_capacity(capacity);
        zstd::Decoder::with_buffer(frame)
            .and_then(|decoder| decoder.take(limit).read_to_end(&mut raw))
            .map_err(|error| format!("a block cannot be decompressed: {error}"))?;
        Ok(raw)
    }

    fn decode_frame(&self, frame: &[u8]) -> Result<Vec<Row>, String> {
        let raw = self.decompress(frame)?;
        let raw_bytes = raw.len();
        let mut raw = Bytes::from(raw);
        let mut rows = Vec::new();
        while !raw.is_empty() {
            let StoredRow { key, commit_ts, value, expire_at } =
                StoredRow::decode_length_delimited(&mut raw).map_err(|error| format!("a row is malformed: {error}"))?;
            if key.is_empty() || !self.keys.contains(&key) {
                return Err("a key is outside the bounds of its block".to_owned());
            }
            let commit_ts = Timestamp::from_raw(commit_ts);
            let expire_at = expire_at.map(Timestamp::from_raw);
            rows.push(Row { key, commit_ts, value, expire_at });
        }
        match (raw_bytes, rows.len()) == (self.raw_bytes as usize, self.rows as usize) {
            true => Ok(rows),
            false => Err("a block differs in size from its index entry".to_owned()),
        }
    }
}
