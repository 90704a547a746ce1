//! The load generator of `scripts/bench etcd`. It speaks only etcd's API, and cannot tell the systems apart.

#![allow(clippy::print_stdout, reason = "a command-line tool")]

mod kv;
mod leases;
mod transfer;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use clap::{Parser, ValueEnum, value_parser};
use drover_etcdtypes::{Client, pb};
use drover_port_bench::{TIMEOUT, join, key, random_value, report};
use tonic::transport::Endpoint;

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Workload {
    /// Write the keys that get, update and page need
    Fill,
    /// Put new keys between those
    Put,
    /// Compare a key's revision and put it, as Kubernetes does
    Update,
    /// Read random keys, linearizably
    Get,
    /// List all keys in pages of 500 at one revision, as Kubernetes does
    Page,
    /// Transfer amounts between --keys accounts, as `drover bench --mix bank` does
    Transfer,
    /// Put keys at a fixed rate, and time their events
    Watch,
    /// Keep one ten-second lease per key alive, and count the lost keys
    Leases,
}

/// Measures one workload through etcd's API. It overwrites keys, so use a scratch cluster.
#[derive(Parser)]
struct Options {
    workload: Workload,
    /// The nodes, as HOST:PORT; each gets one connection
    #[arg(long, required = true, value_delimiter = ',')]
    endpoints: Vec<String>,
    /// Concurrent requests, or streams of watches
    #[arg(long, default_value_t = 64, value_parser = value_parser!(u64).range(1..))]
    clients: u64,
    /// The number of keys
    #[arg(long, default_value_t = 100_000, value_parser = value_parser!(u64).range(1..))]
    keys: u64,
    /// The size of a value
    #[arg(long, default_value_t = 4_000)]
    value_bytes: usize,
    /// The duration of the measurement
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Puts per second while watching
    #[arg(long, default_value_t = 500, value_parser = value_parser!(u32).range(1..))]
    rate: u32,
}

struct Load {
    options: Options,
    duration: Duration,
    nodes: Vec<Client>,
}

impl Load {
    fn node(&self, client: u64) -> &Client {
        &self.nodes[client as usize % self.nodes.len()]
    }

    /// A client's part of the numbers below `count`.
    fn share(&self, client: u64, count: u64) -> impl Iterator<Item = u64> + use<> {
        (client..count).step_by(self.options.clients as usize)
    }

    fn put(&self, key: Bytes) -> pb::PutRequest {
        pb::PutRequest { key, value: random_value(self.options.value_bytes), ..Default::default() }
    }

    /// Runs a task for each client.
    async fn each_client<T: Send + 'static, F: Future<Output = Result<T>> + Send + 'static>(
        self: &Arc<Self>,
        task: impl Fn(Arc<Self>, u64) -> F,
    ) -> Result<Vec<T>> {
        join((0..self.options.clients).map(|client| task(Arc::clone(self), client)).collect()).await
    }
}

fn list(directory: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: format!("{directory}/").into(),
        range_end: format!("{directory}0").into(),
        ..Default::default()
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let options = Options::parse();
    let mut nodes = Vec::new();
    let duration = Duration::try_from_secs_f64(options.seconds).context("invalid --seconds")?;
    for address in &options.endpoints {
        let channel = Endpoint::from_shared(format!("http://{address}"))?.timeout(TIMEOUT).connect().await;
        let node = Client::new(channel.with_context(|| format!("cannot connect to {address}"))?);
        node.call(list("ready")).await.with_context(|| format!("{address} does not serve"))?;
        nodes.push(node);
    }
    let load = Arc::new(Load { options, duration, nodes });
    let report = match load.options.workload {
        Workload::Fill => kv::fill(&load).await,
        Workload::Put => kv::measure(&load, kv::put).await,
        Workload::Update => kv::update(&load).await,
        Workload::Get => kv::measure(&load, kv::get).await,
        Workload::Page => kv::measure(&load, kv::pages).await,
        Workload::Transfer => transfer::measure(&load).await,
        Workload::Watch => watch::measure(&load).await,
        Workload::Leases => leases::measure(&load).await,
    };
    println!("{}", report?);
    Ok(())
}
