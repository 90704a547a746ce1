use drover_types::{PhysicalMs, Timestamp};
use drover_wire::proto::v1::keyspace::State;
use drover_wire::proto::v1::replica_status::Role;
use drover_wire::proto::v1::{
    BalanceSetting, GroupReplica, RepairForecast, ReplicaStatus, SnapshotProgress, group_replica,
};

use super::ProblemKind::*;
use super::Verdict::*;
use super::*;

mod links;
mod zones;

const NOW: u64 = 1_800_000_000_000;
const HOUR: u64 = 3_600_000;

/// A working cluster in mode `full`, whose groups have these voters. The first voter leads.
fn cluster(nodes: u64, groups: &[&[u64]]) -> Observation {
    let node = |node_id| {
        let held = (1..).zip(groups).filter(|(_, voters)| voters.contains(&node_id));
        let replicas = held.map(|(group_id, voters)| {
            let role = if voters[0] == node_id { Role::Leader } else { Role::Follower }.into();
            ReplicaStatus { group_id, role, term: 2, leader: voters[0], voters: voters.to_vec(), ..Default::default() }
        });
        let grpc_address = format!("n{node_id}:1");
        NodeStatus { node_id, grpc_address, clock_unix_ms: NOW, replicas: replicas.collect(), ..Default::default() }
    };
    let listed = (1..).zip(groups).map(|(group_id, voters)| {
        let replicas = voters.iter().map(|node| GroupReplica { node_id: *node, votes: true, ..Default::default() });
        GroupTopology { group_id, replicas: replicas.collect(), ..Default::default() }
    });
    let settings = vec![BalanceSetting { name: "dead_after".into(), value: "5m".into(), ..Default::default() }];
    Observation {
        feeds: None,
        nodes: (1..=nodes).map(node).collect(),
        reached_directly: Vec::new(),
        standby: None,
        writes_stopped: false,
        groups: Some(listed.collect()),
        policy: Some(BalancePolicy { mode: "full".into(), paused: false, available: true, settings }),
        failed_jobs: Some(Vec::new()),
        recent_jobs: Some(Vec::new()),
        keyspaces: Some(vec![Keyspace { holds_gc: true, ..Default::default() }]),
        holds: Some(Vec::new()),
        clock_unix_ms: NOW,
    }
}

/// Both groups are on the first three nodes.
fn nodes(count: u64) -> Observation {
    cluster(count, &[&[1, 2, 3], &[1, 2, 3]])
}

impl Observation {
    fn node(mut self, id: usize, change: impl FnOnce(&mut NodeStatus)) -> Self {
        change(&mut self.nodes[id - 1]);
        self
    }

    /// Changes the replica of group 2.
    fn replica(self, node: usize, change: impl FnOnce(&mut ReplicaStatus)) -> Self {
        self.node(node, |node| change(&mut node.replicas[1]))
    }

    /// Only one node has seen this cluster time.
    fn time(self, unix_ms: u64) -> Self {
        self.node(1, |node| node.last_timestamp = Timestamp::new(PhysicalMs::new(unix_ms).unwrap(), 0).raw())
    }

    fn down(self, id: usize) -> Self {
        self.node(id, |node| {
            node.error = "refused".into();
            node.replicas = Vec::new();
        })
    }

    fn cut_off(mut self, id: usize) -> Self {
        self.reached_directly.push(self.nodes[id - 1].clone());
        self.down(id)
    }

    fn stopped(self, node: usize) -> Self {
        let error = format!("its data is gone; {}", drover_types::advice::REPLACE_REPLICA);
        self.replica(node, |one| {
            *one = ReplicaStatus { group_id: 2, role: Role::Stopped.into(), error, ..Default::default() }
        })
    }

    fn stalled(self, state: State) -> Self {
        let keyspace = Keyspace { name: "app".into(), state: state.into(), stalled: true, ..Default::default() };
        Self { keyspaces: Some(vec![keyspace]), ..self }
    }

