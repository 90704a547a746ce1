//! Writes rows in rounds, and accounts for every row if the load stops.
//!
//! A thread reads rows into a bounded queue. A round takes all that are waiting and writes them as concurrent
//! transactions with distinct keys. The next round starts only after all have committed, so the last row of a key wins
//! and everything before the current round is known to be written.
//!
//! A transaction first reads its keys, and leaves out those that hold a lock. A lock that is acquired after that read
//! makes the commit conflict.

use std::cell::{Cell, RefCell};
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_backup::{WriteWindow, is_lock};
use drover_client::{Client, Error, Reason, Timestamp, Transaction, TransactionOptions};
use drover_records::Row;
use futures::{StreamExt, stream};
use tokio::sync::{Semaphore, mpsc};

use super::batch::{Put, plan};
use super::source::{Counts, Source};
use crate::cli::interrupt::{InFlight, interrupted_error};
use crate::cli::{Settle, notice};

/// The capacity of the queue, and so the size of a round. A larger row fills the queue alone.
const QUEUE_BYTES: usize = 4 << 20;
const QUEUE_ROWS: usize = 8_192;
/// How often to fetch the routes, and how long to wait for them.
const ROUTES_INTERVAL: Duration = Duration::from_secs(2);
/// How long a signal waits for the responses in flight, which make the report exact.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a delayed commit can still apply: the default of `txn.max_age_ms`.
const TXN_MAX_AGE: Duration = Duration::from_secs(300);

/// Writes every valid row of the source.
pub async fn run(client: &Client, source: Source, parallel: usize) -> anyhow::Result<Counts> {
    let (in_flight, mut signals) = InFlight::listen()?;
    let (sender, queue) = mpsc::channel(QUEUE_ROWS);
    let space = Arc::new(Semaphore::new(QUEUE_BYTES));
    let bar = source.bar();
    let reader = tokio::task::spawn_blocking({
        let space = Arc::clone(&space);
        let bar = bar.clone();
        move || {
            source.read(&bar, |row| enqueue(row, &space, &sender).map_or(ControlFlow::Break(()), ControlFlow::Continue))
        }
    });
    let window = RefCell::new(WriteWindow::new(parallel));
    let writer = Writer {
        client,
        parallel,
        window,
        progress: RefCell::default(),
        stopping: Cell::new(false),
        may_read: Cell::new(true),
    };
    let mut rounds = pin!(writer.rounds(queue, &space));
    in_flight.set();
    if signals.run_cancellable(&mut rounds).await.is_none() {
        writer.stopping.set(true);
        if writer.progress.borrow().unknown > 0 {
            // Rows without a response after the timeout or a second signal stay unknown.
            let _ = signals.run_cancellable(tokio::time::timeout(DRAIN_TIMEOUT, rounds)).await;
        }
    }
    in_flight.clear();
    space.close();
    bar.finish_and_clear();
    let progress = writer.progress.take();
    if progress.expired > 0 {
        notice(&format!("warning: {} row(s) had already expired, so they deleted their keys", progress.expired));
    }
    if let Some(line) = progress.first_locked_line {
        let locked = progress.locked;
        notice(&format!("warning: line {line}: the key holds a lock; {locked} such row(s) were skipped"));
    }
    if !writer.may_read.get() && progress.written > 0 {
        notice("warning: the user may not read all of the keys, so the load could not check that none holds a lock");
    }
    let report = progress.report();
    let Progress { written, locked, .. } = progress;
    if writer.stopping.get() {
        return Err(progress.into_error(client).context(report));
    }
    let report = format!("{written} rows were written before the load stopped; correct the input and run it again");
    let mut counts = reader.await?.map_err(|error| error.context(report))?;
    counts.locks += locked;
    anyhow::ensure!(
        written == counts.written(),
        "{} rows were read, but {written} written, {}",
        counts.rows,
        counts.skipped()
    );
    Ok(counts)
}

