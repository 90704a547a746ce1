//! `drover group`: the lifecycle, leadership, membership and digests of a group.

use std::ops::ControlFlow::{Break, Continue};
use std::time::Duration;

use clap::Subcommand;
use drover_client::{
    Client, ClusterStatus, DigestComparison, Error, GroupId, GroupInfo, GroupReplica, NodeId, Reason, ReplicaDigest,
    ReplicaState,
};
use drover_report::health::Healing;
use drover_report::json::{group_state, present};
use indicatif::ProgressBar;
use serde_json::json;

use super::balance::wait_for_planner;
use super::retry::may_pass;
use super::{Exit, Global, Output, Settle, change, notice};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Transfer a group's leadership to one of its voters
    ///
    /// Waits until that node leads.
    TransferLeader {
        group: GroupId,
        /// The new leader
        #[arg(long, value_name = "NODE")]
        to: NodeId,
    },
    /// List the groups with their leaders and replicas
    List,
    /// Create an empty group, and wait until ranges can move to it
    Create {
        /// Put the replicas on these nodes and pin the group [default: the planner chooses]
        #[arg(long, value_delimiter = ',', value_name = "NODE,...")]
        nodes: Vec<NodeId>,
        /// Return as soon as the catalog records the change
        #[arg(long)]
        no_wait: bool,
    },
    /// Move a group's ranges away, and wait until it is removed
    Remove {
        group: GroupId,
        /// Return as soon as the catalog records the change
        #[arg(long)]
        no_wait: bool,
        /// Cancel the removal; ranges that have moved stay where they are
        #[arg(long)]
        undo: bool,
    },
    /// Keep the planner from rebalancing a group
    ///
    /// The planner still repairs it.
    Pin {
        group: GroupId,
        /// Let the planner rebalance the group again
        #[arg(long)]
        undo: bool,
    },
    /// Add a replica on a node, and wait until it becomes a voter
    AddReplica {
        group: GroupId,
        node: NodeId,
        /// Return as soon as the catalog records the change
        #[arg(long)]
        no_wait: bool,
    },
    /// Remove replicas from nodes, and wait until they are gone
    ///
    /// Also cancels a joining replica.
    RemoveReplica {
        group: GroupId,
        #[arg(required = true)]
        nodes: Vec<NodeId>,
        /// Return as soon as the catalog records the change
        #[arg(long)]
        no_wait: bool,
    },
    /// Compare the digests of a group's replicas at one log index
    ///
    /// The exit code is 1 if any is missing or differs.
    Digests { group: GroupId },
}

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let client = global.connect().await?;
    match command {
        Command::TransferLeader { group, to } => {
            let now = change(Settle::Again, client.transfer_leader(group, to)).await?;
            let text = format!("node {} leads group {group} in term {}", now.leader, now.term);
            global.print(output, &text, json!({ "group_id": group.0, "leader": now.leader.0, "term": now.term }))?;
            Ok(Exit::Done)
        }
        Command::List => {
            let groups = client.groups().await?;
            print_groups(global.json, output, &groups, true, super::health::healing(&client).await.as_ref())?;
            Ok(Exit::Done)
        }
        Command::Create { nodes, no_wait } => {
            let group = change(check_advice(), client.create_group(&nodes, &global.actor())).await?;
            let state = if no_wait { "creating" } else { wait_while(&client, group, "creating").await? };
            print_state(global, output, group, state)?;
            Ok(if no_wait || state == "active" { Exit::Done } else { Exit::No })
        }
        Command::Remove { group, no_wait, undo } => {
            change(check_advice(), client.remove_group(group, !undo, &global.actor())).await?;
            let state = if no_wait && !undo { "retiring" } else { wait_while(&client, group, "retiring").await? };
            print_state(global, output, group, state)?;
            Ok(if no_wait || undo || state == "removed" { Exit::Done } else { Exit::No })
        }
        Command::Pin { group, undo } => {
            let changed = change(Settle::Again, client.pin_group(group, !undo, &global.actor())).await?;
            let text = format!("group {group} is {}pinned", if undo { "not " } else { "" });
            global.print(output, &text, json!({ "group": group.0, "pinned": !undo, "changed": changed }))?;
            Ok(Exit::Done)
        }
        Command::AddReplica { group, node, no_wait } => {
            let mut info = change(check_advice(), client.add_replica(group, node, &global.actor())).await?;
            let added =
                info.replicas.iter().find(|replica| replica.node_id == node.0).map(|replica| replica.replica_id);
            let mut end = Exit::Done;
            if !no_wait {
                let what = format!("group {group}: the replica on node {node} is joining");
                let state = |info: &GroupInfo| replica(info, added?).map(GroupReplica::state);
                let has_ended =
                    |info: &_| !matches!(state(info), Some(ReplicaState::Joining | ReplicaState::Unspecified));
                info = wait_for_change(&client, group, &what, has_ended).await?;
                if state(&info) != Some(ReplicaState::Active) {
                    notice(&format!("the replica on node {node} did not join: another request removed it"));
                    end = Exit::No;
                }
            }
            print_groups(global.json, output, &[info], !no_wait, None)?;
            Ok(end)
        }
        Command::RemoveReplica { group, nodes, no_wait } => {
            let warnings = super::health::removal_warnings(&client, group, &nodes).await;
            let mut info = change(check_advice(), client.remove_replicas(group, &nodes, &global.actor())).await?;
            warnings.iter().for_each(|warning| notice(warning));
            if !no_wait {
                let what = format!("group {group}: replicas are leaving");
                let is_named = |found: &&GroupReplica| nodes.contains(&NodeId(found.node_id));
                let leaving: Vec<u64> = info.replicas.iter().filter(is_named).map(|found| found.replica_id).collect();
                let gone = |info: &GroupInfo| leaving.iter().all(|id| replica(info, *id).is_none());
                info = wait_for_change(&client, group, &what, gone).await?;
            }
            print_groups(global.json, output, &[info], !no_wait, None)?;
            Ok(Exit::Done)
        }
        Command::Digests { group } => {
            let comparison = client.compare_digests(group).await?;
            print_digests(global.json, output, &comparison)?;
            Ok(if comparison.equal { Exit::Done } else { Exit::No })
        }
    }
}

