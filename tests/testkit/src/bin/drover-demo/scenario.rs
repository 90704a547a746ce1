//! The steps of the demo, in order.

use std::collections::BTreeMap;
use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use drover_client::{Client, ClientBuilder, Routes, ScanQuery};
use drover_testkit::Cluster;
use drover_testkit::cluster::{Split, TIMEOUT};
use drover_testkit::ledger::{Ledger, Outcome};
use drover_testkit::load::{Load, LoadReport};
use drover_testkit::wait::wait_until;
use drover_types::{End, GroupId, Interval, NodeId};
use indicatif::{ProgressBar, ProgressStyle};
use tokio_util::sync::CancellationToken;

use crate::moving::{self, Half};
use crate::outage::OutageWatch;
use crate::report::Report;
use crate::{Args, growth};

/// Keys and values of the data set.
pub type Records = Vec<(Bytes, Bytes)>;

/// Runs the demo. Returns `false` if a check failed.
pub async fn run(args: &Args) -> Result<bool> {
    let rows = read_rows(args)?;
    print_line(&format!("{} records from {}", rows.len(), args.data.display()))?;
    let mut cluster = start(&rows).await?;
    let outcome = run_steps(args, &mut cluster, &rows).await;
    if !matches!(outcome, Ok(true)) {
        cluster.mark_failed();
    }
    outcome
}

async fn run_steps(args: &Args, cluster: &mut Cluster, rows: &Records) -> Result<bool> {
    let client = client(&cluster.endpoints()).connect().await?;
    let group = busiest_group(&client.routes().await?, rows);
    let victim = cluster.leader(group, TIMEOUT).await?;

    let ledger = Arc::new(Ledger::new());
    let watch = Arc::new(OutageWatch::new(intervals_of(&client.routes().await?, group)?));
    let load = load_with_kill(args, cluster, rows, &ledger, &watch, victim).await?;

    cluster.wait_ready(TIMEOUT).await?;
    for group in cluster.groups() {
        cluster.wait_caught_up(group, TIMEOUT).await?;
    }
    let reader = other_node(cluster, victim);
    let began = Instant::now();
    let found = read_back(cluster, reader, rows.len()).await?;
    let read = (reader, began.elapsed());
    let audit = ledger.audit(&found);

    let half = half_of(cluster, &client.routes().await?, group, rows)?;
    let moved = moving::move_half(cluster, &client, &half, args.page_megabytes).await?;
    let growth = growth::add_node(cluster, &client, rows).await?;
    for group in cluster.groups() {
        cluster.wait_caught_up(group, TIMEOUT).await?;
    }
    let reader = growth.node;
    let mut found = read_back(cluster, reader, rows.len()).await?;
    found.retain(|key, _| !key.starts_with(&half.pages));
    let report = Report {
        records: rows.len(),
        tally: ledger.tally(),
        load,
        killed: (group, victim),
        outage: watch.longest(),
        read,
        audit,
        moved,
        growth,
        audit_after_move: ledger.audit(&found),
        digests: compare(cluster, reader).await?,
    };
    print_line(&format!("\n{report}"))?;
    Ok(report.passed())
}

/// Prints to standard output. Progress bars use standard error.
fn print_line(text: &str) -> Result<()> {
    Ok(writeln!(std::io::stdout(), "{text}")?)
}

/// Reads `key;value` lines. If a key repeats, its last line wins.
fn read_rows(args: &Args) -> Result<Records> {
    let text = std::fs::read_to_string(&args.data).with_context(|| format!("reading {}", args.data.display()))?;
    let pairs = text.lines().filter_map(|line| line.split_once(';'));
    let rows: BTreeMap<Bytes, Bytes> =
        pairs.map(|(key, value)| (Bytes::from(key.to_owned()), Bytes::from(value.to_owned()))).collect();
    let mut rows: Records = rows.into_iter().collect();
    rows.truncate(args.records.unwrap_or(usize::MAX));
    ensure!(rows.len() >= 100, "{} holds fewer than 100 records", args.data.display());
    // Shuffle the records so that all groups are busy throughout the load.
    rows.sort_by_cached_key(|(key, _)| fnv1a(key));
    Ok(rows)
}

