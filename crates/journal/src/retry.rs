//! Deadlines and retries.

use std::time::Duration;

use crate::{Error, Result};

const FIRST_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(5);

/// Drops `work`, which aborts its requests, when the timeout passes.
pub(crate) async fn within<T>(timeout: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::time::timeout(timeout, work).await.unwrap_or(Err(Error::TimedOut(timeout)))
}

/// Repeats a request while the store fails, with exponential backoff.
pub(crate) async fn retry<T, F: Future<Output = Result<T>>>(attempts: u32, request: impl Fn() -> F) -> Result<T> {
    let mut backoff = FIRST_BACKOFF;
    for _ in 1..attempts {
        match request().await {
            Err(error @ (Error::Store { .. } | Error::TimedOut(_))) => tracing::debug!(%error, "retrying a request"),
            result => return result,
        }
        tokio::time::sleep(rand::random_range(backoff / 2..=backoff)).await;
        backoff = MAX_BACKOFF.min(backoff * 2);
    }
    request().await
}
