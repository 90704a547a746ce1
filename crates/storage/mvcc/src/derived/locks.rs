//! An in-memory list of a store's locked keys, which saves scanning for them. Locks are few and brief, but each leaves
//! a RocksDB tombstone that a scan must step over until a compaction. Small locks are kept whole, because apply reads
//! each again to resolve it.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;

use super::Sequence;
use crate::bounds::PhysicalRange;

/// Beyond this many bytes of keys, as during a large transaction, the list is incomplete.
const MAX_BYTES: usize = 512 << 10;
const KEY_BYTES: usize = 96;
/// The memory of one lock that is kept whole, and of all.
const MAX_LOCK_BYTES: usize = 2 << 10;
const MAX_WHOLE_BYTES: usize = 512 << 10;
/// How many released locks stay listed, for the snapshots that still have them.
const MAX_RELEASED: usize = 256;
const NEVER: Sequence = Sequence(u64::MAX);

pub(crate) struct LockKeys {
    /// Maps each key to the sequence number of the write that released its lock, or to `NEVER` while the lock is held.
    keys: BTreeMap<Bytes, Sequence>,
    released: VecDeque<(Bytes, Sequence)>,
    held: u64,
    bytes: usize,
    /// The list has every lock of the snapshots from this one on.
    complete_from: Sequence,
    /// Some of the locks that the store has now.
    whole: BTreeMap<Vec<u8>, Bytes>,
    whole_bytes: usize,
}

impl Default for LockKeys {
    fn default() -> Self {
        let (keys, released, whole) = Default::default();
        Self { keys, released, held: 0, bytes: 0, complete_from: NEVER, whole, whole_bytes: 0 }
    }
}

impl LockKeys {
    /// Records the locks that a batch has taken and released, after which the store has `count`.
    ///
    /// Every lock listed as held exists in the store, so the list is complete when it holds `count` locks. After a
    /// restart or an overflow, it becomes complete again once the unlisted locks are released.
    pub fn written(&mut self, locks: &BTreeMap<Vec<u8>, Option<Bytes>>, count: Option<u64>, sequence: Sequence) {
        for (key, lock) in locks {
            self.keep_whole(key, lock.as_ref());
            match (self.keys.get_mut(&key[..]), lock.is_some()) {
                (Some(released), true) => self.held += u64::from(std::mem::replace(released, NEVER) != NEVER),
                (Some(released), false) if *released == NEVER => {
                    *released = sequence;
                    self.held -= 1;
                    self.released.push_back((Bytes::copy_from_slice(key), sequence));
                }
                (None, true) if self.bytes < MAX_BYTES => {
                    self.keys.insert(Bytes::copy_from_slice(key), NEVER);
                    self.held += 1;
                    self.bytes += KEY_BYTES + key.len();
                }
                _ => {}
            }
        }
        while self.released.len() > MAX_RELEASED || self.bytes > MAX_BYTES / 2 {
            let Some((key, released)) = self.released.pop_front() else { break };
            if self.keys.get(&key) == Some(&released) {
                self.keys.remove(&key);
                self.bytes = self.bytes - KEY_BYTES - key.len();
                self.complete_from = self.complete_from.max(released);
            }
        }
        self.complete_from = if count == Some(self.held) { self.complete_from.min(sequence) } else { NEVER };
    }

    fn keep_whole(&mut self, key: &[u8], lock: Option<&Bytes>) {
        let size = |lock: &Bytes| KEY_BYTES + key.len() + lock.len();
        self.whole_bytes -= self.whole.remove(key).as_ref().map_or(0, size);
        if let Some(lock) = lock
            && size(lock) <= MAX_LOCK_BYTES.min(MAX_WHOLE_BYTES - self.whole_bytes)
        {
            self.whole_bytes += size(lock);
            self.whole.insert(key.to_vec(), lock.clone());
        }
    }

    /// The lock that `key` has after the last batch, if it is kept whole.
    pub fn current(&self, key: &[u8]) -> Option<Bytes> {
        self.whole.get(key).cloned()
    }

    /// Whether `key` certainly has no lock in `snapshot`.
    pub fn lacks(&self, key: &[u8], snapshot: Sequence) -> bool {
        snapshot >= self.complete_from && self.keys.get(key).is_none_or(|released| *released <= snapshot)
    }

    /// The keys in `range` that may have a lock in `snapshot`, in order. `None` if only a scan can tell.
    pub fn list(&self, range: &PhysicalRange, snapshot: Sequence) -> Option<Vec<Bytes>> {
        let bounds = (Included(&range.lower[..]), range.upper.as_deref().map_or(Unbounded, Excluded));
        let keys = self.keys.range::<[u8], _>(bounds).filter(|(_, released)| **released > snapshot);
        (snapshot >= self.complete_from).then(|| keys.map(|(key, _)| key.clone()).collect())
    }
}
