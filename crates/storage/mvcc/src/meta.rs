//! Keys of the group's control state. It has its own column family, so no user key can collide with it.
//!
//! ```text
//! 0x01 store format: u32, BE      0x02 applied state      0x03 group state
//! 0x04 | name                     one row of the catalog, in the default group
//! 0x06 kept history, if there is any
//! 0x07 header of the spans        0x08 | lower bound      one span (see `spans::stored`)
//! 0x09 progress of the comparison of replicas
//! 0x0a newest landmarks of the log    0x0a | index: u64, BE    the landmarks before that index
//! ```
//!
//! Retired tags are never reused.

use crate::bounds::PhysicalRange;

/// The store's format version.
pub(crate) const FORMAT_KEY: &[u8] = &[0x01];
/// The encoded `drover.storage.v1.AppliedState`.
pub(crate) const APPLIED_KEY: &[u8] = &[0x02];
/// The encoded [`crate::KeptHistory`].
pub(crate) const KEPT_KEY: &[u8] = &[0x06];
/// The header of the spans, and the key prefix of their rows.
pub(crate) const SPANS_KEY: &[u8] = &[0x07];
pub(crate) const SPAN_TAG: u8 = 0x08;
/// The encoded `drover.storage.v1.Comparison`.
pub(crate) const COMPARISON_KEY: &[u8] = &[0x09];

/// Key prefix of the catalog rows.
pub(crate) const CATALOG_TAG: u8 = 0x04;
/// Key prefix of the landmarks.
const LANDMARKS_TAG: u8 = 0x0a;

/// The rows that describe the group. The others describe the store's files: its format and its spans. Later tags
/// count as the group's, so that a link never brings an unknown row from its source.
pub(crate) fn control_rows() -> [PhysicalRange; 2] {
    [
        PhysicalRange { lower: APPLIED_KEY.to_vec(), upper: Some(SPANS_KEY.to_vec()) },
        PhysicalRange { lower: COMPARISON_KEY.to_vec(), upper: Some(vec![u8::MAX]) },
    ]
}

/// The key of a catalog row.
pub(crate) fn catalog_key(name: &[u8]) -> Vec<u8> {
    [&[CATALOG_TAG], name].concat()
}

/// Keys of the state machine's control rows. The values are opaque to the store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum MetaKey {
    /// The encoded `drover.storage.v1.GroupState`.
    GroupState,
    /// The encoded `drover.storage.v1.Landmarks`.
    Landmarks,
    /// The same for the landmarks just before the one at this log index.
    LandmarksBefore(u64),
}

impl MetaKey {
    pub(crate) fn to_bytes(self) -> Vec<u8> {
        match self {
            MetaKey::GroupState => vec![0x03],
            MetaKey::Landmarks => vec![LANDMARKS_TAG],
            MetaKey::LandmarksBefore(index) => [&[LANDMARKS_TAG][..], &index.to_be_bytes()].concat(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn meta_tags_match_golden_bytes() {
        assert_eq!(catalog_key(b"n"), [4, b'n']);
        assert_eq!([KEPT_KEY, SPANS_KEY, &[SPAN_TAG], COMPARISON_KEY].concat(), [6, 7, 8, 9]);
        assert_eq!(MetaKey::Landmarks.to_bytes(), [10]);
        assert_eq!(MetaKey::LandmarksBefore(258).to_bytes(), [10, 0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!([FORMAT_KEY, APPLIED_KEY, &MetaKey::GroupState.to_bytes()], [[1], [2], [3]]);
    }
}
