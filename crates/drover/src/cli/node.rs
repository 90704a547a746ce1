//! `drover node` and `drover audit`: the catalog's nodes and its audit log.

use std::ops::ControlFlow::{Break, Continue};

use clap::{Args, Subcommand};
use drover_client::{AuditEvent, Client, Error, NodeId, RegisteredNode};
use drover_report::health::Healing;
use drover_report::{audit, json};
use serde_json::json;

use super::balance::wait_for_planner;
use super::compat::{format_time, format_version};
use super::{Exit, Global, Output, Settle, change};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the registered nodes
    List,
    /// Register a new node without starting it
    ///
    /// Creates its data directory and configuration file for `drover server`.
    Join(super::join::JoinArgs),
    /// Check that every group can commit without some nodes
    ///
    /// The exit code is 0 if they can stop together now, and 1 if not or if that cannot be verified. It reserves nothing.
    CanStop(super::can_stop::Args),
    /// Stop placing new replicas on a node
    Drain {
        /// The node's id
        node: NodeId,
        /// Allow new replicas again
        #[arg(long)]
        undo: bool,
    },
    /// Move a node's replicas away, and wait until it is removed
    Decommission {
        /// The node's id
        node: NodeId,
        /// Return as soon as the catalog records the change
        #[arg(long)]
        no_wait: bool,
        /// Cancel, and keep the node in the cluster
        #[arg(long)]
        undo: bool,
    },
    /// Remove a node that holds no replicas; its id is never reused
    Remove {
        /// The node's id
        node: NodeId,
    },
}

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let connect = global.connect();
    match command {
        Command::Join(args) => return super::join::run(global, args, output).await,
        Command::CanStop(args) => return super::can_stop::run(global, args, output).await,
        Command::List => {
            let client = connect.await?;
            let nodes = client.nodes().await?;
            list(global.json, output, &nodes, super::health::healing(&client).await.as_ref())?;
        }
        Command::Drain { node, undo } => {
            let changed = change(check_advice(), connect.await?.drain_node(node, !undo, &global.actor())).await?;
            let verb = if undo { "gets replicas again" } else { "gets no new replicas" };
            let text = format!("node {node} {verb}{}", if changed { "" } else { ", as before" });
            global.print(output, &text, json!({ "node": node.0, "draining": !undo, "changed": changed }))?;
        }
        Command::Decommission { node, no_wait, undo } => {
            let client = connect.await?;
            let warnings = if undo { Vec::new() } else { super::health::decommission_warnings(&client, node).await };
            change(check_advice(), client.decommission_node(node, !undo, &global.actor())).await?;
            warnings.iter().for_each(|warning| super::notice(warning));
            let leaving = no_wait && !undo;
            let waits = !no_wait && !undo;
            let removed = waits && wait_for_removal(&client, node).await?;
            match global.json {
                true => output.json(&json!({ "node": node.0, "decommissioning": leaving, "removed": removed }))?,
                false if removed => output.line(&format!("node {node} was emptied and removed"))?,
                false if leaving => output.line(&format!("node {node} is decommissioning; see `drover node list`"))?,
                false => output.line(&format!("node {node} stays in the cluster"))?,
            }
            return Ok(if waits && !removed { Exit::No } else { Exit::Done });
        }
        Command::Remove { node } => {
            change(check_advice(), connect.await?.remove_node(node, &global.actor())).await?;
            global.print(output, &format!("node {node} was removed"), json!({ "node": node.0, "removed": true }))?;
        }
    }
    Ok(Exit::Done)
}

/// Waits for a decommissioning node to be removed. Returns false if that was cancelled.
async fn wait_for_removal(client: &Client, node: NodeId) -> Result<bool, Error> {
    let poll = async || {
        Ok(match client.nodes().await?.iter().find(|entry| entry.node_id == node.0) {
            Some(entry) if entry.decommissioning => {
                Continue(format!("node {node}: {} replicas left", entry.groups.len()))
            }
            found => Break(found.is_none()),
        })
    };
    wait_for_planner(client, poll).await
}

/// Advises how to check whether a change to a node took effect.
pub fn check_advice() -> Settle {
    Settle::Check("node list".to_owned())
}

fn list(
    as_json: bool,
    output: &mut Output,
    nodes: &[RegisteredNode],
    healing: Option<&Healing>,
) -> std::io::Result<()> {
    let down = |node: &RegisteredNode| healing?.down_nodes.iter().find(|down| down.node_id == node.node_id);
    if as_json {
        let node = |node: &RegisteredNode| {
            json!({
                "node": node.node_id,
                "grpc": node.grpc_address,
                "admin": node.admin_address,
                "live": node.live,
                "down": healing.map(|_| down(node).is_some()),
                "replace_in_ms": down(node).and_then(|down| down.replace_in_ms),
                "draining": node.draining,
                "decommissioning": node.decommissioning,
                "version": node.version.map(json::version),
                "capabilities": node.capabilities,
                "renewed_unix_ms": node.renewed_unix_ms,
                "groups": node.groups,
            })
        };
        let nodes: Vec<_> = nodes.iter().map(node).collect();
        return output.json(&json!({ "nodes": nodes }));
    }
    let rows = nodes.iter().map(|node| {
        // A heartbeat outlasts its node, so a poll overrules it.
        let state = match down(node) {
            Some(_) if node.decommissioning => "down, decommissioning".to_owned(),
            Some(down) if node.version.is_some() => down.state(),
            _ => registered_state(node).to_owned(),
        };
        let groups: Vec<String> = node.groups.iter().map(u64::to_string).collect();
        vec![
            node.node_id.to_string(),
            node.grpc_address.clone(),
            state,
            format_version(node.version.as_ref()),
            groups.join(" "),
            node.capabilities.join(" "),
        ]
    });
    output.table(&["node", "address", "state", "version", "groups", "capabilities"], rows.collect())
}

fn registered_state(node: &RegisteredNode) -> &'static str {
    match (node.version.is_some(), node.live, node.draining) {
        (_, true, _) if node.decommissioning => "decommissioning",
        _ if node.decommissioning => "silent, decommissioning",
        (false, _, _) => "never registered",
        (true, false, _) => "silent",
        (true, true, true) => "draining",
        (true, true, false) => "live",
    }
}

/// `drover audit`.
#[derive(Debug, Args)]
pub struct AuditArgs {
    /// Number of most recent events to show
    #[arg(long, default_value_t = 100)]
    limit: u32,
    /// List the steps of each move too; --json always prints all events as stored
    #[arg(long)]
    steps: bool,
}

pub async fn audit(global: &Global, args: AuditArgs, output: &mut Output) -> anyhow::Result<Exit> {
    let events = global.connect().await?.audit_events(args.limit).await?;
    if global.json {
        for event in events {
            output.json(&json!(event))?;
        }
        return Ok(Exit::Done);
    }
    let row = |event: AuditEvent| {
        let at = format_time(event.at_unix_ms);
        let AuditEvent { seq, actor, action, subject, details, .. } = event;
        vec![seq.to_string(), at, actor, action, subject, details]
    };
    let mut rows = Vec::new();
    for entry in audit::fold(events) {
        rows.push(row(entry.event));
        let steps = entry.steps.into_iter().filter(|_| args.steps);
        rows.extend(steps.map(|step| row(AuditEvent { action: "  step".to_owned(), ..step })));
    }
    output.table(&["seq", "time", "who", "what", "subject", "details"], rows)?;
    Ok(Exit::Done)
}
