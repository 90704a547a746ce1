//! Keeps a node's lease in one database, and returns the records of ended connections and of dead nodes.
//!
//! Both take the same steps for each segment in the index: seal it, scan it, return the records that no connection can
//! confirm any more, and remove it if none remain. Several nodes may do that at once.

use std::collections::HashMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_kit::adapter::{Page, Result, Row, Store, Txn};
use drover_types::Interval;
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::layout::{INDEX_PREFIX, RecordKey, Segment, directory_key, index_after, index_of, lease_key};
use super::records::{Step, reindex};
use super::{LEASE, PARALLEL, RENEWAL_INTERVAL, Redelivery, run_job};
use crate::rows::meta_key;
use crate::view::native;
use crate::{Context, Db};

/// How often a node reclaims its own segments without a cause. That keeps their tombstones few, and finds a pop that
/// committed after its connection had ended.
const ROTATION_INTERVAL: Duration = Duration::from_secs(10);
/// The least time between two passes over a node's own segments.
const MIN_ROTATION_INTERVAL: Duration = Duration::from_millis(250);
/// How often a node that is not active looks for segments, while it finds none.
const IDLE_INTERVAL: Duration = Duration::from_secs(30);
/// An owner is dead once this many polls in a row have missed its lease. After an outage of the whole cluster, that
/// gives the live nodes time to renew theirs.
const MISSES: u32 = 3;
const PAGE_ROWS: usize = 256;

impl Redelivery {
    /// Runs the background tasks of one database. Never returns.
    pub async fn serve(&self, store: &Arc<Store>) {
        let own = async {
            self.activated(store).await;
            tokio::join!(self.keep_lease(store), self.reclaim_own(store));
        };
        tokio::join!(own, self.reclaim_dead(store));
    }

    async fn keep_lease(&self, store: &Arc<Store>) {
        let owner = self.owner(store);
        let ttl_ms = LEASE.as_millis() as u64;
        loop {
            let renewal = run_job(store, Vec::new(), move |txn| {
                Box::pin(ready(txn.put_for(lease_key(owner), Bytes::new(), ttl_ms)))
            });
            match renewal.await {
                Ok(()) => *self.renewed_at.lock() = Instant::now(),
                Err(error) => tracing::debug!(%error, "failed to renew the lease on pops in flight"),
            }
            sleep(RENEWAL_INTERVAL).await;
        }
    }

    async fn reclaim_own(&self, store: &Arc<Store>) {
        let mut orphaned = self.orphaned.subscribe();
        loop {
            let is_done = self.reclaim(store, self.owner(store)).await;
            sleep(MIN_ROTATION_INTERVAL).await;
            let _ = timeout(if is_done { ROTATION_INTERVAL } else { RENEWAL_INTERVAL }, orphaned.changed()).await;
        }
    }

    /// Every node does this, because the last active one may be dead.
    async fn reclaim_dead(&self, store: &Arc<Store>) {
        let mut misses = HashMap::<u64, u32>::new();
        loop {
            sleep(RENEWAL_INTERVAL).await;
            if misses.is_empty() {
                let _ = timeout(IDLE_INTERVAL - RENEWAL_INTERVAL, self.activated(store)).await;
            }
            misses = count_misses(store, self.owner(store), &misses).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "failed to read the leases on pops in flight");
                HashMap::new()
            });
            // Whatever keeps this node from renewing its lease may delay the others too.
            let is_any_missed = misses.values().any(|count| *count > 0);
            if is_any_missed && self.is_active(store) && has_lease(store, self.owner(store)).await != Ok(true) {
                misses.clear();
            }
            for (owner, count) in &misses {
                if *count >= MISSES {
                    self.reclaim(store, *owner).await;
                }
            }
        }
    }

    /// Reclaims the segments of this node or a dead one. Returns false if some need another attempt.
    pub(super) async fn reclaim(&self, store: &Arc<Store>, owner: u64) -> bool {
        let mut rest = Some(index_of(owner));
        let mut failure = None;
        while let Some(range) = rest.take() {
            match segments(store, range, PARALLEL).await {
                Ok((page, next)) => {
                    let results = join_all(page.iter().map(|segment| self.reclaim_segment(store, segment))).await;
                    rest = next;
                    failure = results.into_iter().find_map(Result::err).or(failure);
                }
                Err(error) => failure = Some(error),
            }
        }
        failure.inspect(|error| tracing::debug!(%error, "failed to reclaim pops in flight")).is_none()
    }

    async fn reclaim_segment(&self, store: &Arc<Store>, segment: &Segment) -> Result<()> {
        let is_own = segment.owner == self.owner(store);
        apply(store, segment, Step::Seal).await?;
        let mut rest = Some(Interval::prefix(segment.prefix()));
        let mut is_empty = true;
        while let Some(range) = rest {
            // Scan backwards, so that the element that was popped first is pushed last.
            let (rows, next) = page(store, range, true, PAGE_ROWS).await?;
            let (held, orphans): (Vec<_>, Vec<_>) =
                rows.into_iter().map(|(key, _)| key).partition(|key| is_own && self.is_held(key));
            if !orphans.is_empty() {
                let count = apply(store, segment, Step::Return(orphans)).await?;
                self.metrics.protocols.count_redelivered(if is_own { "connection" } else { "node" }, count);
            }
            rest = next;
            is_empty = is_empty && held.is_empty();
        }
        if is_empty {
            apply(store, segment, Step::Remove).await?;
        }
        Ok(())
    }

    fn is_held(&self, record: &[u8]) -> bool {
        RecordKey::decode(record).is_some_and(|key| self.connections.lock().contains(&key.connection))
    }
}

