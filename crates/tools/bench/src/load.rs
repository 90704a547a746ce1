use std::sync::Arc;

use drover_client::Client;

use crate::Rows;
use crate::lanes::run_lanes;

/// Value bytes per batch.
const BATCH_BYTES: usize = 256 << 10;
/// Concurrent batches in [`load`].
const BATCH_CONCURRENCY: u64 = 8;

/// Writes every row's initial value in write-only transactions of 256 KiB, eight at a time. Calls `on_bytes` after each
/// batch.
///
/// # Errors
/// Returns the first failed batch's error.
pub async fn load(
    client: &Client,
    rows: &Arc<Rows>,
    on_bytes: impl Fn(u64) + Clone + Send + 'static,
) -> anyhow::Result<()> {
    let batch = (BATCH_BYTES / rows.value_bytes()).max(1) as u64;
    let batches = run_lanes(BATCH_CONCURRENCY, |lane| {
        let client = client.clone();
        let rows = Arc::clone(rows);
        let on_bytes = on_bytes.clone();
        async move {
            for first in (lane * batch..rows.count()).step_by((BATCH_CONCURRENCY * batch) as usize) {
                let numbers = first..(first + batch).min(rows.count());
                let bytes = (numbers.end - numbers.start) * rows.value_bytes() as u64;
                let txn = client.begin();
                numbers.for_each(|n| txn.put(rows.key(n), rows.value(n, 0)));
                txn.commit().await?;
                on_bytes(bytes);
            }
            Ok(())
        }
    });
    batches.await.map(drop)
}
