//! Tries the addresses of a name with overlapping attempts, as in RFC 8305 (Happy Eyeballs).

use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;

/// The time in which all attempts start, however many there are. It is well below every caller's timeout.
const SPREAD: Duration = Duration::from_millis(250);

/// Returns the first success, and drops the other attempts. Each starts when an earlier one fails or takes long.
///
/// # Errors
/// If all fail, the last error of the highest `rank`.
///
/// # Panics
/// If there are no attempts.
pub async fn race<T, E>(attempts: Vec<impl Future<Output = Result<T, E>>>, rank: fn(&E) -> bool) -> Result<T, E> {
    let delay = SPREAD / u32::try_from(attempts.len()).unwrap_or(u32::MAX);
    let mut waiting = attempts.into_iter();
    let mut running = FuturesUnordered::new();
    let mut errors = Vec::new();
    loop {
        running.extend(waiting.next());
        tokio::select! {
            biased;
            ended = running.next() => match ended {
                Some(Ok(success)) => return Ok(success),
                Some(Err(error)) => errors.push(error),
                None => return Err(errors.into_iter().max_by_key(rank).expect("there was an attempt")),
            },
            () = tokio::time::sleep(delay), if waiting.len() > 0 => {}
        }
    }
}
