//! The parts of RocksDB's files that background verification decodes.

use drover_mvcc::scrub::{block, manifest};

pub fn store_file(bytes: &[u8]) -> bool {
    let content = block::decompress(bytes).unwrap_or_default();
    let is_block = block::named_values(&content).is_some() | block::indexed_blocks(&content).is_some();
    manifest::first_invalid_record(bytes).is_none() || is_block
}

pub fn store_files() -> Vec<Vec<u8>> {
    let seeds: [&[u8]; 3] = [
        b"\0\x01\x01kv\0\0\0\0\x01\0\0\0\0csum",
        b"\0\x01k\0\x09\0\0\0\0\x01\0\0\0\0csum",
        // The same index as 13 literals of LZ4.
        b"\x0d\xd0\0\x01k\0\x09\0\0\0\0\x01\0\0\0\x04csum",
    ];
    seeds.map(<[u8]>::to_vec).into()
}