fn queued_bytes(row: &Row) -> usize {
    (row.key.len() + row.value.len()).min(QUEUE_BYTES)
}

/// Blocks until the queue has space. Returns `None` if the load has stopped.
fn enqueue(row: Row, space: &Semaphore, sender: &mpsc::Sender<Row>) -> Option<()> {
    futures::executor::block_on(async {
        space.acquire_many(queued_bytes(&row) as u32).await.ok()?.forget();
        sender.send(row).await.ok()
    })
}

/// Counts rows of the file.
#[derive(Default)]
struct Progress {
    written: u64,
    /// The written rows whose expiry had passed.
    expired: u64,
    /// Skipped, because their keys hold locks.
    locked: u64,
    first_locked_line: Option<u64>,
    /// Sent, with no definite response so far.
    unknown: u64,
    /// The first line of the round, until the round is complete.
    round_line: Option<u64>,
    /// The failed requests, with the first line of each.
    failures: Vec<(u64, Error)>,
}

impl Progress {
    /// Counts a row that was committed at `commit_ts`, or else skipped for a lock.
    fn add(&mut self, put: &Put, commit_ts: Option<Timestamp>) {
        match commit_ts {
            Some(commit_ts) => {
                self.expired += u64::from(put.expire_at.is_some_and(|at| at <= commit_ts));
                self.written += put.rows;
            }
            None => {
                self.first_locked_line = Some(self.first_locked_line.map_or(put.line, |line| line.min(put.line)));
                self.locked += put.rows;
            }
        }
    }

    fn report(&self) -> String {
        let mut details = Vec::new();
        if let Some(line) = self.round_line.filter(|&line| line > 1 && self.written > 0) {
            details.push(format!("the load is complete before line {line}"));
        }
        if self.unknown > 0 {
            details.push(format!("{} more rows may have been written", self.unknown));
        }
        let details = if details.is_empty() { String::new() } else { format!(" ({})", details.join("; ")) };
        let is_denied = self.failures.iter().any(|(_, error)| error.is_denial());
        let first = if is_denied { "correct the input or the user's access, and " } else { "" };
        format!("{} rows were written before the load stopped; {first}run it again{details}", self.written)
    }

    /// Why the load stopped. A refusal never hides an unknown outcome.
    fn into_error(self, client: &Client) -> anyhow::Error {
        let settle = Settle::for_bulk(&client.with_deadline(client.deadline() + TXN_MAX_AGE));
        let failures = self.failures.into_iter().filter(|(_, error)| error.is_unknown() || self.unknown == 0);
        match failures.min_by_key(|(line, _)| *line) {
            Some((line, error)) => settle.add_to(error).context(format!("line {line}")),
            None if self.unknown > 0 => settle.add_to(interrupted_error()),
            None => {
                Settle::Again.add_to(Error::unknown(Reason::TimeoutIndefinite, "interrupted; no write is in flight"))
            }
        }
    }
}

struct Writer<'a> {
    client: &'a Client,
    parallel: usize,
    window: RefCell<WriteWindow>,
    progress: RefCell<Progress>,
    /// Set by a failure or a signal. No further request is sent.
    stopping: Cell<bool>,
    /// False once a read has been denied. The node logs each denial, so no further read is sent.
    may_read: Cell<bool>,
}

