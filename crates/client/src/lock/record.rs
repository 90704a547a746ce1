//! The value of a lock's key: `drover-lock/1 OWNER TOKEN VALUE`.
//!
//! OWNER is 32 lowercase hexadecimal digits, TOKEN is decimal without leading zeros, and VALUE is any bytes.

use bytes::Bytes;
use drover_types::{Error, Reason, Versioned, escape};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    /// Random, and new for each acquisition.
    pub(crate) owner: u128,
    /// Zero in the write that acquires the lock, whose own commit timestamp is the token.
    pub(crate) token: u64,
    pub(crate) value: Bytes,
}

fn header(owner: u128, token: u64) -> String {
    format!("drover-lock/1 {owner:032x} {token} ")
}

impl Record {
    pub(crate) fn encode(&self) -> Bytes {
        [header(self.owner, self.token).as_bytes(), &self.value].concat().into()
    }

    pub(crate) fn decode(bytes: &Bytes) -> Option<Self> {
        let mut fields = bytes.split(|byte| *byte == b' ').skip(1).map(|field| str::from_utf8(field).ok());
        let owner = u128::from_str_radix(fields.next()??, 16).ok()?;
        let token = fields.next()??.parse().ok()?;
        let value = bytes.strip_prefix(header(owner, token).as_bytes())?;
        Some(Self { owner, token, value: bytes.slice_ref(value) })
    }

    /// Decodes a stored version, and fills in its token.
    pub(super) fn of(version: &Versioned) -> Option<Self> {
        let record = Self::decode(&version.value)?;
        Some(if record.token == 0 { Self { token: version.commit_ts.raw(), ..record } } else { record })
    }
}

/// The holder of a lock, or the leader of an election.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Holder {
    /// Its fencing token.
    pub token: u64,
    /// The value that it was elected with. Empty for a plain lock.
    pub value: Bytes,
}

impl Holder {
    pub(super) fn of(name: &[u8], version: &Versioned) -> Result<Self, Error> {
        let Some(Record { token, value, .. }) = Record::of(version) else {
            let advice = "nothing was changed; use another name, or delete the key";
            let message = format!("the value of {} is not a lock; {advice}", escape(name));
            return Err(Error::definite(Reason::FailedPrecondition, message));
        };
        Ok(Self { token, value })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const GOLDEN: &str = "drover-lock/1 000000000000000000000000000000ab 65537 db1:80";

    #[test]
    fn a_record_has_exactly_one_spelling() {
        assert_eq!(Record { owner: 0xab, token: 65_537, value: "db1:80".into() }.encode(), GOLDEN);
        let changes =
            [("/1", "/2"), ("ab", "AB"), ("0ab", "ab"), (" 6", " +6"), (" 6", " 06"), (" db1:80", ""), (GOLDEN, "")];
        for (from, to) in changes.into_iter().chain([("65537", "18446744073709551616")]) {
            assert_eq!(Record::decode(&GOLDEN.replace(from, to).into()), None, "{from} as {to}");
        }
    }

    proptest! {
        #[test]
        fn records_round_trip(owner: u128, token: u64, value: Vec<u8>) {
            let record = Record { owner, token, value: value.into() };
            prop_assert_eq!(Record::decode(&record.encode()), Some(record));
        }
    }
}
