//! Cuts the leaves in which commands have scanned far. It never writes a metadata row, so neither `WATCH` nor a revert
//! takes its work for a change of the key.

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use drover_kit::adapter::{Job, Purpose, Store, Txn};
use futures::TryFutureExt;
use tokio::time::{Instant, sleep};

use super::node::{Entry, START_BYTES, cut};
use super::{Index, LONG_SCAN, Leaf, Target, log_key};
use crate::Result;
use crate::rows::Map;
use crate::view::native;

/// What one step reads. The key's writers wait for it.
const STEP_ELEMENTS: u64 = 4096;
const STEP_BYTES: usize = 4 << 20;

/// Serves the requests of this node's commands, one at a time. It never returns.
pub(in crate::rows) async fn build(store: &Arc<Store>) {
    loop {
        let (meta_key, element) = store.maintenance_request().await;
        if let Err(error) = cut_leaf(store, meta_key, element).await {
            tracing::debug!(%error, "failed to index a collection; its next long scan asks again");
        }
    }
}

/// Cuts the whole leaf that covers `element`, at a duty cycle of 50%.
async fn cut_leaf(store: &Arc<Store>, meta_key: Bytes, element: Bytes) -> drover_kit::adapter::Result<()> {
    let mut next = Some(element);
    while let Some(element) = next {
        let started = Instant::now();
        let key = meta_key.clone();
        let job = Job::from_fn(vec![], vec![meta_key.clone()], move |txn| {
            Box::pin(step(txn, key.clone(), element.clone()).map_err(native))
        });
        let result = store.run_one(&store.attachment().background(), job).await.map(|done| done.output);
        sleep(started.elapsed()).await;
        next = result?;
    }
    Ok(())
}

/// Cuts the first elements off the leaf that covers `element`, if that is large. Returns where its rest starts.
pub(super) async fn step(txn: &mut Txn, meta_key: Bytes, element: Bytes) -> Result<Option<Bytes>> {
    let row = txn.get(&meta_key).await?;
    let Some(tree) = Map::indexable_tree(&meta_key, row)? else { return Ok(None) };
    let index = Index::open(txn, &tree, &meta_key, &[]).await?;
    // The builder of another node changes the index without the metadata row.
    txn.get(&log_key(&tree, &meta_key)).await?;
    let Leaf { span, count, .. } = index.find(txn, Target::Element(&element)).await?;
    if count <= LONG_SCAN {
        return Ok(None);
    }
    let mut elements = Vec::new();
    let mut bytes = 0;
    let mut visit = |element: Bytes, value: &Bytes| {
        bytes += element.len() + value.len();
        elements.push(Bytes::copy_from_slice(&element[..element.len().min(START_BYTES)]));
        if bytes < STEP_BYTES || elements.len() < 2 { ControlFlow::Continue(0) } else { ControlFlow::Break(()) }
    };
    tree.walk(txn, &meta_key, &span, false, count.min(STEP_ELEMENTS) as usize, &mut visit).await?;
    let pieces = cut(Entry { start: span.start, count, child: None }, &elements);
    let [_, .., rest] = &pieces[..] else { return Ok(None) };
    // The index is small, and workers may need ranks to drain a full database.
    txn.admit_as(Purpose::Takes);
    index.save(txn, &pieces).await?;
    Ok(Some(rest.start.clone()))
}
