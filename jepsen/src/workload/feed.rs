//! Mirrors the workloads' keys through a feed, and records the result for [`crate::check::feed`].
//!
//! For each batch, a consumer commits one transaction that copies the events, counts them by key with increments, and
//! acknowledges the batch. After a few batches, the next consumer opens the feed. The previous one has then either
//! crashed, perhaps during a commit, or keeps running until it is refused.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use drover_checkers::history::Recorder;
use drover_client::{
    ChangesQuery, Client, Detail, End, Error, Feed, FeedBatch, FeedQuery, Interval, Reason, Timestamp,
};
use drover_workloads::parse_number;
use md5::{Digest, Md5};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::Clients;
use super::watch::hold_history;
use crate::check::feed::{Commit, Mirrored, Outcome};
use crate::cluster::READY_TIMEOUT;

const NAME: &str = "mirror";
/// The bounds of the feed's keys. They enclose [`crate::cluster::RANGES`].
const KEYS: [&str; 2] = ["c/", "p0"];
/// The prefixes of the copies and the counts. They start in different groups.
const COPIES: &str = "a/copy/";
const COUNTS: &str = "u/count/";
/// The feed is created after this many operations, so that it has initial rows and its start races with writes.
const INITIAL_OPERATIONS: usize = 100;
/// The time between a batch and its commit, in which another consumer may take over. Also the pause after an error.
const PAUSE: Duration = Duration::from_millis(100);
/// The deadline of a consumer's calls. The batch after an outage is large.
const DEADLINE: Duration = Duration::from_secs(10);
/// The mirror keeps only the digest of a longer value, so that a batch of ingested rows fits into a transaction.
const MAX_COPIED_BYTES: usize = 1 << 10;

/// The running consumers of a test.
#[derive(Debug)]
pub struct Mirror {
    shared: Arc<Shared>,
    task: JoinHandle<Result<[Timestamp; 2]>>,
}

#[derive(Debug)]
struct Shared {
    clients: Clients,
    recorder: Arc<Recorder>,
    /// The timestamp that the mirror must reach, once the workloads have ended.
    end: OnceLock<Timestamp>,
    commits: Mutex<Vec<Commit>>,
}

impl Mirror {
    /// Starts the consumers, and holds back garbage collection so that the stored versions can be counted.
    ///
    /// # Errors
    /// If the hold is refused.
    pub async fn start(clients: &Clients, recorder: &Arc<Recorder>, seed: u64) -> Result<Self> {
        hold_history(&clients.own.with_deadline(READY_TIMEOUT), NAME).await?;
        let clients = clients.clone();
        let recorder = Arc::clone(recorder);
        let shared = Arc::new(Shared { clients, recorder, end: OnceLock::new(), commits: Mutex::default() });
        let task = tokio::spawn(Arc::clone(&shared).run(StdRng::seed_from_u64(seed)));
        Ok(Self { shared, task })
    }

    /// Lets the mirror reach the current timestamp, and reads it and the store.
    pub async fn finish(mut self) -> Mirrored {
        let mirrored = self.catch_up().await;
        self.task.abort();
        let mirrored =
            mirrored.unwrap_or_else(|error| Mirrored { error: Some(format!("{error:#}")), ..Mirrored::default() });
        Mirrored { commits: self.shared.commits.lock().unwrap_or_else(PoisonError::into_inner).clone(), ..mirrored }
    }

    async fn catch_up(&mut self) -> Result<Mirrored> {
        let clients = &self.shared.clients;
        let clients = Clients { own: clients.own.with_deadline(READY_TIMEOUT), ..clients.clone() };
        let now = clients.own.now().await?;
        self.shared.end.get_or_init(|| now);
        let ended = timeout(READY_TIMEOUT, &mut self.task).await.context("it did not catch up after healing")?;
        let [start, end] = ended??;
        let keys = self.shared.keys();
        let mut mirrored = Mirrored::default();
        let rows_at = async |at| clients.named(clients.own.snapshot(Some(at)).scan(keys.clone(), false, 0).await?);
        mirrored.rows = rows_at(end).await?.into_iter().map(|(key, value)| (key, copy_of(&value))).collect();
        mirrored.versions = rows_at(start).await?.into_iter().map(|(key, _)| (key, 1)).collect();
        mirrored.initial_rows = mirrored.versions.len() as u64;
        let mut pages = clients.own.changes(ChangesQuery::new(keys.clone(), start, end));
        while let Some(page) = pages.next_page().await? {
            for change in page.changes {
                *mirrored.versions.entry(clients.name(&change.key)?).or_default() += 1;
            }
        }
        for (key, value) in clients.rows(COPIES).await? {
            mirrored.copies.insert(key[COPIES.len()..].to_owned(), String::from_utf8_lossy(&value).into_owned());
        }
        for (key, count) in clients.rows(COUNTS).await? {
            mirrored.counts.insert(key[COUNTS.len()..].to_owned(), parse_number(&count)?);
        }
        Ok(mirrored)
    }
}

impl Shared {
    fn keys(&self) -> Interval {
        let [start, end] = KEYS.map(|bound| self.clients.key(bound));
        Interval::new(start, End::Key(end)).expect("the bounds are ordered")
    }

