//! `drover route hot`: the busiest routes.

use std::io;
use std::num::NonZeroUsize;

use bytesize::ByteSize;
use drover_client::{HotKey, HotRoute, RouteStatistics, SplitPoint};
use drover_report::json::extend;
use serde_json::{Value, json};

use super::{RouteKeys, serves_keyspace};
use crate::cli::output::or_mark;
use crate::cli::{Global, Output};

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Maximum number of routes to show
    #[arg(long, value_name = "N", default_value = "20")]
    limit: NonZeroUsize,
}

pub async fn run(global: &Global, args: Args, output: &mut Output) -> anyhow::Result<()> {
    let client = global.connect().await?;
    let mut routes = client.hot_routes().await?;
    let is_shown = serves_keyspace(&client).await?;
    routes.retain(|hot| is_shown(&hot.route));
    let shown = &routes[..routes.len().min(args.limit.get())];
    let keys = &RouteKeys::new(global, &client);
    let total = routes.len();
    let unknown = routes.iter().filter(|hot| load(hot).is_none()).count();
    if global.json {
        let shown: Vec<Value> = shown.iter().map(|hot| json_route(hot, keys)).collect();
        return Ok(output.json(&json!({ "routes": shown, "total_routes": total, "unknown_routes": unknown }))?);
    }
    table(output, shown, keys)?;
    if shown.iter().any(|hot| !hot.complete && load(hot).is_some()) {
        output.line("~ marks an early estimate: the group has a new leader or a new range")?;
    }
    if shown.len() < total {
        output.line(&format!("showing {} of {total} routes; raise --limit for more", shown.len()))?;
    }
    if unknown > 0 {
        output.line(&format!("the load of {unknown} of {total} routes is unknown: no leader has reported it"))?;
    }
    Ok(())
}

fn load(hot: &HotRoute) -> Option<u64> {
    hot.statistics.as_ref()?.load
}

fn table(output: &mut Output, routes: &[HotRoute], keys: &RouteKeys) -> io::Result<()> {
    let rows = routes.iter().map(|hot| {
        let route = &hot.route;
        let statistics = hot.statistics.clone().unwrap_or_default();
        let early = if hot.complete { "" } else { "~" };
        vec![
            route.route_id.to_string(),
            keys.format(&route.start),
            keys.format_end(route.end.as_deref()),
            route.group_id.to_string(),
            or_mark("?", hot.leader),
            or_mark("?", statistics.recent_load),
            or_mark("?", statistics.load.map(|load| format!("{early}{load}"))),
            or_mark("?", statistics.bytes.map(ByteSize)),
            pattern(&statistics, keys),
        ]
    });
    output.table(&["route", "start", "end", "group", "leader", "now/s", "average/s", "size", "pattern"], rows.collect())
}

fn pattern(statistics: &RouteStatistics, keys: &RouteKeys) -> String {
    let cut = |split: &SplitPoint| match statistics.txn_load.filter(|load| *load > 0) {
        Some(load) => {
            format!("{} ({}% of transactions cross)", keys.format(&split.key), split.crossing_above * 100 / load)
        }
        None => keys.format(&split.key),
    };
    match (&statistics.hot_key, &statistics.load_split, &statistics.tail_split) {
        (Some(hot), _, _) => format!("hot key {} ({}/s)", keys.format(&hot.key), hot.load),
        (_, Some(split), _) => format!("divides at {}", cut(split)),
        _ if let Some(split) = &statistics.costly_split => format!("too costly to split at {}", cut(split)),
        (_, _, Some(tail)) => format!("sequential at {}", keys.format(&tail.key)),
        (None, None, None) => "-".to_owned(),
    }
}

fn json_route(hot: &HotRoute, keys: &RouteKeys) -> Value {
    let with_key = |mut object: Value, key: &[u8]| {
        keys.add_json(object.as_object_mut().expect("keys are added only to objects"), "key", key);
        object
    };
    let split = |split: SplitPoint| {
        let SplitPoint { key, load_below, bytes_below, crossing_above, .. } = split;
        let figures = json!({ "load_below": load_below, "bytes_below": bytes_below, "crossing": crossing_above });
        with_key(figures, &key)
    };
    let hot_key = |hot: HotKey| with_key(json!({ "load": hot.load, "split": hot.split.map(split) }), &hot.key);
    let route = &hot.route;
    let statistics = hot.statistics.clone().unwrap_or_default();
    let object = json!({
        "route": route.route_id,
        "group": route.group_id,
        "leader": hot.leader.map(|node| node.0),
        "recent_load": statistics.recent_load,
        "load": statistics.load,
        "complete": hot.complete,
        "bytes": statistics.bytes,
        "load_split": statistics.load_split.map(split),
        "costly_split": statistics.costly_split.map(split),
        "txn_load": statistics.txn_load,
        "size_split": statistics.size_split.map(split),
        "tail_split": statistics.tail_split.map(split),
        "hot_key": statistics.hot_key.map(hot_key),
    });
    extend(keys.bounds_json(&route.start, route.end.as_deref()), object)
}
