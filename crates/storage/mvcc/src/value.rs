//! The value encoding of a version: a header byte, an optional expiry timestamp, and the client's bytes.
//!
//! ```text
//! 0x11 | value                    put without expiry
//! 0x12 | expire_at (8, BE) | value   put with expiry
//! 0x13                            tombstone
//! ```
//!
//! The header's high nibble is the format (1) and its low nibble is the kind. Retired header bytes are never reused.
//! The decoder rejects any other header, which indicates corruption or a newer format.

use bytes::Bytes;
use drover_types::Timestamp;

const PUT: u8 = 0x11;
const PUT_EXPIRING: u8 = 0x12;
const TOMBSTONE: u8 = 0x13;
/// An encoded tombstone.
pub(crate) const ABSENT: &[u8] = &[TOMBSTONE];

/// One version of a key, as the state machine sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Stored {
    /// A value.
    Put {
        /// The client's bytes.
        value: Bytes,
        /// Reads at or above this timestamp treat the version as absent.
        expire_at: Option<Timestamp>,
    },
    /// The key was deleted.
    Tombstone,
}

impl Stored {
    /// Whether a read at `at` treats this version as an absent key: a tombstone, or expired (`expire_at <= at`).
    pub fn is_absent_at(&self, at: Timestamp) -> bool {
        match self {
            Stored::Put { expire_at, .. } => expire_at.is_some_and(|expiry| expiry <= at),
            Stored::Tombstone => true,
        }
    }

    /// Encodes the version for storage.
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Stored::Put { value, expire_at: None } => [&[PUT], &value[..]].concat(),
            Stored::Put { value, expire_at: Some(expiry) } => {
                [&[PUT_EXPIRING], &expiry.raw().to_be_bytes()[..], value].concat()
            }
            Stored::Tombstone => vec![TOMBSTONE],
        }
    }

    /// Decodes a stored value. The error describes why it is malformed.
    pub fn decode(bytes: &[u8]) -> Result<Self, String> {
        Ok(match unframed(bytes)? {
            Some((value, expire_at)) => Stored::Put { value: Bytes::copy_from_slice(value), expire_at },
            None => Stored::Tombstone,
        })
    }
}

/// Appends what [`Stored::encode`] returns for a put.
pub(crate) fn encode_put_into(value: &[u8], expire_at: Option<Timestamp>, out: &mut Vec<u8>) {
    match expire_at {
        None => out.push(PUT),
        Some(expiry) => {
            out.push(PUT_EXPIRING);
            out.extend_from_slice(&expiry.raw().to_be_bytes());
        }
    }
    out.extend_from_slice(value);
}

/// The client's bytes and their expiry timestamp.
type Unframed<'a> = (&'a [u8], Option<Timestamp>);

/// Decodes a stored value without copying it. Returns `None` for a tombstone. The error describes why the value is
/// malformed.
pub(crate) fn unframed(bytes: &[u8]) -> Result<Option<Unframed<'_>>, String> {
    match bytes.split_first() {
        Some((&PUT, value)) => Ok(Some((value, None))),
        Some((&PUT_EXPIRING, rest)) => {
            let (expiry, value) = rest.split_first_chunk().ok_or("value ends inside its expiry timestamp")?;
            Ok(Some((value, Some(Timestamp::from_raw(u64::from_be_bytes(*expiry))))))
        }
        Some((&TOMBSTONE, [])) => Ok(None),
        Some((&TOMBSTONE, rest)) => Err(format!("{} bytes after a tombstone", rest.len())),
        Some((header, _)) => Err(format!("unknown value header {header:#04x}")),
        None => Err("value without a header".to_owned()),
    }
}

/// Whether a stored value is a tombstone. Does not decode the value.
pub(crate) fn is_tombstone(bytes: &[u8]) -> bool {
    bytes == [TOMBSTONE]
}

/// Like [`Stored::is_absent_at`], but only reads the header and expiry of a stored value. A malformed value counts as
/// present.
pub(crate) fn is_absent_at(bytes: &[u8], at: Timestamp) -> bool {
    absent_from(bytes).is_some_and(|absent_from| absent_from <= at)
}

/// Returns the timestamp from which reads treat a stored value as absent: zero for a tombstone, the expiry for an
/// expiring value, and `None` otherwise.
pub(crate) fn absent_from(bytes: &[u8]) -> Option<Timestamp> {
    match bytes.split_first() {
        Some((&PUT_EXPIRING, rest)) => Some(Timestamp::from_raw(u64::from_be_bytes(*rest.first_chunk()?))),
        _ => is_tombstone(bytes).then_some(Timestamp::ZERO),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn put(value: &'static str, expiry: Option<u64>) -> Stored {
        Stored::Put { value: value.into(), expire_at: expiry.map(Timestamp::from_raw) }
    }

    #[test]
    fn golden_bytes() {
        let table: [(Stored, &[u8]); 5] = [
            (put("ab", None), b"\x11ab"),
            (put("", None), b"\x11"),
            (put("ab", Some(0x0102)), b"\x12\0\0\0\0\0\0\x01\x02ab"),
            (put("", Some(u64::MAX)), b"\x12\xff\xff\xff\xff\xff\xff\xff\xff"),
            (Stored::Tombstone, b"\x13"),
        ];
        for (stored, bytes) in table {
            assert_eq!(stored.encode(), bytes, "{stored:?}");
            assert_eq!(Stored::decode(bytes), Ok(stored));
        }
    }

    #[test]
    fn unknown_headers_and_truncated_values_are_rejected() {
        for bad in [&b""[..], b"\0", b"\x10", b"\x14", b"\x21x", b"\x13x", b"\x12", b"\x12\0\0\0\0\0\0\0"] {
            assert!(Stored::decode(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn version_is_absent_at_and_after_its_expiry() {
        let at = Timestamp::from_raw;
        assert!(!put("x", Some(5)).is_absent_at(at(4)));
        assert!(put("x", Some(5)).is_absent_at(at(5)));
        assert!(!put("x", None).is_absent_at(Timestamp::MAX));
        assert!(Stored::Tombstone.is_absent_at(Timestamp::ZERO));
        for stored in [put("x", Some(5)), put("", Some(5)), put("x", None), Stored::Tombstone] {
            for at in [4, 5, 6].map(at) {
                assert_eq!(is_absent_at(&stored.encode(), at), stored.is_absent_at(at), "{stored:?} at {at}");
            }
        }
    }

    proptest! {
        #[test]
        fn round_trips(value: Vec<u8>, expiry: Option<u64>) {
            let stored = Stored::Put { value: value.into(), expire_at: expiry.map(Timestamp::from_raw) };
            prop_assert_eq!(Stored::decode(&stored.encode()), Ok(stored));
        }

        #[test]
        fn arbitrary_bytes_never_panic_and_decode_only_to_themselves(bytes: Vec<u8>, at: u64) {
            let absent = is_absent_at(&bytes, Timestamp::from_raw(at));
            match Stored::decode(&bytes) {
                Ok(stored) => {
                    prop_assert_eq!(is_tombstone(&bytes), stored == Stored::Tombstone);
                    prop_assert_eq!(absent, stored.is_absent_at(Timestamp::from_raw(at)));
                    prop_assert_eq!(stored.encode(), bytes);
                }
                Err(_) => prop_assert!(!absent),
            }
        }
    }
}
