//! Repeats requests, so that a transfer outlasts an election or a restart of either side.

use std::time::Duration;

use drover_client::{Error, Reason};

/// The pauses between the attempts of a request.
const BACKOFF_MS: [u64; 7] = [50, 200, 500, 1_000, 2_000, 4_000, 8_000];

/// Repeats an idempotent request after temporary failures.
pub async fn retry<T, E>(is_temporary: fn(&E) -> bool, mut request: impl AsyncFnMut() -> Result<T, E>) -> Result<T, E> {
    let mut pauses = BACKOFF_MS.into_iter().map(Duration::from_millis);
    loop {
        match (request().await, pauses.next()) {
            (Err(error), Some(pause)) if is_temporary(&error) => tokio::time::sleep(pause).await,
            (result, _) => return result,
        }
    }
}

/// Whether a retry can overcome an error of a Redis or DynamoDB port.
pub fn is_temporary(error: &Error) -> bool {
    error.reason == Reason::Unavailable
}

/// Whether a request to Drover's own API may succeed once an outage has ended.
pub fn is_outage(error: &Error) -> bool {
    error.is_transient() || error.reason == Reason::Timeout
}
