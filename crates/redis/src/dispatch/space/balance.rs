//! The credit of one connection. It serves the workers whose writes contain no recognizable id.

use super::taken::fingerprint;
use super::tally::Tally;

/// Caps the credit that small removals accumulate.
const MAX_BYTES: usize = 1 << 20;
/// What a connection keeps of its earlier credit while there is space. Most of those jobs have ended.
const KEPT_BYTES: usize = 16 << 10;
/// The credit that a pop earns beyond its own size, because a job grows when it is requeued.
const SLACK_BYTES: usize = 512;
/// What a pop earns for the job's lock, progress and result.
const BOOKKEEPING_BYTES: usize = 4 << 10;

/// What a connection may still add to a full database.
#[derive(Clone, Copy, Default)]
pub(super) struct Balance {
    /// Earned by pops and `ZREM`, and pays for any write.
    store_bytes: usize,
    /// Earned by pops, and pays for all but plain stores.
    update_bytes: usize,
    /// Whether it has tried to store more than it removed.
    is_producer: bool,
    /// The fingerprint of its last refused element. A producer of equal jobs must not spend the credit of those taken.
    pub refused: Option<u64>,
}

impl Balance {
    pub fn earn(&mut self, tally: &Tally) {
        let plus = |credit: usize, earned: usize| credit.max((credit + earned).min(MAX_BYTES)).max(earned);
        if tally.pops {
            self.update_bytes = plus(self.update_bytes, tally.removed_bytes + BOOKKEEPING_BYTES);
        }
        if tally.removed_bytes > tally.added_bytes && (tally.pops && !self.is_producer || tally.unschedules) {
            let slack = if tally.pops { SLACK_BYTES } else { 0 };
            self.store_bytes = plus(self.store_bytes, tally.removed_bytes - tally.added_bytes + slack);
        }
    }

    /// Like [`Balance::earn`], while there is space. Nothing is spent then, so credit must not accumulate.
    pub fn renew(&mut self, tally: &Tally) {
        (self.is_producer, self.refused) = (false, None);
        if tally.pops || tally.unschedules {
            (self.store_bytes, self.update_bytes) = (self.store_bytes.min(KEPT_BYTES), 0);
            self.earn(tally);
        }
    }

    /// Returns whether the credit covers `bytes`, and spends it if so.
    pub fn pay(&mut self, tally: &Tally, bytes: usize) -> bool {
        let as_update = if tally.only_stores() { 0 } else { bytes.min(self.update_bytes) };
        let Some(rest) = self.store_bytes.checked_sub(bytes - as_update) else { return false };
        (self.store_bytes, self.update_bytes) = (rest, self.update_bytes - as_update);
        true
    }

    /// Notes a refused store. Its pops then earn no stores, so a client that pops and pushes drains its queue.
    pub fn mark_producer(&mut self, tally: &Tally) {
        self.refused = tally.elements.first().map(|element| fingerprint(element));
        (self.store_bytes, self.is_producer) = (0, true);
    }

    pub fn is_worker(&self) -> bool {
        self.update_bytes > 0
    }
}