    fn full(self, id: usize) -> Self {
        self.node(id, |node| node.disk_full = true)
    }

    fn clock(self, id: usize, ms: u64) -> Self {
        self.node(id, |node| node.clock_unix_ms = ms)
    }

    fn policy(mut self, change: impl FnOnce(&mut BalancePolicy)) -> Self {
        change(self.policy.as_mut().unwrap());
        self
    }

    fn off(self) -> Self {
        self.policy(|policy| policy.mode = "off".into())
    }

    fn paused(self) -> Self {
        self.policy(|policy| policy.paused = true)
    }

    /// The planner on node 1 replaces node 3 in `ms`.
    fn forecast(self, ms: u64, obstacle: Option<&str>) -> Self {
        let blocked = obstacle.iter().flat_map(|why| [1, 2].map(|group| (group, why.to_string()))).collect();
        self.node(1, |node| node.repairs = Some(RepairForecast { replace_in_ms: [(3, ms)].into(), blocked }))
    }

    /// Adds a replica to group 2 in the catalog.
    fn changing(mut self, node_id: u64, state: group_replica::State) -> Self {
        let replica = GroupReplica { node_id, state: state.into(), ..Default::default() };
        self.groups.as_mut().unwrap()[1].replicas.push(replica);
        self
    }

    fn without_catalog(self) -> Self {
        Self { groups: None, policy: None, failed_jobs: None, ..self }
    }

    fn failed_move(self, handed_over_version: u64) -> Self {
        Self { failed_jobs: Some(vec![SplitJob { job_id: 7, handed_over_version, ..Default::default() }]), ..self }
    }
}

/// Each row has the expected problems, and text that the result contains or, after `!`, does not.
fn check(verdict: Verdict, table: &[(Observation, &[ProblemKind], &str)]) {
    for (row, (observed, kinds, part)) in table.iter().enumerate() {
        let health = assess(observed);
        let found: Vec<_> = health.problems.iter().map(|one| one.kind).collect();
        let text = format!("{health:?}");
        assert_eq!((health.verdict, &found[..]), (verdict, *kinds), "row {row}: {text}");
        assert_eq!(text.contains(part.trim_start_matches('!')), !part.starts_with('!'), "row {row}, {part}: {text}");
    }
}

#[test]
fn risks_are_warnings_in_a_healthy_cluster() {
    check(
        Healthy,
        &[
            (nodes(4), &[], "warnings: []"),
            (cluster(1, &[&[1], &[1]]), &[], "groups 1, 2 have one voter"),
            (cluster(2, &[&[1, 2]]), &[], "group 1 has two voters, which tolerate no failure"),
            (nodes(3).off(), &[], "repair and balancing are off"),
            (nodes(3).paused(), &[], "drover balance resume"),
            (nodes(3).without_catalog(), &[], "moves were not checked"),
            (nodes(3).clock(2, 0).clock(3, NOW + 5_000), &[], "warnings: []"),
            (cluster(1, &[&[1]]).clock(1, NOW + HOUR), &[], "this machine's clock is 1h behind"),
            (nodes(4).replica(1, |one| one.follower_lag = [(3, 1_000), (4, 9_000)].into()), &[], "warnings: []"),
        ],
    );
}

