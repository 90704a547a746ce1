//! Lets the reads of one snapshot share a proof of leadership that has already ended.
//!
//! A read whose timestamp and route map both existed when a proof began could have been sent before it, and been slow
//! ever since. It therefore needs no proof of its own, even if the leader has been deposed meanwhile. The coordinator
//! sends only timestamps that the oracle has issued.

use std::time::Instant;

use drover_guards::{self as guards, Guard};
use drover_types::{CatalogVersion, Timestamp};
use parking_lot::Mutex;

/// A timestamp, and the version of the route map through which it is read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Snapshot {
    pub at: Timestamp,
    pub observed: Option<CatalogVersion>,
}

#[derive(Debug, Clone, Copy)]
struct Proof {
    snapshot: Snapshot,
    expires: Instant,
}

impl Proof {
    fn covers(&self, snapshot: Snapshot, now: Instant) -> bool {
        (snapshot.at <= self.snapshot.at || !guards::on(Guard::ProofCoversTimestamp))
            // An adoption copies versions with their old timestamps, and a newer map relies on that copy.
            && (snapshot.observed <= self.snapshot.observed || !guards::on(Guard::ProofCoversMap))
            && (now < self.expires || !guards::on(Guard::ProofExpires))
    }
}

/// The newest snapshot that one leadership has recently proven.
#[derive(Debug, Default)]
pub(crate) struct Proven(Mutex<Option<Proof>>);

impl Proven {
    pub fn covers(&self, snapshot: Snapshot, now: Instant) -> bool {
        self.0.lock().is_some_and(|proof| proof.covers(snapshot, now))
    }

    /// Records a successful proof that `began` after a read of `snapshot` arrived.
    pub fn record(&self, snapshot: Snapshot, began: Instant, expires: Instant) {
        let mut proof = self.0.lock();
        // Concurrent proofs end in any order.
        if !proof.is_some_and(|proof| proof.covers(snapshot, began)) {
            *proof = Some(Proof { snapshot, expires });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_older_snapshot_replaces_only_an_expired_proof() {
        let proven = Proven::default();
        let start = Instant::now();
        let ms = |ms| start + Duration::from_millis(ms);
        let [old, new] = [1, 2].map(|at| Snapshot { at: Timestamp::from_raw(at), observed: None });
        proven.record(new, ms(0), ms(100));
        proven.record(old, ms(1), ms(101));
        assert!(proven.covers(new, ms(99)) && !proven.covers(old, ms(100)));
        proven.record(old, ms(100), ms(200));
        assert!(proven.covers(old, ms(199)) && !proven.covers(new, ms(101)));
    }
}
