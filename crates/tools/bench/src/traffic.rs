use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::{ClientStats, Rows, Stage, Store};

/// Draws per key before a writer gives up and backs off. Writers skip keys whose last write is unacknowledged.
const DRAWS_PER_KEY: u32 = 16;
const BACKOFF: Duration = Duration::from_millis(5);

/// The client mix. Each client keeps one request in flight and sends the next as soon as it gets the response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Clients {
    /// Number of writers. Each has its own set of keys.
    pub writers: u64,
    /// Number of readers. Each reads from all keys.
    pub readers: u64,
    /// Number of random keys that each request writes or reads atomically.
    pub keys: usize,
}

/// A running set of clients.
pub struct Traffic {
    stop: CancellationToken,
    clients: JoinSet<ClientStats>,
}

impl Traffic {
    /// Starts the clients.
    ///
    /// # Panics
    /// If there are fewer than `clients.keys` rows per writer.
    pub fn start<S: Store>(store: &S, rows: &Arc<Rows>, clients: Clients, stage: &Stage) -> Traffic {
        let needed = clients.writers.max(1).checked_mul(clients.keys as u64);
        assert!(needed.is_some_and(|needed| needed <= rows.count()), "too few rows to give each writer its own keys");
        let stop = CancellationToken::new();
        let mut tasks = JoinSet::new();
        let one = |number: u64| Client {
            store: store.clone(),
            rows: Arc::clone(rows),
            stage: stage.clone(),
            stop: stop.clone(),
            keys: clients.keys,
            random: StdRng::seed_from_u64(number.wrapping_mul(0x9e37_79b9_7f4a_7c15)),
            stats: ClientStats::default(),
        };
        for number in 0..clients.writers {
            tasks.spawn(one(number).write(number, clients.writers));
        }
        for number in 0..clients.readers {
            tasks.spawn(one(clients.writers + number).read());
        }
        Traffic { stop, clients: tasks }
    }

    /// Stops the clients after their in-flight requests and returns their merged statistics.
    ///
    /// # Errors
    /// If a client panicked.
    pub async fn end(mut self) -> Result<ClientStats, tokio::task::JoinError> {
        self.stop.cancel();
        let mut all = ClientStats::default();
        while let Some(stats) = self.clients.join_next().await {
            all.add(&stats?);
        }
        Ok(all)
    }
}

struct Client<S> {
    store: S,
    rows: Arc<Rows>,
    stage: Stage,
    stop: CancellationToken,
    keys: usize,
    random: StdRng,
    stats: ClientStats,
}

impl<S: Store> Client<S> {
    /// Writes the rows for which `n % lanes == lane`.
    async fn write(mut self, lane: u64, lanes: u64) -> ClientStats {
        let own = (self.rows.count() - lane).div_ceil(lanes);
        while !self.stop.is_cancelled() {
            // `send` marks a drawn key as in flight, so no key is drawn twice.
            let mut drawn = Vec::with_capacity(self.keys);
            for _ in 0..DRAWS_PER_KEY * self.keys as u32 {
                let n = lane + lanes * self.random.random_range(0..own);
                drawn.extend(self.rows.send(n).map(|write| (n, write)));
                if drawn.len() == self.keys {
                    break;
                }
            }
            if drawn.is_empty() {
                tokio::time::sleep(BACKOFF).await;
                continue;
            }
            let rows = drawn.iter().map(|(n, write)| (self.rows.key(*n), self.rows.value(*n, *write))).collect();
            let began = self.stage.now();
            let done = self.store.put(rows).await;
            self.stats.writes.record(began, self.stage.now());
            match done {
                Ok(()) => {
                    drawn.into_iter().for_each(|(n, write)| self.rows.acknowledge(n, write));
                    self.stats.acknowledged += 1;
                }
                Err(error) => self.stats.record_error(&format!("write failed: {error}")),
            }
        }
        self.stats
    }

