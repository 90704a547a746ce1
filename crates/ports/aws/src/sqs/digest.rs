//! Digests, and the ids that derive from them.

use drover_kit::adapter::Txn;
use md5::{Digest, Md5};

pub(crate) fn md5(bytes: &[u8]) -> String {
    hex::encode(Md5::digest(bytes))
}

/// At most 16 random bytes.
pub(crate) fn random<const N: usize>(txn: &mut Txn) -> [u8; N] {
    let digest = Md5::digest(txn.unique_id());
    std::array::from_fn(|index| digest[index])
}

/// Shows random bytes as a version 4 UUID.
pub(crate) fn uuid(mut id: [u8; 16]) -> String {
    id[6] = id[6] & 0x0f | 0x40;
    id[8] = id[8] & 0x3f | 0x80;
    [&id[..4], &id[4..6], &id[6..8], &id[8..10], &id[10..]].map(hex::encode).join("-")
}
