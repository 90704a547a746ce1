//! Entry points for fuzz targets.

use bytes::Bytes;

use crate::WatchPosition;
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

/// Returns whether the bytes are the position of a watch.
pub fn watch_position(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_ok_and(|text| text.parse::<WatchPosition>().is_ok())
}

/// Valid inputs for [`watch_position`].
pub fn watch_positions() -> Vec<Vec<u8>> {
    vec![b"1798444805120.7@51d2a6f0c8b34e7d9f10a2b3c4d5e6f7".to_vec()]
}
