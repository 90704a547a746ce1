//! Groups locks by the transaction attempt that holds them.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_types::{Attempt, LockInfo, TxnId};

/// The locks of one transaction attempt. They all share one outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Held {
    /// The lock that expires last.
    pub lock: LockInfo,
    /// The locked keys in the order found. Never empty.
    pub keys: Vec<Bytes>,
}

impl Held {
    /// Wraps a single lock.
    pub fn one(lock: LockInfo) -> Self {
        Self { keys: vec![lock.key.clone()], lock }
    }

    /// Groups `locks` by transaction attempt.
    pub fn by_attempt(locks: impl IntoIterator<Item = LockInfo>) -> Vec<Self> {
        let mut found: BTreeMap<(TxnId, Attempt), Held> = BTreeMap::new();
        for lock in locks {
            let first = || Held { lock: lock.clone(), keys: Vec::new() };
            let held = found.entry((lock.txn.id, lock.txn.attempt)).or_insert_with(first);
            held.keys.push(lock.key.clone());
            if held.lock.expire_at < lock.expire_at {
                held.lock = lock;
            }
        }
        found.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use drover_types::{Timestamp, TxnRef};

    use super::*;

    fn lock(key: &'static str, id: u8, number: u32, expire_at: u64) -> LockInfo {
        LockInfo {
            key: key.into(),
            txn: TxnRef { id: TxnId([id; 16]), attempt: Attempt { number, coordinator: 0 } },
            primary: "p".into(),
            start_ts: Timestamp::from_raw(1),
            expire_at: Timestamp::from_raw(expire_at),
        }
    }

    #[test]
    fn locks_are_grouped_by_attempt_with_the_latest_expiry() {
        let locks =
            [lock("a", 1, 1, 5), lock("b", 2, 1, 5), lock("c", 1, 1, 7), lock("d", 1, 2, 9), lock("e", 1, 1, 6)];
        let expect = [
            Held { lock: lock("c", 1, 1, 7), keys: vec!["a".into(), "c".into(), "e".into()] },
            Held { lock: lock("d", 1, 2, 9), keys: vec!["d".into()] },
            Held { lock: lock("b", 2, 1, 5), keys: vec!["b".into()] },
        ];
        assert_eq!(Held::by_attempt(locks), expect);
        assert_eq!(Held::by_attempt([]), []);
    }
}
