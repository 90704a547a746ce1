//! Finds problems and risks. A fault is reported once, at its cause: a node that is down has no lagging replicas.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_types::GroupId;
use drover_wire::proto::v1::keyspace::State;
use drover_wire::proto::v1::replica_status::{Role, Suspicion};
use drover_wire::proto::v1::standby::State as StandbyState;
use drover_wire::proto::v1::{Keyspace, NodeStatus, SplitJob};

use super::cluster::{Cluster, Group, MAX_CLOCK_OFFSET_MS};
use super::{Problem, ProblemKind as Kind, balance_summary, fixes, moves, ports, shared_files, space, tokens};
use crate::json::ServedState;

/// The same limit as in a node's readiness check.
const MAX_LAG_ENTRIES: u64 = 1_000;
/// How far cluster time, or the clock of the machine that asks, may be from the nodes' clocks.
const MAX_TIME_OFFSET_MS: u64 = 60_000;

pub fn find(cluster: &Cluster) -> Vec<Problem> {
    let silent = cluster.observed.nodes.iter().filter(|node| !node.error.is_empty());
    let mut problems: Vec<_> = silent.map(|node| silent_node(cluster, node)).collect();
    problems.extend(super::links::problems(cluster));
    let clock = cluster.clock();
    for node in cluster.up.values() {
        problems.extend(super::forks::problems(node));
        problems.extend(disputed_founder(node));
        problems.extend(old_version(node));
        problems.extend(disk(cluster, node));
        problems.extend(clock.and_then(|clock| wrong_clock(node, clock)));
    }
    problems.extend(clock.and_then(|clock| time_ahead(cluster, clock)));
    for group in &cluster.groups {
        problems.extend(outage(cluster, group));
        problems.extend(dispute(group));
        problems.extend(cluster.up.values().filter_map(|node| replica(cluster, group, node)));
    }
    problems.extend(cluster.observed.failed_jobs.iter().flatten().map(failed_move));
    problems.extend(cluster.observed.keyspaces.iter().flatten().filter(|one| one.stalled).map(stalled_adoption));
    problems.extend(ports::problems(cluster));
    problems
}

fn silent_node(cluster: &Cluster, node: &NodeStatus) -> Problem {
    let NodeStatus { node_id: id, grpc_address: address, error, .. } = node;
    if cluster.up.contains_key(id) {
        let message = format!("node {id} runs, but the node that was asked cannot reach it: {error}");
        return Problem {
            kind: Kind::LinkDown,
            message,
            fix: format!("repair the network between the nodes and {address}"),
        };
    }
    let message = format!("node {id} ({address}) is down: {error}");
    Problem { kind: Kind::NodeDown, message, fix: fixes::down_node(cluster, node) }
}

fn disputed_founder(NodeStatus { node_id, is_disputed, .. }: &NodeStatus) -> Option<Problem> {
    is_disputed.then(|| Problem {
        kind: Kind::FounderDisputed,
        message: format!("node {node_id} refuses clients: it founded a new cluster, but another cluster has called it"),
        fix: "restart it on its real data directory; to keep the new cluster, run `drover init`".to_owned(),
    })
}

fn old_version(NodeStatus { node_id, version_wait, .. }: &NodeStatus) -> Option<Problem> {
    (!version_wait.is_empty()).then(|| Problem {
        kind: Kind::VersionTooOld,
        message: format!("node {node_id} serves no clients: {version_wait}"),
        fix: "run this release on every node, as docs/operating/upgrades.md describes".to_owned(),
    })
}

fn disk(cluster: &Cluster, node: &NodeStatus) -> Option<Problem> {
    let (kind, state, fix) = match (node.disk_stalled, node.disk_full) {
        (true, _) => (Kind::DiskStalled, "stalled", "check the device with `dmesg`; the node resumes when it responds"),
        (_, true) => (
            Kind::DiskFull,
            "full",
            "free space (`drover keyspace list` has the sizes), or restart with a lower `drover server \
             --disk-reserve-bytes SIZE`",
        ),
        _ if node.disk_failing => (
            Kind::DiskFailing,
            "failing: replicas keep being damaged there, so it gets no new ones",
            "repair the device (see `dmesg`), and restart with a higher `drover server --disk-max-rebuilds 10`",
        ),
        _ => return None,
    };
    let message = format!("the disk of node {} is {state}", node.node_id);
    Some(Problem { kind, message, fix: fixes::or_replace(fix, cluster, node.node_id) })
}

