//! The identity file.
//!
//! ```text
//! magic "DROVERID" (8) | version = 1 (1) | directory format (4, BE) | cluster (16) | node (8, BE)
//!     | store (16) | crc (4, BE)
//! ```
//!
//! In every version, `crc` is the CRC-32C of all preceding bytes, so a reader can distinguish corruption from a newer
//! version.

use drover_types::advice::REPLACE_NODE;
use drover_types::{ClusterId, NodeId, StoreId};

/// The directory format that this build writes. It refuses directories with a higher format.
pub const DIRECTORY_FORMAT: u32 = 1;

const MAGIC: &[u8; 8] = b"DROVERID";
const VERSION: u8 = 1;

/// Identifies a data directory and its owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// Format of the directory.
    pub format: u32,
    /// The cluster.
    pub cluster: ClusterId,
    /// The node.
    pub node: NodeId,
    /// The random id of the directory itself.
    pub store: StoreId,
}

/// Why an identity is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum IdentityError {
    /// The file is corrupt.
    #[error("its identity file is damaged ({what}). {REPLACE_NODE}")]
    Damaged {
        /// The check that failed.
        what: &'static str,
    },
    /// A newer build wrote the file or directory.
    #[error("it has format {found}, which is newer than the {known} this build knows; start the newer build")]
    Newer {
        /// The format on disk.
        found: u32,
        /// The newest format that this build supports.
        known: u32,
    },
    /// The directory belongs to another cluster.
    #[error("it belongs to cluster {found}, but cluster.id is {expected} (update it after `drover recover`)")]
    OtherCluster {
        /// The cluster id on disk.
        found: ClusterId,
        /// The configured cluster id.
        expected: ClusterId,
    },
    /// The directory belongs to another node.
    #[error("it belongs to node {found}, but this is node {expected} (node.id)")]
    OtherNode {
        /// The node id on disk.
        found: NodeId,
        /// The configured node id.
        expected: NodeId,
    },
}

impl Identity {
    /// Encodes the identity file.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(57);
        out.extend_from_slice(MAGIC);
        out.push(VERSION);
        out.extend_from_slice(&self.format.to_be_bytes());
        out.extend_from_slice(&self.cluster.0);
        out.extend_from_slice(&self.node.0.to_be_bytes());
        out.extend_from_slice(&self.store.0);
        let crc = crc_fast::crc32_iscsi(&out);
        out.extend_from_slice(&crc.to_be_bytes());
        out
    }

    /// Decodes an identity file.
    ///
    /// # Errors
    /// If it is damaged, or the file or the directory has a newer format.
    pub fn decode(bytes: &[u8]) -> Result<Self, IdentityError> {
        let damaged = |what| IdentityError::Damaged { what };
        let (body, crc) = bytes.split_last_chunk::<4>().ok_or(damaged("too short"))?;
        if crc_fast::crc32_iscsi(body) != u32::from_be_bytes(*crc) {
            return Err(damaged("wrong checksum"));
        }
        let rest = body.strip_prefix(MAGIC).ok_or(damaged("wrong magic"))?;
        let (&version, rest) = rest.split_first().ok_or(damaged("no version"))?;
        match version {
            VERSION => {}
            0 => return Err(damaged("version 0")),
            found => return Err(IdentityError::Newer { found: found.into(), known: VERSION.into() }),
        }
        let (format, rest) = rest.split_first_chunk().ok_or(damaged("no format"))?;
        let (cluster, rest) = rest.split_first_chunk().ok_or(damaged("no cluster id"))?;
        let (node, rest) = rest.split_first_chunk().ok_or(damaged("no node id"))?;
        let (store, rest) = rest.split_first_chunk().ok_or(damaged("no store id"))?;
        if !rest.is_empty() {
            return Err(damaged("too long"));
        }
        let format = u32::from_be_bytes(*format);
        match format {
            0 => Err(damaged("format 0")),
            1..=DIRECTORY_FORMAT => Ok(Self {
                format,
                cluster: ClusterId(*cluster),
                node: NodeId(u64::from_be_bytes(*node)),
                store: StoreId(*store),
            }),
            found => Err(IdentityError::Newer { found, known: DIRECTORY_FORMAT }),
        }
    }

    /// Refuses the directory of another cluster or node.
    pub(super) fn check_owner(&self, cluster: ClusterId, node: NodeId) -> Result<(), IdentityError> {
        if self.cluster != cluster {
            return Err(IdentityError::OtherCluster { found: self.cluster, expected: cluster });
        }
        if self.node != node {
            return Err(IdentityError::OtherNode { found: self.node, expected: node });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sample() -> Identity {
        Identity { format: 1, cluster: ClusterId([0xc1; 16]), node: NodeId(0x0203), store: StoreId([0x5e; 16]) }
    }

    #[test]
    fn golden_bytes() {
        let expect = [
            b"DROVERID".as_slice(),
            &[1],
            &[0, 0, 0, 1],
            &[0xc1; 16],
            &[0, 0, 0, 0, 0, 0, 2, 3],
            &[0x5e; 16],
            // Computed independently from the definition of CRC-32C.
            &[0x01, 0x52, 0x0a, 0x14],
        ]
        .concat();
        assert_eq!(sample().encode(), expect);
        assert_eq!(Identity::decode(&expect), Ok(sample()));
    }

    #[test]
    fn a_newer_file_is_distinguished_from_a_corrupt_one() {
        let mut bytes = sample().encode();
        bytes[8] = 2;
        assert_eq!(Identity::decode(&bytes), Err(IdentityError::Damaged { what: "wrong checksum" }));
        bytes.truncate(40);
        let crc = crc_fast::crc32_iscsi(&bytes);
        bytes.extend_from_slice(&crc.to_be_bytes());
        assert_eq!(Identity::decode(&bytes), Err(IdentityError::Newer { found: 2, known: 1 }));
    }

    proptest! {
        #[test]
        fn node_identities_round_trip(cluster: [u8; 16], node: u64, store: [u8; 16]) {
            let identity =
                Identity { format: 1, cluster: ClusterId(cluster), node: NodeId(node), store: StoreId(store) };
            prop_assert_eq!(Identity::decode(&identity.encode()), Ok(identity));
        }

        #[test]
        fn a_changed_bit_or_a_changed_length_is_noticed(bit in 0usize..57 * 8, cut in 0usize..57) {
            let good = sample().encode();
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            let noticed = matches!(Identity::decode(&bad), Err(IdentityError::Damaged { .. }));
            prop_assert!(noticed);
            prop_assert!(Identity::decode(&good[..cut]).is_err());
        }
    }
}
