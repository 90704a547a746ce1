use std::sync::Arc;

use drover_client::Client;
use tokio::task::JoinSet;

use crate::{Rows, Store};

/// Value bytes per batch.
const BATCH_BYTES: usize = 256 << 10;
/// Concurrent batches in [`load`].
const BATCH_CONCURRENCY: u64 = 8;
/// Concurrent puts in [`fill`].
const PUT_CONCURRENCY: u64 = 256;

/// Writes every row's initial value in write-only transactions of 256 KiB, eight at a time. Calls `on_bytes` after each
/// batch.
///
/// # Errors
/// Returns the first failed batch's error.
pub async fn load(
    client: &Client,
    rows: &Arc<Rows>,
    on_bytes: impl Fn(u64) + Clone + Send + 'static,
) -> Result<(), String> {
    let batch = (BATCH_BYTES / rows.value_bytes()).max(1) as u64;
    run_concurrently(BATCH_CONCURRENCY, |lane| {
        let (client, rows, on_bytes) = (client.clone(), Arc::clone(rows), on_bytes.clone());
        async move {
            for first in (lane * batch..rows.count()).step_by((BATCH_CONCURRENCY * batch) as usize) {
                let numbers = first..(first + batch).min(rows.count());
                let bytes = (numbers.end - numbers.start) * rows.value_bytes() as u64;
                let txn = client.begin();
                numbers.for_each(|n| txn.put(rows.key(n), rows.value(n, 0)));
                txn.commit().await.map_err(|error| error.to_string())?;
                on_bytes(bytes);
            }
            Ok(())
        }
    })
    .await
}

/// Writes every row's initial value with single puts, 256 at a time. Calls `on_bytes` after each put.
///
/// # Errors
/// Returns the first failed put's error.
pub async fn fill<S: Store>(
    store: &S,
    rows: &Arc<Rows>,
    on_bytes: impl Fn(u64) + Clone + Send + 'static,
) -> Result<(), String> {
    run_concurrently(PUT_CONCURRENCY, |lane| {
        let (store, rows, on_bytes) = (store.clone(), Arc::clone(rows), on_bytes.clone());
        async move {
            for n in (lane..rows.count()).step_by(PUT_CONCURRENCY as usize) {
                store.put(vec![(rows.key(n), rows.value(n, 0))]).await.map_err(|error| error.to_string())?;
                on_bytes(rows.value_bytes() as u64);
            }
            Ok(())
        }
    })
    .await
}

async fn run_concurrently<F: Future<Output = Result<(), String>> + Send + 'static>(
    lanes: u64,
    work: impl Fn(u64) -> F,
) -> Result<(), String> {
    let mut tasks: JoinSet<_> = (0..lanes).map(work).collect();
    while let Some(lane) = tasks.join_next().await {
        lane.map_err(|error| error.to_string())??;
    }
    Ok(())
}