fn wrong_clock(node: &NodeStatus, agreed: u64) -> Option<Problem> {
    let offset = offset(node.clock_unix_ms, agreed, MAX_CLOCK_OFFSET_MS)?;
    Some(Problem {
        kind: Kind::ClockWrong,
        message: format!("the clock of node {} is {offset} the others", node.node_id),
        fix: "correct it on that machine, for example with `timedatectl set-ntp true`; no restart is needed".to_owned(),
    })
}

/// Cluster time never goes back, so it stays ahead after the clocks that it followed are corrected.
fn time_ahead(cluster: &Cluster, agreed: u64) -> Option<Problem> {
    let lead_ms = cluster.time()?.checked_sub(agreed).filter(|ms| *ms > MAX_TIME_OFFSET_MS)?;
    let [lead, wait] = [1, 2].map(|times| humantime::format_duration(Duration::from_secs(lead_ms / 1_000 * times)));
    Some(Problem {
        kind: Kind::TimeAhead,
        message: format!(
            "cluster time is {lead} ahead of the nodes' clocks, so absolute expiry times pass that much early"
        ),
        fix: format!(
            "if the clocks are behind, correct them; otherwise wait about {wait}, while cluster time runs at half speed. \
             Until then use relative TTLs, which last twice as long, and not Redis's EXAT or DynamoDB's TTL"
        ),
    })
}

/// Describes how `clock` differs from `agreed`, if it is known and too far off.
fn offset(clock: u64, agreed: u64, max_ms: u64) -> Option<String> {
    let ms = clock.abs_diff(agreed);
    let direction = if clock > agreed { "ahead of" } else { "behind" };
    let time = humantime::format_duration(Duration::from_secs(ms / 1_000));
    (clock != 0 && ms > max_ms).then(|| format!("{time} {direction}"))
}

fn outage(cluster: &Cluster, group: &Group) -> Option<Problem> {
    let full: Vec<u64> = group.running.iter().copied().filter(|node| cluster.up[node].disk_full).collect();
    let (kind, state, fix) = if group.is_starting {
        (Kind::NoLeader, "is starting".to_owned(), "wait a few seconds; if it lasts, check the nodes' logs".to_owned())
    } else if group.voters.is_empty() {
        (Kind::NoMajority, "has no running replica".to_owned(), fixes::lost_majority("its nodes"))
    } else if !group.is_majority(group.running.len()) {
        let state = format!("has no majority: {} of {} voters run", group.running.len(), group.voters.len());
        (Kind::NoMajority, state, fixes::lost_majority(&list("node", group.voters.difference(&group.running))))
    } else if !group.is_led() && !cluster.is_changing_leader(group) {
        let nodes = list("node", &group.running);
        let fix =
            format!("wait a few seconds for an election; if `drover health` still fails, check the network of {nodes}");
        (Kind::NoLeader, "has no leader".to_owned(), fix)
    } else if !group.is_majority(group.running.len() - full.len()) {
        (
            Kind::NoSpace,
            "has no majority with space for writes".to_owned(),
            format!("free space on {}", list("node", &full)),
        )
    } else {
        return None;
    };
    let role = if group.id == GroupId::DEFAULT.0 { ", which holds the catalog and issues all timestamps," } else { "" };
    Some(Problem { kind, message: format!("group {}{role} {state}", group.id), fix })
}

