//! Writes rows in rounds, until the input ends, a write fails or a signal arrives.
//!
//! A round writes rows with distinct keys as concurrent transactions. The next round starts only after all have committed,
//! so the last row of a key wins and all earlier rounds are known to be written. In file order, a round takes all rows that
//! are waiting.
//!
//! In key order, several table files are offered at once, and rounds write only the rows that were not ingested. A file
//! enters only an empty range, so it replaces no lock.
//!
//! A transaction first reads its keys, and leaves out those that hold a lock. A lock that is acquired after that read
//! makes the commit conflict.

use std::cell::{Cell, RefCell};
use std::future::ready;
use std::pin::pin;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_backup::{Ingester, WriteWindow, is_lock};
use drover_client::{
    Client, Error, IngestOutcome, IngestPart, Reason, Route, SortedRows, Timestamp, Transaction, TransactionOptions,
};
use drover_records::{Put, chunks_within, last_rows};
use futures::future::join;
use futures::{StreamExt, stream};
use indicatif::ProgressBar;
use tokio::sync::{Mutex, mpsc};

use super::batch::plan;
use super::file::{File, Origin, input_rows, unpack};
use super::order::Input;
use super::progress::Progress;
use super::queue::{Queue, ROUND_BYTES, ROUND_ROWS, Reading, RowQueue};
use super::source::Counts;
use crate::cli::interrupt::{InFlight, Interrupts};
use crate::cli::{Notation, notice};

/// How often to fetch the routes, and how long to wait for them.
const ROUTES_INTERVAL: Duration = Duration::from_secs(2);
/// How long a signal waits for the responses in flight, which make the report exact.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A complete load.
pub struct Loaded {
    pub counts: Counts,
    /// How the rows were written, if table files were possible.
    pub method: Option<String>,
}

/// Writes every valid row of the input. A report shows a key in `notation`.
pub async fn run(client: &Client, input: Input, parallel: usize, notation: Notation) -> anyhow::Result<Loaded> {
    let (in_flight, mut signals) = InFlight::listen()?;
    let is_sorted = matches!(input, Input::KeyOrder(..));
    let is_pipe = matches!(&input, Input::FileOrder(source) if source.size().is_none());
    let Reading { queue, thread, bar } = Reading::start(input);
    let writer = Writer {
        client,
        parallel,
        notation,
        is_pipe,
        ingester: Ingester::default(),
        turn: Mutex::new(()),
        window: RefCell::new(WriteWindow::new(parallel)),
        routes: RefCell::default(),
        routes_due: Cell::new(Instant::now()),
        progress: RefCell::default(),
        stopping: Cell::new(false),
        has_gap: Cell::new(false),
        complete_files: Cell::new(0),
        may_read: Cell::new(true),
    };
    in_flight.set();
    let is_complete = writer.write_until_signal(queue, &mut signals).await;
    in_flight.clear();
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
    let method = is_sorted.then(|| progress.method());
    let Progress { written, locked, .. } = progress;
    if !is_complete {
        return Err(progress.into_error(client).context(report));
    }
    let report = format!("{written} rows were written before the load stopped; correct the input and run it again");
    let mut counts = thread.await?.map_err(|error| error.context(report))?;
    counts.locks += locked;
    anyhow::ensure!(
        written == counts.written(),
        "{} rows were read, but {written} written, {}",
        counts.rows,
        counts.skipped()
    );
    Ok(Loaded { counts, method })
}

struct Writer<'a> {
    client: &'a Client,
    parallel: usize,
    notation: Notation,
    is_pipe: bool,
    ingester: Ingester,
    /// Only one file at a time runs rounds, because each round fills the window.
    turn: Mutex<()>,
    window: RefCell<WriteWindow>,
    routes: RefCell<Vec<Route>>,
    routes_due: Cell<Instant>,
    progress: RefCell<Progress>,
    /// Set by a failure or a signal. No further request is sent.
    stopping: Cell<bool>,
    /// Set once a row has failed or was left out. After a signal, the requests in flight may still leave no gap.
    has_gap: Cell<bool>,
    /// How many files, from the first on, are completely written.
    complete_files: Cell<usize>,
    /// False once a read has been denied. The node logs each denial, so no further read is sent.
    may_read: Cell<bool>,
}

