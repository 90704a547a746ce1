//! The memory that streams hold while they wait for an idle client. A request that does not fit takes it back, from the
//! largest holder first, and that holder's stream ends.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::Received;

/// A holder's bytes, and a number that tells holders of one size apart.
type Rank = (usize, u64);

struct Holder {
    charges: Vec<Received>,
    evicted: CancellationToken,
}

/// The idle streams of one node.
#[derive(Default)]
pub(crate) struct IdleHolders {
    holders: Mutex<BTreeMap<Rank, Holder>>,
    next: AtomicU64,
}

/// A stream's place among the idle holders. Dropping it releases the charges.
pub(crate) struct Idle<'a> {
    all: &'a IdleHolders,
    rank: Rank,
    pub evicted: CancellationToken,
}

impl IdleHolders {
    /// Keeps `charges`, which amount to `bytes`, until the stream resumes or is evicted.
    pub fn add(&self, charges: Vec<Received>, bytes: usize) -> Idle<'_> {
        let rank = (bytes, self.next.fetch_add(1, Ordering::Relaxed));
        let evicted = CancellationToken::new();
        self.holders.lock().insert(rank, Holder { charges, evicted: evicted.clone() });
        Idle { all: self, rank, evicted }
    }

    /// Releases the charges of the largest holder, and returns whether there was one. Its task frees the memory itself
    /// as soon as it runs.
    pub fn evict_largest(&self) -> bool {
        let Some((_, holder)) = self.holders.lock().pop_last() else { return false };
        holder.evicted.cancel();
        true
    }
}

impl Idle<'_> {
    /// Returns the charges, unless they were taken.
    pub fn resume(self) -> Option<Vec<Received>> {
        self.all.holders.lock().remove(&self.rank).map(|holder| holder.charges)
    }
}

impl Drop for Idle<'_> {
    fn drop(&mut self) {
        self.all.holders.lock().remove(&self.rank);
    }
}
