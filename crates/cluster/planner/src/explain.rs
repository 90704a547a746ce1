//! Describes what the planner sees of one node, group or route, and what it does about it.

use std::time::Duration;

use bytesize::ByteSize;
use drover_catalog::{BalanceMode, Catalog, Policy, PolicySetting, ReplicaState, Route};

use crate::cluster::{Cluster, Group, Node};
use crate::observations::APPLY_SATURATED_PERCENT;
use crate::round::Round;
use crate::targets::summarize;
use crate::{Action, Observations, Plan, Rule, Step, Subject, is_idle, rules};

/// The lines of `drover balance why`: state, figures, candidates and decisions. `None` if `subject` does not exist.
pub fn explain(
    catalog: &Catalog,
    policy: &Policy,
    observations: &Observations,
    now: Duration,
    subject: Subject,
) -> Option<Vec<String>> {
    let cluster = Cluster::new(catalog, policy, observations, now);
    let round = Round::new(&cluster);
    let (mut lines, related): (_, Vec<Subject>) = match subject {
        Subject::Node(id) => {
            let node = cluster.find_node(id)?;
            (describe_node(&round, node), node.groups.iter().copied().map(Subject::Group).collect())
        }
        Subject::Group(id) => {
            let group = cluster.groups.get(&id)?;
            (describe_group(&round, group), group.routes.iter().map(|route| Subject::Route(route.id)).collect())
        }
        Subject::Route(id) => {
            let route = catalog.routes()?.route(id)?;
            (describe_route(&cluster, route), vec![Subject::Group(route.group)])
        }
        Subject::Cluster => {
            (vec![format!("nodes: {}, groups: {}", cluster.nodes.len(), cluster.groups.len())], Vec::new())
        }
    };
    if policy.is_paused() {
        lines.push("the planner is paused and starts nothing".to_owned());
    } else if policy.mode() == BalanceMode::Off {
        lines.push("the planner is off, and only finishes work that has begun or was requested".to_owned());
    }
    // The driver runs no rule while it is idle.
    let plan = if is_idle(catalog) { Plan::default() } else { rules::run(&cluster) };
    let when = if policy.is_paused() { "once resumed" } else { "next" };
    let described = lines.len();
    for action in plan.actions.iter().filter(|action| concerns(catalog, action, subject)) {
        lines.push(format!("{when} ({}): {}, because {}", action.rule.name(), action.step, action.reason));
    }
    for blocked in &plan.blocked {
        if [subject, blocked.subject].contains(&Subject::Cluster)
            || blocked.subject == subject
            || related.contains(&blocked.subject)
        {
            lines.push(format!("waiting ({}): {}: {}", blocked.rule.name(), blocked.subject, blocked.reason));
        }
    }
    if lines.len() == described {
        lines.push(format!("no rule of mode {} asks for a change", policy.mode()));
    }
    Some(lines)
}

/// Whether the action meets a need of `subject`, or changes it.
fn concerns(catalog: &Catalog, action: &Action, subject: Subject) -> bool {
    let route = |id| catalog.routes().and_then(|routes| routes.route(id));
    match (subject, &action.step) {
        _ if subject == action.subject => true,
        (Subject::Cluster, _) => true,
        (Subject::Group(id), Step::CreateGroup { source, .. }) => *source == id,
        (Subject::Group(id), Step::AbandonJob { job }) => {
            catalog.job(*job).is_some_and(|job| [job.source, job.target].contains(&id))
        }
        (Subject::Group(id), step) => step.groups().contains(&id),
        (Subject::Route(id), Step::CreateGroup { source, .. }) => route(id).is_some_and(|route| route.group == *source),
        (Subject::Route(id), Step::AbandonJob { job }) => {
            route(id).zip(catalog.job(*job)).is_some_and(|(route, job)| route.interval.overlaps(&job.interval))
        }
        (Subject::Node(id), Step::AddReplica { node, replaces, .. }) => *node == id || *replaces == Some(id),
        (Subject::Node(id), Step::RemoveReplica { node, .. } | Step::RemoveNode { node }) => *node == id,
        (Subject::Node(id), Step::TransferLeader { from, to, .. }) => [*from, *to].contains(&id),
        (Subject::Node(id), Step::CreateGroup { nodes, .. }) => nodes.contains(&id),
        (Subject::Route(id), Step::Move { route, .. }) => *route == id,
        (Subject::Route(id), Step::MoveIntoNeighbour { route, neighbour, .. }) => [*route, *neighbour].contains(&id),
        (Subject::Route(id), Step::MergeRoutes { left, right, .. }) => [*left, *right].contains(&id),
        (Subject::Node(_) | Subject::Route(_), _) => false,
    }
}