/// Voids all records of a database, for a flush. The index needs no validation, because a pop that adds to it also
/// changes its list.
pub(crate) async fn void_all(txn: &mut Txn) -> Result<()> {
    let index = txn.scan(Interval::prefix(INDEX_PREFIX), false, usize::MAX).await?;
    index.iter().try_for_each(|(_, list)| txn.delete(directory_key(&list.value)))
}

/// Restores the index rows of a list's segments, which a recovery from quorum loss may have lost.
pub(crate) async fn restore_index(store: &Arc<Store>, list: Bytes) -> Result<()> {
    run_job(store, Vec::new(), move |txn| {
        let list = list.clone();
        Box::pin(async move { reindex(&mut Db::new(txn, &Context::default()), list).await.map_err(native) })
    })
    .await
}

/// Polls the leases of the other owners that have segments. Returns how many polls in a row have missed each.
async fn count_misses(store: &Arc<Store>, own: u64, before: &HashMap<u64, u32>) -> Result<HashMap<u64, u32>> {
    let mut rest = Some(Interval::prefix(INDEX_PREFIX));
    let mut misses = HashMap::new();
    while let Some(range) = rest {
        let (first, next) = segments(store, range, 1).await?;
        rest = next;
        let Some(&Segment { owner, .. }) = first.first() else { continue };
        if owner != own {
            let is_alive = has_lease(store, owner).await?;
            misses.insert(owner, if is_alive { 0 } else { before.get(&owner).unwrap_or(&0) + 1 });
        }
        rest = index_after(owner);
    }
    Ok(misses)
}

async fn has_lease(store: &Store, owner: u64) -> Result<bool> {
    let row = store.get(&store.attachment().background(), lease_key(owner)).await?;
    // A large transaction may postpone the expiry by minutes. A live owner soon overwrites such a row.
    Ok(row.is_some_and(|row| !row.is_postponed()))
}

async fn apply(store: &Arc<Store>, segment: &Segment, step: Step) -> Result<usize> {
    // Queue with the list's commands, so that the step shares their commit instead of making it conflict.
    let writes = vec![meta_key(&segment.list)];
    let segment = segment.clone();
    run_job(store, writes, move |txn| {
        let step = step.clone();
        let segment = segment.clone();
        Box::pin(async move { step.apply(&mut Db::new(txn, &Context::default()), &segment).await.map_err(native) })
    })
    .await
}

async fn segments(store: &Arc<Store>, range: Interval, limit: usize) -> Result<Page<Segment>> {
    let (rows, rest) = page(store, range, false, limit).await?;
    Ok((rows.into_iter().filter_map(|(key, row)| Segment::decode(&key, row.value)).collect(), rest))
}

async fn page(store: &Arc<Store>, range: Interval, reverse: bool, limit: usize) -> Result<Page<(Bytes, Row)>> {
    run_job(store, Vec::new(), move |txn| Box::pin(txn.page(range.clone(), reverse, limit))).await
}
