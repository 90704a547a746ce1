//! The stored formats. Decoders return the reason for a refusal as text, and the caller adds the file's name.
//!
//! A JSON format grows by fields that are omitted at their default. Readers refuse a field or version that they do not
//! know, so an older program never restores data whose meaning it misses.

pub mod block;
pub mod bounds;
pub mod encryption;
pub mod envelope;
pub mod fact;
pub mod id;
pub mod keyspace;
pub mod limits;
pub mod lineage;
pub mod manifest;
pub mod note;
pub mod part;
pub mod served;
pub mod shared;
#[cfg(test)]
mod tests;
pub mod text;

use drover_guards::{self as guards, Guard};
pub use xxhash_rust::xxh3::xxh3_64 as checksum;

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Checks `bytes` against the checksum that was stored for them.
pub fn check(bytes: &[u8], expected: u64) -> Result<(), String> {
    match checksum(bytes) == expected || !guards::on(Guard::BackupChecksums) {
        true => Ok(()),
        false => Err("the checksum does not match".to_owned()),
    }
}
