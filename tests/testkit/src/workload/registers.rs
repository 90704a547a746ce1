use std::sync::Arc;

use bytes::Bytes;
use drover_client::{Client, CompareAndSet};
use drover_kv::{Error, Expectation, Update, Versioned};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::completion_of;
use crate::history::{Action, Completion, Expect, Recorder, Reply, Seen};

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
    pub async fn run(&self, clients: Vec<Client>, recorder: &Arc<Recorder>, stop: &CancellationToken) {
        let mut tasks = JoinSet::new();
        for (number, client) in (0u64..).zip(clients) {
            let worker = Worker {
                number,
                client,
                keys: self.keys.clone(),
                mix: self.mix,
                recorder: recorder.clone(),
                rng: StdRng::seed_from_u64(self.seed.wrapping_mul(1000).wrapping_add(number)),
                writes: 0,
                last: None,
            };
            tasks.spawn(worker.run(stop.clone()));
        }
        while let Some(ended) = tasks.join_next().await {
            ended.expect("a client does not panic");
        }
    }

    /// Records a final read of every key.
    ///
    /// # Errors
    /// If a read fails.
    pub async fn final_read(&self, client: &Client, recorder: &Recorder) -> Result<(), Error> {
        for key in &self.keys {
            let call = recorder.call(u64::MAX, key.clone(), Action::Read);
            let read = client.get(key.clone()).await?.map(|version| seen(&version));
            recorder.end(call, Completion::Answered(Reply::Read(read)));
        }
        Ok(())
    }
}

struct Worker {
    number: u64,
    client: Client,
    keys: Vec<String>,
    mix: Mix,
    recorder: Arc<Recorder>,
    rng: StdRng,
    writes: u64,
    /// The version that this client saw last. Expecting it lets some comparisons succeed.
    last: Option<Seen>,
}

impl Worker {
    async fn run(mut self, stop: CancellationToken) {
        while !stop.is_cancelled() {
            let key = self.keys[self.rng.random_range(0..self.keys.len())].clone();
            let action = self.choose();
            let call = self.recorder.call(self.number, key.clone(), action);
            let completion = self.perform(key, action).await.unwrap_or_else(|error| completion_of(&error));
            self.recorder.end(call, completion);
            if let Completion::Answered(Reply::Read(seen) | Reply::CompareFailed(seen)) = completion {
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
                let expect = self.choose_expectation();
                let update = if self.rng.random_ratio(1, 8) { None } else { Some(self.next_value()) };
                Action::Cas { expect, update }
            }
        }
    }

    fn choose_expectation(&mut self) -> Expect {
        match (self.last, self.rng.random_range(0..6)) {
            (Some(seen), 0..=2) => Expect::Version(seen.commit_ts),
            (Some(Seen { value: Some(value), .. }), 3) => Expect::Value(value),
            (_, 4) => Expect::Present,
            _ => Expect::Absent,
        }
    }

    /// Returns a value that is unique across all clients.
    fn next_value(&mut self) -> u64 {
        self.writes += 1;
        self.number * 1_000_000_000 + self.writes
    }

    async fn perform(&self, key: String, action: Action) -> Result<Completion, Error> {
        let response = match action {
            Action::Read => Reply::Read(self.client.get(key).await?.map(|version| seen(&version))),
            Action::Write { value } => Reply::Written { commit_ts: self.client.put(key, encode(value)).await?.raw() },
            Action::Delete => Reply::Written { commit_ts: self.client.delete(key).await?.raw() },
            Action::Cas { expect, update } => {
                let update = update.map_or(Update::Delete, |value| Update::Put { value: encode(value), ttl_ms: None });
                match self.client.compare_and_set(key, expectation(expect), update).await? {
                    CompareAndSet::Written { commit_ts } => Reply::Written { commit_ts: commit_ts.raw() },
                    CompareAndSet::Failed { current } => Reply::CompareFailed(current.as_ref().map(seen)),
                }
            }
        };
        Ok(Completion::Answered(response))
    }
}

fn encode(value: u64) -> Bytes {
    value.to_string().into()
}

fn seen(version: &Versioned) -> Seen {
    let text = std::str::from_utf8(&version.value).ok();
    let value = text.and_then(|text| text.parse().ok()).expect("only numbers are written to these keys");
    Seen { value: Some(value), commit_ts: version.commit_ts.raw() }
}

fn expectation(expect: Expect) -> Expectation {
    match expect {
        Expect::Absent => Expectation::Absent,
        Expect::Present => Expectation::Present,
        Expect::Value(value) => Expectation::Value(encode(value)),
        Expect::Version(commit_ts) => Expectation::Version(drover_hlc::Timestamp::from_raw(commit_ts)),
    }
}
