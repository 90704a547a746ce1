//! The output of `drover recover`.

use std::io;
use std::path::Path;

use chrono::{DateTime, SecondsFormat};
use drover_client::{GroupId, Timestamp};
use drover_recovery::{Inspection, Plan, Recovered};
use serde_json::json;

use crate::cli::{Global, Notation, Output};

/// How many keys of a transaction the text shows. The plan has all.
const KEYS_SHOWN: usize = 5;

pub fn inspected(global: &Global, inspection: &Inspection, file: &Path, out: &mut Output) -> io::Result<()> {
    let Inspection { cluster, node, replicas, faults, .. } = inspection;
    if global.json {
        let replicas = replicas.iter();
        let replicas: Vec<_> = replicas
            .map(|one| json!({ "group": one.group, "position": one.position, "complete": one.complete }))
            .collect();
        return out
            .json(&json!({ "cluster_id": cluster.to_string(), "node": node, "replicas": replicas, "faults": faults }));
    }
    out.line(&format!("inspected node {node} of cluster {cluster}; wrote {}", file.display()))?;
    let rows = replicas.iter().map(|one| [one.group.0, one.position.term, one.position.index].map(|n| n.to_string()));
    out.table(&["group", "term", "index"], rows.map(Vec::from).collect())?;
    section("Damage:", faults.iter().map(|fault| &fault.message), out)
}

pub fn planned(global: &Global, plan: &Plan, file: &Path, out: &mut Output) -> io::Result<()> {
    if global.json {
        return out.json(plan);
    }
    let notation = global.notation();
    out.line(&format!("Cluster {} becomes {}.", plan.old_cluster, plan.new_cluster))?;
    out.line(&format!("Surviving nodes: {}. Lost nodes: {}.", survivors(plan), list(plan.lost_nodes.iter().copied())))?;
    out.line(&format!("Time resumes above {}.", time(plan.ceiling)))?;
    out.line("")?;
    let groups = (plan.groups.iter()).map(|one| {
        vec![one.id.to_string(), one.condition.name().to_owned(), one.voter.to_string(), one.reason.clone()]
    });
    out.table(&["group", "condition", "voter", "why"], groups.collect())?;
    out.line("")?;
    let ranges = plan.ranges.iter().map(|range| {
        let end = range.interval.end().as_key().map_or("∞".to_owned(), |end| notation.format(end));
        let keys = format!("[{}, {end})", notation.format(range.interval.start()));
        let last_commit = range.last_commit.map_or("none".to_owned(), time);
        vec![keys, range.condition.name().to_owned(), range.group.to_string(), last_commit, range.reason.clone()]
    });
    out.table(&["range", "condition", "group", "last surviving commit", "why"], ranges.collect())?;
    if !plan.keyspaces.is_empty() {
        let rows = plan.keyspaces.iter().map(|one| [&one.name, one.condition.name(), &one.state, &one.outcome]);
        out.line("")?;
        out.table(
            &["keyspace", "condition", "state", "outcome"],
            rows.map(|row| row.map(str::to_owned).into()).collect(),
        )?;
    }
    transactions(notation, plan, out)?;
    section("What cannot be known:", plan.unknown.iter(), out)?;
    section("Warnings:", plan.warnings.iter(), out)?;
    let apply = format!("drover recover apply {} --data DIR --accept-data-loss", file.display());
    section("No data has changed yet. To go on, run on every surviving node:", [apply].iter(), out)
}

fn transactions(notation: Notation, plan: &Plan, out: &mut Output) -> io::Result<()> {
    let rows = plan.transactions.iter().filter(|one| one.in_doubt).map(|one| {
        let mut keys: Vec<String> = one.keys.iter().take(KEYS_SHOWN).map(|key| notation.format(key.as_ref())).collect();
        keys.extend((one.keys.len() > KEYS_SHOWN).then(|| format!("and {} more", one.keys.len() - KEYS_SHOWN)));
        let outcome = one.commit_ts.map_or("rolled back".to_owned(), |at| format!("committed at {at}"));
        vec![one.txn.id.to_string(), outcome, keys.join(", ")]
    });
    let rows: Vec<_> = rows.collect();
    out.line("")?;
    out.line(&format!("Unfinished transactions: {}. In doubt: {}.", plan.transactions.len(), rows.len()))?;
    if rows.is_empty() { Ok(()) } else { out.table(&["transaction", "will be", "known keys"], rows) }
}

pub fn applied(global: &Global, plan: &Plan, recovered: &Recovered, out: &mut Output) -> io::Result<()> {
    let Recovered { node, old_files, changed, .. } = recovered;
    let cluster = plan.new_cluster.to_string();
    let old_files = old_files.display().to_string();
    if global.json {
        return out.json(&json!({ "cluster_id": cluster, "node": node, "old_files": old_files, "changed": changed }));
    }
    out.line(&match changed {
        true => format!("Node {node} now belongs to cluster {cluster}. Its old files are in {old_files}."),
        false => format!("Node {node} already belongs to cluster {cluster}; nothing was changed."),
    })?;
    let steps = [
        format!("Apply this plan on every surviving node: {}.", survivors(plan)),
        format!("Where cluster.id or --expect-cluster is set, change it to {cluster}."),
        "Start the surviving nodes, add new ones with `drover server --join`, and restart the clients.".to_owned(),
    ];
    section("Next:", steps.iter(), out)?;
    let manual = "The planner will not copy these groups. Run, with the ids of new nodes for NEW1 and so on:";
    section(manual, plan.commands.iter(), out)?;
    let users =
        "These users were dropped. Review them and their roles, create those that you need, and issue new tokens:";
    section(users, plan.user_commands.iter(), out)
}

pub fn exported(global: &Global, plan: &Plan, copy: &Path, out: &mut Output) -> io::Result<()> {
    let cluster = plan.new_cluster.to_string();
    let copy = copy.display().to_string();
    let groups = Vec::from_iter(plan.groups.iter().filter(|one| one.position.is_some()).map(|one| one.id));
    if global.json {
        return out.json(&json!({ "cluster_id": cluster, "data": copy, "groups": groups }));
    }
    out.line(&format!(
        "{copy} is now cluster {cluster}, with the data of these groups: {}.",
        list(groups.into_iter())
    ))?;
    section("To read it, start it on a free port:", [format!("drover server --data {copy} --listen ADDR")].iter(), out)
}

pub fn released(global: &Global, groups: &[GroupId], out: &mut Output) -> io::Result<()> {
    match groups {
        _ if global.json => out.json(&json!({ "groups": groups })),
        [] => out.line("This node keeps no forked replica; nothing was changed."),
        _ => out.line(&format!("Deleted the forked replicas of these groups: {}.", list(groups.iter()))),
    }
}

fn section<'a>(title: &str, mut lines: impl ExactSizeIterator<Item = &'a String>, out: &mut Output) -> io::Result<()> {
    if lines.len() > 0 {
        out.line("")?;
        out.line(title)?;
    }
    lines.try_for_each(|line| out.line(&format!("  {line}")))
}

fn survivors(plan: &Plan) -> String {
    list(plan.survivors.iter().map(|one| one.node))
}

fn list(ids: impl Iterator<Item = impl ToString>) -> String {
    ids.map(|id| id.to_string()).reduce(|all, id| format!("{all}, {id}")).unwrap_or("none".to_owned())
}

fn time(at: Timestamp) -> String {
    let date = DateTime::from_timestamp_millis(at.physical().unix_ms().cast_signed()).expect("48 bits are in range");
    format!("{at} ({})", date.to_rfc3339_opts(SecondsFormat::Secs, true))
}
