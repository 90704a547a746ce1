//! Exposes private decoders to the fuzz targets. Not part of the API.

use drover_types::atomic::{Replace, Rule};
use drover_types::{Timestamp, Versioned};

use crate::{atomic, group_dir};

/// Whether the bytes are a valid `ACTIVE` file.
///
/// # Panics
/// If the parsed store number does not encode back to the same bytes.
pub fn active(bytes: &[u8]) -> bool {
    let Some(number) = group_dir::parse_active(bytes) else { return false };
    assert_eq!(group_dir::render_active(number).as_bytes(), bytes);
    true
}

/// Returns valid `ACTIVE` files for the seed corpus.
pub fn actives() -> Vec<Vec<u8>> {
    [1, u64::MAX].map(|number| group_dir::render_active(number).into_bytes()).into()
}

/// Whether the bytes start with a header that has one field of each rule.
pub fn atomic_header(bytes: &[u8]) -> bool {
    let header = vec![Rule::Constant(1), Rule::Created { base: 1, origin: 0, step: 1 }, Rule::Counter];
    let replace = Replace { header, ..Default::default() };
    let current = Versioned { value: bytes.to_vec().into(), commit_ts: Timestamp::MAX, expire_at: None };
    atomic::next_header(&replace, Some(&current)).is_some()
}

/// Returns values with such a header for the seed corpus.
pub fn atomic_headers() -> Vec<Vec<u8>> {
    vec![vec![1, 0, 1], vec![1, 172, 2, 127, b'v']]
}
