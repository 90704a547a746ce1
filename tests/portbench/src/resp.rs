//! The load generator of `scripts/bench redis`. Each client has its own connection and one command or pipeline in
//! flight.

#![allow(clippy::print_stdout, reason = "a command-line tool")]

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use clap::{Parser, ValueEnum, value_parser};
use drover_port_bench::{TIMEOUT, join, key, random_value, report};
use drover_resp::{Client, Reply};

/// Keys per command of fill.
const BATCH: u64 = 500;
const QUEUE: &str = "bench/queue";

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// Write the keys that get needs
    Fill,
    /// SET random keys
    Set,
    /// GET random keys
    Get,
    /// Half of the clients LPUSH to one list, and the others BRPOP; a single client alternates
    Queue,
}

/// Measures one workload through Redis's protocol. It overwrites keys, so use a scratch server.
#[derive(Parser)]
struct Options {
    workload: Workload,
    /// The nodes, as HOST:PORT; the clients are spread over them
    #[arg(long, required = true, value_delimiter = ',')]
    endpoints: Vec<String>,
    /// The number of connections
    #[arg(long, default_value_t = 50, value_parser = value_parser!(u64).range(1..))]
    clients: u64,
    /// The number of keys
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u64).range(1..))]
    keys: u64,
    /// The size of a value or an element
    #[arg(long, default_value_t = 256)]
    value_bytes: usize,
    /// The duration of each workload but fill
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Pipeline `WAIT REPLICAS 0` and `WAITAOF 1 REPLICAS 0` with each write
    #[arg(long, value_name = "REPLICAS")]
    wait_aof: Option<u32>,
    /// The commands that set sends together
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u64).range(1..))]
    pipeline: u64,
}

struct Worker {
    options: Arc<Options>,
    number: u64,
    client: Client,
    latencies: Vec<Duration>,
    /// What this client has added to the length of the queue.
    added: i64,
}

impl Worker {
    async fn timed(&mut self, name: &'static str, arguments: Vec<Bytes>) -> Result<Reply> {
        self.timed_pipeline(name, vec![arguments]).await
    }

    /// Sends a command once for each list of arguments, and returns the first reply. Records the latency for each,
    /// unless a queue's consumer found nothing.
    async fn timed_pipeline(&mut self, name: &'static str, lists: Vec<Vec<Bytes>>) -> Result<Reply> {
        let count = lists.len();
        let mut commands: Vec<Vec<Bytes>> =
            lists.into_iter().map(|arguments| [vec![Bytes::from(name)], arguments].concat()).collect();
        let writes = self.options.workload != Workload::Get;
        if let Some(replicas) = self.options.wait_aof.filter(|_| writes) {
            // WAITAOF alone takes a second unless other clients wait too: a replica reports its sync only when it is
            // asked again.
            commands.push(vec!["WAIT".into(), replicas.to_string().into(), "0".into()]);
            commands.push(vec!["WAITAOF".into(), "1".into(), replicas.to_string().into(), "0".into()]);
        }
        let sent = Instant::now();
        let mut replies = tokio::time::timeout(TIMEOUT, self.client.pipeline(commands)).await.context(name)??;
        if let Some(error) = replies.iter().find(|reply| matches!(reply, Reply::Error(_))) {
            bail!("{name}: {error:?}");
        }
        if replies[0] != Reply::NullArray {
            self.latencies.extend(std::iter::repeat_n(sent.elapsed(), count));
        }
        Ok(replies.swap_remove(0))
    }

    /// Runs step number `step` of all clients' steps.
    async fn step(&mut self, step: u64) -> Result<()> {
        let Options { workload, keys, value_bytes, pipeline, .. } = *self.options;
        let random_key = || key("bench", rand::random_range(0..keys));
        let value = || random_value(value_bytes);
        let batch = step * BATCH..keys.min((step + 1) * BATCH);
        match workload {
            Workload::Fill => drop(self.timed("MSET", batch.flat_map(|n| [key("bench", n), value()]).collect()).await?),
            Workload::Set => {
                drop(self.timed_pipeline("SET", (0..pipeline).map(|_| vec![random_key(), value()]).collect()).await?)
            }
            Workload::Get => {
                ensure!(
                    self.timed("GET", vec![random_key()]).await? != Reply::Null,
                    "a key is missing; run fill first"
                );
            }
            Workload::Queue if step.is_multiple_of(2) => {
                self.added += self.timed("LPUSH", vec![QUEUE.into(), value()]).await.map(|_| 1)?;
            }
            Workload::Queue => {
                self.added -=
                    i64::from(self.timed("BRPOP", vec![QUEUE.into(), "0.1".into()]).await? != Reply::NullArray);
            }
        }
        Ok(())
    }

    /// Also returns when its last measured command ended, because a consumer then still waits for its timeout.
    async fn run(mut self, deadline: Instant) -> Result<(Self, Instant)> {
        let steps = (self.options.workload == Workload::Fill).then(|| self.options.keys.div_ceil(BATCH));
        let mut ended = Instant::now();
        for step in (self.number..steps.unwrap_or(u64::MAX)).step_by(self.options.clients as usize) {
            let measured = self.latencies.len();
            self.step(step).await?;
            let now = Instant::now();
            ended = if self.latencies.len() > measured { now } else { ended };
            if steps.is_none() && now >= deadline {
                break;
            }
        }
        Ok((self, ended))
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let options = Arc::new(Options::parse());
    let mut workers = Vec::new();
    let duration = Duration::try_from_secs_f64(options.seconds).context("invalid --seconds")?;
    for (number, address) in (0..options.clients).zip(options.endpoints.iter().cycle()) {
        let mut client = Client::connect(address).await.with_context(|| format!("cannot connect to {address}"))?;
        let reply = client.call(["DEL", QUEUE]).await?;
        ensure!(matches!(reply, Reply::Integer(_)), "{address} does not serve: {reply:?}");
        workers.push(Worker { options: Arc::clone(&options), number, client, latencies: Vec::new(), added: 0 });
    }
    let began = Instant::now();
    let results = join(workers.into_iter().map(|worker| worker.run(began + duration)).collect()).await?;
    let (mut workers, ends): (Vec<_>, Vec<_>) = results.into_iter().unzip();
    let added: i64 = workers.iter().map(|worker| worker.added).sum();
    let length = workers[0].client.call(["LLEN", QUEUE]).await?;
    ensure!(length == Reply::Integer(added), "the queue's length is {length:?}, expected {added}");
    let elapsed = ends.into_iter().fold(began, Instant::max) - began;
    println!("{}", report(workers.into_iter().flat_map(|worker| worker.latencies).collect(), elapsed)?);
    Ok(())
}