impl Writer<'_> {
    async fn rounds(&self, mut queue: mpsc::Receiver<Row>, space: &Semaphore) {
        let limit = if self.parallel == 1 { 1 } else { QUEUE_ROWS };
        let mut rows = Vec::new();
        let mut routes = Vec::new();
        let mut routes_due = Instant::now();
        while queue.recv_many(&mut rows, limit).await > 0 {
            space.add_permits(rows.iter().map(queued_bytes).sum());
            self.progress.borrow_mut().round_line = Some(rows[0].line);
            if rows.len() > 1 && routes_due <= Instant::now() {
                // Stale routes only cost a two-phase commit, and the writes report an unavailable cluster.
                routes = self.client.with_deadline(ROUTES_INTERVAL).routes().await.map_or(routes, |map| map.routes);
                routes_due = Instant::now() + ROUTES_INTERVAL;
            }
            let mut refused = self.send_all(plan(std::mem::take(&mut rows), &routes)).await;
            refused.sort_by_key(|put| put.line);
            self.send_all(refused.into_iter().map(|put| vec![put]).collect()).await;
            if self.stopping.get() {
                return;
            }
            self.progress.borrow_mut().round_line = None;
        }
    }

    async fn send_all(&self, batches: Vec<Vec<Put>>) -> Vec<Put> {
        let in_flight = self.window.borrow().batches();
        stream::iter(batches).map(|batch| self.send(batch)).buffer_unordered(in_flight).concat().await
    }

    /// Writes a batch. Returns its rows if the cluster refuses them together: a single row is retried after a conflict,
    /// is within the transaction limits, and its error identifies the line.
    async fn send(&self, batch: Vec<Put>) -> Vec<Put> {
        if self.stopping.get() {
            return Vec::new();
        }
        let rows: u64 = batch.iter().map(|put| put.rows).sum();
        self.progress.borrow_mut().unknown += rows;
        let began = Instant::now();
        let result = self.commit(&batch).await;
        self.window.borrow_mut().observe(began.elapsed());
        let mut progress = self.progress.borrow_mut();
        if !result.as_ref().is_err_and(Error::is_unknown) {
            progress.unknown -= rows;
        }
        match result {
            Ok(commits) => batch.iter().zip(commits).for_each(|(put, commit_ts)| progress.add(put, commit_ts)),
            Err(error) if batch.len() > 1 && may_succeed_singly(&error) => return batch,
            Err(error) => {
                progress.failures.extend(batch.iter().map(|put| put.line).min().map(|line| (line, error)));
                self.stopping.set(true);
            }
        }
        Vec::new()
    }

    /// Returns the commit timestamp of each row, or `None` if its key holds a lock.
    async fn commit(&self, batch: &[Put]) -> Result<Vec<Option<Timestamp>>, Error> {
        let mut options = TransactionOptions::default();
        if batch.len() > 1 {
            // Further runs would reserve all the keys, and hold up their writers, for the sake of one that is busy.
            options.max_runs = 1;
        }
        let work = |transaction: Transaction| async move {
            let locked = self.find_locks(&transaction, batch).await?;
            for (put, _) in batch.iter().zip(&locked).filter(|(_, is_locked)| !**is_locked) {
                match put.expire_at {
                    Some(at) => transaction.put_until(put.key.clone(), put.value.clone(), at),
                    None => transaction.put(put.key.clone(), put.value.clone()),
                }
            }
            Ok::<_, Error>((transaction, locked))
        };
        let (transaction, locked) = self.client.transaction_with(options, work).await?;
        Ok(locked.into_iter().map(|is_locked| transaction.commit_ts().filter(|_| !is_locked)).collect())
    }

    /// Whether the key of each row holds a lock. A user may have the right to write keys without that to read them.
    async fn find_locks(&self, transaction: &Transaction, batch: &[Put]) -> Result<Vec<bool>, Error> {
        if self.may_read.get() {
            let holds_lock = |value: Option<Bytes>| value.is_some_and(|value| is_lock(&value));
            match transaction.batch_get(batch.iter().map(|put| put.key.clone())).await {
                Ok(values) => return Ok(values.into_iter().map(holds_lock).collect()),
                Err(error) if error.is_permission_denied() => self.may_read.set(false),
                Err(error) => return Err(error),
            }
        }
        Ok(vec![false; batch.len()])
    }
}

fn may_succeed_singly(error: &Error) -> bool {
    !error.is_unknown() && !matches!(error.reason, Reason::Timeout | Reason::Unavailable)
}