    /// Runs one consumer after another. Returns the snapshot of the initial rows, and the timestamp that the mirror has
    /// reached.
    async fn run(self: Arc<Self>, mut rng: StdRng) -> Result<[Timestamp; 2]> {
        let start = self.create().await?;
        let mut previous = None::<Consumer<'_>>;
        let mut number = 0;
        loop {
            number += 1;
            let client = self.clients.gateways.choose(&mut rng).filter(|_| rng.random_bool(0.5));
            let client = client.unwrap_or(&self.clients.own);
            let batches = rng.random_range(1..8);
            let outlast = async {
                match previous.take() {
                    Some(mut previous) => previous.consume(usize::MAX).await,
                    None => Ok(()),
                }
            };
            let take_over = async {
                let client = client.with_deadline(DEADLINE);
                let feed = retry(|| client.feed(FeedQuery::existing(NAME))).await?;
                let mut consumer = Consumer { shared: &self, number, client, feed, resolved: None, repeats: 1 };
                consumer.consume(batches).await.map(|()| consumer)
            };
            let ((), mut consumer) = tokio::try_join!(outlast, take_over)?;
            if let Some(end) = consumer.caught_up() {
                return Ok([start, end]);
            }
            if number % 2 == 1 {
                previous = Some(consumer);
            } else {
                let crash = PAUSE.mul_f64(rng.random_range(1.0..2.0));
                timeout(crash, consumer.consume(usize::MAX)).await.ok().transpose()?;
            }
        }
    }

    /// Creates the feed, and returns the snapshot of its initial rows.
    async fn create(&self) -> Result<Timestamp> {
        while self.recorder.acknowledged() < INITIAL_OPERATIONS && self.end.get().is_none() {
            sleep(PAUSE).await;
        }
        let client = &self.clients.own;
        retry(|| client.feed(FeedQuery::new(NAME, self.keys()).initial())).await?;
        let listed = retry(|| client.feeds()).await?.feeds.into_iter().find(|feed| feed.name == NAME && feed.initial);
        Ok(Timestamp::from_raw(listed.context("the new feed is not listed with its initial rows")?.position_ts))
    }
}

struct Consumer<'a> {
    shared: &'a Shared,
    number: u64,
    client: Client,
    feed: Feed,
    /// The resolved timestamp of the last batch that it has applied.
    resolved: Option<Timestamp>,
    /// How often it commits its next events again. Each repeat must be refused.
    repeats: usize,
}

impl Consumer<'_> {
    /// Its resolved timestamp, if that has reached the end of the run.
    fn caught_up(&self) -> Option<Timestamp> {
        self.resolved.filter(|resolved| self.shared.end.get().is_some_and(|end| resolved >= end))
    }

    /// Applies up to `batches` batches, until it catches up or is taken over. Even the newest consumer may be taken over, by
    /// a request to open the feed that had timed out.
    async fn consume(&mut self, batches: usize) -> Result<(), Error> {
        for _ in 0..batches {
            if self.caught_up().is_some() {
                break;
            }
            let batch = match self.feed.next().await {
                Err(error) if error.is(Detail::FeedTakenOver) => break,
                batch => batch?,
            };
            if !batch.events.is_empty() {
                sleep(PAUSE).await;
                for _ in 0..=std::mem::take(&mut self.repeats) {
                    if retry(|| self.commit(&batch)).await? == Outcome::TakenOver {
                        return Ok(());
                    }
                }
            }
            self.resolved = Some(batch.resolved_ts);
        }
        Ok(())
    }

    /// Applies a batch in a new transaction, also if an earlier one has an unknown outcome.
    async fn commit(&self, batch: &FeedBatch) -> Result<Outcome, Error> {
        let Shared { clients, recorder, commits, .. } = self.shared;
        let txn = self.client.begin();
        for event in &batch.events {
            let name = clients.name(&event.key)?;
            let [copy, count] = [COPIES, COUNTS].map(|prefix| clients.key(&format!("{prefix}{name}")));
            match &event.version {
                Some(version) => txn.put(copy, copy_of(&version.value)),
                None => txn.delete(copy),
            }
            txn.increment(count, 1)?;
        }
        txn.ack_feed(batch.token.clone());
        let result = match txn.commit().await {
            Ok(_) => Ok(Outcome::Committed),
            Err(error) if error.is(Detail::FeedAcknowledged) => Ok(Outcome::Acknowledged),
            Err(error) if error.is(Detail::FeedTakenOver) => Ok(Outcome::TakenOver),
            Err(error) => Err(error),
        };
        commits.lock().unwrap_or_else(PoisonError::into_inner).push(Commit {
            time: recorder.now(),
            consumer: self.number,
            events: batch.events.len() as u64,
            resolved: batch.resolved_ts.raw(),
            outcome: result.clone().unwrap_or_else(|error| Outcome::Failed(error.to_string())),
        });
        result
    }
}

/// Returns what the mirror stores for a value.
fn copy_of(value: &[u8]) -> String {
    match value.len() {
        ..=MAX_COPIED_BYTES => value.escape_ascii().to_string(),
        bytes => format!("{bytes} bytes with the digest {}", Md5::digest(value)[..].escape_ascii()),
    }
}

/// Repeats a call until it succeeds, or fails in a way that no fault explains.
async fn retry<T, F: Future<Output = Result<T, Error>>>(call: impl Fn() -> F) -> Result<T, Error> {
    use Reason::{BatchTooLarge, CursorInvalid, FailedPrecondition, InvalidArgument};
    loop {
        match call().await {
            Err(error)
                if ![BatchTooLarge, CursorInvalid, FailedPrecondition, InvalidArgument].contains(&error.reason) => {}
            result => return result,
        }
        sleep(PAUSE).await;
    }
}
