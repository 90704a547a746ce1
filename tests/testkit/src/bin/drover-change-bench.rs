//! Measures get and put latency before and during a cluster change, for `scripts/bench splits`,
//! `scripts/bench replicas` and `scripts/bench restart`.

#![allow(clippy::print_stdout, reason = "the program prints a table")]

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::{Parser, Subcommand};
use drover_client::{Client, GroupId, NodeId, ReplicaState, Route, RouteId};
use drover_testkit::cluster::http_get;
use drover_testkit::traffic::{Latencies, Traffic, key, table, value};
use indicatif::ProgressBar;
use rustix::process::Pid;

/// Changes a running cluster under load, and compares client latency before and during the change.
#[derive(Debug, Parser)]
struct Args {
    /// Addresses of the nodes to connect to.
    #[arg(long, global = true, env = "DROVER_ENDPOINTS", value_delimiter = ',', default_value = "127.0.0.1:7400")]
    endpoints: Vec<String>,
    /// Number of clients. Each sends 50% gets and 50% puts.
    #[arg(long, global = true, default_value_t = 16)]
    clients: usize,
    /// Number of distinct keys.
    #[arg(long, global = true, default_value_t = 100_000)]
    keys: u64,
    /// Duration of the baseline measurement, in seconds.
    #[arg(long, global = true, default_value_t = 20)]
    before: u64,
    #[command(subcommand)]
    change: Change,
}

#[derive(Debug, Subcommand)]
enum Change {
    /// Splits routes, one at a time.
    Splits {
        /// Number of splits.
        #[arg(long, default_value_t = 10_000)]
        splits: u64,
    },
    /// Adds a replica to the group that owns the keys.
    Replica {
        /// The node that gets the replica.
        #[arg(long)]
        node: NodeId,
        /// Bytes to load first.
        #[arg(long, default_value_t = 2 << 30)]
        bytes: u64,
    },
    /// Kills a node of `drover dev --restart` with SIGKILL, and waits until it is ready again.
    Restart {
        /// Path of the `DIR/cluster.json` file that `drover dev` wrote.
        #[arg(long)]
        cluster: PathBuf,
        /// The node to kill.
        #[arg(long, default_value = "1")]
        node: NodeId,
        /// Bytes to load first.
        #[arg(long, default_value_t = 1 << 30)]
        bytes: u64,
    },
}

/// Returns the route that contains `key`. `routes` must be in key order.
fn route_of<'a>(routes: &'a [Route], key: &[u8]) -> &'a Route {
    &routes[routes.partition_point(|route| route.start.as_ref() <= key) - 1]
}

