//! Simulated clients. Each runs the real Rust client on its own host.
//!
//! Workload clients record their results in the [`History`], while others move ranges and replace replicas. When all
//! have stopped, the verifier waits for the cluster to quiesce and reads the data again. A client's random choices
//! depend only on the seed and its name.

mod bank;
mod changes;
mod lists;
mod liveness;
mod numbers;
mod queue;
mod verify;
mod watcher;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Result, bail};
pub use bank::{ACCOUNTS, INITIAL_BALANCE};
use drover_client::{Client, Error};
pub use lists::LISTS;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::history::{EventKind, History, Outcome};
use crate::machine::now;
use crate::node::PORT;
use crate::queue::Queue;
use crate::scenario::{SLEEP_PAUSE, Scenario};

/// How long clients keep running after the last fault ends.
pub const RUN_AFTER_FAULTS: Duration = Duration::from_secs(3);
/// Request deadline. Kept short so that some outcomes are unknown.
const DEADLINE: Duration = Duration::from_millis(2_500);
/// How long to wait for the initial connection, and for the cluster to quiesce at the end.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
/// How long after its deadline a write with an unknown outcome can be settled.
const SETTLE_WINDOW: Duration = Duration::from_secs(5);

/// State shared by all clients of a run.
#[derive(Clone)]
pub struct Shared {
    /// Seeds each client's random generator, together with the client's name.
    pub seed: u64,
    /// What the run does.
    pub scenario: Scenario,
    /// The history of client operations.
    pub history: History,
    /// The adapter's queue, if the nodes serve it.
    pub queue: Option<Arc<Queue>>,
    /// Number of workload clients still running.
    pub active_clients: Arc<AtomicUsize>,
}

/// A named client.
struct Worker {
    name: String,
    random: StdRng,
    client: Client,
    shared: Shared,
}

/// Returns each client's name and task.
pub fn all(shared: &Shared) -> Vec<(String, futures::future::LocalBoxFuture<'static, Result<()>>)> {
    let mut clients: Vec<(String, futures::future::LocalBoxFuture<'static, Result<()>>)> = Vec::new();
    for writer in 0..numbers::WRITERS {
        clients.push(worker(shared, format!("writer{writer}"), async move |worker: &mut Worker| {
            worker.write(writer).await
        }));
    }
    clients.push(worker(shared, "reader".to_owned(), Worker::read));
    clients.push(worker(shared, "teller0".to_owned(), Worker::transfer));
    clients.push(worker(shared, "teller1".to_owned(), Worker::transfer));
    clients.push(worker(shared, "auditor".to_owned(), Worker::audit));
    clients.push(worker(shared, "appender0".to_owned(), Worker::append));
    clients.push(worker(shared, "appender1".to_owned(), Worker::append));
    if let Some(queue) = shared.queue.clone() {
        clients
            .push(worker(shared, "queue".to_owned(), async move |worker: &mut Worker| worker.tend_queue(&queue).await));
    }
    match &shared.scenario {
        Scenario::Random => {
            clients.push(worker(shared, "operator".to_owned(), Worker::replace_replicas));
            clients.push(worker(shared, "mover".to_owned(), Worker::move_ranges));
            if shared.scenario.loses_log(shared.seed) {
                clients.push(worker(shared, "policy".to_owned(), Worker::start_repairs));
            }
            if shared.scenario.watches(shared.seed) {
                clients.push(worker(shared, "watcher".to_owned(), Worker::watch_parts));
            }
            if shared.seed % 4 == 3 {
                clients.push(worker(shared, "stepper".to_owned(), Worker::set_step));
            }
        }
        Scenario::Liveness(episode) => {
            let own = episode.clone();
            clients.push(worker(shared, "operator".to_owned(), async move |worker: &mut Worker| {
                worker.set_up(&own).await
            }));
            for &node in episode.majority() {
                for (group, prefix) in liveness::PREFIXES {
                    let own = episode.clone();
                    let sample = async move |worker: &mut Worker| worker.sample(&own, node, group, prefix).await;
                    clients.push(worker(shared, format!("sampler{node}-{group}"), sample));
                }
            }
        }
    }
    shared.active_clients.store(clients.len(), Ordering::SeqCst);
    let verifier = shared.clone();
    clients.push((
        "verifier".to_owned(),
        Box::pin(async move { Worker::start(verifier, "verifier".to_owned()).await?.verify().await }),
    ));
    clients
}

fn worker(
    shared: &Shared,
    name: String,
    work: impl AsyncFnOnce(&mut Worker) -> Result<()> + 'static,
) -> (String, futures::future::LocalBoxFuture<'static, Result<()>>) {
    let shared = shared.clone();
    let own = name.clone();
    let work = async move {
        let mut worker = Worker::start(shared.clone(), own).await?;
        work(&mut worker).await?;
        shared.active_clients.fetch_sub(1, Ordering::SeqCst);
        Ok(())
    };
    (name, Box::pin(work))
}

fn outcome<T>(result: Result<T, Error>, ts: impl FnOnce(T) -> drover_client::Timestamp) -> Outcome {
    match result {
        Ok(done) => Outcome::Done(ts(done)),
        Err(error) if error.is_unknown() => Outcome::Unknown(error.message),
        Err(error) => Outcome::Never(error.message),
    }
}

impl Worker {
    async fn start(shared: Shared, name: String) -> Result<Self> {
        let mixed = name.bytes().fold(shared.seed, |mixed, byte| mixed.wrapping_mul(31).wrapping_add(byte.into()));
        let endpoints: Vec<String> = (1..=shared.scenario.nodes()).map(|node| format!("n{node}:{PORT}")).collect();
        let client = loop {
            let builder = Client::builder().endpoints(endpoints.clone()).deadline(DEADLINE);
            match builder.settle_window(SETTLE_WINDOW).connect().await {
                Ok(client) => break client,
                Err(error) if now() > WAIT_TIMEOUT => bail!("{name} cannot connect: {error}"),
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        };
        Ok(Self { name, random: StdRng::seed_from_u64(mixed), client, shared })
    }

    fn record(&self, began: Duration, kind: EventKind) {
        self.shared.history.record(&self.name, began, kind);
    }

    fn should_continue(&self) -> bool {
        now() < self.shared.scenario.healed() + RUN_AFTER_FAULTS
    }

    async fn pause(&mut self, longest_ms: u64) {
        // Liveness does not depend on rare interleavings, so those runs save time with a lighter load.
        let longest_ms =
            if matches!(self.shared.scenario, Scenario::Random) { longest_ms } else { longest_ms.max(400) };
        tokio::time::sleep(Duration::from_millis(self.random.random_range(0..longest_ms))).await;
        if let Scenario::Liveness(episode) = &self.shared.scenario
            && episode.idle().contains(&now())
        {
            tokio::time::sleep(episode.idle().end - now()).await;
        }
        // With some seeds, all clients pause for a third of the time, so that random faults hit sleeping groups too.
        let into_period = Duration::from_millis((now().as_millis() % (3 * SLEEP_PAUSE.as_millis())) as u64);
        if matches!(self.shared.scenario, Scenario::Random) && self.shared.seed % 4 == 2 && into_period < SLEEP_PAUSE {
            tokio::time::sleep(SLEEP_PAUSE - into_period).await;
        }
    }
}