#[test]
fn a_fault_that_leaves_a_majority_degrades_and_has_a_fix_for_the_balance_mode() {
    let deposed = |one: &mut ReplicaStatus| {
        one.role = Role::Leader.into();
        one.term = 1;
        one.leader = 3;
    };
    check(
        Degraded,
        &[
            (nodes(3).down(3), &[NodeDown], "--join n1:1` and run `drover node decommission 3`"),
            (nodes(4).down(3), &[NodeDown], "for good, run `drover node decommission 3`"),
            (nodes(4).down(3), &[NodeDown], "replaces its replicas after 5m"),
            (nodes(4).down(3).off(), &[NodeDown], "!planner"),
            (nodes(4).down(3).paused(), &[NodeDown], "resume`, then `drover node decommission 3`"),
            (nodes(4).down(3).node(4, |one| one.grpc_address = "n3:1".into()), &[NodeDown], "!start it again"),
            (nodes(3).down(3), &[NodeDown], "what it is waiting for"),
            (nodes(3).down(3).node(3, |one| one.error = super::WAITING_TO_JOIN.into()), &[NodeDown], "within 30 s"),
            (nodes(4).down(3).full(4), &[NodeDown, DiskFull], "add a node"),
            (nodes(4).down(4), &[NodeDown], "`drover node remove 4`"),
            (nodes(3).cut_off(1).cut_off(2), &[LinkDown, LinkDown], "network"),
            (nodes(3).stopped(3), &[ReplicaStopped], "!remove-replica"),
            (nodes(3).stopped(3).forecast(0, Some("free 1 GiB")), &[ReplicaStopped], "it yet: free 1 GiB"),
            (nodes(3).stopped(3).full(3), &[DiskFull, ReplicaStopped], "then resumes by itself"),
            (nodes(3).stopped(3).paused(), &[ReplicaStopped], "resume`, and the planner replaces it"),
            (nodes(3).stopped(3).node(3, |one| one.disk_failing = true), &[DiskFailing, ReplicaStopped], "!planner re"),
            (nodes(3).stopped(3).off(), &[ReplicaStopped], "remove-replica 2 3`, then `drover group add-replica 2 3`"),
            (nodes(3).node(3, |one| one.replicas.truncate(1)), &[ReplicaLagging], "has not started"),
            (nodes(3).replica(1, |one| one.follower_lag = [(3, 1_001)].into()), &[ReplicaLagging], "3 is 1001 entries"),
            (nodes(3).replica(2, |one| one.committed_index = 2_000), &[ReplicaLagging], "2 is 2000 entries"),
            (nodes(3).replica(3, deposed), &[ReplicaLagging], "3 has no contact with its leader, node 1"),
            (nodes(3).full(2), &[DiskFull], "--disk-reserve-bytes"),
            (nodes(3).full(2), &[DiskFull], "keeps all deleted data until it ends"),
            (nodes(3).node(2, |one| one.disk_stalled = true), &[DiskStalled], "decommission 2"),
            (nodes(3).clock(1, NOW + HOUR), &[ClockWrong], "node 1 is 1h ahead"),
            (cluster(2, &[&[1, 2]]).clock(2, NOW - HOUR), &[ClockWrong], "node 2 is 1h behind"),
            (nodes(3).clock(3, NOW + 45_000), &[ClockWrong], "node 3 is 45s ahead"),
            (cluster(2, &[&[1, 2]]).time(NOW + HOUR).clock(2, NOW + HOUR), &[ClockWrong], "node 1 is 1h behind"),
            (nodes(3).time(NOW + HOUR), &[TimeAhead], "cluster time is 1h ahead"),
            (nodes(3).time(NOW + HOUR), &[TimeAhead], "wait about 2h"),
            (nodes(3).time(NOW + 3_000).clock(1, NOW - HOUR), &[ClockWrong], "node 1 is 1h behind"),
            (nodes(3).failed_move(0), &[MoveFailed], "retry 7`, or cancel it with `drover job abandon 7`"),
            (nodes(3).failed_move(9), &[MoveFailed], "!abandon"),
            (nodes(3).stalled(State::Switching), &[AdoptionStalled], "adopt app --max-pause"),
            (nodes(3).stalled(State::Copying), &[AdoptionStalled], "adopt app --max-rate"),
        ],
    );
}

