//! `drover status`: health, nodes, ports, groups and leaders at a glance.

use std::collections::BTreeMap;

use drover_client::{Descent, NodeStatus, ReplicaStatus, Role};
use drover_report::health::balance_summary;
use drover_report::json::{self, NodeReport, extend, present, without};
use indicatif::HumanBytes;
use serde_json::{Value, json};

use super::health::{self, Report};
use super::output::or_mark;
use super::{Exit, Global, Output, balance};

pub async fn run(global: &Global, output: &mut Output) -> anyhow::Result<Exit> {
    let report = health::connect_and_fetch(global).await;
    if let Some(health) = report.as_ref().err().and_then(health::unreachable).filter(|_| !global.json) {
        health::print(output, &health)?;
    }
    show(global.json, output, &report?)?;
    Ok(Exit::Done)
}

/// What `drover status --json` prints.
pub fn to_json(Report { status, policy, history, health, .. }: &Report) -> Value {
    let nodes: Vec<_> = status.nodes.iter().map(node_json).collect();
    let balance = policy.as_ref().map(balance::policy_json);
    extend(health, json!({ "cluster_id": status.cluster_id, "history": history, "nodes": nodes, "balance": balance }))
}

/// Prints the verdict, then nodes, ports, groups and leaders.
pub fn show(as_json: bool, output: &mut Output, report: &Report) -> std::io::Result<()> {
    let Report { status, policy, history, health, leaderless } = report;
    if as_json {
        return output.json(&to_json(report));
    }
    health::print(output, health)?;
    output.line("")?;
    output.line(&format!("cluster {}", status.cluster_id))?;
    if let Some(json::History { id: Some(id), ancestors, .. }) = history {
        let parent = ancestors.first().filter(|parent| parent.descent != Descent::Upgrade.name());
        let origin =
            parent.map(|one| format!(", from a {} of cluster {} up to {}", one.descent, one.cluster_id, one.until));
        output.line(&format!("history {id}{}", origin.unwrap_or_default()))?;
    }
    if let Some(summary) = policy.as_ref().map(balance_summary)
        && !health.warnings.iter().any(|warning| warning == summary)
    {
        output.line(summary)?;
    }
    output.line("")?;
    output.table(
        &["node", "address", "version", "uptime", "disk used", "disk free", "state"],
        status.nodes.iter().map(node_row).collect(),
    )?;
    output.line("")?;
    let ports: Vec<_> = status.nodes.iter().flat_map(port_rows).collect();
    if !ports.is_empty() {
        output.table(&["node", "protocol", "url", "keyspace", "state", "commands in 30s", "failed", "slow"], ports)?;
        output.line("")?;
    }
    output.table(
        &["group", "node", "role", "term", "leader", "last", "committed", "applied", "flushed", "state size", "lag"],
        replica_rows(&status.nodes, leaderless),
    )
}

fn node_row(node: &NodeStatus) -> Vec<String> {
    let id = node.node_id.to_string();
    if !node.error.is_empty() {
        let unknown = || "-".to_owned();
        let state = format!("no answer: {}", node.error);
        return vec![id, node.grpc_address.clone(), unknown(), unknown(), unknown(), unknown(), state];
    }
    let state = match (node.disk_full, node.draining) {
        _ if node.disk_stalled => "DISK STALLED",
        (true, _) => "disk full",
        (false, true) => "draining",
        (false, false) => "ok",
    };
    vec![
        id,
        node.grpc_address.clone(),
        node.version.clone(),
        uptime(node.uptime_ms),
        HumanBytes(node.disk_used_bytes).to_string(),
        HumanBytes(node.disk_free_bytes).to_string(),
        if node.zone.is_empty() { state.to_owned() } else { format!("{state} (zone {})", node.zone.escape_debug()) },
    ]
}

fn port_rows(node: &NodeStatus) -> impl Iterator<Item = Vec<String>> {
    node.ports.iter().map(|port| {
        vec![
            node.node_id.to_string(),
            port.protocol.clone(),
            if port.url.is_empty() { "-".to_owned() } else { port.url.clone() },
            port.keyspace.clone(),
            json::variant(port.state().as_str_name()),
            port.recent_requests.to_string(),
            port.recent_server_errors.to_string(),
            port.recent_slow_requests.to_string(),
        ]
    })
}

fn uptime(ms: u64) -> String {
    let seconds = ms / 1_000;
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m{}s", seconds / 60, seconds % 60),
        3_600..86_400 => format!("{}h{}m", seconds / 3_600, seconds / 60 % 60),
        _ => format!("{}d{}h", seconds / 86_400, seconds / 3_600 % 24),
    }
}

fn role(replica: &ReplicaStatus) -> &'static str {
    match replica.role() {
        Role::Leader => "leader",
        Role::Follower => "follower",
        Role::Candidate => "candidate",
        Role::Learner => "learner",
        Role::Stopped => "STOPPED",
        Role::Unspecified => "unknown",
    }
}

