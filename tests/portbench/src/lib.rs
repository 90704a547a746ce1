//! What the load generators of `scripts/bench etcd`, `redis`, `aws` and `s3` share.
//!
//! A run makes one measurement and prints it as JSON. It checks the responses and never retries: an error, a wrong count
//! or a missing event fails the run.

use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use rand::Rng;
use serde_json::{Value, json};
use tokio::task::JoinSet;

/// The longest wait for a response or an event.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Collects the results, up to the first error.
pub async fn join<T: 'static>(mut tasks: JoinSet<Result<T>>) -> Result<Vec<T>> {
    let mut results = Vec::new();
    while let Some(result) = tasks.join_next().await {
        results.push(result??);
    }
    Ok(results)
}

/// A key that sorts by its number.
pub fn key(directory: &str, number: u64) -> Bytes {
    format!("{directory}/{number:012}").into()
}

/// A value that does not compress.
pub fn random_value(bytes: usize) -> Bytes {
    let mut value = vec![0; bytes];
    rand::rng().fill_bytes(&mut value);
    value.into()
}

/// The count, rate and percentiles of a measurement. Fails if it is empty.
pub fn report(mut latencies: Vec<Duration>, elapsed: Duration) -> Result<Value> {
    ensure!(!latencies.is_empty(), "nothing was measured; raise --seconds");
    latencies.sort_unstable();
    let count = latencies.len();
    let [p50_ms, p99_ms] = [50, 99].map(|percent| latencies[(count * percent).div_ceil(100) - 1].as_secs_f64() * 1e3);
    Ok(json!({"count": count, "per_second": count as f64 / elapsed.as_secs_f64(), "p50_ms": p50_ms, "p99_ms": p99_ms}))
}
