//! Keys and transactions that the session has seen. Completion uses these and never queries the cluster.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drover_client::TxnId;

/// Maximum number of keys to remember.
const KEYS: usize = 1_000;
/// Maximum number of transactions to remember.
const TXNS: usize = 100;

/// Keys that were typed or printed, and transactions with their primaries. When full, ignores new entries.
#[derive(Debug, Clone, Default)]
pub struct Known {
    keys: BTreeSet<Bytes>,
    txns: BTreeMap<TxnId, Bytes>,
}

impl Known {
    /// Records a key.
    pub fn key(&mut self, key: &Bytes) {
        if self.keys.len() < KEYS {
            self.keys.insert(key.clone());
        }
    }

    /// Records a transaction and its primary key.
    pub fn txn(&mut self, id: TxnId, primary: Bytes) {
        if self.txns.len() < TXNS {
            self.txns.insert(id, primary);
        }
    }

    /// The keys, in order.
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.keys.iter()
    }

    /// The transactions, in order.
    pub fn txns(&self) -> impl Iterator<Item = TxnId> {
        self.txns.keys().copied()
    }

    /// The primary of a transaction.
    pub fn primary(&self, id: TxnId) -> Option<Bytes> {
        self.txns.get(&id).cloned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_records_primaries_and_stays_bounded() {
        let mut known = Known::default();
        for n in 0..5_000u32 {
            known.key(&Bytes::copy_from_slice(&n.to_be_bytes()));
            known.txn(TxnId(u128::from(n).to_be_bytes()), "p".into());
        }
        assert_eq!((known.keys().count(), known.txns().count()), (KEYS, TXNS));
        assert_eq!(known.primary(TxnId([0; 16])), Some("p".into()));
        assert_eq!(known.primary(TxnId([9; 16])), None);
    }
}
