use drover_catalog::job::BaseChecksum;

use crate::proto::storage::v1 as pb;

/// Encodes a range checksum.
pub fn encode_base_checksum(base: &BaseChecksum) -> pb::JobBaseSum {
    let sum = pb::RowSum { hash_high: (base.hash >> 64) as u64, hash_low: base.hash as u64, rows: base.rows };
    pb::JobBaseSum { armed_at: base.armed_at, sum: Some(sum) }
}

/// Decodes a range checksum.
pub fn decode_base_checksum(base: &pb::JobBaseSum) -> BaseChecksum {
    let sum = base.sum.unwrap_or_default();
    let hash = u128::from(sum.hash_high) << 64 | u128::from(sum.hash_low);
    BaseChecksum { armed_at: base.armed_at, hash, rows: sum.rows }
}
