//! What a cluster survives, and which nodes can stop.

use drover_wire::proto::v1::GroupInfo;
use drover_wire::proto::v1::group_replica::State::{Joining, Leaving};

use super::*;

/// One letter for each node's zone, where a space is none. Both groups have these voters, and all are caught up.
fn zoned(letters: &str, voters: &[u64]) -> Observation {
    let mut observed = cluster(letters.len() as u64, &[voters, voters]);
    for (node, letter) in observed.nodes.iter_mut().zip(letters.chars()) {
        node.zone = letter.to_string().trim().to_owned();
        node.replicas.iter_mut().for_each(|one| one.follower_lag = voters.iter().map(|id| (*id, 0)).collect());
    }
    observed
}

#[test]
fn each_zone_that_a_majority_needs_has_a_warning_with_its_remedy() {
    let three = &[1, 2, 3][..];
    let five = &[1, 2, 3, 4, 5][..];
    for (observed, summary, needed, remedy) in [
        (zoned("aaa", three), "any one node", "", ""),
        (zoned("aa ", three), "any one node", "", ""),
        (zoned("abc", three), "any one node, or of any one zone", "", ""),
        (zoned("ab ", three), "any one node, or of any one zone", "", ""),
        (zoned("aabbc", five), "any 2 nodes, or of any one zone", "", ""),
        (zoned("aab", three), "any one node, but not of zone a", "a", "in a third zone"),
        (zoned("aabc", three), "but not of zone a", "a", "unless the group is pinned"),
        (zoned("aabc", &[1, 2, 3, 4]), "but not of zone a", "a", "cannot spread 4 voters"),
        (zoned("aaabc", five), "any 2 nodes, but not of zone a", "a", "cannot spread 5 voters"),
        (zoned("abc", &[1, 2]), "no further loss of a node", "ab", "needs three voters"),
        (zoned("abc", three).down(3), "no further loss of a node", "ab", "bring back the voters on node 3"),
    ] {
        let Health { survives, warnings, .. } = assess(&observed);
        let survives = survives.unwrap();
        assert!(survives.summary.ends_with(summary), "{survives:?}");
        let lost: String = survives.zones.iter().filter(|one| !one.survives).map(|one| one.zone.as_str()).collect();
        let warnings: Vec<_> = warnings.iter().filter(|warning| warning.starts_with("losing zone")).collect();
        assert_eq!((lost.as_str(), warnings.len()), (needed, needed.len()), "{warnings:?}");
        assert!(warnings.iter().all(|one| one.contains("groups 1, 2; ") && one.contains(remedy)), "{warnings:?}");
    }
    let lost = Survival::of(&zoned("abcd", three).down(2).down(3));
    assert!(lost.zones.len() == 2 && lost.zones.iter().all(|one| !one.survives), "{lost:?}");
}

#[test]
fn leader_zones_without_an_effect_are_a_warning() {
    let warnings = |observed: Observation, value: &str| {
        let setting = BalanceSetting { name: "leader_zones".into(), value: value.into(), ..Default::default() };
        assess(&observed.policy(|policy| policy.settings.push(setting))).warnings.join("\n")
    };
    let three = || zoned("abc", &[1, 2, 3]);
    assert_eq!([warnings(three(), ""), warnings(three(), "z,b")], ["", ""]);
    assert!(warnings(three(), "y,z").contains("no running node is in these zones"));
    assert!(warnings(three().off(), "a").contains("only in mode full"));
}

#[test]
fn a_departure_warns_only_of_the_zones_that_it_exposes() {
    let leave = |nodes, drained| Departure::Nodes { nodes, drained };
    for (letters, voters, departure, exposed) in [
        ("aaabc", &[1, 4, 5][..], leave(&[5], &[]), "a"),
        ("aaabc", &[1, 4, 5], leave(&[1], &[]), ""),
        ("aabcc", &[1, 3, 4], leave(&[4], &[]), ""),
        ("aabcc", &[1, 3, 4], leave(&[4], &[5]), "a"),
        ("aabcc", &[1, 3, 4], leave(&[4, 5], &[]), "a"),
        ("aaab", &[1, 2, 4], leave(&[1], &[]), ""),
        ("abc", &[1, 2, 3], Departure::Replicas { group: 2, nodes: &[3] }, "ab"),
        ("abcd", &[1, 2, 3, 4], Departure::Replicas { group: 2, nodes: &[4] }, ""),
    ] {
        let warnings = departure_warnings(&zoned(letters, voters), departure);
        assert_eq!(warnings.len(), exposed.len(), "{letters} {departure:?}: {warnings:?}");
        assert!(warnings.iter().zip(exposed.chars()).all(|(one, zone)| one.contains(&format!("zone {zone} "))));
    }
}

