//! Repeats a request, so that a long command outlasts an election or a restart.

use std::time::Duration;

use drover_client::{Error, Reason};

/// Whether the same request may succeed once an outage has ended.
pub fn may_pass(error: &Error) -> bool {
    error.is_transient() || error.reason == Reason::Timeout
}

/// Repeats `request` until it succeeds. After an error, `pause` returns how long to wait, or `None` to give up.
pub async fn with_pauses<T, E>(
    mut pause: impl FnMut(&E) -> Option<Duration>,
    mut request: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, E> {
    loop {
        match request().await {
            Err(error) if let Some(pause) = pause(&error) => tokio::time::sleep(pause).await,
            result => return result,
        }
    }
}
