//! `drover bench move`: a range moves back and forth between two groups while clients write and read it.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, anyhow};
use bytes::Bytes;
use bytesize::ByteSize;
use drover_bench::{Clients, MoveOptions, Moved, Rows, Stage, Traffic, load, move_range, route_over, verify};
use drover_client::{Client, End as Bound, GroupId, Interval};
use indicatif::ProgressBar;
use serde_json::json;

use super::move_report::{Loaded, MoveReport};
use crate::cli::notation::parse_duration;
use crate::cli::{Exit, Global, Output, UsageError, notice, progress};

/// The report uses decimal megabytes.
pub const MEGABYTE: u64 = 1_000_000;

#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Total size of the range's values, in megabytes (1,000,000 bytes)
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    megabytes: u64,
    /// Size of each value
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(12..))]
    value_bytes: u32,
    /// Number of writers and also of readers, each with one request in flight; 0 for no traffic
    #[arg(long, default_value_t = 1)]
    clients: u64,
    /// Number of random keys that each request writes or reads atomically
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u16).range(1..))]
    keys: u16,
    /// Number of moves, in alternating directions
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    moves: u32,
    /// Length of the baseline measurement before the first move
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// How long the clients run before the baseline starts
    #[arg(long, default_value = "2s", value_parser = parse_duration, value_name = "DURATION")]
    warm_up: Duration,
    /// How long to leave the nodes idle after loading the range
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    idle: Option<Duration>,
    /// Count a client request as failed after this long
    #[arg(long, default_value = "5s", value_parser = parse_duration, value_name = "DURATION")]
    deadline: Duration,
    /// The other group [default: any group except the default group]
    #[arg(long, value_name = "GROUP")]
    to_group: Option<GroupId>,
    /// Maximum write pause [default: as for `drover route move`]
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    max_pause: Option<Duration>,
    /// Maximum bytes copied per second; 0 for no limit [default: as for `drover route move`]
    #[arg(long, value_name = "SIZE", value_parser = crate::cli::notation::parse_rate)]
    max_rate: Option<ByteSize>,
    /// Keep the rows after the benchmark
    #[arg(long)]
    keep: bool,
}

/// The range and the two groups between which it moves.
struct MovingRange {
    interval: Interval,
    groups: [GroupId; 2],
}

pub async fn run(global: &Global, args: Args, output: &mut Output) -> anyhow::Result<Exit> {
    let client = global.connect().await?;
    let (rows, interval) = new_rows(&args)?;
    let place = MovingRange { groups: groups(&client, &interval, args.to_group).await?, interval };
    let loaded = fill(&client, &rows).await?;
    tokio::time::sleep(args.idle.unwrap_or_default()).await;
    let idle_until = SystemTime::now();
    let stage = Stage::default();
    let clients = Clients { writers: args.clients, readers: args.clients, keys: args.keys.into() };
    let traffic = Traffic::start(&client.with_deadline(args.deadline), &rows, clients, &stage);
    if args.clients > 0 {
        baseline(&args, &stage).await;
    } else {
        stage.advance();
        stage.advance();
    }
    let moves = move_all(global, &args, &client, &place, &stage).await;
    let seen = traffic.end().await?;
    let flaws = read_back(&client, &rows).await?;
    // Print the report even if a move failed.
    let closed = |moved: &Moved| [&seen.writes, &seen.reads].map(|kind| kind.longest_within_us(&stage, &moved.closed));
    let cutovers = moves.0.iter().map(closed).collect();
    let baseline_s = args.seconds;
    let rows = rows.count();
    let report = MoveReport { loaded, idle_until, baseline_s, moves: moves.0, cutovers, seen, flaws, rows };
    let Args { megabytes, value_bytes, clients, keys, .. } = args;
    let params = json!({
        "megabytes": megabytes, "value_bytes": value_bytes, "writers": clients, "readers": clients, "keys": keys,
    });
    report.print(global.json, &params, output)?;
    output.flush()?;
    if !args.keep {
        remove(&client, &place.interval).await?;
    }
    moves.1?;
    report.problems().for_each(|problem| notice(&problem));
    Ok(if report.is_good() { Exit::Done } else { Exit::No })
}

