//! Exposes private decoders to the fuzz targets. Not part of the API.

use crate::group_dir;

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
