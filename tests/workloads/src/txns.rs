//! Transactions on a few keys, recorded in Jepsen's format for an isolation checker.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use drover_checkers::history::{self, ClientInfo, Recorder, Type};
use drover_checkers::isolation::{self, Datatype};
use drover_checkers::timestamps;
use drover_types::Error;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::{WorkloadClient, perform};

/// How long one check may take.
pub(crate) const CHECK_BUDGET: Duration = Duration::from_secs(60);

/// Clients that run short transactions. All written values are unique.
#[derive(Debug, Clone)]
pub struct Transactions {
    /// The key prefixes. Each key set has one key per prefix.
    pub keys: Vec<String>,
    /// The data type of the keys.
    pub kind: Datatype,
    /// Number of transactions after which the workload switches to a new key set.
    pub txns_per_key_set: u64,
    /// The random seed.
    pub seed: u64,
}

impl Transactions {
    /// Runs one task per client until `stop` is cancelled, then waits for the transactions in flight.
    ///
    /// # Panics
    /// If a read returns a malformed value.
    pub async fn run(&self, clients: Vec<impl WorkloadClient>, recorder: &Arc<Recorder>, stop: &CancellationToken) {
        let begun = Arc::new(AtomicU64::new(0));
        let mut tasks = JoinSet::new();
        for (number, client) in (0u64..).zip(clients) {
            let mut rng = StdRng::seed_from_u64(self.seed.wrapping_mul(1000).wrapping_add(number));
            let workload = self.clone();
            let recorder = recorder.clone();
            let begun = begun.clone();
            let stop = stop.clone();
            tasks.spawn(async move {
                while !stop.is_cancelled() {
                    let number = begun.fetch_add(1, Ordering::SeqCst);
                    // The history has the error.
                    let _ = workload.record(&client, &recorder, number, workload.choose(number, &mut rng)).await;
                }
            });
        }
        crate::join(tasks).await;
    }

    /// Returns the key set in use after `begun` transactions have started.
    fn key_set(&self, begun: u64) -> u64 {
        begun / self.txns_per_key_set.max(1)
    }

    fn key(&self, set: u64, which: usize) -> String {
        format!("{}{set:04}", self.keys[which])
    }

    /// Reads every key, saves the history in `dir`, and checks it.
    ///
    /// # Panics
    /// If a read fails, the history is not strictly serializable, or its timestamps do not follow real time.
    pub async fn check(&self, client: &dyn WorkloadClient, recorder: &Recorder, dir: &Path) {
        let begun = recorder.count(Type::Invoke) as u64;
        for set in 0..=self.key_set(begun) {
            let reads = (0..self.keys.len()).map(|which| json!(["r", self.key(set, which), null])).collect();
            self.record(client, recorder, begun + set, reads).await.expect("the final read succeeds");
        }
        let events = recorder.history();
        history::save(&dir.join(format!("{:?}.jsonl", self.kind)), &events).expect("the directory is writable");
        isolation::check(self.kind, &events, CHECK_BUDGET).assert_valid();
        timestamps::check(&events).assert_valid();
    }

    fn choose(&self, number: u64, rng: &mut StdRng) -> Value {
        let steps = (0..rng.random_range(1..=4)).map(|position: u64| {
            let key = self.key(self.key_set(number), rng.random_range(0..self.keys.len()));
            // The value is unique across all transactions.
            let value = number * 4 + position + 1;
            match (rng.random_bool(0.5), self.kind) {
                (true, _) => json!(["r", key, null]),
                (false, Datatype::List) => json!(["append", key, value]),
                (false, Datatype::Register) => json!(["w", key, value]),
            }
        });
        steps.collect()
    }

    /// Runs transaction `n` as its own process, because a process must not continue after an unknown outcome.
    async fn record(&self, client: &dyn WorkloadClient, recorder: &Recorder, n: u64, txn: Value) -> Result<(), Error> {
        let operation = perform::transaction(client, "", self.kind, &txn);
        perform::record(recorder, ClientInfo::new(n, "txn"), &txn, operation).await.map(drop)
    }
}
