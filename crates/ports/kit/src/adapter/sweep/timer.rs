//! Expiry timers, which make the sweeper visit an object soon after it expires.
//!
//! A timer is the empty row `00 00 'e' | second (8, BE) | key of the metadata row`. It may be in a different group from
//! its object, so the node writes timers in batches after the commit. If a crash loses a timer, the sweeper's periodic
//! scan finds the object. Any node may fire a timer: it sweeps the object's rows, and sets a new timer if the object
//! still has an expiry.
//!
//! Extending a TTL therefore needs no timer write. Timers are never cancelled, so [`due_second`] rounds their times to
//! make duplicates share a row.
//!
//! A stored timer fires up to 24 s late, which is too long for large objects that live for a second. Those also get a
//! *prompt* timer, which exists only in the memory of the node that wrote them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use drover_types::{End, Interval, Mutation, Timestamp};
use futures::FutureExt;
use futures::future::{BoxFuture, try_join_all};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use xxhash_rust::xxh3::xxh3_64;

use super::{Layout, PARALLEL, RETRY_PAUSE, Sweeper, TURN_INTERVAL, paced};
use crate::adapter::store::BLIND_SNAPSHOT_AGE;
use crate::adapter::{Result, Row, Store};

const PREFIX: &[u8] = b"\0\0e";
/// Timers are rounded to multiples of these periods, in seconds. Each period divides the one before it.
const GRIDS: [u64; 3] = [4_096, 256, 16];
/// Limits the timers that wait to be written.
const MAX_UNSAVED_BYTES: usize = 8 << 20;
/// How many timers one request reads or writes.
const PAGE_TIMERS: u64 = 128;
/// The longest delay before a node reads the timers. It is random, so that the nodes seldom fire the same ones.
const MAX_DELAY: Duration = Duration::from_secs(8);
/// Only an object that expires within this time gets a prompt timer.
const PROMPT_MS: u64 = 60_000;
const PROMPT_INTERVAL: Duration = Duration::from_millis(250);
const MAX_PROMPT_TIMERS: usize = 4_096;

/// The second at which to check an object next. It is the last grid point up to the expiry, on the coarsest grid that
/// still has such a point in the future; the final timer is the first point after the expiry. An object's timers thus
/// converge on one row, and none is set 70 minutes or more ahead.
fn due_second(key: &[u8], now: Timestamp, expire_at: Timestamp) -> u64 {
    // Each object has its own grids, so that their timers do not all fire together.
    let offset = xxh3_64(key) % GRIDS[0];
    let [now, expiry] = [now, expire_at].map(|at| at.physical().unix_ms() / 1_000 + offset);
    let last = |period: u64| expiry.min(now + GRIDS[0]) / period * period;
    GRIDS[..2].iter().map(|period| last(*period)).find(|point| *point > now).unwrap_or(last(GRIDS[2]) + GRIDS[2])
        - offset
}

fn row_key(second: u64, key: &[u8]) -> Bytes {
    [PREFIX, &second.to_be_bytes(), key].concat().into()
}

fn split(row: &Bytes) -> Option<(u64, Bytes)> {
    let (second, key) = row.strip_prefix(PREFIX)?.split_first_chunk()?;
    Some((u64::from_be_bytes(*second), row.slice_ref(key)))
}

/// The timers that a node has yet to write, and its prompt ones.
#[derive(Default)]
pub(crate) struct Timers {
    /// The rows of the unwritten timers, and their total size in bytes.
    unsaved: Mutex<(BTreeSet<Bytes>, usize)>,
    added: Notify,
    saved: Notify,
    /// The prompt timers, by the key of their metadata row.
    prompt: Mutex<BTreeMap<Bytes, Instant>>,
    prompted: Notify,
}

impl Timers {
    pub fn add(&self, key: &[u8], now: Timestamp, expire_at: Timestamp) {
        // Set the first timer only minutes ahead. Many objects are deleted long before they expire, and their timers
        // count against the quota until they fire.
        let soon = Timestamp::new(now.physical().saturating_add_ms(1_000 * GRIDS[1]), 0);
        self.push(row_key(due_second(key, now, expire_at.min(soon)), key));
    }

    pub fn add_prompt(&self, key: &[u8], now: Timestamp, expire_at: Timestamp) {
        let wait_ms = expire_at.physical().unix_ms().saturating_sub(now.physical().unix_ms());
        let mut timers = self.prompt.lock();
        if wait_ms <= PROMPT_MS && timers.len() < MAX_PROMPT_TIMERS {
            timers.insert(Bytes::copy_from_slice(key), Instant::now() + Duration::from_millis(wait_ms));
            self.prompted.notify_one();
        }
    }

    fn push(&self, row: Bytes) {
        let (rows, bytes) = &mut *self.unsaved.lock();
        if *bytes < MAX_UNSAVED_BYTES && rows.insert(row.clone()) {
            *bytes += row.len();
            self.added.notify_one();
        }
    }
}

impl Store {
    /// Writes and fires the timers that [`Txn::sweep_at`](crate::adapter::Txn::sweep_at) asks for. Never returns.
    pub fn run_timers<'a>(&'a self, layout: &'a dyn Layout) -> BoxFuture<'a, ()> {
        let saving = async {
            loop {
                self.timers.added.notified().await;
                self.save_timers().await;
                sleep(RETRY_PAUSE).await;
            }
        };
        let firing = async move {
            loop {
                let fired = Sweeper { store: self, layout }.fire_timers().await;
                let fired = fired.inspect_err(|error| tracing::debug!(%error, "failed to fire timers; retrying"));
                // Poll at least every `TURN_INTERVAL`: another node may write an earlier timer and stop before firing
                // it.
                let _ = timeout(fired.unwrap_or(RETRY_PAUSE).min(TURN_INTERVAL), self.timers.saved.notified()).await;
                sleep(MAX_DELAY.mul_f64(rand::random())).await;
            }
        };
        let prompting = async move {
            loop {
                if self.timers.prompt.lock().is_empty() {
                    self.timers.prompted.notified().await;
                }
                sleep(PROMPT_INTERVAL).await;
                let fired = Sweeper { store: self, layout }.fire_prompt_timers().await;
                drop(fired.inspect_err(|error| tracing::debug!(%error, "leaving prompt timers to the stored ones")));
            }
        };
        Box::pin(futures::future::join3(saving, firing, prompting).map(drop))
    }

