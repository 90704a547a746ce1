//! Decides when a new caller leaves a vacant lock to its waiters. Otherwise a holder that locks again at once would
//! beat them every time.
//!
//! Waiters store nothing, so a caller cannot know whether there are any. It yields once per period of cluster time,
//! which bounds the cost for an uncontended lock. The key's history decides, so the rule holds across processes.

use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, Reason, Timestamp};

use super::between;
use super::record::Record;
use crate::Client;

const PERIOD_MS: u64 = 400;
/// How long a released lock is left to its waiters.
pub(super) const YIELD: Duration = Duration::from_millis(100);

/// Whether a new caller that found the lock vacant at `now` must yield.
pub(super) async fn must_yield(client: &Client, name: &Bytes, now: Timestamp) -> Result<bool, Error> {
    let released = client.latest_commit_ts(name.clone()).await?.filter(|released| between(*released, now) < YIELD);
    let Some(held_at) = released.and_then(Timestamp::prev) else { return Ok(false) };
    let previous = match client.get_at(name.clone(), held_at).await {
        // A range that has just moved may lack this history.
        Err(error) if error.reason == Reason::SnapshotTooOld => return Ok(true),
        version => version?.as_ref().and_then(Record::of),
    };
    Ok(previous.is_some_and(|holder| is_due(Timestamp::from_raw(holder.token), now)))
}

/// Whether the last holder `acquired` the lock too early to have yielded in the current period.
fn is_due(acquired: Timestamp, now: Timestamp) -> bool {
    let period_start = now.physical().saturating_sub_ms(now.physical().unix_ms() % PERIOD_MS);
    between(Timestamp::new(period_start, 0), acquired) < YIELD
}

#[cfg(test)]
mod tests {
    use drover_types::PhysicalMs;

    use super::*;

    /// Whether a worker that locks again at once yields after each of its holds.
    fn yields(mut now_ms: u64, hold_ms: u64, holds: usize) -> Vec<bool> {
        let at = |ms| Timestamp::new(PhysicalMs::new(ms).unwrap(), 0);
        let hold = || {
            let yields = is_due(at(now_ms), at(now_ms + hold_ms));
            now_ms += hold_ms + if yields { 100 } else { 0 };
            yields
        };
        std::iter::repeat_with(hold).take(holds).collect()
    }

    #[test]
    fn a_worker_that_locks_five_times_a_second_yields_at_least_every_other_time() {
        for start_ms in 0..PERIOD_MS {
            assert!(yields(start_ms, 200, 20).windows(2).all(|pair| pair.contains(&true)), "{start_ms}");
        }
    }

    #[test]
    fn a_tight_loop_yields_once_per_period() {
        assert_eq!(yields(100, 1, 3_000).into_iter().filter(|yields| *yields).count(), 10);
    }
}