/// Gives each run its own key prefix, so rows and old versions from earlier runs do not affect the result.
fn new_rows(args: &Args) -> anyhow::Result<(Arc<Rows>, Interval)> {
    let name: u32 = rand::random();
    let count = (args.megabytes * MEGABYTE / u64::from(args.value_bytes)).max(1);
    if args.clients.max(1).saturating_mul(args.keys.into()) > count {
        let clients = args.clients;
        let keys = args.keys;
        return Err(UsageError(format!("{count} rows are too few for {clients} writers of {keys} keys each")).into());
    }
    let start = format!("bench-move/{name:08x}/");
    let end = format!("bench-move/{name:08x}0");
    let interval = Interval::new(start.clone(), Bound::Key(end.into()))?;
    Ok((Rows::new(count, args.value_bytes as usize, move |n| Bytes::from(format!("{start}{n:012}"))), interval))
}

/// Returns the group that owns the range and the target of the first move.
async fn groups(client: &Client, interval: &Interval, to: Option<GroupId>) -> anyhow::Result<[GroupId; 2]> {
    let routes = client.routes().await?;
    let (_, source) = route_over(&routes, interval)?;
    let is_empty = |group: GroupId| routes.routes.iter().all(|route| route.group_id != group.0);
    let known = client.groups().await?;
    let others = known.iter().map(|group| GroupId(group.group_id)).filter(|group| *group != source);
    let found = match to {
        Some(to) => Some(to).filter(|to| *to != source),
        None => others.filter(|group| *group != GroupId::DEFAULT).min_by_key(|group| (is_empty(*group), *group)),
    };
    let other = found.ok_or_else(|| {
        UsageError(format!("the range is in group {source}, and the benchmark needs a different group to move it to"))
    })?;
    if is_empty(other) && other != GroupId::DEFAULT {
        notice(&format!("group {other} is empty, so the moves into it may link files, and measure no copy"));
    }
    Ok([source, other])
}

async fn fill(client: &Client, rows: &Arc<Rows>) -> anyhow::Result<Loaded> {
    let bar = progress::bar(rows.bytes(), "{msg:16} {bar:30} {bytes}/{total_bytes} eta {eta}").with_message("loading");
    let began = Instant::now();
    let progress = bar.clone();
    load(client, rows, move |bytes| progress.inc(bytes)).await.map_err(|error| anyhow!("loading: {error}"))?;
    bar.finish_and_clear();
    Ok(Loaded { bytes: rows.bytes(), took: began.elapsed() })
}

async fn baseline(args: &Args, stage: &Stage) {
    let bar = ProgressBar::new(args.seconds).with_message("without a move");
    tokio::time::sleep(args.warm_up).await;
    stage.advance();
    let mut tick = tokio::time::interval(Duration::from_secs(1));
    tick.tick().await;
    for _ in 0..args.seconds {
        tick.tick().await;
        bar.inc(1);
    }
    stage.advance();
}

/// Moves the range back and forth. Returns the completed moves and the error that stopped them, if any.
async fn move_all(
    global: &Global,
    args: &Args,
    client: &Client,
    place: &MovingRange,
    stage: &Stage,
) -> (Vec<Moved>, anyhow::Result<()>) {
    let bar = progress::bar(args.moves.into(), "{msg:16} {bar:30} {pos}/{len} eta {eta}");
    let max_bytes_per_second = args.max_rate.map(|rate| rate.as_u64());
    let terms = MoveOptions { max_pause: args.max_pause, max_bytes_per_second };
    let mut moves = Vec::new();
    let actor = global.actor();
    for n in 0..args.moves as usize {
        let target = place.groups[(n + 1) % 2];
        stage.advance();
        let moved = move_range(client, &place.interval, target, terms, &actor, |status| {
            let copied = status.progress.as_ref().map_or(0, |progress| progress.bytes_copied);
            bar.set_message(format!("copied {} MB", copied / MEGABYTE));
        });
        let moved = moved.await;
        stage.advance();
        match moved {
            Ok(moved) => moves.push(moved),
            Err(error) => return (moves, Err(anyhow::Error::from(error).context(format!("move {}", n + 1)))),
        }
        bar.inc(1);
    }
    (moves, Ok(()))
}

async fn read_back(client: &Client, rows: &Arc<Rows>) -> anyhow::Result<drover_bench::Anomalies> {
    let bar = ProgressBar::new(rows.count()).with_message("reading back");
    let progress = bar.clone();
    let flaws =
        verify(client, rows, move || progress.inc(1)).await.map_err(|error| anyhow!("reading back: {error}"))?;
    bar.finish_and_clear();
    Ok(flaws)
}

async fn remove(client: &Client, interval: &Interval) -> anyhow::Result<()> {
    let bar = ProgressBar::new_spinner().with_message("removing the rows");
    client.delete_range(interval.clone(), |_| bar.tick()).await.context("removing the rows")?;
    Ok(())
}
