//! Reads ahead of the writer, in a thread and within bounded memory. Dropping the queue stops the thread at its next row.

use std::ops::ControlFlow;
use std::sync::Arc;

use drover_records::{Row, SortedRows};
use indicatif::ProgressBar;
use tokio::sync::{Semaphore, mpsc};
use tokio::task::{JoinHandle, spawn_blocking};

use super::file::File;
use super::order::Input;
use super::source::{Counts, Source};
use crate::cli::progress;

/// The size of a round, and so the capacity of a [`RowQueue`]. A larger row fills a round alone.
pub const ROUND_BYTES: usize = 4 << 20;
pub const ROUND_ROWS: usize = 8_192;

pub enum Queue {
    Rows(RowQueue),
    /// One file waits while the next is read. The writer advances the bar.
    Sorted(mpsc::Receiver<File>, ProgressBar),
}

/// An input that is being read.
pub struct Reading {
    pub queue: Queue,
    /// Its counts are complete only if the queue was read to its end.
    pub thread: JoinHandle<anyhow::Result<Counts>>,
    pub bar: ProgressBar,
}

impl Reading {
    pub fn start(input: Input) -> Self {
        match input {
            Input::FileOrder(source) => Self::in_file_order(source),
            Input::KeyOrder(rows, counts) => Self::in_key_order(*rows, counts),
        }
    }

    fn in_file_order(source: Source) -> Self {
        let (sender, rows) = mpsc::channel(ROUND_ROWS);
        let space = Arc::new(Semaphore::new(ROUND_BYTES));
        let bar = source.bar();
        let thread = spawn_blocking({
            let space = Arc::clone(&space);
            let bar = bar.clone();
            let each =
                move |row: Row| enqueue(row, &space, &sender).map_or(ControlFlow::Break(()), ControlFlow::Continue);
            move || source.read(&bar, each)
        });
        Self { queue: Queue::Rows(RowQueue { rows, space }), thread, bar }
    }

    fn in_key_order(mut rows: SortedRows, counts: Counts) -> Self {
        let (sender, files) = mpsc::channel(1);
        let bar = progress::bar(counts.written(), "{bar:30} {pos}/{len} rows eta {eta}");
        let thread = spawn_blocking(move || -> anyhow::Result<Counts> {
            while let Some(file) = File::read(&mut rows)? {
                if sender.blocking_send(file).is_err() {
                    break;
                }
            }
            Ok(counts)
        });
        Self { queue: Queue::Sorted(files, bar.clone()), thread, bar }
    }
}

/// Rows in file order. Each can be taken as soon as it has been read, so a slow pipe loads as it arrives.
pub struct RowQueue {
    rows: mpsc::Receiver<Row>,
    space: Arc<Semaphore>,
}

impl RowQueue {
    /// Waits for a row, and takes up to `limit`. Returns `None` at the end of the input.
    pub async fn take(&mut self, limit: usize) -> Option<Vec<Row>> {
        let mut rows = Vec::new();
        self.rows.recv_many(&mut rows, limit).await;
        self.space.add_permits(rows.iter().map(queued_bytes).sum());
        (!rows.is_empty()).then_some(rows)
    }
}

impl Drop for RowQueue {
    fn drop(&mut self) {
        self.space.close();
    }
}

fn queued_bytes(row: &Row) -> usize {
    (row.key.len() + row.value.len()).min(ROUND_BYTES)
}

/// Blocks until the queue has space. Returns `None` if the load has stopped.
fn enqueue(row: Row, space: &Semaphore, sender: &mpsc::Sender<Row>) -> Option<()> {
    futures::executor::block_on(async {
        space.acquire_many(queued_bytes(&row) as u32).await.ok()?.forget();
        sender.send(row).await.ok()
    })
}