/// A part of a file that needs transactions.
struct Remaining<'a> {
    rows: SortedRows,
    origins: &'a [Origin],
    /// Set if the rows may have been ingested.
    unknown: Option<Error>,
}

/// What happened to the rows of a round before it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Earlier {
    Unwritten,
    /// They count as unknown already, and only a commit ends that.
    MaybeIngested,
}

impl Writer<'_> {
    /// Returns whether the whole input is written.
    async fn write_until_signal(&self, queue: Queue, signals: &mut Interrupts) -> bool {
        let mut writing = pin!(self.write(queue));
        if signals.run_cancellable(&mut writing).await.is_some() {
            return !self.has_gap.get();
        }
        self.stopping.set(true);
        if self.is_pipe && self.progress.borrow().unknown == 0 {
            return false;
        }
        // Rows without a response after the timeout or a second signal stay unknown.
        let drained = signals.run_cancellable(tokio::time::timeout(DRAIN_TIMEOUT, writing)).await;
        // Ctrl-C also ends the program that feeds a pipe, so the end of a pipe may not be the end of the data.
        matches!(drained, Some(Ok(()))) && !self.is_pipe && !self.has_gap.get()
    }

    /// Whether to write the next rows. If not, they are a gap.
    fn admit_rows(&self) -> bool {
        if self.stopping.get() {
            self.has_gap.set(true);
        }
        !self.stopping.get()
    }

    async fn write(&self, queue: Queue) {
        match queue {
            Queue::Rows(rows) => self.write_in_file_order(rows).await,
            Queue::Sorted(files, bar) => self.write_in_key_order(files, &bar).await,
        }
    }

    async fn write_in_file_order(&self, mut queue: RowQueue) {
        let limit = if self.parallel == 1 { 1 } else { ROUND_ROWS };
        while let Some(rows) = queue.take(limit).await {
            self.progress.borrow_mut().complete_before_line = Some(rows[0].line);
            if !self.admit_rows() {
                return;
            }
            let last_line = rows.last().map(|row| row.line);
            self.write_round(last_rows(rows), Earlier::Unwritten).await;
            if self.has_gap.get() {
                return;
            }
            // In JSON, further rows may follow on the same line.
            self.progress.borrow_mut().complete_before_line = last_line;
            if self.is_pipe && self.stopping.get() {
                return;
            }
        }
    }

    async fn write_in_key_order(&self, mut files: mpsc::Receiver<File>, bar: &ProgressBar) {
        let files = stream::poll_fn(|context| files.poll_recv(context)).take_while(|_| ready(self.admit_rows()));
        let writes = files.enumerate().map(|(index, file)| async move {
            let last_key = file.rows.last_key().map(|key| self.notation.abbreviate(key));
            let complete_before_line = file.complete_before_line;
            let is_complete = self.write_file(index, file).await;
            (index, is_complete, last_key, complete_before_line)
        });
        let mut written = pin!(writes.buffered(Ingester::FILES_AT_ONCE.min(self.parallel)));
        // After a failure, the files in flight are still awaited, so that the report counts their rows.
        while let Some((index, is_complete, last_key, complete_before_line)) = written.next().await {
            if is_complete && self.complete_files.get() == index {
                self.complete_files.set(index + 1);
                let mut progress = self.progress.borrow_mut();
                progress.complete_before_line = complete_before_line;
                progress.complete_up_to_key = last_key;
                bar.set_position(progress.written + progress.locked);
            }
        }
    }

    /// Returns whether all rows of the file are known to be written. `index` counts the earlier files.
    async fn write_file(&self, index: usize, file: File) -> bool {
        let File { rows, origins, has_expiries, .. } = file;
        // Asking for the turn before the offer has ended keeps the turns in key order.
        let (_turn, remaining) = join(self.turn.lock(), self.offer(rows, &origins, has_expiries)).await;
        let is_ingested = remaining.is_empty();
        for Remaining { rows, origins, unknown } in remaining {
            let earlier = if unknown.is_some() { Earlier::MaybeIngested } else { Earlier::Unwritten };
            for round in chunks_within(unpack(rows, origins), ROUND_ROWS, ROUND_BYTES, Put::bytes) {
                if !self.admit_rows() {
                    break;
                }
                let last_key = round.last().map(|put| self.notation.abbreviate(&put.key));
                self.write_round(round, earlier).await;
                if !self.has_gap.get() && self.complete_files.get() == index {
                    self.progress.borrow_mut().complete_up_to_key = last_key;
                }
            }
            let mut progress = self.progress.borrow_mut();
            if self.stopping.get() && progress.unknown > 0 {
                progress.failures.extend(origins.iter().map(|origin| origin.line).min().zip(unknown));
            }
        }
        is_ingested || !self.has_gap.get()
    }

    /// Offers rows as a table file, counts those that are ingested, and returns the others.
    async fn offer<'o>(&self, rows: SortedRows, mut origins: &'o [Origin], has_expiries: bool) -> Vec<Remaining<'o>> {
        let keys = rows.interval().expect("a file has rows");
        self.progress.borrow_mut().unknown += input_rows(origins);
        let parts = self.ingester.offer(self.client, &keys, rows, None).await;
        let mut progress = self.progress.borrow_mut();
        let mut remaining = Vec::new();
        for IngestPart { rows, outcome } in parts {
            let (own, later) = origins.split_at(rows.len());
            origins = later;
            let count = input_rows(own);
            match outcome {
                IngestOutcome::Ingested { commit_ts } => {
                    progress.unknown -= count;
                    progress.written += count;
                    progress.ingested += count;
                    if has_expiries {
                        let expiries = rows.iter().filter_map(|row| row.expire_at);
                        progress.expired += expiries.filter(|at| *at <= commit_ts).count() as u64;
                    }
                }
                IngestOutcome::Failed(error) if error.is_unknown() => {
                    remaining.push(Remaining { rows, origins: own, unknown: Some(error) });
                }
                IngestOutcome::Failed(_) | IngestOutcome::Declined(_) => {
                    progress.unknown -= count;
                    remaining.push(Remaining { rows, origins: own, unknown: None });
                }
            }
        }
        remaining
    }

    async fn write_round(&self, puts: Vec<Put>, earlier: Earlier) {
        if puts.len() > 1 && self.routes_due.get() <= Instant::now() {
            // Stale routes only cost a two-phase commit, and the writes report an unavailable cluster.
            if let Ok(map) = self.client.with_deadline(ROUTES_INTERVAL).routes().await {
                *self.routes.borrow_mut() = map.routes;
            }
            self.routes_due.set(Instant::now() + ROUTES_INTERVAL);
        }
        let batches = plan(puts, &self.routes.borrow());
        let mut refused = self.send_all(batches, earlier).await;
        refused.sort_by_key(|put| put.line);
        self.send_all(refused.into_iter().map(|put| vec![put]).collect(), earlier).await;
    }

    async fn send_all(&self, batches: Vec<Vec<Put>>, earlier: Earlier) -> Vec<Put> {
        let in_flight = self.window.borrow().batches();
        stream::iter(batches).map(|batch| self.send(batch, earlier)).buffer_unordered(in_flight).concat().await
    }

    /// Writes a batch. Returns its rows if the cluster refuses them together: a single row is retried after a conflict,
    /// is within the transaction limits, and its error identifies the line.
    async fn send(&self, batch: Vec<Put>, earlier: Earlier) -> Vec<Put> {
        if !self.admit_rows() {
            return Vec::new();
        }
        let rows: u64 = batch.iter().map(|put| put.rows).sum();
        if earlier == Earlier::Unwritten {
            self.progress.borrow_mut().unknown += rows;
        }
        let began = Instant::now();
        let result = self.commit(&batch).await;
        self.window.borrow_mut().observe(began.elapsed());
        let mut progress = self.progress.borrow_mut();
        if !result.as_ref().is_err_and(|error| error.is_unknown() || earlier == Earlier::MaybeIngested) {
            progress.unknown -= rows;
        }
        match result {
            Ok(commits) => batch.iter().zip(commits).for_each(|(put, commit_ts)| progress.add(put, commit_ts)),
            Err(error) if batch.len() > 1 && may_succeed_singly(&error) => return batch,
            Err(error) => {
                progress.failures.extend(batch.iter().map(|put| put.line).min().map(|line| (line, error)));
                self.stopping.set(true);
                self.has_gap.set(true);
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
