//! Waits for a condition, with a timeout.

use std::time::{Duration, Instant};

use crate::cluster::TIMEOUT;

/// The delay between polls.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A wait timed out.
#[derive(Debug, thiserror::Error)]
#[error("waited {waited:?} for {what}; last seen: {last}")]
pub struct WaitError {
    /// The condition, as a noun phrase.
    pub what: String,
    /// The timeout.
    pub waited: Duration,
    /// The result of the last poll.
    pub last: String,
}

/// Calls `poll` until it succeeds. Its errors should describe the observed state.
///
/// # Errors
/// Returns the last observed state when `timeout` expires, even if a poll hangs.
pub async fn wait_until<T, E: std::fmt::Display>(
    what: &str,
    timeout: Duration,
    mut poll: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, WaitError> {
    let deadline = Instant::now() + timeout;
    let mut last = "nothing yet".to_owned();
    while let Some(left) = deadline.checked_duration_since(Instant::now()) {
        match tokio::time::timeout(left, poll()).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(seen)) => last = seen.to_string(),
            Err(_) => break,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(WaitError { what: what.to_owned(), waited: timeout, last })
}

/// Like [`wait_until`] with [`TIMEOUT`], for a condition without which the test fails.
///
/// # Panics
/// With the caller's location and the last observed state, when the timeout expires.
#[track_caller]
pub fn eventually<T, E: std::fmt::Display>(
    what: &str,
    poll: impl AsyncFnMut() -> Result<T, E>,
) -> impl Future<Output = T> {
    let caller = std::panic::Location::caller();
    async move { wait_until(what, TIMEOUT, poll).await.unwrap_or_else(|error| panic!("{caller}: {error}")) }
}

/// Evaluates an expression until its value matches a pattern, as in
/// `wait_for_match!("the key to expire", TIMEOUT, client.get("k").await, Ok(None))`. It awaits.
///
/// # Panics
/// With the last value, when the timeout expires.
#[macro_export]
macro_rules! wait_for_match {
    ($what:expr, $timeout:expr, $value:expr, $pattern:pat $(if $guard:expr)? $(,)?) => {{
        let poll = async || match $value {
            $pattern $(if $guard)? => Ok(()),
            other => Err(format!("{other:?}")),
        };
        $crate::wait::wait_until($what, $timeout, poll).await.unwrap()
    }};
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_error_reports_the_last_poll() {
        let mut polls = 0;
        let error = wait_until("the end", Duration::from_millis(50), async || {
            polls += 1;
            Err::<(), _>(format!("poll {polls}"))
        })
        .await
        .unwrap_err();
        assert!(error.last.starts_with("poll "), "{error}");
    }

    #[tokio::test]
    async fn a_hanging_poll_times_out() {
        let timeout = Duration::from_millis(50);
        let poll = async || std::future::pending::<Result<(), String>>().await;
        assert!(wait_until("nothing", timeout, poll).await.is_err());
    }
}
