//! A version without the bulk of its value.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_types::Timestamp;

use crate::engine::Family;
use crate::error::StoreError;
use crate::scan::RowPrefix;
use crate::value::{Stored, unframed};

/// A visitor that receives a route key, its visible version if any, and the bytes of values that the store had to
/// read for it. It breaks to stop the scan.
pub type VisitHead<'v> = dyn FnMut(HeadKey<'_>, Option<(Timestamp, VersionHead)>, usize) -> ControlFlow<()> + 'v;

/// A route key in its stored form. Decoding it would take most of the time of a count.
#[derive(Clone, Copy)]
pub struct HeadKey<'a>(pub(super) &'a [u8]);

impl HeadKey<'_> {
    /// The size of the stored form, which exceeds that of the key.
    pub fn stored_bytes(self) -> usize {
        self.0.len()
    }
}

impl From<HeadKey<'_>> for Bytes {
    fn from(key: HeadKey<'_>) -> Self {
        RowPrefix::decode(key.0).expect("a row is decoded before it is listed").route_key.into()
    }
}

/// A version's expiry, the length of its value, and the first [`VersionHead::BYTES`] of it.
#[derive(Debug, Clone, Copy)]
pub struct VersionHead {
    first: [u8; VersionHead::BYTES],
    /// `None` for a tombstone.
    length: Option<u32>,
    expire_at: Option<Timestamp>,
}

impl VersionHead {
    /// How much of a value a version head keeps.
    pub const BYTES: usize = 64;

    /// Decodes a stored value. `key` is only used in the error message.
    pub(super) fn decode(key: &[u8], stored: &[u8]) -> Result<Self, StoreError> {
        let put = unframed(stored).map_err(|reason| StoreError::bad_row(Family::Data.name(), key, reason))?;
        let mut head = Self { first: [0; Self::BYTES], length: None, expire_at: None };
        if let Some((value, expire_at)) = put {
            let kept = value.len().min(Self::BYTES);
            head.first[..kept].copy_from_slice(&value[..kept]);
            head.length = Some(u32::try_from(value.len()).expect("RocksDB stores no value of 4 GiB"));
            head.expire_at = expire_at;
        }
        Ok(head)
    }

    /// The start of the value.
    pub fn first(&self) -> &[u8] {
        &self.first[..self.value_bytes().min(Self::BYTES)]
    }

    /// The length of the whole value. Zero for a tombstone.
    pub fn value_bytes(&self) -> usize {
        self.length.unwrap_or(0) as usize
    }

    /// The version, with `value` in place of its own.
    pub fn with_value(&self, value: Bytes) -> Stored {
        if self.is_tombstone() { Stored::Tombstone } else { Stored::Put { value, expire_at: self.expire_at } }
    }

    pub(super) fn is_tombstone(&self) -> bool {
        self.length.is_none()
    }

    /// The timestamp from which reads treat the version as absent, if there is one.
    pub(super) fn absent_from(&self) -> Option<Timestamp> {
        if self.is_tombstone() { Some(Timestamp::ZERO) } else { self.expire_at }
    }
}