/// One row per replica, sorted by group, leaders first.
fn replica_rows(nodes: &[NodeStatus], leaderless: &[u64]) -> Vec<Vec<String>> {
    let mut replicas: Vec<(&NodeStatus, &ReplicaStatus)> =
        nodes.iter().flat_map(|node| node.replicas.iter().map(move |replica| (node, replica))).collect();
    replicas.sort_by_key(|(node, replica)| (replica.group_id, replica.role() != Role::Leader, node.node_id));
    let rows = replicas.into_iter().map(|(node, replica)| {
        let note = if replica.error.is_empty() { lag(node.node_id, replica) } else { replica.error.clone() };
        let is_led = !leaderless.contains(&replica.group_id);
        let role = if replica.role() == Role::Leader && !is_led { "no majority" } else { role(replica) };
        let leader = if replica.leader == 0 || !is_led { "-".to_owned() } else { replica.leader.to_string() };
        vec![
            replica.group_id.to_string(),
            node.node_id.to_string(),
            role.to_owned(),
            replica.term.to_string(),
            leader,
            replica.last_log_index.to_string(),
            replica.committed_index.to_string(),
            replica.applied_index.to_string(),
            replica.flushed_index.to_string(),
            HumanBytes(replica.state_bytes).to_string(),
            note,
        ]
    });
    rows.collect()
}

/// Each other replica's lag behind this leader, in entries; `None` if the replica has not responded.
fn lags(leader: u64, replica: &ReplicaStatus) -> BTreeMap<u64, Option<u64>> {
    if replica.role() != Role::Leader {
        return BTreeMap::new();
    }
    let others = replica.voters.iter().chain(&replica.learners).filter(|node| **node != leader);
    others.map(|node| (*node, replica.follower_lag.get(node).copied())).collect()
}

fn lag(leader: u64, replica: &ReplicaStatus) -> String {
    let lags = lags(leader, replica).into_iter().map(|(node, lag)| format!("{node}:{}", or_mark("?", lag)));
    lags.collect::<Vec<_>>().join(" ")
}

fn node_json(node: &NodeStatus) -> Value {
    let fields = json!({
        "node_id": node.node_id,
        "grpc_address": node.grpc_address,
        "tls_stage": present(node.tls_stage.as_str()),
        "clock_unix_ms": present(node.clock_unix_ms),
        "draining": node.draining,
        "error": present(node.error.as_str()),
        "replicas": node.replicas.iter().map(|replica| replica_json(node.node_id, replica)).collect::<Value>(),
    });
    extend(without(NodeReport::from(node), &["disk_reserve_bytes", "stopping", "next_certificate"]), fields)
}

fn replica_json(node: u64, replica: &ReplicaStatus) -> Value {
    let fields = json!({
        // Spelled as in the table, unlike in the HTTP API.
        "role": role(replica),
        "last_log_index": replica.last_log_index,
        "flushed_index": replica.flushed_index,
        "purged_index": replica.purged_index,
        "voters": replica.voters,
        "learners": replica.learners,
        "follower_lag": lags(node, replica).into_iter().map(|(node, lag)| (node.to_string(), lag)).collect::<BTreeMap<_, _>>(),
    });
    extend(json::ReplicaStatus::from(replica), fields)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replica(group_id: u64, role: Role) -> ReplicaStatus {
        ReplicaStatus { group_id, role: role.into(), ..ReplicaStatus::default() }
    }

    #[test]
    fn replicas_sort_by_group_with_the_leader_first() {
        let node = |node_id, replicas| NodeStatus { node_id, replicas, ..NodeStatus::default() };
        let nodes = [
            node(1, vec![replica(2, Role::Follower), replica(1, Role::Leader)]),
            node(2, vec![replica(1, Role::Follower), replica(2, Role::Leader)]),
        ];
        let rows = replica_rows(&nodes, &[]);
        let order: Vec<_> = rows.iter().map(|row| format!("{}/{} {}", row[0], row[1], row[2])).collect();
        assert_eq!(order, ["1/1 leader", "1/2 follower", "2/2 leader", "2/1 follower"]);
    }

    #[test]
    fn a_leader_shows_known_and_unknown_follower_lag() {
        let leader = ReplicaStatus {
            voters: vec![1, 2, 3],
            learners: vec![4],
            follower_lag: [(2, 0), (4, 17)].into(),
            ..replica(1, Role::Leader)
        };
        assert_eq!(lag(1, &leader), "2:0 3:? 4:17");
        assert_eq!(replica_json(1, &leader)["follower_lag"], json!({ "2": 0, "3": null, "4": 17 }));
        let follower = ReplicaStatus { role: Role::Follower.into(), ..leader };
        assert_eq!(lag(1, &follower), "");
    }

    #[test]
    fn an_unreachable_node_shows_its_error() {
        let node = NodeStatus { node_id: 3, error: "connection refused".into(), ..NodeStatus::default() };
        assert_eq!(node_row(&node).last().unwrap(), "no answer: connection refused");
        assert_eq!(node_json(&node)["error"], "connection refused");
        assert_eq!(node_json(&NodeStatus::default())["error"], Value::Null);
    }

    #[test]
    fn uptime_is_shown_in_its_two_largest_units() {
        for (ms, text) in [(999, "0s"), (61_000, "1m1s"), (3_660_000, "1h1m"), (90_000_000, "1d1h")] {
            assert_eq!(uptime(ms), text);
        }
    }
}