fn describe_node(round: &Round, node: &Node) -> Vec<String> {
    let cluster = round.cluster;
    let mut lines = vec![match round.check_node(node, 0, Rule::ReplicaBalance) {
        Ok(()) if node.is_warming => {
            format!("node {} has restarted, and balancing skips it for leader_cooldown", node.id)
        }
        Ok(()) => format!("node {} is live and accepts replicas", node.id),
        Err(why) => format!("node {} {why}", node.id),
    }];
    if let Some(status) = node.status {
        lines.push(format!("zone: {}", if status.zone.is_empty() { "not set" } else { &status.zone }));
        lines.push(format!(
            "disk: {} used, {} free",
            ByteSize(status.disk_used_bytes),
            ByteSize(status.disk_free_bytes)
        ));
    } else if let Some(record) = cluster.observations.nodes.get(&node.id) {
        let limit = cluster.policy.duration(PolicySetting::DeadAfter);
        lines.push(format!("silent for {} s; dead_after is {} s", record.silence.as_secs(), limit.as_secs()));
    }
    let compared = |count: fn(&Node) -> usize| {
        let counts = cluster.nodes.iter().filter(|other| other.status.is_some()).map(count);
        match counts.clone().min().zip(counts.max()) {
            Some((low, high)) if low == high => format!("{} (every live node has {low})", count(node)),
            Some((low, high)) => format!("{} (live nodes have {low} to {high})", count(node)),
            None => count(node).to_string(),
        }
    };
    lines.push(format!("replicas: {}", compared(|node| node.groups.len())));
    lines.push(format!("leaders: {}", compared(|node| node.leads.len())));
    lines.push(node.load.map_or("load: unknown".to_owned(), |load| format!("load: {load}/s")));
    lines.extend(
        node.cost.map(|cost| format!("work of the groups that it leads or follows: as much as {cost:.0} reads/s")),
    );
    lines.extend(node.cpu.map(|cpu| {
        let cores = cpu.limit as f64 / 1_000.0;
        format!("CPU: {}% of {cores} cores is busy, {}% with this node", cpu.percent(), cpu.own_percent())
    }));
    lines
}

