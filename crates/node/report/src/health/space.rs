//! Names what keeps deleted data on a full disk.

use std::time::Duration;

use drover_types::Timestamp;
use drover_wire::proto::v1::{Hold, Keyspace};

use super::cluster::Cluster;

const HOLDS_SHOWN: usize = 3;

pub fn warnings(cluster: &Cluster, now_ms: u64) -> Vec<String> {
    if !cluster.up.values().any(|node| node.disk_full) {
        return Vec::new();
    }
    let mut holds = Vec::from_iter(cluster.observed.holds.iter().flatten());
    holds.sort_by_key(|hold| hold.at);
    let mut warnings = Vec::from_iter(holds.iter().take(HOLDS_SHOWN).map(|one| hold(one, now_ms)));
    if holds.len() > HOLDS_SHOWN || cluster.observed.holds.is_none() {
        warnings.push("holds that are not named here may keep deleted data; run `drover hold list`".to_owned());
    }
    warnings.extend(cluster.observed.keyspaces.iter().flatten().filter_map(keyspace));
    warnings
}

fn hold(Hold { name, at, .. }: &Hold, now_ms: u64) -> String {
    let kept = keeps(now_ms.saturating_sub(Timestamp::from_raw(*at).physical().unix_ms()));
    // Another user chose the name, and the operator pastes the command into a shell.
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "/-_.".contains(c));
    let release = format!("run `drover hold release {}`", if is_plain { name.as_str() } else { "NAME" });
    match name.starts_with("backup/") {
        true => format!("hold {name} {kept}; take the next backup, or {release}, which ends its incremental backups"),
        false => format!("hold {name} {kept}; if it is no longer needed, {release}"),
    }
}

fn keyspace(Keyspace { name, holds_gc, served, .. }: &Keyspace) -> Option<String> {
    if *holds_gc {
        return Some(format!(
            "the adoption of keyspace {name} keeps all deleted data until it ends; see `drover keyspace status {name}`"
        ));
    }
    let kept = keeps(served.as_ref().map(|served| served.history_ms).filter(|ms| *ms > 0)?);
    Some(format!("the history of keyspace {name} {kept}; shorten it with `drover keyspace history {name} DURATION`"))
}

fn keeps(ms: u64) -> String {
    let time = humantime::format_duration(Duration::from_secs(ms / 1_000));
    format!("keeps the space of what was deleted or overwritten in the last {time}")
}
