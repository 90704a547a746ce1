//! `drover compat`: shows and pins the cluster version.

use clap::Subcommand;
use drover_client::{CompatAction, CompatOutcome, CompatResponse, SoftwareVersion, Timestamp};
use drover_report::json;
use serde_json::json;

use super::{Exit, Global, Output, Settle, change};

#[derive(Debug, Clone, Copy, Subcommand)]
pub enum Command {
    /// Show the cluster and node versions, high-water mark and any freeze
    Show,
    /// Pin the cluster version, so that nodes can be rolled back to it
    Freeze,
    /// Allow the cluster version to advance again
    Unfreeze,
}

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let action = match command {
        Command::Show => CompatAction::Show,
        Command::Freeze => CompatAction::Freeze,
        Command::Unfreeze => CompatAction::Unfreeze,
    };
    let client = global.connect().await?;
    let actor = global.actor();
    let state = change(Settle::Check("compat show".to_owned()), client.compat(action, &actor)).await?;
    show(global.json, output, &state)?;
    Ok(Exit::Done)
}

fn outcome(state: &CompatResponse) -> &'static str {
    match state.outcome() {
        CompatOutcome::Read => "read",
        CompatOutcome::Unspecified => "unknown",
        CompatOutcome::Frozen => "frozen",
        CompatOutcome::AlreadyFrozen => "already frozen",
        CompatOutcome::Unfrozen => "unfrozen",
        CompatOutcome::NothingFrozen => "nothing was frozen",
    }
}

fn show(as_json: bool, output: &mut Output, state: &CompatResponse) -> std::io::Result<()> {
    if as_json {
        let nodes = state.nodes.iter().map(|node| {
            json!({
                "node": node.node_id,
                "version": node.version.map(json::version),
                "live": node.live,
                "serving_since_unix_ms": node.serving_since_unix_ms,
                "capabilities": node.capabilities,
            })
        });
        let freeze = state.freeze.as_ref().map(|freeze| {
            json!({ "version": freeze.version.map(json::version), "by": freeze.by, "at_unix_ms": freeze.at_unix_ms })
        });
        return output.json(&json!({
            "outcome": outcome(state),
            "cluster_version": state.cluster_version.map(json::version),
            "high_water": state.high_water.map(json::version),
            "freeze": freeze,
            "nodes": Vec::from_iter(nodes),
        }));
    }
    if state.outcome() != CompatOutcome::Read {
        output.line(outcome(state))?;
    }
    let version = match &state.cluster_version {
        Some(version) => format_version(Some(version)),
        None => "not known until every live node has served for a while".to_owned(),
    };
    output.line(&format!("cluster version: {version}"))?;
    output.line(&format!("nodes below {} are refused", format_version(state.high_water.as_ref())))?;
    if let Some(freeze) = &state.freeze {
        let version = format_version(freeze.version.as_ref());
        let at = format_time(freeze.at_unix_ms);
        output.line(&format!("frozen at {version} by {} at {at}", drover_types::escape_controls(&freeze.by, &[])))?;
    }
    let rows = state.nodes.iter().map(|node| {
        vec![
            node.node_id.to_string(),
            format_version(node.version.as_ref()),
            if node.live { "live" } else { "silent" }.to_owned(),
            if node.serving_since_unix_ms == 0 { "-".to_owned() } else { format_time(node.serving_since_unix_ms) },
            node.capabilities.join(" "),
        ]
    });
    output.table(&["node", "version", "state", "serving since", "capabilities"], rows.collect())
}

/// Formats a version as `major.minor`.
pub fn format_version(version: Option<&SoftwareVersion>) -> String {
    version.map_or_else(|| "-".to_owned(), |version| json::version(*version))
}

/// Formats a time as RFC 3339, in UTC.
pub fn format_time(unix_ms: u64) -> String {
    let at = std::time::UNIX_EPOCH + std::time::Duration::from_millis(unix_ms);
    humantime::format_rfc3339_millis(at).to_string()
}

/// Formats the wall-clock part of a timestamp as [`format_time`] does.
pub fn time_of(at: Timestamp) -> String {
    format_time(at.physical().unix_ms())
}

#[cfg(test)]
mod tests {
    use super::super::output::tests::printed;
    use super::*;

    #[test]
    fn a_freeze_shows_its_actor_and_time() {
        let version = |major, minor| Some(SoftwareVersion { major, minor });
        let freeze = drover_client::CompatFreeze { version: version(1, 2), by: "ada".to_owned(), at_unix_ms: 1_000 };
        let state = CompatResponse {
            outcome: CompatOutcome::Frozen.into(),
            cluster_version: version(1, 2),
            high_water: version(1, 2),
            freeze: Some(freeze),
            nodes: vec![],
        };
        let shown = |json| printed(|output| show(json, output, &state));
        let text = shown(false);
        assert!(text.contains("frozen at 1.2 by ada at 1970-01-01T00:00:01.000Z"), "{text}");
        assert!(shown(true).contains(r#""outcome":"frozen""#), "{}", shown(true));
    }
}
