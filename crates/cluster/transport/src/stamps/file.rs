//! The file `STAMPS`: a [`Record`] as protobuf, then its big-endian CRC-32C. It is replaced by an atomic rename.

use std::collections::BTreeMap;

use drover_types::NodeId;
use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Record {
    /// The highest stamp that this node may have sent to each peer.
    #[prost(btree_map = "uint64, uint64", tag = "1")]
    pub told: BTreeMap<u64, u64>,
    /// The highest stamp that it has received from each peer.
    #[prost(btree_map = "uint64, uint64", tag = "2")]
    pub heard: BTreeMap<u64, u64>,
    /// Stamps up to this one belong to logs whose replicas the node has given up.
    #[prost(uint64, tag = "3")]
    pub floor: u64,
    /// The stamp that last exposed the node.
    #[prost(uint64, tag = "4")]
    pub exposed_by: u64,
}

impl Record {
    pub fn told_to(&self, peer: NodeId) -> u64 {
        self.told.get(&peer.0).copied().unwrap_or(0).max(self.floor)
    }

    /// Raises the floor above the stamps of all earlier logs. The record may have lost those, so the floor follows the
    /// clock, which runs far faster than stamps. If the clock went back, it passes the known ones by 34 years of rounds.
    pub fn forgive(&mut self, unix_ms: u64) {
        self.floor = self.floor.max(self.exposed_by).saturating_add(1 << 30).max(unix_ms.saturating_mul(1 << 20));
    }

    pub fn to_file(&self) -> Vec<u8> {
        let body = self.encode_to_vec();
        [&body[..], &crc_fast::crc32_iscsi(&body).to_be_bytes()[..]].concat()
    }

    pub fn from_file(bytes: &[u8]) -> Option<Self> {
        let (body, crc) = bytes.split_last_chunk()?;
        Self::decode(body).ok().filter(|_| crc_fast::crc32_iscsi(body) == u32::from_be_bytes(*crc))
    }
}
