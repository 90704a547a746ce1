//! Postpones or restores the expiry of rows between two runs of a batch
//! (`docs/internals/design/0039-postponed-expiries.md`).
//!
//! Each chunk is an ordinary transaction that changes nothing for clients, so a rewrite may stop at any point. That
//! costs at most another run.

use std::collections::HashSet;
use std::time::Duration;

use bytes::Bytes;
use drover_coordinator::auxiliary_id;
use drover_front::Session;
use drover_txn::is_conflict;
use drover_types::{Interval, Mutation, ReadSet, Timestamp, TxnId, TxnUpdate, Versioned};
use tokio::time::{Instant, sleep_until};

use crate::adapter::txn::{DELAY_MS, Expiry};
use crate::adapter::{Result, Store, commit};

/// A large transaction postpones this many of its first keys for as long as it can run, whatever the window. They cover
/// a script's locks, which a second run would find expired.
pub(crate) const LOCK_ROWS: usize = 64;
pub(crate) const MAX_WINDOW: Duration = Duration::from_millis(DELAY_MS);
const CHUNK_ROWS: usize = 1024;
const CHUNK_BYTES: usize = 1 << 20;
const CHUNK_ATTEMPTS: usize = 5;
const MAX_MARGIN: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    /// For jobs that write: no stored expiry may fall into the next run.
    Postpone,
    /// For jobs that have found overdue rows: the next run must find none.
    Restore,
}

/// The rows that the next run will probably read.
pub(crate) struct Rewrite {
    pub direction: Direction,
    pub keys: Vec<Bytes>,
    pub ranges: Vec<Interval>,
}

/// The time from `now` to `later`, in whole milliseconds.
pub(crate) fn until(now: Timestamp, later: Timestamp) -> Duration {
    Duration::from_millis(later.physical().unix_ms().saturating_sub(now.physical().unix_ms()))
}

impl Rewrite {
    /// Prepares the rows for the transaction `holder`, which is expected to commit within `window`.
    pub async fn run(self, store: &Store, holder: TxnId, window: Duration, is_large: bool) -> Result<()> {
        let Self { direction, mut keys, ranges } = self;
        let mut seen = HashSet::new();
        keys.retain(|key| store.attachment().limits().check_key(key).is_ok() && seen.insert(key.clone()));
        drop(seen);
        let started = Instant::now();
        let mut rewriter = Rewriter {
            store,
            session: store.background.finishing(),
            holder,
            commits: 0,
            direction,
            window: MAX_WINDOW,
            margin: Duration::ZERO,
            skipped_until: started,
        };
        // Readers and the holders of locks must get through a full disk. The other rows may be of any total size.
        let (essential, others) = keys.split_at(match direction {
            Direction::Restore => keys.len(),
            Direction::Postpone if is_large => keys.len().min(LOCK_ROWS),
            Direction::Postpone => 0,
        });
        rewriter.rewrite_keys(essential).await?;
        rewriter.session = store.background.freeing();
        rewriter.window = window;
        rewriter.rewrite_keys(others).await?;
        for range in ranges {
            rewriter.rewrite_range(range, started + window).await?;
        }
        sleep_until(rewriter.skipped_until).await;
        Ok(())
    }
}

struct Rewriter<'a> {
    store: &'a Store,
    session: Session,
    holder: TxnId,
    commits: u32,
    direction: Direction,
    window: Duration,
    /// A row that expires sooner than this is skipped, because it would fail its chunk. Each conflict raises it.
    margin: Duration,
    /// When all skipped rows have expired.
    skipped_until: Instant,
}

impl Rewriter<'_> {
    /// Gives up at `deadline`, because a range may hold any number of elements.
    async fn rewrite_range(&mut self, range: Interval, deadline: Instant) -> Result<()> {
        let reader = self.store.reader(None);
        let mut scan = reader.scan(range);
        scan.keys_only = true;
        scan.limits.rows = CHUNK_ROWS as u64;
        while Instant::now() < deadline {
            let page = reader.page(&mut scan).await?;
            let mut entries = page.entries;
            entries.retain(|entry| self.due(&entry.key, &entry.version, page.read_ts).is_some());
            let keys: Vec<_> = entries.into_iter().map(|entry| entry.key).collect();
            self.rewrite_keys(&keys).await?;
            if scan.cursor.is_none() {
                break;
            }
        }
        Ok(())
    }

    async fn rewrite_keys(&mut self, mut keys: &[Bytes]) -> Result<()> {
        let limits = self.store.attachment().limits();
        let max_rows = CHUNK_ROWS.min(limits.txn_mutations).min(limits.txn_reads);
        let mut rows = max_rows;
        let mut attempts = 1;
        while !keys.is_empty() {
            let started = Instant::now();
            match self.rewrite_chunk(&keys[..rows.min(keys.len())]).await {
                // With large values, fetch little more than fits a chunk.
                Ok(done) => {
                    keys = &keys[done..];
                    rows = max_rows.min(2 * done);
                    attempts = 1;
                }
                Err(error) if is_conflict(error.reason) && attempts < CHUNK_ATTEMPTS => {
                    self.margin = (self.margin + 2 * started.elapsed()).min(MAX_MARGIN);
                    attempts += 1;
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Handles one or more of the first `keys` in one transaction, and returns their number.
    async fn rewrite_chunk(&mut self, keys: &[Bytes]) -> Result<usize> {
        let max_bytes = CHUNK_BYTES.min(self.store.attachment().limits().batch_bytes);
        let (versions, now) = self.store.reader(None).get_many(keys).await?;
        let mut mutations = Vec::new();
        let mut bytes = 0;
        let mut done = 0;
        for (key, version) in keys.iter().zip(versions) {
            if let Some(update) = version.and_then(|version| self.update(key, &version, now)) {
                let mutation = Mutation { key: key.clone(), update };
                bytes += key.len() + mutation.payload_bytes();
                if bytes > max_bytes && !mutations.is_empty() {
                    break;
                }
                mutations.push(mutation);
            }
            done += 1;
        }
        let keys = mutations.iter().map(|mutation| mutation.key.clone()).collect();
        self.commits += 1;
        let id = auxiliary_id(self.holder, self.commits);
        let reads = ReadSet { keys, intervals: Vec::new() };
        commit::commit(self.store, &self.session, None, commit::request(id, now, mutations, reads), None).await?;
        Ok(done)
    }

    /// The stored expiry of a row, if it would disturb the next run.
    fn due(&self, key: &[u8], version: &Versioned, now: Timestamp) -> Option<Timestamp> {
        version.expire_at.filter(|stored| match self.direction {
            // Internal rows have readers outside of jobs. A rewritten message, for one, would be delivered again.
            Direction::Postpone => !crate::adapter::is_internal(key) && until(now, *stored) < self.window,
            Direction::Restore => Expiry::decode(*stored).is_postponed,
        })
    }

    fn update(&mut self, key: &[u8], version: &Versioned, now: Timestamp) -> Option<TxnUpdate> {
        let stored = self.due(key, version, now)?;
        let expiry = Expiry::decode(stored);
        let left = until(now, stored);
        if left < self.margin {
            self.skipped_until = self.skipped_until.max(Instant::now() + left + Duration::from_millis(1));
            return None;
        }
        let expire_at = match self.direction {
            _ if expiry.at <= now => return Some(TxnUpdate::Delete),
            Direction::Postpone => expiry.encode_postponed(),
            Direction::Restore => expiry.encode_restored(),
        };
        // A slice would keep the whole response in memory.
        Some(TxnUpdate::PutUntil { value: Bytes::copy_from_slice(&version.value), expire_at })
    }
}
