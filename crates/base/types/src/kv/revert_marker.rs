//! The keys by which a revert knows its own writes (`docs/internals/design/0029-revert.md`).
//!
//! ```text
//! marker = the start of the written key | the label of its form (16) | hash of the job and the key's rest (8, BE)
//! ```
//!
//! A marker never has a value. The transaction that writes a key deletes it, so the history holds its commit timestamp.

use bytes::Bytes;

/// Enough of a key to lie within every grant that covers it.
pub const START_BYTES: usize = 512;

/// Whether a read of changes lists a marker without being asked to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// The form that a revert writes.
    Hidden,
    /// The form that release 0.5 wrote. Reads of changes always list it.
    Listed,
}

impl Form {
    /// Both forms, in the order in which a key's markers sort.
    pub const ALL: [Self; 2] = [Self::Hidden, Self::Listed];

    /// The second half was chosen at random, so that no application's key has it by accident.
    fn label(self) -> &'static [u8; 16] {
        match self {
            Self::Hidden => b"\0marker\0\x9d\xe3\x8b\xc7\xf1\xa6\xd4\xb2",
            Self::Listed => b"\0receipt\x9d\xe3\x8b\xc7\xf1\xa6\xd4\xb2",
        }
    }
}

/// The parts of a marker's key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RevertMarker<'a> {
    pub start: &'a [u8],
    pub form: Form,
    /// The same for all markers of a job whose `start` is a whole key.
    pub hash: u64,
}

impl<'a> RevertMarker<'a> {
    /// The marker of a key that begins with `start`.
    pub fn key(start: &[u8], form: Form, hash: u64) -> Bytes {
        [start, form.label(), &hash.to_be_bytes()].concat().into()
    }

    /// Returns `None` for an application's key.
    pub fn parse(key: &'a [u8]) -> Option<Self> {
        let (rest, hash) = key.split_last_chunk()?;
        let hash = u64::from_be_bytes(*hash);
        Form::ALL.into_iter().find_map(|form| Some(Self { start: rest.strip_suffix(form.label())?, form, hash }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markers_match_golden_bytes() {
        let golden = [
            b"a/\0marker\0\x9d\xe3\x8b\xc7\xf1\xa6\xd4\xb2\0\0\0\0\0\0\0\x02",
            b"a/\0receipt\x9d\xe3\x8b\xc7\xf1\xa6\xd4\xb2\0\0\0\0\0\0\0\x02",
        ];
        assert!(golden.is_sorted());
        for (form, bytes) in Form::ALL.into_iter().zip(golden) {
            assert_eq!(&RevertMarker::key(b"a/", form, 2)[..], bytes);
            assert_eq!(RevertMarker::parse(bytes), Some(RevertMarker { start: b"a/", form, hash: 2 }));
        }
    }

    #[test]
    fn an_applications_receipt_with_an_id_is_no_marker() {
        assert_eq!([&b"order\0receipt0123456789abcdef"[..], b"a/"].map(RevertMarker::parse), [None; 2]);
    }
}
