//! `drover slow` and `drover clients`.

use clap::Args;
use drover_report::json::{Clients, SlowLog};
use drover_wire::proto::v1::{ClientLoad, ListSlowRequest, SlowCommand, UnansweredNode};

use super::compat::format_time;
use super::{Exit, Global, Output, notice};

/// The table leaves out a phase below this part of its command.
const MIN_PHASE_PERCENT: u64 = 2;

#[derive(Debug, Args)]
pub struct SlowArgs {
    /// Number of commands to show
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1000))]
    limit: u32,
    /// Show only this protocol, such as redis or native
    #[arg(long, value_name = "NAME")]
    protocol: Option<String>,
    /// Show the slowest commands, instead of the newest
    #[arg(long)]
    slowest: bool,
}

pub async fn slow(global: &Global, args: SlowArgs, output: &mut Output) -> anyhow::Result<Exit> {
    let SlowArgs { limit, protocol, slowest } = args;
    let request = ListSlowRequest { limit, protocol: protocol.unwrap_or_default(), slowest, timeout_ms: 0 };
    let listed = global.connect_cluster().await?.slow_commands(request).await?;
    warn(&listed.unanswered);
    if global.json {
        output.json(&SlowLog::from(listed))?;
    } else if listed.commands.is_empty() {
        output.line("no slow commands; the setting slow.threshold_ms says what counts as slow")?;
    } else {
        let head = ["time", "node", "command", "keyspace", "key", "user", "client", "result", "took", "where"];
        output.table(&head, listed.commands.into_iter().map(|command| slow_row(global, command)).collect())?;
    }
    Ok(Exit::Done)
}

fn slow_row(global: &Global, slow: SlowCommand) -> Vec<String> {
    let phases = slow.phases.iter().filter(|phase| phase.duration_us * 100 >= slow.duration_us * MIN_PHASE_PERCENT);
    let mut parts: Vec<_> = phases.map(|phase| format!("{} {}", phase.name, duration(phase.duration_us))).collect();
    parts.extend((slow.attempts > 1).then(|| format!("{} attempts", slow.attempts)));
    parts.extend((slow.pipelined > 1).then(|| format!("pipeline of {}", slow.pipelined)));
    // A user agent starts with its product.
    let name = slow.client_name.split(' ').next().unwrap_or_default();
    vec![
        format_time(slow.at_unix_ms),
        slow.node_id.to_string(),
        format!("{} {}", slow.protocol, slow.command),
        cell(&slow.keyspace),
        if slow.key_hidden { "(hidden)".into() } else { cell(&global.notation().format(&slow.key)) },
        cell(&slow.user),
        cell(format!("{} {name}", slow.client_address).trim()),
        slow.result,
        duration(slow.duration_us),
        parts.join(", "),
    ]
}

pub async fn clients(global: &Global, output: &mut Output) -> anyhow::Result<Exit> {
    let listed = global.connect_cluster().await?.client_loads().await?;
    warn(&listed.unanswered);
    if global.json {
        output.json(&Clients::from(listed))?;
    } else {
        let head =
            ["user", "port", "nodes", "connections", "commands/s", "mean", "slow", "client errors", "server errors"];
        output.table(&head, listed.clients.into_iter().map(client_row).collect())?;
    }
    Ok(Exit::Done)
}

fn client_row(load: ClientLoad) -> Vec<String> {
    vec![
        cell(&load.user),
        load.port,
        load.node_ids.iter().map(u64::to_string).collect::<Vec<_>>().join(","),
        load.connections.to_string(),
        format!("{:.1}", load.requests_per_second),
        cell(&load.duration_us.checked_div(load.requests).map(duration).unwrap_or_default()),
        load.slow.to_string(),
        load.client_errors.to_string(),
        load.server_errors.to_string(),
    ]
}

fn warn(nodes: &[UnansweredNode]) {
    for UnansweredNode { node_id, reason } in nodes {
        notice(&format!("warning: node {node_id} did not answer, so its clients are missing: {reason}"));
    }
}

fn cell(text: &str) -> String {
    if text.is_empty() { "-" } else { text }.to_owned()
}

fn duration(micros: u64) -> String {
    match micros {
        ..10_000 => format!("{:.2} ms", micros as f64 / 1e3),
        10_000..1_000_000 => format!("{} ms", micros / 1000),
        _ => format!("{:.2} s", micros as f64 / 1e6),
    }
}
