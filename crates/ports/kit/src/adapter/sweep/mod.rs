//! Deletes the rows of dead generations.
//!
//! # Model
//!
//! A *generation* is the rows under one prefix, such as the elements of a collection. They are live while their
//! object's *metadata row* references that prefix. A protocol drops them all by changing the metadata row. The sweeper
//! scans keys, reads the metadata row of each generation at the same snapshot, and deletes the generation or skips it.
//!
//! A transaction that [discards](crate::adapter::Txn::discard) a range sends its node's sweeper a *hint*, and the range is
//! scanned at once. An object that expires has a `timer`. The *walk*, a slow scan of the whole keyspace, finds what
//! blind writes and lost hints leave behind. The nodes take turns in that walk, and pass its position in the row
//! `00 00 'w'`. A keyspace that fits one turn needs no such row, so an idle one is never written.
//!
//! # Invariants
//!
//! - Hints, timers and positions only say where to look. Rows are deleted only if their metadata row, read at the same
//!   snapshot, no longer references them.
//! - Every delete carries the epoch of its attachment, so none applies after a detach. A restore may then write rows in
//!   any order.

mod timer;

use std::time::Duration;

use bytes::Bytes;
use drover_front::Request;
use drover_front::op::{self, Op};
use drover_types::{End, Entry, Interval, ScanLimits, Timestamp, Versioned, WriteKind};
use drover_wire::ScanPageRequest;
use futures::future::{BoxFuture, join_all, try_join_all};
use tokio::time::{Instant, sleep};

pub(crate) use self::timer::Timers;
use crate::adapter::forward::REPLY_RECORD_MARK;
use crate::adapter::{Result, Store};

/// The row that stores where the next turn starts. Its value is empty during the pause between two walks.
const POSITION_KEY: Bytes = Bytes::from_static(b"\0\0w");
/// The first key after the internal rows.
const FIRST_KEY: Bytes = Bytes::from_static(b"\0\x01");
const PAGE_ROWS: u64 = 1024;
/// A turn ends after this many pages without dead rows.
const TURN_PAGES: usize = 32;
/// The mean time between a node's turns.
const TURN_INTERVAL: Duration = Duration::from_secs(60);
const WALK_PAUSE_MS: u64 = 600_000;
/// The time between turns while the keyspace is over its quota. Dead rows count against the quota, so there is also no
/// pause between walks.
const URGENT_INTERVAL: Duration = Duration::from_secs(5);
/// How many hints, and how many dead generations of one page, are swept concurrently.
const PARALLEL: usize = 8;
const ATTEMPTS: u32 = 5;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// How a protocol stores generations.
///
/// A metadata row must reference a generation no later than the commit of its first row. Once it has dropped the
/// reference, it must never reference that generation again.
pub trait Layout: Sync {
    /// The key of the metadata row and the prefix of the generation, if `row` belongs to one.
    fn generation(&self, row: &Bytes) -> Option<(Bytes, Bytes)>;

    /// Whether a metadata row with this value references the generation. Must be true if the value cannot be decoded,
    /// so that damage never causes a deletion.
    fn is_live(&self, prefix: &[u8], meta: Bytes) -> bool;

    /// The key of the object's *draft*: a second row that keeps a generation alive while it is being filled. The
    /// protocol must move the reference from the draft to the metadata row in one transaction.
    fn draft(&self, _meta_key: &Bytes) -> Option<Bytes> {
        None
    }

    /// Does deferred clean-up in a live generation, such as deleting trimmed rows. The given value of the metadata row
    /// may be stale.
    fn maintain(&self, _meta_key: Bytes, _meta: Bytes) -> BoxFuture<'_, Result<()>> {
        Box::pin(async { Ok(()) })
    }
}

impl Store {
    /// Sweeps the ranges that this store's transactions have discarded so far, and returns. It is for a short-lived
    /// store, on which [`Store::sweep`] does not run.
    pub fn sweep_discarded<'a>(&'a self, layout: &'a dyn Layout) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut hints = self.discarded.lock().await;
            while let Ok(range) = hints.try_recv() {
                Sweeper { store: self, layout }.follow(range).await;
            }
            self.save_timers().await;
        })
    }

    /// Deletes dead generations until the attachment ends.
    pub fn sweep<'a>(&'a self, layout: &'a dyn Layout) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let sweeper = Sweeper { store: self, layout };
            tokio::select! {
                _ = join_all((0..PARALLEL).map(|_| sweeper.follow_hints())) => {}
                () = sweeper.walk() => {}
                () = self.attachment().ended() => {}
            }
        })
    }
}

struct Sweeper<'a> {
    store: &'a Store,
    layout: &'a dyn Layout,
}

