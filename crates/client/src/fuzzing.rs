//! Entry points for fuzz targets.

use bytes::Bytes;

use crate::lock::record::Record;

/// Returns whether the bytes are the value of a lock. Panics if they do not round-trip.
pub fn lock_value(bytes: &[u8]) -> bool {
    Record::decode(&Bytes::copy_from_slice(bytes)).inspect(|record| assert_eq!(record.encode(), bytes)).is_some()
}

/// Valid inputs for [`lock_value`].
pub fn lock_values() -> Vec<Vec<u8>> {
    let encode = |(token, value): (u64, &'static str)| Record { owner: 0xab, token, value: value.into() }.encode();
    [(0, ""), (u64::MAX, "a b")].map(encode).map(Vec::from).into()
}