    async fn read(mut self) -> ClientStats {
        while !self.stop.is_cancelled() {
            let drawn: Vec<(u64, u32)> = (0..self.keys)
                .map(|_| self.random.random_range(0..self.rows.count()))
                .map(|n| (n, self.rows.acknowledged(n)))
                .collect();
            let keys = drawn.iter().map(|(n, _)| self.rows.key(*n)).collect();
            let began = self.stage.now();
            let found = self.store.get(keys).await;
            self.stats.reads.record(began, self.stage.now());
            match found {
                Ok(found) => {
                    for ((n, least), value) in drawn.into_iter().zip(&found) {
                        self.rows.check(n, least, value.as_ref(), &mut self.stats.flaws);
                    }
                }
                Err(error) => self.stats.record_error(&format!("read failed: {error}")),
            }
        }
        self.stats
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::sync::Mutex;
    use std::sync::atomic::{AtomicU64, Ordering};

    use bytes::Bytes;

    use super::*;
    use crate::verify;

    /// A store that loses one key of every `lose_every`th write and rejects every `reject_every`th write.
    #[derive(Clone)]
    struct Fake {
        rows: Arc<Mutex<HashMap<Bytes, Bytes>>>,
        writes: Arc<AtomicU64>,
        lose_every: u64,
        reject_every: u64,
    }

    impl Fake {
        fn new(lose_every: u64, reject_every: u64) -> Fake {
            Fake { rows: Arc::default(), writes: Arc::default(), lose_every, reject_every }
        }
    }

    impl Store for Fake {
        async fn put(&self, rows: Vec<(Bytes, Bytes)>) -> anyhow::Result<()> {
            tokio::task::yield_now().await;
            let n = self.writes.fetch_add(1, Ordering::SeqCst) + 1;
            anyhow::ensure!(!n.is_multiple_of(self.reject_every), "refused");
            // A lossy write drops its last row.
            let kept = rows.len() - usize::from(n.is_multiple_of(self.lose_every));
            self.rows.lock().unwrap().extend(rows.into_iter().take(kept));
            Ok(())
        }

        async fn get(&self, keys: Vec<Bytes>) -> anyhow::Result<Vec<Option<Bytes>>> {
            tokio::task::yield_now().await;
            let rows = self.rows.lock().unwrap();
            Ok(keys.iter().map(|key| rows.get(key).cloned()).collect())
        }
    }

    const ROWS: u64 = 50;
    const WRITES_PER_STAGE: u64 = 100;

    async fn run_traffic(store: &Fake, keys: usize) -> (ClientStats, Arc<Rows>) {
        let rows = Rows::new(ROWS, 32, |n| Bytes::from(format!("k{n:03}")));
        store.rows.lock().unwrap().extend((0..ROWS).map(|n| (rows.key(n), rows.value(n, 0))));
        let stage = Stage::default();
        let traffic = Traffic::start(store, &rows, Clients { writers: 3, readers: 2, keys }, &stage);
        for _ in 0..4 {
            let before = store.writes.load(Ordering::SeqCst);
            stage.advance();
            while store.writes.load(Ordering::SeqCst) < before + WRITES_PER_STAGE {
                tokio::task::yield_now().await;
            }
        }
        (traffic.end().await.unwrap(), rows)
    }

    #[tokio::test]
    async fn a_correct_store_has_no_anomalies() {
        for keys in [1, 2, 5] {
            let store = Fake::new(u64::MAX, u64::MAX);
            let (stats, rows) = run_traffic(&store, keys).await;
            assert_eq!((stats.errors, stats.flaws.is_empty()), (0, true), "{:?}", stats.flaws);
            assert_eq!(stats.acknowledged, store.writes.load(Ordering::SeqCst));
            for latencies in [&stats.writes, &stats.reads] {
                assert!(!latencies.baseline.is_empty() && !latencies.moving.is_empty());
                assert!(latencies.pause_us(0).is_some() && latencies.pause_us(1).is_none());
            }
            assert_eq!(verify(&store, &rows, || {}).await.unwrap(), crate::Anomalies::default());
        }
    }

    #[tokio::test]
    async fn a_lost_write_is_detected() {
        for keys in [1, 2] {
            let store = Fake::new(7, u64::MAX);
            let (stats, rows) = run_traffic(&store, keys).await;
            let mut flaws = verify(&store, &rows, || {}).await.unwrap();
            flaws.add(&stats.flaws);
            assert!(flaws.missing > 0 && stats.errors == 0, "{flaws:?}");
        }
    }

    #[tokio::test]
    async fn a_rejected_write_is_an_error_but_not_an_anomaly() {
        let store = Fake::new(u64::MAX, 77);
        let (stats, rows) = run_traffic(&store, 1).await;
        assert!(stats.errors > 0 && stats.first_error.as_deref() == Some("write failed: refused"), "{stats:?}");
        assert!(stats.flaws.is_empty() && verify(&store, &rows, || {}).await.unwrap().is_empty());
    }
}