/// Waits until a group leaves `state`, and returns the next one.
async fn wait_while(client: &Client, group: GroupId, state: &str) -> Result<&'static str, Error> {
    let poll = async || {
        let now = client.groups().await?.iter().find(|info| info.group_id == group.0).map_or("removed", group_state);
        Ok(if now == state { Continue(format!("group {group} is {state}")) } else { Break(now) })
    };
    wait_for_planner(client, poll).await
}

fn print_state(global: &Global, output: &mut Output, group: GroupId, state: &str) -> std::io::Result<()> {
    global.print(output, &format!("group {group} is {state}"), json!({ "group": group.0, "state": state }))
}

/// Advises how to check whether a membership change took effect.
fn check_advice() -> Settle {
    Settle::Check("group list".to_owned())
}

/// Finds a replica by its id, because its node may later hold a different replica of the group.
fn replica(group: &GroupInfo, id: u64) -> Option<&GroupReplica> {
    group.replicas.iter().find(|replica| replica.replica_id == id)
}

/// How often to poll a membership change.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Waits for a membership change to finish, and shows its progress.
async fn wait_for_change(
    client: &Client,
    group: GroupId,
    what: &str,
    ended: impl Fn(&GroupInfo) -> bool,
) -> anyhow::Result<GroupInfo> {
    let spinner = ProgressBar::new_spinner();
    loop {
        match client.groups().await.map(|groups| groups.into_iter().find(|info| info.group_id == group.0)) {
            Ok(Some(info)) if ended(&info) => return Ok(info),
            Ok(None) => return Err(Error::definite(Reason::UnknownGroup, format!("group {group} was removed")).into()),
            Err(error) if !may_pass(&error) => return Err(error.into()),
            // The change continues even if a poll fails.
            Ok(Some(_)) | Err(_) => {}
        }
        let behind = client.status().await.ok().and_then(|status| max_lag(&status, group));
        spinner.set_message(behind.map_or(what.to_owned(), |lag| format!("{what}, {lag} entries behind")));
        spinner.tick();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The largest follower lag in a group, in log entries.
fn max_lag(status: &ClusterStatus, group: GroupId) -> Option<u64> {
    let replicas = status.nodes.iter().flat_map(|node| &node.replicas).filter(|replica| replica.group_id == group.0);
    replicas.flat_map(|replica| replica.follower_lag.values()).copied().max()
}

/// `listed` says that the groups come from a listing. The reply to a change has no state or pin.
fn print_groups(
    as_json: bool,
    output: &mut Output,
    groups: &[GroupInfo],
    listed: bool,
    healing: Option<&Healing>,
) -> std::io::Result<()> {
    let lacks_voter =
        |group: &GroupInfo| Some(healing?.under_replicated.iter().any(|one| one.group_id == group.group_id));
    let state = |replica: &GroupReplica| match replica.state() {
        ReplicaState::Joining => "joining",
        ReplicaState::Active => "active",
        ReplicaState::Leaving => "leaving",
        ReplicaState::Unspecified => "?",
    };
    if as_json {
        let replica = |replica: &GroupReplica| {
            json!({
                "node": replica.node_id,
                "replica": replica.replica_id,
                "votes": replica.votes,
                "state": state(replica),
            })
        };
        let group = |group: &GroupInfo| {
            let replicas: Vec<_> = group.replicas.iter().map(replica).collect();
            json!({
                "group": group.group_id,
                "leader": group.leader,
                "replicas": replicas,
                "state": listed.then_some(group_state(group)),
                "under_replicated": lacks_voter(group),
                "pinned": listed.then_some(group.pinned),
            })
        };
        let groups: Vec<_> = groups.iter().map(group).collect();
        return output.json(&json!({ "groups": groups }));
    }
    let rows = groups.iter().map(|group| {
        let shown = |replica: &GroupReplica| match replica.state() {
            ReplicaState::Active => replica.node_id.to_string(),
            _ => format!("{} ({})", replica.node_id, state(replica)),
        };
        let replicas: Vec<String> = group.replicas.iter().map(shown).collect();
        let leader =
            if group.leader == 0 { if listed { "none" } else { "-" }.to_owned() } else { group.leader.to_string() };
        let flags = [
            (group.creating, " [creating]"),
            (group.retiring, " [retiring]"),
            (group.pinned, " [pinned]"),
            (lacks_voter(group) == Some(true), " [under-replicated]"),
        ];
        let flags: String = flags.into_iter().filter_map(|(set, flag)| set.then_some(flag)).collect();
        vec![group.group_id.to_string(), leader, replicas.join(", ") + &flags]
    });
    output.table(&["group", "leader", "replicas on nodes"], rows.collect())
}

fn print_digests(as_json: bool, output: &mut Output, comparison: &DigestComparison) -> std::io::Result<()> {
    if as_json {
        let object = |ReplicaDigest { node_id, digest, rows, error }: &ReplicaDigest| {
            let digest = present(hex::encode(digest));
            let error = present(error.as_str());
            json!({ "node_id": node_id, "digest": digest, "rows": rows, "error": error })
        };
        let digests = Vec::from_iter(comparison.digests.iter().map(object));
        return output.json(&json!({ "index": comparison.index, "equal": comparison.equal, "digests": digests }));
    }
    let taken = || comparison.digests.iter().filter(|one| one.error.is_empty()).map(|one| &one.digest);
    let unequal = if taken().min() == taken().max() { "some digests are missing" } else { "NOT all equal" };
    let verdict = if comparison.equal { "all equal" } else { unequal };
    output.line(&format!("at log index {}: {verdict}", comparison.index))?;
    let rows = comparison.digests.iter().map(|digest| {
        let shown = if digest.error.is_empty() { hex::encode(&digest.digest) } else { digest.error.clone() };
        vec![digest.node_id.to_string(), shown, digest.rows.to_string()]
    });
    output.table(&["node", "digest", "rows"], rows.collect())
}

#[cfg(test)]
mod tests {
    use super::super::output::tests::printed;
    use super::*;

    #[test]
    fn a_replica_without_a_digest_shows_its_error() {
        let silent = ReplicaDigest { node_id: 2, error: "no answer".into(), ..ReplicaDigest::default() };
        let digest = ReplicaDigest { node_id: 1, digest: vec![0xab; 2].into(), rows: 7, error: String::new() };
        let comparison = DigestComparison { index: 9, digests: vec![digest, silent], equal: false };
        let shown = |json| printed(|output| print_digests(json, output, &comparison));
        let text = shown(false);
        assert!(text.starts_with("at log index 9: some digests are missing\n") && text.contains("no answer"), "{text}");
        assert!(shown(true).contains(r#""digest":"abab""#), "{}", shown(true));
    }
}