/// Splits routes at `count` distinct keys. Each split expects the catalog version that the previous one returned.
async fn split_all(client: &Client, count: u64, keys: u64, done: &AtomicU64) -> anyhow::Result<()> {
    let first = client.routes().await?;
    let (mut version, mut routes) = (first.version, first.routes);
    for n in 0..count {
        // Split keys are distinct, spread over the key space, and never equal to a key that clients use.
        let at = format!("{}x", key((n * 7_919) % keys));
        let place = routes.partition_point(|route| route.start.as_ref() <= at.as_bytes()) - 1;
        let route = RouteId(route_of(&routes, at.as_bytes()).route_id);
        let split = client.split_route(version, route, at, "bench").await?;
        version = drover_client::CatalogVersion(split.version);
        let (Some(left), Some(right)) = (split.left, split.right) else {
            bail!("the split response lacks the new routes")
        };
        routes.splice(place..=place, [left, right]);
        done.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

async fn splits(args: &Args, traffic: &Traffic, splits: u64) -> anyhow::Result<bool> {
    if splits >= args.keys {
        bail!("there must be more keys ({}) than splits ({splits})", args.keys);
    }
    let client = Client::connect(&args.endpoints).await.context("cannot connect to any node")?;
    let before = traffic.baseline(args.before).await?;
    let done = Arc::new(AtomicU64::new(0));
    let progress = show_progress(ProgressBar::new(splits), Arc::clone(&done));
    let ((), during, took) = traffic.during(split_all(&client, splits, args.keys, &done)).await?;
    progress.abort();
    println!(
        "{splits} splits in {:.1} s, {:.0} per second; {}\n",
        took.as_secs_f64(),
        splits as f64 / took.as_secs_f64(),
        counts(args, &before, &during),
    );
    println!("{}", table(&before, &during));
    Ok(before.failed + during.failed == 0)
}

fn counts(args: &Args, before: &Latencies, during: &Latencies) -> String {
    format!(
        "{} clients, {} gets and {} puts before, {} and {} during, {} failed",
        args.clients,
        before.gets.len(),
        before.puts.len(),
        during.gets.len(),
        during.puts.len(),
        failures(before, during),
    )
}

fn failures(before: &Latencies, during: &Latencies) -> String {
    let first = before.first_error.as_ref().or(during.first_error.as_ref());
    let first = first.map(|error| format!(", first error: {error}")).unwrap_or_default();
    format!("{}{first}", before.failed + during.failed)
}

fn show_progress(bar: ProgressBar, done: Arc<AtomicU64>) -> tokio::task::JoinHandle<()> {
    tokio::spawn(async move {
        loop {
            bar.set_position(done.load(Ordering::Relaxed));
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    })
}

/// Number of concurrent clients that load the data.
const LOADERS: u64 = 32;

/// Writes `bytes` in values of `value_bytes`, starting at key 0. Returns the row count.
async fn load(args: &Args, bytes: u64, value_bytes: usize) -> anyhow::Result<u64> {
    let rows = bytes / value_bytes as u64;
    let done = Arc::new(AtomicU64::new(0));
    let progress = show_progress(ProgressBar::new(rows), Arc::clone(&done));
    let mut loaders = Vec::new();
    for loader in 0..LOADERS {
        let client = Client::connect(&args.endpoints).await.context("cannot connect to any node")?;
        let done = Arc::clone(&done);
        loaders.push(tokio::spawn(async move {
            for n in (loader..rows).step_by(LOADERS as usize) {
                client.put(key(n), value(value_bytes)).await?;
                done.fetch_add(1, Ordering::Relaxed);
            }
            anyhow::Ok(())
        }));
    }
    for loader in loaders {
        loader.await??;
    }
    progress.abort();
    Ok(rows)
}

/// Value size for the replica and restart benchmarks.
const VALUE_BYTES: usize = 4 << 10;

async fn replica(args: &Args, traffic: &Traffic, node: NodeId, bytes: u64) -> anyhow::Result<bool> {
    let client = Client::connect(&args.endpoints).await.context("cannot connect to any node")?;
    let keys = load(args, bytes, VALUE_BYTES).await?;
    let traffic = Traffic { keys, value_bytes: VALUE_BYTES, ..traffic.clone() };
    let routes = client.routes().await?.routes;
    let group = GroupId(route_of(&routes, key(0).as_bytes()).group_id);
    let before = traffic.baseline(args.before).await?;
    let added = async {
        client.add_replica(group, node, "bench").await?;
        loop {
            tokio::time::sleep(Duration::from_millis(100)).await;
            let groups = client.groups().await?;
            let info = groups.iter().find(|info| info.group_id == group.0).context("the group is gone")?;
            let added = info.replicas.iter().find(|replica| replica.node_id == node.0);
            if added.context("the replica addition was cancelled")?.state() == ReplicaState::Active {
                return Ok(());
            }
        }
    };
    let ((), during, took) = traffic.during(added).await?;
    let status = client.status().await?;
    let held = status.nodes.iter().filter(|status| status.node_id == node.0).flat_map(|status| &status.replicas);
    let state_bytes =
        held.filter(|replica| replica.group_id == group.0).map(|replica| replica.state_bytes).sum::<u64>();
    println!(
        "a replica of {:.2} GiB in {:.1} s, {:.1} MiB/s; {}\n",
        state_bytes as f64 / f64::from(1 << 30),
        took.as_secs_f64(),
        state_bytes as f64 / f64::from(1 << 20) / took.as_secs_f64(),
        counts(args, &before, &during),
    );
    println!("{}", table(&before, &during));
    Ok(before.failed + during.failed == 0)
}

/// Reads a node's process id and admin address from the cluster file of `drover dev`.
fn process_of(cluster: &Path, node: NodeId) -> anyhow::Result<(Pid, String)> {
    let text = std::fs::read_to_string(cluster).with_context(|| format!("cannot read {}", cluster.display()))?;
    let listing: serde_json::Value = serde_json::from_str(&text)?;
    let nodes = listing["nodes"].as_array().context("no nodes are listed")?;
    let found = nodes.iter().find(|listed| listed["id"].as_u64() == Some(node.0)).context("the node is not listed")?;
    let pid = found["pid"].as_i64().and_then(|pid| Pid::from_raw(i32::try_from(pid).ok()?));
    let admin = found["admin"].as_str().context("the node has no admin address")?;
    Ok((pid.context("the node has no process")?, admin.to_owned()))
}

async fn restart(args: &Args, cluster: &Path, node: NodeId, bytes: u64) -> anyhow::Result<bool> {
    load(args, bytes, VALUE_BYTES).await?;
    let client = Client::connect(&args.endpoints).await.context("cannot connect to any node")?;
    let status = client.status().await?;
    let held = status.nodes.iter().find(|status| status.node_id == node.0).context("the node does not respond")?;
    let stored: u64 = held.replicas.iter().map(|replica| replica.state_bytes).sum();
    let (before, admin) = process_of(cluster, node)?;
    rustix::process::kill_process(before, rustix::process::Signal::KILL)?;
    let killed = Instant::now();
    loop {
        let is_restarted = process_of(cluster, node).is_ok_and(|(now, _)| now != before);
        if is_restarted && http_get(&admin, "/readyz").await.is_ok_and(|response| response.status == 200) {
            break;
        }
        if killed.elapsed() > Duration::from_secs(120) {
            bail!("the node is not ready after two minutes");
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let gib = |bytes: u64| bytes as f64 / f64::from(1 << 30);
    println!(
        "node {node}: {:.2} GiB of state, {:.2} GiB in its directory; ready {:.2} s after SIGKILL",
        gib(stored),
        gib(held.disk_used_bytes),
        killed.elapsed().as_secs_f64()
    );
    Ok(true)
}

async fn run(args: &Args) -> anyhow::Result<bool> {
    let Args { endpoints, clients, keys, .. } = args;
    let traffic = Traffic { endpoints: endpoints.clone(), clients: *clients, keys: *keys, value_bytes: 256 };
    match &args.change {
        Change::Splits { splits: count } => splits(args, &traffic, *count).await,
        Change::Replica { node, bytes } => replica(args, &traffic, *node, *bytes).await,
        Change::Restart { cluster, node, bytes } => restart(args, cluster, *node, *bytes).await,
    }
}

fn main() -> ExitCode {
    let args = Args::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    match runtime.map_err(anyhow::Error::from).and_then(|runtime| runtime.block_on(run(&args))) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
