//! The load generator of `scripts/bench s3`. Each client has its own connection and one request in flight.
//!
//! An object's number selects its content from a fixed random sequence, so a get compares every byte without hashing.

#![allow(clippy::print_stdout, reason = "a command-line tool")]

mod client;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use clap::{Parser, ValueEnum, value_parser};
use client::{Client, text};
use drover_port_bench::{TIMEOUT, join, report};
use http_body_util::BodyExt;
use hyper::Method;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::time::timeout;

/// The offsets at which an object's content may start.
const OFFSETS: usize = 4 << 20;
/// Near the golden section of the offsets, so that neighbours share nothing that a server could compress.
const STRIDE: usize = 2_592_223;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// Create the bucket, and write each of its objects once
    Fill,
    /// PutObject of new objects, at random places between those of fill
    Put,
    /// GetObject of random objects
    Get,
    /// ListObjectsV2 of the page in the middle of a bucket that only fill has written
    List,
}

/// Measures one workload on an S3 server. It overwrites objects, so use a scratch cluster.
#[derive(Parser)]
struct Options {
    workload: Workload,
    /// The nodes, as HOST:PORT; the clients are spread over them
    #[arg(long, required = true, value_delimiter = ',')]
    endpoints: Vec<String>,
    /// The id of the access key
    #[arg(long)]
    access_key: String,
    /// Its secret
    #[arg(long)]
    secret_key: String,
    /// The bucket
    #[arg(long, default_value = "bench")]
    bucket: String,
    /// The number of connections
    #[arg(long, default_value_t = 64, value_parser = value_parser!(u64).range(1..))]
    clients: u64,
    /// The number of objects
    #[arg(long, default_value_t = 10_000, value_parser = value_parser!(u64).range(1..))]
    keys: u64,
    /// The size of an object
    #[arg(long, default_value_t = 4096)]
    value_bytes: usize,
    /// The number of objects in a page
    #[arg(long, default_value_t = 500, value_parser = value_parser!(u64).range(1..=1000))]
    page: u64,
    /// The duration of each workload but fill
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
}

struct Worker {
    options: Arc<Options>,
    client: Client,
    sequence: Bytes,
}

impl Worker {
    async fn run(mut self, number: u64, deadline: Instant) -> Result<Vec<Duration>> {
        let Options { workload, keys, clients, .. } = &*Arc::clone(&self.options);
        let mut latencies = Vec::new();
        let mut share = (number..*keys).step_by(*clients as usize);
        let mut next = || match workload {
            Workload::Fill => share.next(),
            _ => (Instant::now() < deadline).then(|| rand::random_range(0..*keys)),
        };
        while let Some(object) = next() {
            let began = Instant::now();
            // Many large transfers at once take longer than any other request.
            timeout(3 * TIMEOUT, self.step(object)).await.context("a request timed out")??;
            latencies.push(began.elapsed());
        }
        Ok(latencies)
    }

    async fn step(&mut self, object: u64) -> Result<()> {
        let path = format!("/{}/{object:012}", self.options.bucket);
        let start = object as usize * STRIDE % OFFSETS;
        let content = self.sequence.slice(start..start + self.options.value_bytes);
        match self.options.workload {
            Workload::Fill => self.put(&path, content).await,
            Workload::Put => self.put(&format!("{path}-{:016x}", rand::random::<u64>()), content).await,
            Workload::Get => self.get(&path, &content).await,
            Workload::List => self.list().await,
        }
    }

    async fn put(&mut self, path: &str, content: Bytes) -> Result<()> {
        let response = self.client.send(Method::PUT, path, content).await?;
        ensure!(response.headers().contains_key("etag"), "{path} got no ETag");
        Ok(())
    }

    async fn get(&mut self, path: &str, mut expected: &[u8]) -> Result<()> {
        let mut body = self.client.send(Method::GET, path, Bytes::new()).await?.into_body();
        while let Some(frame) = body.frame().await {
            let data = frame?.into_data().unwrap_or_default();
            expected = expected.strip_prefix(&data[..]).with_context(|| format!("{path} has the wrong content"))?;
        }
        ensure!(expected.is_empty(), "{path} is too short");
        Ok(())
    }

    async fn list(&mut self) -> Result<()> {
        let Options { ref bucket, keys, page, .. } = *self.options;
        let after = keys.checked_sub(page + 1).context("--keys must exceed --page")? / 2;
        let target = format!("/{bucket}?list-type=2&max-keys={page}&start-after={after:012}");
        let listing = text(self.client.send(Method::GET, &target, Bytes::new()).await?).await?;
        let listed = listing.split("<Key>").skip(1).map(|rest| rest.split_once('<')?.0.parse::<u64>().ok());
        ensure!(listed.eq((after + 1..=after + page).map(Some)), "{target} lists the wrong keys");
        Ok(())
    }
}

/// Opens a connection, and creates the bucket for fill.
async fn prepare(address: &str, options: &Options) -> Result<Client> {
    let mut client = Client::connect(address, &options.access_key, &options.secret_key).await?;
    let bucket = format!("/{}", options.bucket);
    match client.send(Method::HEAD, &bucket, Bytes::new()).await {
        Err(_) if options.workload == Workload::Fill => client.send(Method::PUT, &bucket, Bytes::new()).await?,
        found => found?,
    };
    Ok(client)
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let options = Arc::new(Options::parse());
    let duration = Duration::try_from_secs_f64(options.seconds).context("invalid --seconds")?;
    let mut sequence = vec![0; OFFSETS + options.value_bytes];
    StdRng::seed_from_u64(0).fill_bytes(&mut sequence);
    let sequence = Bytes::from(sequence);
    let mut workers = Vec::new();
    for address in options.endpoints.iter().cycle().take(options.clients as usize) {
        let client = timeout(TIMEOUT, prepare(address, &options)).await.context("a node does not answer")??;
        workers.push(Worker { options: Arc::clone(&options), client, sequence: sequence.clone() });
    }
    let began = Instant::now();
    let tasks = workers.into_iter().zip(0..).map(|(worker, number)| worker.run(number, began + duration));
    let latencies = join(tasks.collect()).await?.concat();
    println!("{}", report(latencies, began.elapsed())?);
    Ok(())
}
