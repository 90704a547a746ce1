//! Tells the sweeper which generations are dead, and deletes what trims have left in the others.

use std::sync::Arc;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_kit::adapter::{Job, Layout, Result, Store, Txn};
use drover_types::Interval;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::map::draft_key;
use super::{KeyMeta, Kind, index, nested};
use crate::redeliver::{self, layout};

const PAGE_ROWS: usize = 1024;

/// Deletes dead rows and builds indexes until the store's attachment ends.
pub(crate) async fn sweep(store: Arc<Store>) {
    let layout = Generations(&store);
    tokio::select! {
        () = store.sweep(&layout) => {}
        () = store.run_timers(&layout) => {}
        () = Box::pin(index::build(&store)) => {}
    }
}

/// Sweeps only what `store` has discarded so far. A revert uses it, because its store has no background sweeper.
pub(crate) async fn sweep_discarded(store: Arc<Store>) {
    store.sweep_discarded(&Generations(&store)).await;
}

struct Generations<'a>(&'a Arc<Store>);

impl Layout for Generations<'_> {
    fn generation(&self, row: &Bytes) -> Option<(Bytes, Bytes)> {
        // A segment of popped elements counts as a generation that is live while its list has a directory.
        layout::segment_of(row).or_else(|| nested::owner(row))
    }

    fn is_live(&self, prefix: &[u8], meta: Bytes) -> bool {
        layout::segment_of(&Bytes::copy_from_slice(prefix)).is_some() || is_live(prefix, meta)
    }

    fn draft(&self, meta_key: &Bytes) -> Option<Bytes> {
        Some(draft_key(meta_key))
    }

    fn maintain(&self, key: Bytes, meta: Bytes) -> BoxFuture<'_, Result<()>> {
        match layout::list_of(&key) {
            Some(list) => Box::pin(redeliver::restore_index(self.0, list)),
            None => Box::pin(prune(self.0, key, meta)),
        }
    }
}

pub(super) fn is_live(prefix: &[u8], meta: Bytes) -> bool {
    let is_named = KeyMeta::decode(meta, None).and_then(|meta| match nested::family(prefix) {
        Some(family) => Ok(meta.kind() != Kind::String && meta.collection()?.0[nested::FAMILY] == family),
        None => Ok(meta.tree()?.is_some_and(|tree| tree.owns(prefix))),
    });
    is_named.map_or(true, |is_named| is_named && guards::on(Guard::SweepSparesLive))
}

/// The ranges in which trims may have left rows. There are none if the metadata row is damaged.
fn trimmed(key: &[u8], meta: Bytes, key_bytes: usize) -> Vec<Interval> {
    let tree = KeyMeta::decode(meta, None).and_then(|meta| meta.tree()).ok().flatten();
    tree.map(|tree| tree.trimmed(key, key_bytes)).unwrap_or_default()
}

/// Deletes the rows that trims have left in a live collection, at a duty cycle of 50%. The scans are separate jobs, so
/// that only the deletions delay the key's commands.
async fn prune(store: &Arc<Store>, key: Bytes, meta: Bytes) -> Result<()> {
    let session = store.attachment().background();
    let limits = store.attachment().limits();
    let mut ranges = trimmed(&key, meta, limits.key_bytes);
    let page_rows = PAGE_ROWS.min(limits.txn_mutations);
    while let Some(range) = ranges.pop() {
        let started = Instant::now();
        let key = key.clone();
        let list = Job::from_fn(vec![], vec![], move |txn| Box::pin(txn.key_page(range.clone(), false, page_rows)));
        let (rows, rest) = store.run_one(&session, list).await?.output;
        if !rows.is_empty() {
            let metas = vec![key.clone()];
            let delete =
                Job::from_fn(vec![], metas, move |txn| Box::pin(delete_trimmed(txn, key.clone(), rows.clone())));
            store.run_one(&session, delete).await?;
        }
        ranges.extend(rest);
        sleep(started.elapsed()).await;
    }
    Ok(())
}

/// Deletes those of `rows` that are still outside the collection. The metadata row joins the read set, because a
/// concurrent push may reuse a trimmed position.
pub(super) async fn delete_trimmed(txn: &mut Txn, key: Bytes, mut rows: Vec<Bytes>) -> Result<()> {
    let Some(meta) = txn.get(&key).await? else { return Ok(()) };
    let ranges = trimmed(&key, meta.value, txn.limits().key_bytes);
    rows.retain(|row| ranges.iter().any(|range| range.contains(row)));
    rows.into_iter().try_for_each(|row| txn.delete(row))
}
