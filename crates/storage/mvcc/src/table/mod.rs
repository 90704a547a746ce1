//! Table files, which carry the versions of a move or an ingestion past the Raft log and the memtables.
//!
//! A [`TableBuilder`] turns a move's exported rows into a RocksDB table, and a [`NewRowsBuilder`] a client's rows. Each
//! replica keeps a copy in its [`TableDir`], and links it into its store when it applies the log entry that names the
//! file.

mod builder;
mod dir;
mod file;
mod memory;
mod new_rows;

use std::fmt;

pub use builder::{TableBuilder, TableSummary};
pub use dir::{TableDir, TableHold};
pub use new_rows::{NewRows, NewRowsBuilder};
use xxhash_rust::xxh3::xxh3_128;

/// Identifies a table file by its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TableId {
    /// XXH3-128 of the file.
    pub checksum: u128,
    /// The file's size, which is never zero.
    pub bytes: u64,
}

impl TableId {
    /// A file is verified in memory, so its size is bounded.
    const MAX_BYTES: u64 = 256 << 20;

    /// Returns `None` if no table has this size.
    pub fn new(checksum: u128, bytes: u64) -> Option<Self> {
        (1..=Self::MAX_BYTES).contains(&bytes).then_some(Self { checksum, bytes })
    }

    fn of(content: &[u8]) -> Self {
        Self { checksum: xxh3_128(content), bytes: content.len() as u64 }
    }

    fn from_file_name(name: &str) -> Option<Self> {
        let (checksum, bytes) = name.strip_suffix(".sst")?.split_once('-')?;
        Self::new(u128::from_str_radix(checksum, 16).ok()?, bytes.parse().ok()?).filter(|id| id.to_string() == name)
    }
}

/// The file's name.
impl fmt::Display for TableId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}-{}.sst", self.checksum, self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_file_name() {
        let id = TableId::new(0xab, 7).unwrap();
        let name = "000000000000000000000000000000ab-7.sst";
        assert_eq!((id.to_string().as_str(), TableId::from_file_name(name)), (name, Some(id)));
        for other in ["", "ab-7.sst", &name.replace('7', "0"), &name.replace("sst", "part")] {
            assert_eq!(TableId::from_file_name(other), None, "{other}");
        }
    }
}
