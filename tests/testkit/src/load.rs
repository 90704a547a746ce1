//! Loads rows into a cluster, and records each write in a ledger.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_client::Client;
use hdrhistogram::Histogram;
use rand::Rng;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::ledger::{Ledger, Outcome, outcome_of};

/// Returns incompressible bytes.
pub fn random_value(bytes: usize) -> Vec<u8> {
    let mut value = vec![0; bytes];
    rand::rng().fill_bytes(&mut value);
    value
}

/// Returns rows without end. Their first letters spread them over all groups, and `infix` follows the letter.
pub fn lettered_rows(infix: &'static str) -> impl Iterator<Item = (Bytes, Bytes)> + Send {
    (0u64..).zip((b'a'..=b'z').cycle().step_by(7)).map(move |(n, letter)| {
        (format!("{}{infix}{n:08}", char::from(letter)).into(), format!("value {n}").repeat(8).into())
    })
}

/// A callback that receives the key and outcome of each write.
pub type OnRow = Arc<dyn Fn(&Bytes, Outcome) + Send + Sync>;

/// Writes each row once, and records it in a ledger.
pub struct Load<I> {
    /// The rows to write. May be infinite if the load is cancelled externally.
    pub rows: I,
    /// Called after each write.
    pub on_row: OnRow,
}

/// The duration and latencies of a load.
#[derive(Debug, Clone)]
pub struct LoadReport {
    /// The total duration.
    pub took: Duration,
    /// Latencies of acknowledged writes, in microseconds.
    pub latency_us: Histogram<u64>,
}

impl LoadReport {
    /// Acknowledged writes per second.
    pub fn per_second(&self) -> f64 {
        self.latency_us.len() as f64 / self.took.as_secs_f64()
    }

    /// The latency of acknowledged writes at this percentile.
    pub fn latency(&self, percentile: f64) -> Duration {
        Duration::from_micros(self.latency_us.value_at_percentile(percentile))
    }
}

impl<I: Iterator<Item = (Bytes, Bytes)> + Send + 'static> Load<I> {
    /// Writes rows with one task per client, until they run out or `stop` is cancelled.
    ///
    /// # Panics
    /// If a key occurs twice.
    pub async fn run(self, clients: Vec<Client>, ledger: &Arc<Ledger>, stop: &CancellationToken) -> LoadReport {
        let began = Instant::now();
        let rows = Arc::new(Mutex::new(self.rows));
        let mut tasks = JoinSet::new();
        for client in clients {
            tasks.spawn(load(client, rows.clone(), ledger.clone(), self.on_row.clone(), stop.clone()));
        }
        let mut latency_us = histogram();
        while let Some(part) = tasks.join_next().await {
            latency_us.add(part.expect("a client does not panic")).expect("both have the same bounds");
        }
        LoadReport { took: began.elapsed(), latency_us }
    }
}

/// Creates a histogram for up to one hour, with three significant digits.
fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, 3_600_000_000, 3).expect("these bounds are valid")
}

async fn load<I: Iterator<Item = (Bytes, Bytes)>>(
    client: Client,
    rows: Arc<Mutex<I>>,
    ledger: Arc<Ledger>,
    on_row: OnRow,
    stop: CancellationToken,
) -> Histogram<u64> {
    let mut latency_us = histogram();
    while !stop.is_cancelled() {
        let Some((key, value)) = rows.lock().await.next() else { break };
        ledger.attempt(key.clone(), value.clone());
        let sent = Instant::now();
        let outcome = match client.put(key.clone(), value).await {
            Ok(_) => {
                latency_us.saturating_record(u64::try_from(sent.elapsed().as_micros()).unwrap_or(u64::MAX));
                Outcome::Acknowledged
            }
            Err(error) => outcome_of(&error),
        };
        ledger.end(&key, outcome);
        on_row(&key, outcome);
    }
    latency_us
}