fn describe_group(round: &Round, group: &Group) -> Vec<String> {
    let cluster = round.cluster;
    let pinned =
        if group.placement.pinned { " and pinned, so it is not resized, balanced, split or merged" } else { "" };
    let load_limit = cluster.load_limit(group).map_or("the leader's CPU".to_owned(), |load| format!("load {load}/s"));
    let limits = format!("size {}, {load_limit}", ByteSize(cluster.limits.bytes));
    let mut lines = vec![
        format!("group {} is {}{pinned}", group.id, group.placement.state.name()),
        format!("routes: {}, {} (limits: {limits})", group.routes.len(), group.figures),
    ];
    lines.extend(group.record.apply.percent.map(|percent| {
        format!("its leader applies entries {percent}% of the time (limit: {APPLY_SATURATED_PERCENT}%)")
    }));
    lines.extend(group.work.map(|work| format!("reads: {:.0}/s, writes: {:.0}/s", work.reads, work.writes)));
    lines.extend(rules::check_split(cluster, group).err().map(|why| format!("it is not split for CPU now: {why}")));
    lines.extend(rules::describe_join(cluster, group));
    if group.figures.load.is_none() && !group.routes.is_empty() {
        lines.push("the load counts once the leader has measured all its ranges for six statistics windows".to_owned());
    }
    for (node, replica) in &group.descriptor.replicas {
        let role = match replica.state {
            ReplicaState::Joining => "joining",
            ReplicaState::Leaving => "leaving",
            ReplicaState::Active if group.leader == Some(*node) => "leader",
            ReplicaState::Active => "voter",
        };
        let health = match (group.live.contains(node), group.failed.contains(node)) {
            (true, _) => "live",
            (_, true) => "failed",
            _ => "not responding",
        };
        lines.push(format!("replica on node {node}: {role}, {health}"));
    }
    for (what, since, setting) in [
        ("the leader", group.record.leader_moved, PolicySetting::LeaderCooldown),
        ("a replica", group.record.replica_moved, PolicySetting::GroupCooldown),
        ("a range", group.record.range_moved, PolicySetting::GroupCooldown),
    ] {
        lines.extend(cluster.check_cooldown(since, setting).err().map(|left| format!("{what} was moved; {left}")));
    }
    if let Ok(bytes) = group.replica_bytes() {
        let spare = cluster.nodes.iter().filter(|node| !group.descriptor.replicas.contains_key(&node.id));
        let rejection =
            |node: &Node| Some(format!("node {} {}", node.id, round.check_node(node, bytes, Rule::Disk).err()?));
        let rejected = Some(summarize(spare.filter_map(rejection), "")).filter(|list| !list.is_empty());
        lines.extend(rejected.map(|list| format!("rejected for a new replica: {list}")));
    }
    lines
}

fn describe_route(cluster: &Cluster, route: &Route) -> Vec<String> {
    let group = &cluster.groups[&route.group];
    let start = group.label(route.interval.start());
    let end = route.interval.end().as_key().map_or_else(|| "∞".to_owned(), |end| group.label(end));
    let mut lines = vec![
        format!("route {} covers [{start}, {end}): {}", route.id, group.record.route_figures(route)),
        format!("it is in group {}: {}", group.id, group.figures),
    ];
    if let Some(statistics) = group.record.route_statistics(route) {
        lines.extend(
            statistics
                .hot_key
                .iter()
                .map(|hot| format!("key \"{}\" takes a load of {}/s", group.label(&hot.key), hot.load)),
        );
        lines.extend(statistics.txn_load.map(|load| format!("transactions: {load}/s")));
        for (other, load) in cluster.linked(route.id) {
            let stays = match other.group != group.id {
                true if group.placement.pinned => ", but this route's group is pinned",
                true if load < rules::gather::MIN_CROSSING => ", which alone is too few for a move",
                true | false => "",
            };
            lines.push(format!("{load}/s of them also touch route {} in group {}{stays}", other.id, other.group));
        }
        for (what, point) in [
            ("load", &statistics.load_split),
            ("load, at more cost than gain,", &statistics.costly_split),
            ("size", &statistics.size_split),
            ("sequential inserts", &statistics.tail_split),
        ] {
            lines.extend(point.iter().map(|point| {
                let key = group.label(&point.key);
                let crossing = point.crossing_above;
                format!("a split for {what} would cut at \"{key}\", and {crossing}/s transactions would cross")
            }));
        }
    }
    let mut bounds = [route.interval.start()].into_iter().chain(route.interval.end().as_key());
    if !bounds.any(|key| cluster.catalog.is_automatic_boundary(key)) {
        lines.push("the planner made neither of its boundaries, so it does not merge it".to_owned());
    }
    for ((left, right), time) in
        cluster.observations.cold.iter().filter(|((left, right), _)| [*left, *right].contains(&route.id))
    {
        let time = time.as_secs();
        let limit = cluster.policy.duration(PolicySetting::MergeAfter).as_secs();
        lines
            .push(format!("routes {left} and {right} have been small and idle for {time} s; merge_after is {limit} s"));
    }
    lines
}
