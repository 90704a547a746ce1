//! The prose of the report.

use drover_catalog::{Policy, PolicySetting};
use drover_types::{GroupId, Timestamp};

use super::evidence::Evidence;
use super::groups::shows_no_loss;
use crate::plan::{Condition, Group, Range};

/// A lead of cluster time over a clock that is worth a warning. Inspecting all nodes can take this long.
const NOTABLE_LEAD_MS: u64 = 10 * 60_000;

pub fn warnings(evidence: &Evidence, groups: &[Group], ceiling: Timestamp) -> Vec<String> {
    let mut warnings = Vec::new();
    if shows_no_loss(evidence, groups) {
        let advice = "Every group has a majority. Unless the disks were restored from snapshots, you need no recovery: \
                      start these nodes instead.";
        warnings.push(advice.to_owned());
    }
    for (id, node) in &evidence.nodes {
        warnings.extend(node.faults.iter().map(|fault| format!("Node {id}: {}.", fault.message)));
        let lead_ms = ceiling.physical().unix_ms().saturating_sub(node.clock.physical().unix_ms());
        if lead_ms > NOTABLE_LEAD_MS {
            warnings.push(format!(
                "Time resumes {} min after node {id} was inspected, by its clock. If that is in the future, values \
                 with a TTL expire early: check the clocks and --time-above.",
                lead_ms / 60_000
            ));
        }
    }
    let catalog = match evidence.catalog {
        None => {
            "No catalog survived. Users, roles and tokens are gone, so use the root certificate. The balance and \
             keyspace policies, pins, drains, the audit log and any freeze of the cluster version are gone too. So are \
             the records of the last backups: no alert fires if a schedule does not resume."
        }
        Some(_) if evidence.is_intact(GroupId::DEFAULT) => "Roles and the balance policy are kept.",
        Some(_) => "Roles, the balance policy and the cluster version come from a catalog that may be old.",
    };
    let always = [
        catalog,
        "Moves, decommissions and GC holds are dropped. Take a full backup afterwards.",
        "An old majority that returns can still serve its own clients. Keep all other nodes off.",
    ];
    warnings.extend(always.map(str::to_owned));
    warnings
}

pub fn unknown(evidence: &Evidence, ranges: &[Range]) -> Vec<String> {
    let mut unknown = Vec::new();
    if ranges.iter().any(|range| range.condition != Condition::Intact) {
        unknown.extend([
            "How many acknowledged writes and deletes are gone from damaged and lost ranges. Deleted keys may return, \
             and writes that never committed may appear.",
            "Which transactions are torn. Any that wrote to such a range may have lost that part, even if it is not \
             listed.",
            "Whether `drover kv settle` is right about earlier writes to those ranges.",
        ]);
    }
    if !evidence.is_intact(GroupId::DEFAULT) {
        unknown.push("Whether a lost oracle ran further ahead. If clients saw later timestamps, use --time-above.");
        unknown.push(
            "Whether a keyspace changed after the survivors last saw the catalog. The prefix of one that is not listed \
             may have old values or lack keys, even in an intact range.",
        );
    }
    unknown.into_iter().map(str::to_owned).collect()
}

pub fn commands(evidence: &Evidence, groups: &[Group]) -> Vec<String> {
    let default = Policy::default().count(PolicySetting::Replicas);
    let wanted = evidence.catalog.map_or(default, |catalog| catalog.wanted_replicas.into());
    let listed = || evidence.catalog.into_iter().flat_map(|catalog| &catalog.groups);
    let mut commands = Vec::new();
    for group in groups {
        // A group that is newer than the catalog is not pinned, so it grows if any does.
        let known = listed().find(|known| known.id == group.id);
        if !known.map_or_else(|| listed().any(|other| other.grows), |known| known.grows) {
            let others = evidence.nodes.keys().filter(|node| **node != group.voter).map(ToString::to_string);
            let nodes = others.chain((1..).map(|n| format!("NEW{n}"))).take(wanted.saturating_sub(1));
            commands.extend(nodes.map(|node| format!("drover group add-replica {} {node}", group.id)));
        }
    }
    commands
}