#[test]
fn a_group_that_cannot_serve_makes_the_cluster_unavailable() {
    let unheard = |one: &mut ReplicaStatus| one.follower_silence_ms = [(2, 6_000), (3, 6_000)].into();
    check(
        Unavailable,
        &[
            (nodes(3).down(1), &[NoLeader, NoLeader, NodeDown], "election"),
            (nodes(3).replica(1, unheard), &[NoLeader], "group 2 has no leader"),
            (nodes(4).down(2).down(3), &[NoMajority, NoMajority, NodeDown, NodeDown], "!decommission"),
            (nodes(3).down(2).down(3).without_catalog(), &[NoMajority, NoMajority, NodeDown, NodeDown], "nodes 2, 3"),
            (Observation { nodes: nodes(1).nodes, ..nodes(3) }, &[NoLeader, NoLeader], "!majority"),
            (cluster(1, &[&[1], &[1]]).replica(1, |one| one.role = 0), &[NoLeader], "group 2 is starting"),
            (cluster(2, &[&[1], &[2]]).down(2), &[NoMajority, NodeDown], "group 2 has no majority: 0 of 1"),
            (cluster(2, &[&[1], &[2]]).down(1).without_catalog(), &[NoMajority, NodeDown], "!node remove"),
            (nodes(3).down(2).stopped(3).off(), &[NoMajority, NodeDown, ReplicaStopped], "!remove-replica"),
            (cluster(1, &[&[1]]).node(1, |one| one.disk_stalled = true), &[NoMajority, DiskStalled], "catalog"),
            (nodes(3).full(1).full(2), &[NoSpace, NoSpace, DiskFull, DiskFull], "free space on nodes 1, 2"),
        ],
    );
    assert_eq!(Health::unreachable("refused").verdict, Unavailable);
}

#[test]
fn a_repair_says_what_it_waits_for_and_how_far_it_is() {
    use RepairState::*;
    use group_replica::State::{Joining, Leaving};
    let lost = || nodes(4).down(3);
    let sent = |sent_bytes| {
        let snapshot = SnapshotProgress { group_id: 2, to_node: 4, sent_bytes, total_bytes: 8 };
        lost().changing(4, Joining).node(1, |node| node.snapshots = vec![snapshot])
    };
    let three = |policy: &mut BalancePolicy| {
        policy.settings.push(BalanceSetting { name: "replicas".into(), number: 3, ..Default::default() });
    };
    for (observed, state, end) in [
        (lost().forecast(61_500, None), Waiting, "groups 1, 2: 2 of 3 voters run; node 3 is replaced in 1m 2s"),
        (nodes(3).down(3).forecast(1, None), Waiting, "in 1s, if a spare node has joined by then"),
        (nodes(3).down(3).forecast(0, Some("too few")), Blocked, "or the lost one back"),
        (lost().forecast(0, Some("node 4 shares a zone")), Blocked, "node 4 shares a zone"),
        (lost(), Waiting, "shows its next steps"),
        (nodes(3).stopped(3).forecast(9_000, None), Waiting, "shows its next steps"),
        (lost().off(), Blocked, "repair is off"),
        (lost().forecast(9_000, None).paused(), Blocked, "is paused"),
        (lost().down(2).forecast(9_000, None), Blocked, "and of group 1"),
        (sent(2).off(), Copying, "group 2: 2 of 3 voters run; copying to node 4, 25% done"),
        (sent(8), Copying, "node 4 is installing its copy"),
        (
            lost().changing(4, Joining).replica(1, |one| one.follower_lag = [(4, 7)].into()),
            Copying,
            "7 log entries left",
        ),
        (
            cluster(3, &[&[1, 2, 3], &[1, 2]]).policy(three).changing(3, Joining),
            Copying,
            "2 of 3 voters run; preparing a copy for node 3",
        ),
        (lost().changing(3, Leaving), Removing, "the replica on node 3"),
    ] {
        let healing = assess(&observed).healing;
        assert_eq!(healing.under_replicated.last().unwrap().state, state, "{end}");
        assert!(healing.lines().last().unwrap().ends_with(end), "{healing:?}");
    }
    for whole in [nodes(4).policy(three).changing(4, Joining), nodes(3).cut_off(3), cluster(1, &[&[1]]).policy(three)] {
        assert_eq!(assess(&whole).healing, Healing::default());
    }
}