fn replica(cluster: &Cluster, group: &Group, node: &NodeStatus) -> Option<Problem> {
    let id = node.node_id;
    let message = |state: &str| format!("the replica of group {} on node {id} {state}", group.id);
    if let Some(stopped) = group.replicas.get(&id).filter(|replica| replica.role() == Role::Stopped) {
        // The error may end in general advice, which the fix makes specific.
        let cause = stopped.error.replace(&format!("; {}", drover_types::advice::REPLACE_REPLICA), "");
        let message = message(&format!("has stopped: {cause}"));
        return Some(Problem { kind: Kind::ReplicaStopped, message, fix: fixes::stopped_replica(cluster, group, id) });
    }
    if let Some(damaged) = group.replicas.get(&id).filter(|replica| !replica.damage.is_empty()) {
        let cause = damaged.damage.replace(&format!("; {}", drover_types::advice::REPLACE_REPLICA), "");
        let state = if damaged.suspicion() == Suspicion::Retrying { "has met an error" } else { "is damaged" };
        let message = message(&format!("{state}: {cause}"));
        return Some(Problem { kind: Kind::ReplicaDamaged, message, fix: fixes::damaged_replica(cluster, group, id) });
    }
    let (leader, status) =
        group.leader.filter(|_| group.is_led() && group.voters.contains(&id) && !node.disk_stalled)?;
    let (state, fix) = if !group.running.contains(&id) {
        ("has not started".to_owned(), "wait for the node to open it, and check the node's log")
    } else if !group.is_in_contact(id) {
        (format!("has no contact with its leader, node {leader}"), "repair the network between the two nodes")
    } else {
        let unapplied = group.replicas[&id].committed_index.saturating_sub(group.replicas[&id].applied_index);
        let lag = status.follower_lag.get(&id).copied().unwrap_or(0).max(unapplied);
        let state = (lag > MAX_LAG_ENTRIES).then(|| format!("is {lag} entries behind"))?;
        (state, "wait for it to catch up, and check the node's disk and network")
    };
    Some(Problem { kind: Kind::ReplicaLagging, message: message(&state), fix: fixes::or_replace(fix, cluster, id) })
}

fn dispute(Group { id, leader, .. }: &Group) -> Option<Problem> {
    leader.filter(|(_, status)| status.is_disputed).map(|_| Problem {
        kind: Kind::ReplicasDiffer,
        message: format!("the replicas of group {id} hold different data, and no majority shows which is right"),
        fix: format!(
            "start any voter that is down; otherwise run `drover group digests {id}`, copy the data directories, and \
             remove the replicas that you distrust with `drover group remove-replica {id} NODE`"
        ),
    })
}

fn failed_move(job: &SplitJob) -> Problem {
    let SplitJob { job_id: id, source_group: source, target_group: target, .. } = job;
    let why = job.failure.as_ref().map(|failure| format!(": {}", failure.why)).unwrap_or_default();
    let cancel = if job.handed_over_version == 0 {
        format!(", or cancel it with `drover job abandon {id}`")
    } else {
        String::new()
    };
    Problem {
        kind: Kind::MoveFailed,
        message: format!("job {id}, a move from group {source} to group {target}, has failed{why}"),
        fix: format!("remove the cause and run `drover job retry {id}`{cancel}"),
    }
}

fn stalled_adoption(keyspace: &Keyspace) -> Problem {
    let name = &keyspace.name;
    let error = keyspace.tries.as_ref().map_or("", |tries| &tries.last_error);
    let why = if error.is_empty() { String::new() } else { format!(": {error}") };
    let limit = match keyspace.state() {
        State::Switching => format!(", or allow a longer pause with `drover keyspace adopt {name} --max-pause 10s`"),
        State::Copying => format!(", or raise a very low rate with `drover keyspace adopt {name} --max-rate 50MiB`"),
        _ => String::new(),
    };
    Problem {
        kind: Kind::AdoptionStalled,
        message: format!("the adoption of keyspace {name} has stalled and holds back garbage collection{why}"),
        fix: format!("remove the cause{limit}; it resumes by itself"),
    }
}

