//! Transactions on a few keys, recorded in Jepsen's format for an isolation checker.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use drover_client::{Client, Transaction};
use drover_kv::Error;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// The data type of each key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A list; transactions append to it and read all of it.
    List,
    /// One number; transactions write and read it.
    Register,
}

/// Clients that run short transactions. All written values are unique.
#[derive(Debug, Clone)]
pub struct Transactions {
    /// The key prefixes. Each key set has one key per prefix.
    pub keys: Vec<String>,
    /// The data type of the keys.
    pub kind: Kind,
    /// Number of transactions after which the workload switches to a new key set.
    pub txns_per_key_set: u64,
    /// The random seed.
    pub seed: u64,
}

/// Records one JSON object per invocation and completion, in real-time order.
#[derive(Debug, Default)]
pub struct TxnRecorder {
    lines: Mutex<Vec<Value>>,
    committed: AtomicUsize,
    processes: AtomicU64,
}

impl TxnRecorder {
    fn push(&self, kind: &str, process: u64, ops: &[Value]) {
        let mut lines = self.lines.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        let index = lines.len();
        lines.push(json!({ "index": index, "type": kind, "f": "txn", "process": process, "value": ops }));
        if kind == "ok" {
            self.committed.fetch_add(1, Ordering::SeqCst);
        }
    }

    /// How many transactions were acknowledged.
    pub fn committed(&self) -> usize {
        self.committed.load(Ordering::SeqCst)
    }

    /// Counts the events of one type: `invoke`, `ok`, `fail` or `info`.
    pub fn count(&self, kind: &str) -> usize {
        let lines = self.lines.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        lines.iter().filter(|line| line["type"] == kind).count()
    }

    /// The history as JSON lines.
    pub fn history(&self) -> String {
        let lines = self.lines.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        lines.iter().map(|line| format!("{line}\n")).collect()
    }

    /// Allocates a process id. An id must not be reused after an unknown outcome.
    fn process(&self) -> u64 {
        self.processes.fetch_add(1, Ordering::SeqCst)
    }
}

impl Transactions {
    /// Runs one task per client until `stop` is cancelled, then waits for the transactions in flight.
    ///
    /// # Panics
    /// If a read returns a malformed value.
    pub async fn run(&self, clients: Vec<Client>, recorder: &Arc<TxnRecorder>, stop: &CancellationToken) {
        let begun = Arc::new(AtomicU64::new(0));
        let mut tasks = JoinSet::new();
        for (number, client) in (0u64..).zip(clients) {
            let rng = StdRng::seed_from_u64(self.seed.wrapping_mul(1000).wrapping_add(number));
            let worker = Worker {
                workload: self.clone(),
                client,
                recorder: Arc::clone(recorder),
                begun: Arc::clone(&begun),
                rng,
                process: recorder.process(),
            };
            tasks.spawn(worker.run(stop.clone()));
        }
        while let Some(result) = tasks.join_next().await {
            result.expect("a client does not panic");
        }
    }

    /// Returns the key set in use after `begun` transactions have started.
    fn key_set(&self, begun: u64) -> u64 {
        begun / self.txns_per_key_set.max(1)
    }

    fn key(&self, set: u64, which: usize) -> String {
        format!("{}{set:04}", self.keys[which])
    }

    /// Records a final read of every key, in one transaction per key set.
    ///
    /// # Errors
    /// If a read fails.
    pub async fn final_read(&self, client: &Client, recorder: &TxnRecorder) -> Result<(), Error> {
        let begun = recorder.count("invoke") as u64;
        for set in 0..=self.key_set(begun) {
            let process = recorder.process();
            let wanted = |which| json!(["r", self.key(set, which), null]);
            recorder.push("invoke", process, &(0..self.keys.len()).map(wanted).collect::<Vec<_>>());
            let txn = client.begin();
            let mut seen = Vec::new();
            for which in 0..self.keys.len() {
                let key = self.key(set, which);
                let value = txn.get(key.clone()).await?;
                seen.push(json!(["r", key, decode(self.kind, value.as_deref())]));
            }
            txn.commit().await?;
            recorder.push("ok", process, &seen);
        }
        Ok(())
    }
}

struct Worker {
    workload: Transactions,
    client: Client,
    recorder: Arc<TxnRecorder>,
    begun: Arc<AtomicU64>,
    rng: StdRng,
    process: u64,
}

impl Worker {
    async fn run(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let number = self.begun.fetch_add(1, Ordering::SeqCst);
            let requested = self.choose(number);
            self.recorder.push("invoke", self.process, &requested);
            let txn = self.client.begin();
            let result = async {
                let seen = self.perform(&txn, &requested).await?;
                txn.commit().await?;
                Ok::<_, Error>(seen)
            };
            match result.await {
                Ok(seen) => self.recorder.push("ok", self.process, &seen),
                Err(error) if error.is_unknown() => {
                    self.recorder.push("info", self.process, &requested);
                    self.process = self.recorder.process();
                }
                Err(_) => self.recorder.push("fail", self.process, &requested),
            }
        }
    }

    fn choose(&mut self, number: u64) -> Vec<Value> {
        let set = self.workload.key_set(number);
        let (operations, keys) = (self.rng.random_range(1..=4), self.workload.keys.len());
        let choose = |position: u64| {
            let key = self.workload.key(set, self.rng.random_range(0..keys));
            // The value is unique across all transactions.
            let value = number * 4 + position + 1;
            match (self.rng.random_bool(0.5), self.workload.kind) {
                (true, _) => json!(["r", key, null]),
                (false, Kind::List) => json!(["append", key, value]),
                (false, Kind::Register) => json!(["w", key, value]),
            }
        };
        (0..operations).map(choose).collect()
    }

    async fn perform(&self, txn: &Transaction, requested: &[Value]) -> Result<Vec<Value>, Error> {
        let mut seen = Vec::new();
        for operation in requested {
            let key = operation[1].as_str().expect("keys are strings").to_owned();
            match operation[0].as_str() {
                Some("r") => {
                    let value = txn.get(key.clone()).await?;
                    seen.push(json!(["r", key, decode(self.workload.kind, value.as_deref())]));
                }
                Some("append") => {
                    let before = txn.get(key.clone()).await?;
                    let mut list = before.map(|list| list.to_vec()).unwrap_or_default();
                    list.extend_from_slice(format!("{},", operation[2]).as_bytes());
                    txn.put(key, list);
                    seen.push(operation.clone());
                }
                _ => {
                    txn.put(key, operation[2].to_string());
                    seen.push(operation.clone());
                }
            }
        }
        Ok(seen)
    }
}

/// Converts a stored value for the checker. A missing list is empty, and a missing register is `null`.
fn decode(kind: Kind, value: Option<&[u8]>) -> Value {
    let text = value.map(|value| std::str::from_utf8(value).expect("only text is written to these keys"));
    let number = |text: &str| text.parse::<u64>().expect("only numbers are written to these keys");
    match (text, kind) {
        (None, Kind::List) => json!([]),
        (None, Kind::Register) => Value::Null,
        (Some(text), Kind::List) => text.split_terminator(',').map(number).collect(),
        (Some(text), Kind::Register) => number(text).into(),
    }
}