#[test]
fn a_transfer_of_leadership_is_no_problem_at_any_of_its_steps() {
    let in_term = |role: Role, leader, last_contact_ms| {
        move |one: &mut ReplicaStatus| {
            one.set_role(role);
            one.term = 3;
            one.leader = leader;
            one.last_contact_ms = last_contact_ms;
        }
    };
    // Node 1 hands group 2 to node 2.
    let electing = |ms| {
        nodes(3)
            .replica(1, in_term(Role::Follower, 0, None))
            .replica(2, in_term(Role::Candidate, 0, Some(ms)))
            .replica(3, in_term(Role::Follower, 0, Some(ms)))
    };
    let elected =
        |ms| electing(ms).replica(2, in_term(Role::Leader, 2, Some(ms))).replica(2, |one| one.leading_ms = Some(ms));
    let followed = |ms| elected(ms).replica(3, |one| one.leader = 2);
    let heard = |ms| followed(60_000).replica(2, |one| one.follower_silence_ms = [(1, ms), (3, 10)].into());
    check(Healthy, &[(electing(50), &[], ""), (elected(50), &[], ""), (followed(50), &[], ""), (heard(10), &[], "")]);
    check(
        Degraded,
        &[(followed(6_000), &[ReplicaLagging], "no contact"), (heard(6_000), &[ReplicaLagging], "no contact")],
    );
    check(
        Unavailable,
        &[
            (electing(3_000), &[NoLeader], "group 2 has no leader"),
            (elected(6_000), &[NoLeader], "group 2 has no leader"),
            (electing(50).down(1), &[NoLeader, NoLeader, NodeDown], "group 2 has no leader"),
        ],
    );
}

#[test]
fn the_fix_for_a_dead_node_follows_its_repair_to_the_end() {
    use group_replica::State::Joining;
    let three = |policy: &mut BalancePolicy| {
        policy.settings.push(BalanceSetting { name: "replicas".into(), number: 3, ..Default::default() });
    };
    let copying = || nodes(4).down(3).forecast(0, None).changing(4, Joining);
    let copied = cluster(4, &[&[1, 2, 4], &[1, 2, 3, 4]]).policy(three).down(3).forecast(0, None);
    check(
        Degraded,
        &[
            (copying(), &[NodeDown], "wait while the planner replaces its replicas"),
            (copying().paused(), &[NodeDown], "!add a node"),
            (copied, &[NodeDown], "wait while the planner replaces its replicas"),
            (nodes(4).down(4), &[NodeDown], "no repair is left; if it is gone for good, run `drover node remove 4`"),
        ],
    );
}

#[test]
fn a_cluster_without_a_majority_survives_nothing() {
    assert_eq!(Survival::of(&nodes(3).down(3)).summary, "no further loss of a node");
    assert!(Survival::of(&nodes(3).down(2).down(3)).summary.starts_with("nothing: it is already without a majority"));
}

#[test]
fn a_feed_has_a_time_until_it_breaks_unless_it_is_broken() {
    use drover_wire::proto::v1::FeedInfo;
    let feed = |lag_ms, broken: &str| FeedInfo { lag_ms, broken: broken.into(), ..Default::default() };
    let feeds = vec![feed(10_000, ""), feed(70_000, ""), feed(10_000, "why")];
    let listed = ListFeedsResponse { feeds, max_lag_ms: 60_000 };
    assert_eq!(Vec::from_iter(Feed::all(&listed).iter().map(|one| one.breaks_in_seconds)), [Some(50), Some(0), None]);
}

#[test]
fn groups_that_need_the_same_fix_share_it() {
    let health = assess(&nodes(3).down(2).down(3));
    let fixes = health.fixes();
    let kinds = fixes.iter().map(|(_, problems)| problems.iter().map(|one| one.kind).collect::<Vec<_>>());
    assert_eq!(kinds.collect::<Vec<_>>(), [[NoMajority; 2], [NodeDown; 2]]);
}

