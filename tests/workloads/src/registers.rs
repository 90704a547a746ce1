//! Reads, writes and compare-and-sets of single keys.

use std::sync::Arc;

use drover_checkers::history::{ClientInfo, Recorder};
use drover_checkers::register::{Action, Expect, Reply, Seen};
use drover_types::Error;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::{WorkloadClient, perform};

/// The relative weights of the operation kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Mix {
    /// Reads.
    pub read: u32,
    /// Writes.
    pub write: u32,
    /// Deletes.
    pub delete: u32,
    /// Compare-and-sets, half of them by version and the rest by value, presence or absence.
    pub cas: u32,
}

impl Default for Mix {
    fn default() -> Self {
        Self { read: 5, write: 3, delete: 1, cas: 3 }
    }
}

/// Clients that contend for a few keys. Values are unique numbers.
#[derive(Debug, Clone)]
pub struct Registers {
    /// The keys.
    pub keys: Vec<String>,
    /// The operation mix.
    pub mix: Mix,
    /// The random seed.
    pub seed: u64,
}

impl Registers {
    /// Runs one task per client until `stop` is cancelled, then waits for the operations in flight.
    ///
    /// # Panics
    /// If a read returns a value that is not a number.
    pub async fn run(&self, clients: Vec<impl WorkloadClient>, recorder: &Arc<Recorder>, stop: &CancellationToken) {
        let mut tasks = JoinSet::new();
        for (number, client) in (0u64..).zip(clients) {
            let worker = Worker {
                number,
                keys: self.keys.clone(),
                mix: self.mix,
                recorder: recorder.clone(),
                rng: StdRng::seed_from_u64(self.seed.wrapping_mul(1000).wrapping_add(number)),
                writes: 0,
                last: None,
            };
            tasks.spawn(worker.run(client, stop.clone()));
        }
        crate::join(tasks).await;
    }

    /// Records a final read of every key.
    ///
    /// # Errors
    /// If a read fails.
    pub async fn final_read(&self, client: &dyn WorkloadClient, recorder: &Recorder) -> Result<(), Error> {
        for key in &self.keys {
            record(client, recorder, u64::MAX, key, Action::Read).await?;
        }
        Ok(())
    }
}

struct Worker {
    number: u64,
    keys: Vec<String>,
    mix: Mix,
    recorder: Arc<Recorder>,
    rng: StdRng,
    writes: u64,
    /// The version that this client saw last. Expecting it lets some comparisons succeed.
    last: Option<Seen>,
}

impl Worker {
    async fn run(mut self, client: impl WorkloadClient, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let key = self.keys[self.rng.random_range(0..self.keys.len())].clone();
            let action = self.choose();
            let reply = record(&client, &self.recorder, self.number, &key, action).await;
            if let Ok(Reply::Read(seen) | Reply::CompareFailed(seen)) = reply {
                self.last = seen;
            }
        }
    }

    fn choose(&mut self) -> Action {
        let Mix { read, write, delete, cas } = self.mix;
        let dice = self.rng.random_range(0..read + write + delete + cas);
        match dice {
            n if n < read => Action::Read,
            n if n < read + write => Action::Write { value: self.next_value() },
            n if n < read + write + delete => Action::Delete,
            _ => {
                let expect = choose_expectation(self.last, &mut self.rng);
                let update = if self.rng.random_ratio(1, 8) { None } else { Some(self.next_value()) };
                Action::Cas { expect, update }
            }
        }
    }

    /// Returns a value that is unique across all clients.
    fn next_value(&mut self) -> u64 {
        self.writes += 1;
        self.number * 1_000_000_000 + self.writes
    }
}

/// Draws the condition of a compare-and-set, for a client whose last reply showed `last`.
pub fn choose_expectation(last: Option<Seen>, rng: &mut StdRng) -> Expect {
    match (last, rng.random_range(0..6)) {
        (Some(Seen { commit_ts: Some(ts), .. }), 0..=2) => Expect::Version(ts),
        (Some(Seen { value: Some(value), .. }), 0..=3) => Expect::Value(value),
        (_, 4) => Expect::Present,
        _ => Expect::Absent,
    }
}

async fn record(
    client: &dyn WorkloadClient,
    recorder: &Recorder,
    process: u64,
    key: &str,
    action: Action,
) -> Result<Reply, Error> {
    let who = ClientInfo::new(process, "register");
    let request = json!({"key": key, "action": action});
    let mut completion = perform::record(recorder, who, &request, perform::register(client, "", &request)).await?;
    Ok(serde_json::from_value(completion.value["answer"].take()).expect("a completion has a reply"))
}
