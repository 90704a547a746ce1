use drover_wire::proto::v1::Fork;

use super::*;

/// Each pair is a node, and one to which it cannot connect.
fn without_links(mut observed: Observation, missing: &[(usize, u64)]) -> Observation {
    observed.nodes.iter_mut().for_each(|node| node.uptime_ms = HOUR);
    missing.iter().for_each(|(from, to)| observed.nodes[from - 1].unconnected_nodes.push(*to));
    observed
}

#[test]
fn a_missing_link_is_a_problem_whichever_node_is_asked() {
    let starting = without_links(nodes(3), &[(2, 3), (3, 2)]).node(3, |node| node.uptime_ms = 0);
    check(Healthy, &[(starting, &[], "")]);
    check(
        Degraded,
        &[
            (without_links(nodes(3), &[(2, 3), (3, 2)]), &[LinkDown, LinkDown], "node 2 cannot connect to node 3"),
            (without_links(nodes(3), &[(2, 1), (3, 1)]), &[LinkDown], "nodes 2, 3 cannot connect to node 1"),
            (without_links(nodes(3), &[(1, 3), (2, 3)]).down(3), &[NodeDown], "!cannot connect"),
        ],
    );
}

#[test]
fn a_cluster_survives_only_the_losses_that_leave_a_connected_majority() {
    let five = || cluster(5, &[&[1, 2, 3, 4, 5]]);
    let table: [(Observation, &[_], usize); 7] = [
        (nodes(3), &[(2, 3), (3, 2)], 0),
        (nodes(3), &[(2, 3)], 0),
        (nodes(4), &[(2, 4), (4, 2)], 1),
        (five(), &[(4, 5)], 2),
        (five(), &[(3, 4), (3, 5)], 1),
        (five(), &[(2, 1), (3, 1), (4, 1), (5, 1)], 1),
        (five(), &[(2, 4), (2, 5), (3, 4), (3, 5)], 0),
    ];
    for (observed, missing, tolerated) in table {
        assert_eq!(Survival::of(&without_links(observed, missing)).nodes, tolerated, "{missing:?}");
    }
    let mut zoned = without_links(nodes(3), &[(2, 3)]);
    zoned.nodes.iter_mut().for_each(|node| node.zone = format!("z{}", node.node_id));
    check(Degraded, &[(zoned, &[LinkDown], "zone z1 would take the majority of groups 1, 2; repair the network")]);
}

#[test]
fn a_cluster_with_a_fork_is_not_healthy() {
    let forked = |is_set_aside| {
        nodes(3).node(1, |node| node.forks = vec![Fork { group_id: 2, evidence: "why".into(), is_set_aside }])
    };
    check(
        Degraded,
        &[
            (forked(true), &[Forked], "on node 1, run `drover recover export"),
            (forked(false), &[Forked], "so that a majority decides"),
            (nodes(3).node(2, |node| node.is_outdated = true), &[NodeOutdated], "keep it running"),
        ],
    );
}