/// Hashes a key with FNV-1a.
fn fnv1a(key: &[u8]) -> u64 {
    key.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

/// Starts three nodes, with three data groups that share the records evenly.
async fn start(rows: &Records) -> Result<Cluster> {
    let bar = spinner("starting three nodes");
    let mut keys: Vec<&Bytes> = rows.iter().map(|(key, _)| key).collect();
    keys.sort_unstable();
    let cuts = [1, 2].map(|n| keys[keys.len() * n / 3].to_vec());
    let builder = Cluster::builder().set("statistics.window_ms", growth::WINDOW_MS);
    let cluster = builder.nodes(3).data_groups(3).split(Split::At(cuts.into())).start().await?;
    bar.finish_with_message("cluster ready: 3 nodes, 3 data groups");
    Ok(cluster)
}

fn client(endpoints: &[String]) -> ClientBuilder {
    // The deadline outlasts an election and a restart, so a killed leader causes latency but no errors.
    Client::builder().endpoints(endpoints).deadline(Duration::from_secs(30))
}

fn intervals_of(routes: &Routes, group: GroupId) -> Result<Vec<Interval>> {
    let of_group = routes.routes.iter().filter(|route| route.group_id == group.0);
    let end = |end: &Option<Bytes>| end.clone().map_or(End::Unbounded, End::Key);
    Ok(of_group.map(|route| Interval::new(route.start.clone(), end(&route.end))).collect::<Result<_, _>>()?)
}

/// Selects the upper half of the group's records, and another data group as the target.
fn half_of(cluster: &Cluster, routes: &Routes, group: GroupId, rows: &Records) -> Result<Half> {
    let route = intervals_of(routes, group)?.into_iter().next().context("the group has no route")?;
    let target =
        cluster.data_groups().into_iter().find(|other| *other != group).context("there is only one data group")?;
    Half::of(&route, group, target, rows)
}

fn busiest_group(routes: &Routes, rows: &Records) -> GroupId {
    let group_of = |key: &Bytes| {
        let route = routes.routes.iter().rev().find(|route| route.start <= key);
        route.map_or(GroupId::DEFAULT, |route| GroupId(route.group_id))
    };
    let mut counts: BTreeMap<GroupId, usize> = BTreeMap::new();
    for (key, _) in rows {
        *counts.entry(group_of(key)).or_default() += 1;
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map_or(GroupId::DEFAULT, |(group, _)| group)
}

/// Loads all records. Kills `victim` at 40% and restarts it at 60%.
async fn load_with_kill(
    args: &Args,
    cluster: &Cluster,
    rows: &Records,
    ledger: &Arc<Ledger>,
    watch: &Arc<OutageWatch>,
    victim: NodeId,
) -> Result<LoadReport> {
    let client = client(&cluster.endpoints()).connect().await?;
    let bar = progress("loading", rows.len());
    let done = Arc::new(AtomicUsize::new(0));
    let on_row = {
        let bar = bar.clone();
        let done = done.clone();
        let watch = watch.clone();
        Arc::new(move |key: &Bytes, outcome: Outcome| {
            watch.record(key, outcome);
            done.fetch_add(1, Ordering::Relaxed);
            bar.inc(1);
        })
    };
    let load = Load { rows: rows.clone().into_iter(), on_row };
    let clients = vec![client; args.clients.max(1)];
    let stop = CancellationToken::new();
    let nemesis = async {
        wait_written(&done, rows.len() * 2 / 5).await?;
        watch.killed();
        cluster.node(victim).kill()?;
        bar.println(format!("node {victim} killed with SIGKILL"));
        wait_written(&done, rows.len() * 3 / 5).await?;
        cluster.node(victim).start()?;
        bar.println(format!("node {victim} restarted"));
        anyhow::Ok(())
    };
    let (report, killed) = tokio::join!(load.run(clients, ledger, &stop), nemesis);
    killed?;
    bar.finish();
    Ok(report)
}

async fn wait_written(done: &AtomicUsize, count: usize) -> Result<()> {
    let what = format!("{count} records to be written");
    let timeout = Duration::from_secs(600);
    wait_until(&what, timeout, async || {
        let now = done.load(Ordering::Relaxed);
        if now >= count { Ok(()) } else { Err(format!("{now} records")) }
    })
    .await?;
    Ok(())
}

/// Picks a node other than `victim`, so that the data it reads has crossed the network.
fn other_node(cluster: &Cluster, victim: NodeId) -> NodeId {
    cluster.node_ids().into_iter().find(|id| *id != victim).unwrap_or(victim)
}

async fn read_back(cluster: &Cluster, reader: NodeId, records: usize) -> Result<BTreeMap<Bytes, Bytes>> {
    let client = client(&[cluster.node(reader).grpc_address()]).only_these_endpoints().connect().await?;
    let bar = progress("verifying", records);
    let mut found = BTreeMap::new();
    let mut scan = client.scan(ScanQuery::new(Interval::all()));
    while let Some(page) = scan.next_page().await? {
        bar.inc(page.count);
        found.extend(page.entries.into_iter().map(|entry| (entry.key, entry.version.value)));
    }
    bar.finish();
    Ok(found)
}

async fn compare(cluster: &Cluster, from: NodeId) -> Result<Vec<(GroupId, bool, u64)>> {
    let bar = spinner("comparing replicas");
    let mut digests = Vec::new();
    for group in cluster.groups() {
        let response = cluster.compare_digests(from, group).await?;
        let rows = response.digests.iter().map(|digest| digest.rows).max().unwrap_or(0);
        digests.push((group, response.equal, rows));
    }
    bar.finish_with_message("replicas compared");
    Ok(digests)
}

fn progress(what: &'static str, length: usize) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg:14} [{wide_bar}] {pos}/{len} {per_sec} {eta}");
    let bar = ProgressBar::new(length as u64).with_message(what);
    bar.with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

pub fn spinner(what: &'static str) -> ProgressBar {
    let bar = ProgressBar::new_spinner().with_message(what);
    bar.enable_steady_tick(Duration::from_millis(100));
    bar
}
