//! Digests of the state at chosen entries, for comparing replicas.

use std::collections::BTreeMap;
use std::sync::Arc;

use drover_guards::{self as guards, Guard};
use drover_mvcc::{Digest, DigestScope, MetaKey};
use drover_seams::blocking::aside;
use drover_types::{Error, Reason};
use tokio::sync::watch;

use crate::cell::View;
use crate::error::Severity;
use crate::handle::Shared;

/// The number of digests to retain.
const MAX_DIGESTS: usize = 16;
/// What the digest of a whole store hashes with one iterator, which keeps all current table files on the disk.
const STEP_BYTES: usize = 128 << 20;

/// The result of a digest, or `None` while it is being computed.
type Slot = Option<Result<Digest, Error>>;

/// The most recent digests, by log index.
#[derive(Default)]
pub struct DigestCache(watch::Sender<BTreeMap<u64, Slot>>);

impl DigestCache {
    /// Marks the digest at `index` as pending.
    pub fn begin(&self, index: u64) {
        self.0.send_modify(|slots| {
            slots.insert(index, None);
            while slots.len() > MAX_DIGESTS {
                slots.pop_first();
            }
        });
    }

    /// Stores the result of a pending digest, unless its slot has been evicted.
    pub fn complete(&self, index: u64, result: Result<Digest, Error>) {
        self.0.send_modify(|slots| {
            if let Some(slot) = slots.get_mut(&index) {
                *slot = Some(result);
            }
        });
    }

    /// Waits for the digest at `index`. The entry must already be applied.
    ///
    /// # Errors
    /// [`Reason::FailedPrecondition`] if no digest was taken at `index` or it was evicted, or the digest's own error.
    pub async fn wait(&self, index: u64) -> Result<Digest, Error> {
        let mut slots = self.0.subscribe();
        let ready = slots.wait_for(|slots| !matches!(slots.get(&index), Some(None))).await;
        let ready = ready.map_err(|_| Error::definite(Reason::ShuttingDown, "the replica is closing"))?;
        match ready.get(&index).cloned().flatten() {
            Some(result) => result,
            None => Err(Error::definite(
                Reason::FailedPrecondition,
                format!(
                    "no digest of log index {index} is among the last {MAX_DIGESTS} retained; request a new digest"
                ),
            )),
        }
    }
}

impl Shared {
    /// Starts computing the digest of `view`, taken right after the entry at `index`.
    pub(crate) fn take_digest(self: &Arc<Self>, index: u64, view: View) {
        self.digests.begin(index);
        self.durable_imports.lock().clear();
        let shared = Arc::clone(self);
        let hold = self.cell.load().home.store().hold_gc();
        aside(move || {
            let hashed = shared.hash_all(index, &view);
            drop(hold);
            shared.digests.complete(index, hashed);
        });
    }

    /// Hashes a whole view in steps, while garbage collection is held. Blocks.
    fn hash_all(self: &Arc<Self>, index: u64, view: &View) -> Result<Digest, Error> {
        let (mut sum, mut cursor) = self.hash(view, &[], STEP_BYTES)?;
        while !cursor.is_empty() {
            // A large store takes many minutes. Each retry after a timeout would otherwise add another scan, and a
            // replica that has stopped could not close its store.
            if self.digests.0.borrow().keys().next_back() != Some(&index) || Arc::strong_count(self) == 1 {
                let message = "a later digest of the group has replaced this one; request one at a time";
                return Err(Error::definite(Reason::FailedPrecondition, message));
            }
            let (step, next) = self.hash_held(view, &cursor, STEP_BYTES, &mut || ())?;
            sum = Digest { hash: sum.hash.wrapping_add(step.hash), rows: sum.rows + step.rows };
            cursor = next;
        }
        Ok(sum)
    }

    /// Hashes a span of a view's data, records, locks and control state, excluding anything GC may drop. Also returns
    /// the next cursor. Blocks.
    pub(crate) fn hash(&self, view: &View, cursor: &[u8], budget_bytes: usize) -> Result<(Digest, Vec<u8>), Error> {
        // Compactions ignore snapshots, so a later safe point may have removed versions that this digest counts.
        let mut is_intact = true;
        let hashed = self.hash_held(view, cursor, budget_bytes, &mut || {
            let now = self.cell.view();
            is_intact = now.state.owned == view.state.owned && now.snapshot.kept() == view.snapshot.kept();
        })?;
        if !is_intact && guards::on(Guard::LateDigestAbstains) {
            let message = "a safe point or a move overtook the digest; try again";
            return Err(Error::definite(Reason::SnapshotTooOld, message));
        }
        Ok(hashed)
    }

    /// Like [`Shared::hash`], but the caller must rule out that garbage collection has passed the view.
    fn hash_held(
        &self,
        view: &View,
        cursor: &[u8],
        budget_bytes: usize,
        on_pinned: &mut dyn FnMut(),
    ) -> Result<(Digest, Vec<u8>), Error> {
        view.snapshot.digest_span(&scopes(view), &[MetaKey::GroupState], cursor, budget_bytes, on_pinned).map_err(
            |error| {
                self.report_failure(Severity::of(&error), &error.to_string());
                Error::definite(Reason::ReplicaStopped, format!("the digest failed: {error}"))
            },
        )
    }
}

/// The intervals in which GC may have dropped versions.
fn scopes(view: &View) -> Vec<DigestScope> {
    let owned = view.state.owned.iter();
    let owned = owned.map(|o| DigestScope { shard: o.shard, interval: o.interval.clone(), safe_point: o.safe_point });
    // Linked files come from different replicas of the source, which have collected different garbage.
    let linked = view.state.moves.imports.iter().filter_map(|import| {
        let safe_point = import.linked_safe_point.filter(|_| guards::on(Guard::LinkedGarbageIgnored))?;
        Some(DigestScope { shard: import.shard, interval: import.interval.clone(), safe_point })
    });
    owned.chain(linked).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_oldest_digest_is_evicted() {
        let cache = DigestCache::default();
        for index in 1..=MAX_DIGESTS as u64 + 1 {
            cache.begin(index);
            cache.complete(index, Ok(Digest { hash: u128::from(index), rows: 0 }));
        }
        assert_eq!(cache.wait(1).await.unwrap_err().reason, Reason::FailedPrecondition);
        assert_eq!(cache.wait(2).await.unwrap().hash, 2);
        cache.complete(1, Ok(Digest::default()));
        assert!(cache.wait(1).await.is_err(), "a late result does not restore an evicted slot");
    }

    #[tokio::test]
    async fn wait_blocks_until_a_pending_digest_completes() {
        let cache = DigestCache::default();
        cache.begin(7);
        let (digest, ()) = futures::join!(cache.wait(7), async { cache.complete(7, Ok(Digest::default())) });
        assert_eq!(digest, Ok(Digest::default()));
    }
}