#[test]
fn a_port_degrades_the_cluster_only_if_it_fails_its_clients_unintentionally() {
    use drover_wire::proto::v1::PortStatus;
    use drover_wire::proto::v1::port_status::State::*;

    let port = |state, [recent_requests, recent_server_errors, recent_slow_requests]: [u64; 3]| {
        let [port, protocol, keyspace, url] = ["aws", "sqs", "jobs", ""].map(String::from);
        let mut status = PortStatus {
            port,
            protocol,
            keyspace,
            url,
            state: 0,
            recent_requests,
            recent_server_errors,
            recent_slow_requests,
        };
        status.set_state(state);
        move |node: &mut NodeStatus| node.ports.push(status)
    };
    let with = |state, counts| nodes(3).node(1, port(Ready, [100_000, 0, 0])).node(2, port(state, counts));
    assert_eq!(assess(&with(Waiting, [0; 3])).refusals, ["a port for sqs is not open"]);
    check(
        Healthy,
        &[
            (with(Ready, [100, 5, 5]), &[], "!sqs"),
            (with(Ready, [4, 4, 4]), &[], "!sqs"),
            (with(Importing, [9, 9, 0]), &[], "!failed"),
            (with(Waiting, [0; 3]), &[], "waits for keyspace jobs"),
            (
                with(Missing, [0; 3]),
                &[],
                "node 2 restarted without the port for sqs; restart with the setting aws.listen",
            ),
        ],
    );
    check(
        Degraded,
        &[
            (with(Detached, [9, 9, 0]), &[PortRefusing], "keyspace attach jobs"),
            (with(Foreign, [0; 3]), &[PortRefusing], "sqs.keyspace"),
            (with(Ready, [100, 6, 0]), &[PortFailing], "6 of 100 sqs commands on node 2 "),
            (with(Ready, [3, 0, 3]).node(3, port(Ready, [3, 0, 2])), &[PortSlow], "5 of 6 sqs commands on nodes 2, 3"),
        ],
    );
}

#[test]
fn a_damaged_replica_does_not_count_as_verified() {
    let observed = nodes(3).replica(1, |one| {
        one.verified_unix_ms = NOW - HOUR;
        one.verify_by_unix_ms = NOW;
    });
    let health = assess(&observed.replica(1, |one| one.damage = "a bad block".to_owned()));
    assert_eq!(health.verified_line().unwrap(), "verified: 0 of 1 replicas so far");
}

#[test]
fn an_overdue_verification_is_a_warning() {
    let observed = nodes(3).replica(1, |one| {
        one.verified_unix_ms = NOW - HOUR;
        one.verify_by_unix_ms = NOW;
    });
    let health = assess(&observed.replica(3, |one| one.verify_by_unix_ms = NOW - 1));
    assert_eq!(health.verified_line().unwrap(), "verified: 1 of 2 replicas since 2027-01-15T07:00:00Z");
    assert_eq!((health.verdict, health.warnings.len()), (Healthy, 1));
    assert!(health.warnings[0].starts_with("node 3 is overdue to verify group 2;"), "{health:?}");
}

#[test]
fn the_nodes_that_lack_a_revocation_are_named() {
    for (reports, lacking) in [
        ([("a", 2), ("a", 2), ("b", 1)], "node 3"),
        ([("a", 1), ("a", 1), ("b", 1)], "nodes 1, 2, 3"),
        ([("", 0), ("a", 0), ("a", 1)], "node 1"),
        ([("a", 0), ("b", 1), ("b", 1)], "some nodes"),
    ] {
        let mut observation = nodes(3);
        for (node, (id, count)) in observation.nodes.iter_mut().zip(reports) {
            node.revocations_id = id.repeat(16);
            node.revocations = count;
        }
        let warnings = assess(&observation).warnings;
        assert!(warnings[0].contains(&format!("still works on {lacking};")), "{warnings:?}");
    }
}
