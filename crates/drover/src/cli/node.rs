//! `drover node` and `drover audit`: the catalog's nodes and its audit log.

use std::ops::ControlFlow::{Break, Continue};

use clap::{Args, Subcommand};
use drover_client::{AuditEvent, Client, Error, NodeId, RegisteredNode};
use drover_report::json;
use serde_json::json;

use super::Global;
use super::balance::wait_for_planner;
use super::compat::{format_time, format_version};
use super::exit::Exit;
use super::interrupt::change;
use super::output::Output;
use super::settle::Settle;

#[derive(Debug, Subcommand)]
pub enum Command {
    /// List the registered nodes
    List,
    /// Register a new node without starting it
    ///
    /// Creates its data directory and configuration file for `drover server`.
    Join(super::join::JoinArgs),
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
    let command = match command {
        Command::Join(args) => return super::join::run(global, args, output).await,
        command => command,
    };
    let client = global.connect().await?;
    match command {
        Command::Join(_) => unreachable!("handled above"),
        Command::List => list(global.json, output, &client.nodes().await?)?,
        Command::Drain { node, undo } => {
            let changed = change(check_advice(), client.drain_node(node, !undo, &global.actor())).await?;
            match global.json {
                true => output.json(&json!({ "node": node.0, "draining": !undo, "changed": changed }))?,
                false => {
                    let verb = if undo { "gets replicas again" } else { "gets no new replicas" };
                    let before = if changed { "" } else { ", as before" };
                    output.line(&format!("node {node} {verb}{before}"))?;
                }
            }
        }
        Command::Decommission { node, no_wait, undo } => {
            change(check_advice(), client.decommission_node(node, !undo, &global.actor())).await?;
            let (leaving, waits) = (no_wait && !undo, !no_wait && !undo);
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
            change(check_advice(), client.remove_node(node, &global.actor())).await?;
            match global.json {
                true => output.json(&json!({ "node": node.0, "removed": true }))?,
                false => output.line(&format!("node {node} was removed"))?,
            }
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

fn list(as_json: bool, output: &mut Output, nodes: &[RegisteredNode]) -> std::io::Result<()> {
    if as_json {
        let node = |node: &RegisteredNode| {
            json!({
                "node": node.node_id,
                "grpc": node.grpc_address,
                "admin": node.admin_address,
                "live": node.live,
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
        let state = match (node.version.is_some(), node.live, node.draining) {
            (_, true, _) if node.decommissioning => "decommissioning",
            _ if node.decommissioning => "silent, decommissioning",
            (false, _, _) => "never registered",
            (true, false, _) => "silent",
            (true, true, true) => "draining",
            (true, true, false) => "live",
        };
        let groups: Vec<String> = node.groups.iter().map(u64::to_string).collect();
        vec![
            node.node_id.to_string(),
            node.grpc_address.clone(),
            state.to_owned(),
            format_version(node.version.as_ref()),
            groups.join(" "),
            node.capabilities.join(" "),
        ]
    });
    output.table(&["node", "address", "state", "version", "groups", "capabilities"], rows.collect())
}

/// `drover audit`.
#[derive(Debug, Args)]
pub struct AuditArgs {
    /// Number of most recent events to show
    #[arg(long, default_value_t = 100)]
    limit: u32,
}

pub async fn audit(global: &Global, args: AuditArgs, output: &mut Output) -> anyhow::Result<Exit> {
    let events = global.connect().await?.audit_events(args.limit).await?;
    if global.json {
        for event in events {
            output.json(&json!(json::AuditEvent::from(event)))?;
        }
        return Ok(Exit::Done);
    }
    let row = |event: &AuditEvent| {
        let at = format_time(event.at_unix_ms);
        let AuditEvent { seq, actor, action, subject, details, .. } = event.clone();
        vec![seq.to_string(), at, actor, action, subject, details]
    };
    output.table(&["seq", "time", "who", "what", "subject", "details"], events.iter().map(row).collect())?;
    Ok(Exit::Done)
}