/// The obstacles to stopping `names`, in which `@a` is a zone.
fn obstacles(observed: &Observation, names: &str) -> String {
    let (zones, nodes): (Vec<_>, _) = names.split(' ').map(str::to_owned).partition(|name| name.starts_with('@'));
    let zones = zones.iter().map(|zone| zone[1..].to_owned()).collect();
    let info = |GroupTopology { group_id, replicas, .. }| GroupInfo { group_id, replicas, ..Default::default() };
    let groups = observed.groups.clone().map(|all| all.into_iter().map(info).collect()).ok_or("timeout".to_owned());
    let check = StopRequest { nodes, zones, ignore_unknown: false }.check(groups, &observed.nodes);
    assert_eq!(check.can_stop, check.obstacles.is_empty());
    Vec::from_iter(check.obstacles.into_iter().map(|one| one.reason)).join("\n")
}

#[test]
fn nodes_can_stop_only_on_evidence_that_every_group_commits_without_them() {
    let three = || zoned("aabc", &[1, 2, 3]);
    let five = || zoned("abcde", &[1, 2, 3, 4, 5]);
    let damaged = |one: &mut ReplicaStatus| one.damage = "corrupt".into();
    for (observed, names, expected) in [
        (three(), "1", ""),
        (three(), "@b @c", ""),
        (three(), "@a", "group 2 has no majority without them: 1 of 3 voters would run"),
        (three(), "@z", "no node that answers is in zone \"z\""),
        (three(), "9", "no node has the id"),
        (three().down(3), "3 4", ""),
        (three().down(3), "2", "without it: node 3 does not answer"),
        (three().down(1), "4", "group 1 has no leader"),
        (three().full(3), "2", "node 3 has a full disk"),
        (three().node(3, |node| node.draining = true), "2", "node 3 is shutting down"),
        (three().replica(1, |one| _ = one.follower_lag.insert(3, 9_000)), "2", "node 3 is still catching up"),
        (three().replica(2, damaged).replica(3, damaged), "1", "group 2 would have only damaged replicas"),
        (
            three().node(2, |node| node.unconnected_nodes = vec![3]).node(3, |node| node.unconnected_nodes = vec![2]),
            "1",
            "connected",
        ),
        (three().node(2, |node| node.unconnected_nodes = vec![3]), "3", ""),
        (three().node(2, |node| node.unconnected_nodes = vec![3]), "1", "connected"),
        (three().full(2).replica(1, |one| _ = one.follower_lag.insert(3, 9_000)), "3", "node 2 has a full disk"),
        (three().without_catalog(), "1", "the list of groups cannot be read: timeout"),
        (zoned("ab", &[1]), "1", "0 of 1 voters would run"),
        (zoned("ab", &[1]), "2", ""),
        // Node 4 is a learner, and then one of the new voters of a joint membership.
        (three().changing(4, Joining), "3 4", ""),
        (five(), "1 2", ""),
        (five().changing(5, Joining), "1 2", "2 of 4 voters would run, while its replicas change"),
        (five().changing(5, Leaving), "1 2", "2 of 4 voters would run, while its replicas change"),
        (five().changing(5, Leaving), "1 5", ""),
    ] {
        let found = obstacles(&observed, names);
        assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{names}: {found}");
    }
}

#[test]
fn a_node_is_named_by_its_id_its_address_or_its_host() {
    let addresses = ["db-1.db.prod.svc:7400", "db-10.db.prod.svc:7400", "10.0.0.3:1", "10.0.0.3:2", "[::1]:7400"];
    let node =
        |(node_id, address): (u64, &str)| NodeStatus { node_id, grpc_address: address.into(), ..Default::default() };
    let statuses: Vec<_> = (1..).zip(addresses).map(node).collect();
    let table: [(&str, &[u64]); 9] = [
        ("2", &[2]),
        ("DB-1", &[1]),
        ("db-1.db.prod.svc", &[1]),
        ("10.0.0.3:2", &[4]),
        ("10.0.0.3", &[3, 4]),
        ("::1", &[5]),
        ("10.0", &[]),
        ("db", &[]),
        ("", &[]),
    ];
    for (name, expected) in table {
        let request = StopRequest { nodes: vec![name.to_owned()], ignore_unknown: true, ..Default::default() };
        let check = request.check(Ok(vec![GroupInfo { creating: true, ..Default::default() }]), &statuses);
        assert_eq!((check.can_stop, &check.nodes[..]), (true, expected), "{name}");
    }
}
