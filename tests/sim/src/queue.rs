//! A queue on the adapter layer, which every node serves as a port would. Its clients die with their node.
//!
//! The head holds the positions of the next pop and the next push, and guards one row for each element.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bytes::{Buf, Bytes};
use drover_front::{Authority, Front, Ingress, PerAttachment, WatchLimits};
use drover_kit::adapter::{Job, Result, Store, Txn};
use futures::future::{BoxFuture, join_all};
use tokio::time::sleep;

use crate::history::{EventKind, History};
use crate::machine::now;

/// The name of the keyspace and of its protocol.
pub const KEYSPACE: &str = "queue";
/// Starts the keys of the elements, which sort after the head.
pub const ELEMENTS: &str = "row/";
const HEAD: Bytes = Bytes::from_static(b"head");
/// Producers on each node. Their pushes share batches.
const PRODUCERS: usize = 2;

/// What the clients of all nodes share.
pub struct Queue {
    history: History,
    produce_until: Duration,
    elements: AtomicU64,
    /// The positions after the last acknowledged push, and after the last element that is known to be gone.
    pushed: AtomicU64,
    popped: AtomicU64,
}

impl Queue {
    /// Creates the workload.
    pub fn new(history: History, produce_until: Duration) -> Arc<Self> {
        let (elements, pushed, popped) = Default::default();
        Arc::new(Self { history, produce_until, elements, pushed, popped })
    }

    /// Whether the consumers have taken every acknowledged element.
    pub fn is_drained(&self) -> bool {
        self.popped.load(SeqCst) >= self.pushed.load(SeqCst)
    }

    /// Runs one node's clients. Never returns.
    pub async fn serve(self: Arc<Self>, node: String, front: Arc<Front>) {
        let ingress = Ingress::new(Arc::default(), Authority::new(false), 64 << 20);
        ingress.start(&front, front.drained());
        ingress.open(Arc::clone(&front), WatchLimits::new(10, 64 << 20, Duration::from_secs(30), Duration::MAX));
        let clients = async |store: Arc<Store>| {
            tokio::join!(join_all((0..PRODUCERS).map(|_| self.produce(&node, &store))), self.consume(&node, &store));
        };
        PerAttachment::new(ingress.serve(KEYSPACE, KEYSPACE, None), Store::new).maintain(&clients).await;
    }

    async fn produce(&self, node: &str, store: &Arc<Store>) {
        while now() < self.produce_until {
            let began = now();
            let element = self.elements.fetch_add(1, SeqCst);
            let job = Job::from_fn(vec![], vec![HEAD], move |txn| Box::pin(push(txn, element)));
            let result = store.run_one(&store.attachment().background(), job).await;
            if !result.as_ref().is_err_and(|error| error.is_unknown()) {
                let position = result.ok().map(|done| done.output);
                self.pushed.fetch_max(position.map_or(0, |position| position + 1), SeqCst);
                self.history.record(node, began, EventKind::Pushed { element, position });
            }
            sleep(Duration::from_millis(rand::random_range(0..1_200))).await;
        }
    }

    async fn consume(&self, node: &str, store: &Arc<Store>) {
        loop {
            let began = now();
            match self.pop_or_wait(store).await {
                Ok(Some((position, element))) => {
                    self.popped.fetch_max(position + 1, SeqCst);
                    self.history.record(node, began, EventKind::Popped { position, element });
                }
                Ok(None) | Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
    }

    /// Waits without a timeout, which would hide a missed write.
    async fn pop_or_wait(&self, store: &Arc<Store>) -> Result<Option<Popped>> {
        let session = store.attachment().background();
        let pushed_before = self.pushed.load(SeqCst);
        let first = store.run_one(&session, Job::new(vec![], vec![HEAD], pop)).await?;
        if first.output.is_some() {
            return Ok(first.output);
        }
        // Pops with unknown outcomes may have taken these.
        self.popped.fetch_max(pushed_before, SeqCst);
        let waiting = store.wait(&session, vec![HEAD], first.snapshot, Some(0), pop)?;
        Ok(waiting.until(std::future::pending()).await?.map(|done| done.output))
    }
}

/// A position, and its element unless the row is missing.
type Popped = (u64, Option<u64>);

fn row(position: u64) -> Bytes {
    format!("{ELEMENTS}{position}").into()
}

fn encode(numbers: &[u64]) -> Bytes {
    numbers.iter().flat_map(|number| number.to_be_bytes()).collect()
}

async fn head(txn: &mut Txn) -> Result<[u64; 2]> {
    let mut row = txn.get(&HEAD.clone()).await?;
    Ok([(); 2].map(|()| row.as_mut().map_or(0, |row| row.value.get_u64())))
}

async fn push(txn: &mut Txn, element: u64) -> Result<u64> {
    let [first, end] = head(txn).await?;
    txn.put(row(end), encode(&[element]), None)?;
    txn.put(HEAD, encode(&[first, end + 1]), None).map(|()| end)
}

fn pop(txn: &mut Txn) -> BoxFuture<'_, Result<Option<Popped>>> {
    Box::pin(async move {
        let [first, end] = head(txn).await?;
        if first == end {
            return Ok(None);
        }
        let element = txn.peek(&row(first)).await?.map(|mut row| row.value.get_u64());
        txn.delete(row(first))?;
        txn.put(HEAD, encode(&[first + 1, end]), None).map(|()| Some((first, element)))
    })
}
