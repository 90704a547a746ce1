//! The credit of one connection. It serves the workers whose writes contain no recognizable id.

use super::taken::fingerprint;
use super::tally::{COMMAND_BYTES, Tally};

/// Caps the credit that small removals accumulate.
const MAX_BYTES: usize = 1 << 20;
/// What a connection keeps of its earlier credit while there is space. Most of those jobs have ended.
const KEPT_BYTES: usize = 16 << 10;
/// The credit that a job earns beyond its own size, because it grows when it is requeued.
const SLACK_BYTES: usize = 512;
/// What a pop earns for the job's lock, progress and result, even if it frees nothing.
const BOOKKEEPING_BYTES: usize = 4 << 10;
/// Caps what those pops accumulate.
const MAX_BOOKKEEPING_BYTES: usize = 64 << 10;

/// What a connection may still add to a full database.
#[derive(Clone, Copy, Default)]
pub(super) struct Balance {
    /// Pays for any write.
    store_bytes: usize,
    /// Pays for all but plain stores.
    update_bytes: usize,
    /// Whether it has popped. The removals by which it then completes its jobs earn credit too.
    pub is_worker: bool,
    /// Whether it has tried to store more than it removed.
    is_producer: bool,
    /// The fingerprint of its last refused element. A producer of equal jobs must not spend the credit of those taken.
    pub refused: Option<u64>,
}

impl Balance {
    pub fn earn(&mut self, tally: &Tally) {
        let plus = |credit: usize, earned: usize, max: usize| credit.max((credit + earned).min(max)).max(earned);
        let freed_bytes = tally.freed_bytes();
        self.is_worker |= tally.pops;
        if tally.pops {
            let max = if freed_bytes > 0 { MAX_BYTES } else { MAX_BOOKKEEPING_BYTES };
            self.update_bytes = plus(self.update_bytes, freed_bytes + BOOKKEEPING_BYTES, max);
        }
        if freed_bytes > 0 && (self.is_worker && !self.is_producer || tally.unschedules) {
            let slack = if tally.pops { SLACK_BYTES } else { COMMAND_BYTES };
            self.store_bytes = plus(self.store_bytes, freed_bytes + slack, MAX_BYTES);
        }
    }

    /// Like [`Balance::earn`], while there is space. Nothing is spent then, so credit must not accumulate.
    pub fn renew(&mut self, tally: &Tally) {
        self.is_producer = false;
        self.refused = None;
        if tally.pops || tally.unschedules {
            self.store_bytes = self.store_bytes.min(KEPT_BYTES);
            self.update_bytes = 0;
            self.earn(tally);
        } else if self.is_worker && tally.freed_bytes() > 0 {
            self.store_bytes = self.store_bytes.max(tally.freed_bytes() + COMMAND_BYTES);
        }
    }

    /// Returns whether the credit covers `bytes`, and spends it if so.
    pub fn pay(&mut self, tally: &Tally, bytes: usize) -> bool {
        let is_covered = bytes <= self.store_bytes + if tally.only_stores() { 0 } else { self.update_bytes };
        self.spend(tally, if is_covered { bytes } else { 0 });
        is_covered
    }

    /// Spends up to `bytes`.
    pub fn spend(&mut self, tally: &Tally, bytes: usize) {
        let as_update = if tally.only_stores() { 0 } else { bytes.min(self.update_bytes) };
        self.update_bytes -= as_update;
        self.store_bytes = self.store_bytes.saturating_sub(bytes - as_update);
    }

    /// Notes a refused store. Its pops then earn no stores, so a client that pops and pushes drains its queue.
    pub fn mark_producer(&mut self, tally: &Tally) {
        self.refused = tally.elements.first().map(|element| fingerprint(element));
        self.store_bytes = 0;
        self.is_producer = true;
    }
}