    pub(super) async fn save_timers(&self) {
        let (rows, _) = std::mem::take(&mut *self.timers.unsaved.lock());
        match self.write_timers(Vec::from_iter(rows.iter().cloned())).await {
            Ok(()) => self.timers.saved.notify_one(),
            Err(error) => {
                tracing::debug!(%error, "failed to write timers; retrying");
                rows.into_iter().for_each(|row| self.timers.push(row));
            }
        }
    }

    async fn write_timers(&self, mut rows: Vec<Bytes>) -> Result<()> {
        let session = self.background.freeing();
        let limits = self.attachment().limits();
        rows.retain(|row| row.len() <= limits.key_bytes);
        let update = drover_wire::checked_put(Bytes::new(), None, None)?;
        for rows in rows.chunks(limits.txn_mutations.min(PAGE_TIMERS as usize)) {
            let put = |key: &Bytes| Mutation { key: key.clone(), update: update.clone() };
            let mutations = |_| Ok(rows.iter().map(put).collect());
            paced(|| self.write_blind(&session, &mutations, BLIND_SNAPSHOT_AGE), |()| false).await?;
        }
        Ok(())
    }
}

impl Sweeper<'_> {
    /// Fires the timers that are due, and returns the time until the next.
    async fn fire_timers(&self) -> Result<Duration> {
        loop {
            let (rows, now, _) = self.page(&Interval::prefix(PREFIX), PAGE_TIMERS).await?;
            let now_s = now.physical().unix_ms() / 1_000;
            let timers = Vec::from_iter(rows.iter().filter_map(|row| split(&row.key)));
            let due = &timers[..timers.partition_point(|(second, _)| *second <= now_s)];
            let Some((second, key)) = due.last() else {
                return Ok(timers.first().map_or(TURN_INTERVAL, |(second, _)| Duration::from_secs(second - now_s)));
            };
            let mut later = Vec::new();
            for timers in due.chunks(PARALLEL) {
                later.extend(try_join_all(timers.iter().map(|(_, key)| self.fire(key, now))).await?);
            }
            self.store.write_timers(later.into_iter().flatten().collect()).await?;
            let end = End::Key(row_key(*second, &[key, &[0][..]].concat()));
            self.delete(Interval::new(PREFIX, end).expect("a timer follows the prefix")).await?;
        }
    }

    async fn fire_prompt_timers(&self) -> Result<()> {
        let timers = &self.store.timers;
        let now = Instant::now();
        let due = Vec::from_iter(timers.prompt.lock().extract_if(.., |_, due| *due <= now));
        let fire = |key: Bytes| async move {
            // The object may have been renewed.
            let (_, at, _) = self.page(&Interval::point(key.clone()), 1).await?;
            match self.get(key.clone(), Some(at)).await?.and_then(|meta| Row::from(meta).expire_at) {
                Some(expire_at) => timers.add_prompt(&key, at, expire_at),
                None => self.follow(Interval::prefix(key)).await,
            }
            Result::Ok(())
        };
        for timers in due.chunks(PARALLEL) {
            try_join_all(timers.iter().map(|(key, _)| fire(key.clone()))).await?;
        }
        Ok(())
    }

    /// Sweeps an object, and returns its next timer. The expiry is read first, so an object that expires during the
    /// sweep still gets a timer.
    async fn fire(&self, key: &Bytes, now: Timestamp) -> Result<Option<Bytes>> {
        let expire_at = self.get(key.clone(), None).await?.and_then(|meta| Row::from(meta).expire_at);
        self.follow(Interval::prefix(key.clone())).await;
        Ok(expire_at.map(|expire_at| row_key(due_second(key, now, expire_at.max(now)), key)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(n: u64) -> Timestamp {
        Timestamp::new(Timestamp::ZERO.physical().saturating_add_ms(n * 1_000), 0)
    }

    #[test]
    fn a_few_timers_lead_to_just_after_any_expiry_and_those_of_one_object_meet() {
        for (key, ttl) in (0..200_u8).zip([0, 1, 60, 3_600, 8_000].into_iter().cycle()) {
            let start = 1_000_000;
            let expiry = 1_000_000 + ttl;
            let next = |now: &u64| (*now <= expiry).then(|| due_second(&[key], second(*now), second(expiry)));
            let timers = Vec::from_iter(std::iter::successors(Some(start), next).take(9));
            assert!(timers.len() <= 6 && (expiry + 1..=expiry + 16).contains(timers.last().unwrap()), "{timers:?}");
        }
        // Start with one timer per second, for an object whose TTL is constantly renewed to an hour.
        let mut timers = BTreeSet::from_iter(1_000_000..1_003_600);
        while let Some(now) = timers.pop_first().filter(|now| *now < 1_020_000) {
            timers.insert(due_second(b"k", second(now), second(now + 3_600)));
        }
        assert!(timers.len() < 3, "{timers:?}");
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(row_key(7, b"k"), b"\0\0e\0\0\0\0\0\0\0\x07k"[..]);
        assert_eq!(split(&row_key(7, b"k")), Some((7, "k".into())));
    }
}