pub fn warnings(cluster: &Cluster) -> Vec<String> {
    let observed = cluster.observed;
    let mut warnings = Vec::new();
    for (voters, risk) in [(1, "one voter, which tolerates no failure"), (2, "two voters, which tolerate no failure")] {
        let groups: Vec<u64> =
            cluster.groups.iter().filter(|one| one.voters.len() == voters).map(|one| one.id).collect();
        if !groups.is_empty() {
            let verb = if groups.len() == 1 { "has" } else { "have" };
            warnings
                .push(format!("{} {verb} {risk}; three replicas on three nodes tolerate one", list("group", &groups)));
        }
    }
    warnings.extend(super::survival::warnings(cluster));
    let mut by_text: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for (id, node) in &cluster.up {
        node.disk_warnings
            .iter()
            .chain(&node.tls_warnings)
            .for_each(|warning| by_text.entry(warning).or_default().push(*id));
    }
    warnings.extend(by_text.iter().map(|(warning, nodes)| format!("{}: {warning}", list("node", nodes))));
    warnings.extend(shared_files::warnings(cluster));
    warnings.extend(tokens::warnings(cluster));
    warnings.extend(super::verification::warnings(cluster));
    match &observed.policy {
        Some(policy) if !policy.paused && policy.mode == "full" => {}
        Some(policy) => warnings.push(balance_summary(policy).to_owned()),
        None => warnings.push("the balance policy is unknown; run `drover balance show`".to_owned()),
    }
    if observed.groups.is_none() {
        warnings.push("only the groups on responding nodes were checked; run `drover group list`".to_owned());
    }
    let now_ms = cluster.clock().unwrap_or(observed.clock_unix_ms);
    warnings.extend(observed.recent_jobs.iter().flat_map(|jobs| moves::warnings(jobs, now_ms)));
    warnings.extend(space::warnings(cluster, now_ms));
    if observed.failed_jobs.is_none() {
        warnings.push("moves were not checked; run `drover job list`".to_owned());
    }
    let unreported = observed.keyspaces.iter().flatten().filter(|one| !ports::reports_detached(cluster, &one.name));
    match observed.standby.as_ref().filter(|standby| standby.state() != StandbyState::Promoted) {
        Some(standby) if !standby.failure.is_empty() => {
            warnings.push(format!("this standby's follower is failing: {}", standby.failure))
        }
        Some(standby) if standby.lag_ms > standby.lag_limit_ms => warnings.push(format!(
            "this standby is {} s behind; check its follower and the backups, with `drover standby status`",
            standby.lag_ms / 1_000
        )),
        // Its keyspaces are detached on purpose.
        Some(_) => {
            warnings.push("this cluster is a standby, and refuses writes; see `drover standby status`".to_owned())
        }
        None if observed.writes_stopped => warnings.push(
            "writes are stopped; unless another cluster has taken over, run `drover standby resume-writes`".to_owned(),
        ),
        None => warnings.extend(unreported.filter_map(not_attached)),
    }
    warnings.extend(ports::warnings(cluster));
    warnings.extend(observed.keyspaces.iter().flatten().filter_map(near_quota));
    if observed.keyspaces.is_none() {
        warnings.push("adoptions were not checked; run `drover keyspace status`".to_owned());
    }
    if let Some(offset) = cluster.clock().and_then(|clock| offset(observed.clock_unix_ms, clock, MAX_TIME_OFFSET_MS)) {
        warnings.push(format!("this machine's clock is {offset} the cluster's; correct the one that is wrong"));
    }
    warnings
}

fn near_quota(Keyspace { name, quota, .. }: &Keyspace) -> Option<String> {
    let quota = quota.as_ref()?;
    let state = match quota.used_bytes.unwrap_or(0).saturating_mul(100).checked_div(quota.bytes)? {
        _ if quota.exceeded => "is over its quota and refuses new data".to_owned(),
        percent @ 80.. => format!("uses {percent}% of its quota"),
        _ => return None,
    };
    Some(format!("keyspace {name} {state}; consume or delete data, or run `drover keyspace quota {name} --bytes SIZE`"))
}

fn not_attached(keyspace: &Keyspace) -> Option<String> {
    let name = &keyspace.name;
    let served = keyspace.served.as_ref().filter(|_| keyspace.state() != State::Dropping)?;
    let state = ServedState::from(served);
    let advice = match state {
        ServedState::Attached => return None,
        ServedState::Detached => format!("run `drover keyspace attach {name}`"),
        ServedState::Importing => "finish its import or restore".to_owned(),
        ServedState::Attaching | ServedState::Detaching => format!("run `drover keyspace status {name}`"),
    };
    Some(format!("keyspace {name} is {} and refuses {} clients; {advice}", state.name(), served.protocol))
}

/// "node 1" or "nodes 1, 2".
pub fn list<'a>(noun: &str, ids: impl IntoIterator<Item = &'a u64>) -> String {
    let ids: Vec<String> = ids.into_iter().map(u64::to_string).collect();
    format!("{noun}{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "))
}
