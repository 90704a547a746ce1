//! Writes rows in rounds, and accounts for every row if the load stops.
//!
//! A thread reads rows into a bounded queue. A round takes all that are waiting and writes them as concurrent
//! transactions with distinct keys. The next round starts only after all have committed, so the last row of a key wins
//! and everything before the current round is known to be written.

use std::cell::{Cell, RefCell};
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_backup::WriteWindow;
use drover_client::{Client, Error, Reason};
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
    let (space, bar) = (Arc::new(Semaphore::new(QUEUE_BYTES)), source.bar());
    let reader = tokio::task::spawn_blocking({
        let (space, bar) = (Arc::clone(&space), bar.clone());
        move || {
            source.read(&bar, |row| enqueue(row, &space, &sender).map_or(ControlFlow::Break(()), ControlFlow::Continue))
        }
    });
    let window = RefCell::new(WriteWindow::new(parallel));
    let writer = Writer { client, parallel, window, progress: RefCell::default(), stopping: Cell::new(false) };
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
    let (report, written) = (progress.report(), progress.written);
    if writer.stopping.get() {
        return Err(progress.into_error(client).context(report));
    }
    let report = format!("{written} rows were written before the load stopped; correct the input and run it again");
    let counts = reader.await?.map_err(|error| error.context(report))?;
    let Counts { rows, malformed } = counts;
    anyhow::ensure!(
        rows == written + malformed,
        "{rows} rows were read, but {written} written and {malformed} malformed"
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
    /// Sent, with no definite response so far.
    unknown: u64,
    /// The first line of the round, until the round is complete.
    round_line: Option<u64>,
    /// The failed requests, with the first line of each.
    failures: Vec<(u64, Error)>,
}

impl Progress {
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
}

impl Writer<'_> {
    async fn rounds(&self, mut queue: mpsc::Receiver<Row>, space: &Semaphore) {
        let limit = if self.parallel == 1 { 1 } else { QUEUE_ROWS };
        let (mut rows, mut routes, mut routes_due) = (Vec::new(), Vec::new(), Instant::now());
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

    /// Writes a batch. Returns its rows if the cluster refuses them together: a single put has no conflicts and no
    /// transaction limits, and its error identifies the line.
    async fn send(&self, batch: Vec<Put>) -> Vec<Put> {
        if self.stopping.get() {
            return Vec::new();
        }
        let rows: u64 = batch.iter().map(|put| put.rows).sum();
        self.progress.borrow_mut().unknown += rows;
        let began = Instant::now();
        let result = if let [put @ Put { expire_at: None, .. }] = &batch[..] {
            self.client.put(put.key.clone(), put.value.clone()).await
        } else {
            let transaction = self.client.begin();
            for Put { key, value, expire_at, .. } in &batch {
                match *expire_at {
                    Some(at) => transaction.put_until(key.clone(), value.clone(), at),
                    None => transaction.put(key.clone(), value.clone()),
                }
            }
            transaction.commit().await
        };
        self.window.borrow_mut().observe(began.elapsed());
        let mut progress = self.progress.borrow_mut();
        if !result.as_ref().is_err_and(Error::is_unknown) {
            progress.unknown -= rows;
        }
        match result {
            Ok(commit_ts) => {
                let expiries = batch.iter().filter_map(|put| put.expire_at);
                progress.expired += expiries.filter(|&at| at <= commit_ts).count() as u64;
                progress.written += rows;
            }
            Err(error) if batch.len() > 1 && may_succeed_singly(&error) => return batch,
            Err(error) => {
                progress.failures.extend(batch.iter().map(|put| put.line).min().map(|line| (line, error)));
                self.stopping.set(true);
            }
        }
        Vec::new()
    }
}

fn may_succeed_singly(error: &Error) -> bool {
    !error.is_unknown() && !matches!(error.reason, Reason::Timeout | Reason::Unavailable)
}
