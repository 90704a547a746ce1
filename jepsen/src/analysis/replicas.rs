//! Reconstructs replica placement from the initial layout and the nemesis events.

use std::collections::{BTreeMap, BTreeSet};

use drover_checkers::history::Event;
use serde_json::Value;

use crate::cluster::Cluster;

/// The members of the groups.
pub(super) struct Replicas {
    /// The cluster ID of each node.
    ids: BTreeMap<u64, u64>,
    /// The member IDs of each group.
    members: BTreeMap<u64, BTreeSet<u64>>,
}

impl Replicas {
    /// Returns the initial placement of `cluster/config.rs`: three nodes per group, shifted by one for each group.
    pub(super) fn at_first(nodes: u64) -> Self {
        let members = |group: u64| (0..nodes.min(3)).map(|n| (group - 1 + n) % nodes + 1).collect();
        Self {
            ids: (1..=nodes).map(|node| (node, node)).collect(),
            members: Cluster::groups().into_iter().map(|group| (group.0, members(group.0))).collect(),
        }
    }

    /// Applies a nemesis event.
    pub(super) fn follow(&mut self, event: &Event) {
        let what = &event.value["what"];
        match event.f.as_str() {
            "start-membership" => self.change(&what["group"], &what["goes"], &what["comes"]),
            "start-replace" => self.replace(what),
            "start-damage" => self.replace(&what["replaced"]),
            _ => {}
        }
    }

    fn replace(&mut self, what: &Value) {
        self.ids.extend(what["place"].as_u64().zip(what["new"].as_u64()));
        for group in what["groups"].as_array().into_iter().flatten() {
            self.change(group, &what["old"], &what["new"]);
        }
    }

    fn change(&mut self, group: &Value, goes: &Value, comes: &Value) {
        if let Some(members) = group.as_u64().and_then(|group| self.members.get_mut(&group)) {
            members.retain(|member| goes != member);
            members.extend(comes.as_u64());
        }
    }

    /// Whether a node holds one of these groups.
    pub(super) fn holds(&self, node: u64, groups: [u64; 2]) -> bool {
        let holds = |id: &u64| groups.iter().any(|group| self.members.get(group).is_some_and(|all| all.contains(id)));
        self.ids.get(&node).is_some_and(holds)
    }
}

#[cfg(test)]
mod tests {
    use drover_checkers::history::Recorder;
    use serde_json::json;

    use super::*;

    #[test]
    fn placement_follows_membership_changes_and_replacements() {
        let recorder = Recorder::new();
        let done = |fault: &str, what: Value| recorder.nemesis(fault, json!({"outcome": "installed", "what": what}));
        done("start-membership", json!({"group": 2, "comes": 5, "goes": 3}));
        done("start-replace", json!({"place": 4, "old": 4, "new": 6, "groups": [2, 3]}));
        done("start-damage", json!({"replaced": {"place": 2, "old": 2, "new": 7, "groups": [1]}}));
        recorder.nemesis("start-membership", json!({"asked": true}));
        let mut replicas = Replicas::at_first(5);
        let holders = |replicas: &Replicas, group| -> Vec<u64> {
            (1..=5).filter(|node| replicas.holds(*node, [group, group])).collect()
        };
        assert_eq!([1, 2, 3, 4].map(|group| holders(&replicas, group)), [[1, 2, 3], [2, 3, 4], [3, 4, 5], [1, 4, 5]]);
        recorder.history().iter().for_each(|event| replicas.follow(event));
        assert_eq!(holders(&replicas, 2), [4, 5], "node 2 has a new ID that did not join this group");
        assert_eq!([1, 3].map(|group| holders(&replicas, group)), [[1, 2, 3], [3, 4, 5]]);
    }
}
