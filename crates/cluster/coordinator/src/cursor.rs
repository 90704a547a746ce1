//! Resume tokens.
//!
//! ```text
//! token = version (1) | request hash (8, BE) | read_ts (8, BE) | next key | CRC-32C of all before (4, BE)
//! ```
//!
//! The hash identifies the request that the token continues, so a token sent with a different request is rejected. A
//! range delete has no snapshot; its `read_ts` is zero. The key is a user key, so a token outlives an adoption.

use bytes::Bytes;
use drover_types::{Error, Interval, KeyspaceId, Reason, Timestamp};
use xxhash_rust::xxh3::Xxh3;

const VERSION: u8 = 1;
const HEADER: usize = 1 + 8 + 8;
const TRAILER: usize = 4;

/// The position at which a scan or range delete resumes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor {
    /// Hash of the original request; see [`request_hash`].
    pub request: u64,
    /// Snapshot of the scan; zero for a range delete.
    pub read_ts: Timestamp,
    /// The remaining keys are at or above this key (forward), or strictly below it (reverse).
    pub next: Bytes,
}

/// Hashes the parameters that identify a scan or range delete.
pub fn request_hash(interval: &Interval, flags: &[bool]) -> u64 {
    let mut hash = Xxh3::new();
    hash.update(&(interval.start().len() as u64).to_be_bytes());
    hash.update(interval.start());
    match interval.end().as_key() {
        Some(end) => {
            hash.update(&[1]);
            hash.update(end);
        }
        None => hash.update(&[0]),
    }
    for flag in flags {
        hash.update(&[u8::from(*flag)]);
    }
    hash.digest()
}

/// Like [`request_hash`], but different in every keyspace.
pub(crate) fn request_hash_in(keyspace: KeyspaceId, interval: &Interval, flags: &[bool]) -> u64 {
    request_hash(interval, flags) ^ u64::from(keyspace.0)
}

impl Cursor {
    /// Encodes the cursor as a token.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(HEADER + self.next.len() + TRAILER);
        out.push(VERSION);
        out.extend_from_slice(&self.request.to_be_bytes());
        out.extend_from_slice(&self.read_ts.raw().to_be_bytes());
        out.extend_from_slice(&self.next);
        let crc = crc_fast::crc32_iscsi(&out);
        out.extend_from_slice(&crc.to_be_bytes());
        out.into()
    }

    /// Decodes a token and checks that its request hash equals `request`.
    ///
    /// # Errors
    /// [`Reason::CursorInvalid`], definite.
    pub fn decode(token: &Bytes, request: u64) -> Result<Self, Error> {
        let cursor = Self::parse(token).ok_or_else(|| invalid("it was not issued by this service or was damaged"))?;
        if cursor.request != request {
            return Err(invalid("it belongs to a request with a different range or options, or to another keyspace"));
        }
        Ok(cursor)
    }

    /// Returns the token's resume key without checking its request hash.
    ///
    /// # Errors
    /// [`Reason::CursorInvalid`], definite.
    pub fn start_of(token: &Bytes) -> Result<Bytes, Error> {
        let cursor = Self::parse(token).ok_or_else(|| invalid("it was not issued by this service or was damaged"))?;
        Ok(cursor.next)
    }

    fn parse(token: &Bytes) -> Option<Self> {
        let (body, crc) = token.split_last_chunk::<TRAILER>()?;
        if crc_fast::crc32_iscsi(body) != u32::from_be_bytes(*crc) {
            return None;
        }
        let (version, rest) = body.split_first()?;
        let (request, rest) = rest.split_first_chunk::<8>()?;
        let (read_ts, next) = rest.split_first_chunk::<8>()?;
        (*version == VERSION).then(|| Self {
            request: u64::from_be_bytes(*request),
            read_ts: Timestamp::from_raw(u64::from_be_bytes(*read_ts)),
            next: Bytes::copy_from_slice(next),
        })
    }
}

fn invalid(why: &str) -> Error {
    let message = format!("the cursor cannot be used: {why}; nothing happened, start the scan again without a cursor");
    Error::definite(Reason::CursorInvalid, message)
}

#[cfg(test)]
mod tests {
    use drover_types::End;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn golden_bytes() {
        let cursor = Cursor { request: 0x0102, read_ts: Timestamp::from_raw(3), next: "k".into() };
        let mut expect = vec![1, 0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 0, 0, 0, 0, 0, 3, b'k'];
        let crc = crc_fast::crc32_iscsi(&expect);
        expect.extend_from_slice(&crc.to_be_bytes());
        assert_eq!(cursor.encode(), expect);
    }

    #[test]
    fn requests_that_differ_in_range_or_flags_have_different_hashes() {
        let bounded = Interval::new("a", End::Key("b".into())).unwrap();
        let open = Interval::new("a", End::Unbounded).unwrap();
        let hashes = [
            request_hash(&bounded, &[false, false]),
            request_hash(&open, &[false, false]),
            request_hash(&bounded, &[true, false]),
            request_hash(&bounded, &[false, true]),
        ];
        for (i, a) in hashes.iter().enumerate() {
            assert!(hashes.iter().skip(i + 1).all(|b| a != b));
        }
    }

    proptest! {
        #[test]
        fn tokens_round_trip_for_their_request_only(request: u64, other: u64, ts: u64, next: Vec<u8>) {
            let cursor = Cursor { request, read_ts: Timestamp::from_raw(ts), next: next.into() };
            prop_assert_eq!(Cursor::decode(&cursor.encode(), request).unwrap(), cursor.clone());
            prop_assert_eq!(Cursor::decode(&cursor.encode(), other).is_ok(), request == other);
        }

        #[test]
        fn a_flipped_bit_is_detected(request: u64, next: Vec<u8>, at: prop::sample::Index, bit in 0u8..8) {
            let cursor = Cursor { request, read_ts: Timestamp::from_raw(7), next: next.into() };
            let mut token = cursor.encode().to_vec();
            let at = at.index(token.len());
            token[at] ^= 1 << bit;
            prop_assert!(Cursor::decode(&token.into(), request).is_err());
        }

        #[test]
        fn arbitrary_bytes_never_panic(token: Vec<u8>, request: u64) {
            let _ = Cursor::decode(&token.into(), request);
        }
    }
}