impl Sweeper<'_> {
    async fn follow_hints(&self) {
        loop {
            let hint = self.store.discarded.lock().await.recv().await.expect("the store keeps a sender");
            self.follow(hint).await;
        }
    }

    async fn follow(&self, hint: Interval) {
        if let Err(error) = self.sweep(hint, usize::MAX).await {
            tracing::debug!(%error, "failed to sweep a discarded range; leaving it to the walk");
        }
    }

    async fn walk(&self) {
        loop {
            if let Err(error) = self.take_turn().await {
                tracing::debug!(%error, "the sweeper's turn failed; the next one repeats it");
            }
            let due = Instant::now() + TURN_INTERVAL.mul_f64(rand::random_range(0.5..1.5));
            loop {
                sleep(URGENT_INTERVAL.min(due - Instant::now())).await;
                if Instant::now() >= due || self.is_urgent() {
                    break;
                }
            }
        }
    }

    fn is_urgent(&self) -> bool {
        self.store.background.check_quota(self.store.attachment().id()).is_err()
    }

    /// Sweeps the next part of the keyspace, and stores the position. Two nodes may take the same turn, which only
    /// repeats work.
    async fn take_turn(&self) -> Result<()> {
        let start = self.get(POSITION_KEY, None).await?.map_or(FIRST_KEY, |position| position.value);
        if start.is_empty() && !self.is_urgent() {
            return Ok(());
        }
        let start = start.max(FIRST_KEY);
        let range = Interval::new(start.clone(), End::Unbounded).expect("the end is unbounded");
        let (value, ttl_ms) = match self.sweep(range, TURN_PAGES).await? {
            Some(rest) => (rest.start().clone(), None),
            None if start == FIRST_KEY => return Ok(()),
            None => (Bytes::new(), Some(WALK_PAUSE_MS)),
        };
        let kind = WriteKind::Put { key: POSITION_KEY, value, ttl_ms };
        self.write(op::request::store(kind), |_| false).await.map(drop)
    }

    /// Sweeps `range`. Stops after `clean_pages` pages without dead rows, and returns the unread part.
    async fn sweep(&self, mut range: Interval, mut clean_pages: usize) -> Result<Option<Interval>> {
        while clean_pages > 0 {
            let (entries, at, is_last) = self.page(&range, PAGE_ROWS).await?;
            let mut generations: Vec<_> = entries.iter().filter_map(|row| self.layout.generation(&row.key)).collect();
            generations.dedup();
            generations.retain(|(_, prefix)| !prefix.ends_with(REPLY_RECORD_MARK));
            let mut dead = Vec::new();
            let mut live = Vec::new();
            // Read all metadata rows before deleting, which may take so long that the snapshot is garbage-collected.
            for (key, prefix) in generations {
                match self.get(key.clone(), Some(at)).await? {
                    Some(meta) if self.layout.is_live(&prefix, meta.value.clone()) => live.push((key, meta.value)),
                    _ if self.is_drafted(&key, &prefix, at).await? => {}
                    _ => dead.push(prefix),
                }
            }
            for prefixes in dead.chunks(PARALLEL) {
                try_join_all(prefixes.iter().map(|prefix| self.delete(Interval::prefix(prefix.clone())))).await?;
            }
            for (key, meta) in live {
                if let Err(error) = paced(|| self.layout.maintain(key.clone(), meta.clone()), |_| false).await {
                    tracing::debug!(%error, "failed to maintain a generation; leaving it to the next walk");
                }
            }
            clean_pages -= usize::from(dead.is_empty());
            match entries.last().filter(|_| !is_last).and_then(|last| self.rest(&range, &last.key)) {
                Some(rest) => range = rest,
                None => return Ok(None),
            }
        }
        Ok(Some(range))
    }

    async fn is_drafted(&self, meta_key: &Bytes, prefix: &[u8], at: Timestamp) -> Result<bool> {
        let Some(key) = self.layout.draft(meta_key) else { return Ok(false) };
        Ok(self.get(key, Some(at)).await?.is_some_and(|draft| self.layout.is_live(prefix, draft.value)))
    }

    /// The part of `range` after a row and its whole generation.
    fn rest(&self, range: &Interval, row: &Bytes) -> Option<Interval> {
        // A row that equals its generation's prefix may be a nested metadata row. Do not skip the generations under it.
        let generation = self.layout.generation(row).filter(|(_, prefix)| prefix != row);
        let done = generation.map_or_else(|| Interval::point(row.clone()), |(_, prefix)| Interval::prefix(prefix));
        Interval::new(done.end().as_key()?.clone(), range.end().clone()).ok()
    }

    /// The first keys of `range`, their snapshot, and whether there are no others.
    async fn page(&self, range: &Interval, rows: u64) -> Result<(Vec<Entry>, Timestamp, bool)> {
        let reader = self.store.reader(None);
        let limits = ScanLimits { rows, bytes: 0 };
        let mut scan = ScanPageRequest { keys_only: true, limits, ..reader.scan(range.clone()) };
        loop {
            let next = |mut scan| async move { Ok((reader.page(&mut scan).await?, scan.cursor)) };
            let page;
            (page, scan.cursor) = paced(|| next(scan.clone()), |(_, cursor)| cursor.is_some()).await?;
            if !page.entries.is_empty() || scan.cursor.is_none() {
                return Ok((page.entries, page.read_ts, scan.cursor.is_none()));
            }
        }
    }

    async fn get(&self, key: Bytes, read_ts: Option<Timestamp>) -> Result<Option<Versioned>> {
        paced(|| self.store.reader(None).at(read_ts).get(key.clone()), |_| false).await
    }

    async fn delete(&self, range: Interval) -> Result<()> {
        let mut cursor = None;
        loop {
            let batch = op::request::delete_range(range.clone(), cursor);
            cursor = self.write(batch, |deleted| deleted.next.is_some()).await?.next;
            if cursor.is_none() {
                return Ok(());
            }
        }
    }

    async fn write<R>(&self, op: Op<Request, R>, has_successor: fn(&R) -> bool) -> Result<R> {
        let session = self.store.background.freeing();
        paced(|| self.store.execute(&session, op.clone(), None), has_successor).await
    }
}

/// Runs an idempotent request, with retries. If more pages follow, it then sleeps for as long as the request took,
/// which limits its duty cycle to 50%.
async fn paced<T, F>(request: impl Fn() -> F, has_successor: fn(&T) -> bool) -> Result<T>
where
    F: Future<Output = Result<T>>,
{
    let mut attempts = 1..ATTEMPTS;
    loop {
        let started = Instant::now();
        match request().await {
            Err(_) if attempts.next().is_some() => sleep(RETRY_PAUSE).await,
            Ok(page) if has_successor(&page) => {
                sleep(started.elapsed()).await;
                return Ok(page);
            }
            result => return result,
        }
    }
}
