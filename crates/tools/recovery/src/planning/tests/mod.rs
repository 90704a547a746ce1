//! Tests of planning, on inspections that are built in memory.

mod histories;
mod keyspaces;
mod lifecycle;
mod served;

use drover_types::{CatalogVersion, ClusterId, End, GroupId, Interval, JobEpoch, JobId, NodeId, ReplicaId, ShardId};

use super::*;
use crate::fuzzing::{OPTIONS, sample};
use crate::inspection::{CatalogSummary, Commit, Handover, Import, KnownNode, KnownUser, Member, Release, Replica};
use crate::text::Key;

const INTACT: &[&[u64]] = &[&[1]];
const DAMAGED: &[&[u64]] = &[&[1, 2, 3]];

/// An empty replica. Those of nodes 1 to 5 that are not `voters` are learners.
fn replica(group: u64, voters: &[&[u64]]) -> Replica {
    let id = ReplicaId(1);
    Replica {
        group: GroupId(group),
        id,
        complete: true,
        voters: voters.iter().map(|set| set.iter().copied().map(NodeId).collect()).collect(),
        members: (1..=5).map(|n| Member { node: NodeId(n), replica: id, address: format!("n{n}:1") }).collect(),
        ..Replica::default()
    }
}

/// A replica that owns all keys, and has one lock.
fn owner(group: u64, voters: &[&[u64]], version: u64) -> Replica {
    let Replica { mut owned, locks, .. } = sample().replicas.remove(0);
    owned[0].version = CatalogVersion(version);
    owned[0].rows.shard = ShardId(group);
    Replica { owned, locks, ..replica(group, voters) }
}

fn node(id: u64, replicas: impl IntoIterator<Item = Replica>) -> Inspection {
    Inspection { node: NodeId(id), replicas: replicas.into_iter().collect(), ..sample() }
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, RecoveryError>, why: &str) {
    let message = result.unwrap_err().to_string();
    assert!(message.contains(why), "{message}");
}

#[test]
fn one_wrong_clock_of_three_does_not_move_time() {
    let ceiling = |hours: &[u64]| {
        let at = |hours: u64| Timestamp::from_raw((hours * 3_600_000) << 16);
        let inspect = |(id, hours): (u64, &u64)| Inspection { clock: at(*hours), ..node(id, [replica(1, DAMAGED)]) };
        let nodes: Vec<_> = (1..).zip(hours).map(inspect).collect();
        plan(&nodes, OPTIONS).unwrap().ceiling.physical().unix_ms() / 3_600_000
    };
    assert_eq!([ceiling(&[9, 5, 5]), ceiling(&[5, 1, 5]), ceiling(&[1, 5])], [5, 5, 5]);
}

#[test]
fn a_group_is_intact_only_with_a_majority_of_each_voter_set() {
    let is_intact = |voters: &[&[u64]], survivors: &[u64], change: fn(&mut Replica)| {
        let mut nodes: Vec<_> = survivors.iter().map(|id| node(*id, [replica(1, voters)])).collect();
        change(&mut nodes[1].replicas[0]);
        plan(&nodes, OPTIONS).unwrap().groups[0].condition == Condition::Intact
    };
    let joint: &[&[u64]] = &[&[1, 2, 3], &[1, 2, 3, 4]];
    assert!(is_intact(DAMAGED, &[1, 2], |_| ()));
    assert!(!is_intact(DAMAGED, &[1, 4, 5], |_| ()), "learners do not count");
    assert!(!is_intact(DAMAGED, &[1, 2], |one| one.complete = false));
    assert!(!is_intact(DAMAGED, &[1, 2], |one| one.id = ReplicaId(9)), "another replica on a voter's node");
    assert!(!is_intact(joint, &[1, 2], |_| ()));
    assert!(is_intact(joint, &[1, 2, 4], |_| ()));
}

#[test]
fn a_complete_replica_wins_a_tie() {
    let nodes = [node(1, [Replica { complete: false, ..replica(1, DAMAGED) }]), node(2, [replica(1, DAMAGED)])];
    assert_eq!(plan(&nodes, OPTIONS).unwrap().groups[0].voter.0, 2);
}

#[test]
fn a_diverged_replica_is_the_last_choice() {
    let ahead = Replica { diverged: true, position: crate::Position { term: 9, index: 9 }, ..replica(1, DAMAGED) };
    let nodes = [node(1, [ahead]), node(2, [replica(1, DAMAGED)])];
    assert_eq!([2, 1].map(|count| plan(&nodes[..count], OPTIONS).unwrap().groups[0].voter.0), [2, 1]);
}

#[test]
fn the_highest_term_beats_a_longer_log_even_on_a_learner() {
    let at = |term, index| [Replica { position: crate::Position { term, index }, ..replica(1, DAMAGED) }];
    let plan = plan(&[node(1, at(1, 90)), node(4, at(2, 8)), node(5, at(2, 7))], OPTIONS).unwrap();
    assert_eq!((plan.groups[0].voter, plan.next.node), (NodeId(4), NodeId(6)));
    assert_eq!(plan.lost_nodes, [NodeId(2), NodeId(3)].into());
    assert_eq!(plan.commands, ["drover group add-replica 1 1", "drover group add-replica 1 5"]);
}

#[test]
fn a_closed_import_needs_a_handover_and_yields_to_an_intact_source() {
    let rows = owner(3, INTACT, 1).owned.remove(0).rows;
    let version = CatalogVersion(5);
    let release = Release { interval: rows.interval.clone(), target: GroupId(3), version };
    let import = Import { rows, job: JobId(0), source: GroupId(2), closed_in: Some(JobEpoch(0)) };
    let summary = CatalogSummary { handovers: vec![Handover { version, ..Handover::default() }], ..Default::default() };
    let catalog = |voters| Replica { catalog: Some(summary.clone()), ..replica(1, voters) };
    for (mut replicas, group, condition) in [
        (vec![], 3, Condition::Lost),
        (vec![owner(2, DAMAGED, 1)], 2, Condition::Damaged),
        (vec![owner(2, DAMAGED, 1), catalog(INTACT)], 3, Condition::Intact),
        (vec![owner(2, DAMAGED, 1), catalog(DAMAGED)], 3, Condition::Damaged),
        (vec![owner(2, INTACT, 1), catalog(INTACT)], 2, Condition::Intact),
        (vec![Replica { releases: vec![release], ..replica(2, DAMAGED) }], 3, Condition::Damaged),
    ] {
        replicas.push(Replica { imports: vec![import.clone()], ..replica(3, INTACT) });
        let range = plan(&[node(1, replicas)], OPTIONS).unwrap().ranges.remove(0);
        assert_eq!((range.group.0, range.condition), (group, condition));
    }
}

#[test]
fn a_marker_commits_its_attempt_but_a_stale_record_yields_to_an_intact_owner() {
    let commits = |voters, primary: Option<Key>, attempt: &str| {
        let mut stale = owner(2, DAMAGED, 1);
        let txn = crate::AttemptName { attempt: attempt.to_owned(), ..stale.locks.remove(0).txn };
        stale.commits.push(Commit { txn, commit_ts: Timestamp::from_raw(5), primary, remote: Vec::new() });
        plan(&[node(1, [stale, owner(3, voters, 2)])], OPTIONS).unwrap().transactions[0].commit_ts.is_some()
    };
    assert!(commits(INTACT, None, "1") && !commits(INTACT, None, "2"));
    assert!(commits(DAMAGED, Some(Key("a".into())), "1") && !commits(INTACT, Some(Key("a".into())), "1"));
}

#[test]
fn a_damaged_range_within_a_span_puts_its_transaction_in_doubt() {
    let is_in_doubt = |remote: &[&'static str]| {
        let mut outer = owner(2, INTACT, 1);
        let mut middle = Replica { locks: Vec::new(), ..owner(3, DAMAGED, 2) };
        let below = Interval::new("", End::Key("m".into())).unwrap();
        outer.owned.push(outer.owned[0].clone());
        outer.owned[0].rows.interval = below;
        middle.owned[0].rows.interval = Interval::prefix("m");
        outer.owned[1].rows.interval = Interval::new("n", End::Unbounded).unwrap();
        let txn = outer.locks.remove(0).txn;
        let remote = remote.iter().map(|&key| Key(key.into())).collect();
        outer.commits.push(Commit { txn, commit_ts: Timestamp::from_raw(5), primary: Some(Key("a".into())), remote });
        plan(&[node(1, [outer, middle])], OPTIONS).unwrap().transactions.iter().any(|one| one.in_doubt)
    };
    assert!(is_in_doubt(&["a", "b", "z"]));
    assert!(!is_in_doubt(&["a", "b", "c", "x", "z"]));
    assert!(!is_in_doubt(&["b", "z"]), "a list without the primary names keys");
}

#[test]
fn users_survive_only_on_request() {
    let users = vec![KnownUser { name: "ada".to_owned(), roles: "monitor writer".to_owned() }];
    let catalog = Some(CatalogSummary { users, ..Default::default() });
    for (catalog_voters, data_voters, keep_users) in [
        (DAMAGED, INTACT, false),
        (DAMAGED, INTACT, true),
        // The disks may be snapshots of some nodes, or of all.
        (INTACT, DAMAGED, false),
        (INTACT, DAMAGED, true),
        (INTACT, INTACT, false),
    ] {
        let replicas = [Replica { catalog: catalog.clone(), ..replica(1, catalog_voters) }, owner(2, data_voters, 1)];
        let plan = plan(&[node(1, replicas)], PlanOptions { keep_users, ..OPTIONS }).unwrap();
        let commands = Vec::from_iter((!keep_users).then_some("drover user create ada --role monitor --role writer"));
        assert_eq!(plan.keeps_users, keep_users, "{catalog_voters:?} {data_voters:?} {keep_users}");
        assert_eq!(plan.user_commands, commands);
    }
}

#[test]
fn a_removed_group_stays_removed() {
    let catalog = Some(CatalogSummary { removed_groups: [GroupId(2)].into(), ..Default::default() });
    let plan = plan(&[node(1, [Replica { catalog, ..replica(1, INTACT) }, owner(2, INTACT, 1)])], OPTIONS).unwrap();
    assert_eq!((plan.groups.len(), plan.next.group, plan.ranges[0].condition), (1, GroupId(3), Condition::Lost));
}

#[test]
fn inputs_that_do_not_belong_together_are_refused() {
    assert_refused(plan(&[sample(), sample()], OPTIONS), "two files describe node 1");
    assert_refused(
        plan(&[sample(), Inspection { cluster: ClusterId([9; 16]), ..node(2, []) }], OPTIONS),
        "one cluster",
    );
    assert_refused(plan(&[node(1, [])], OPTIONS), "no node has a usable replica");
    assert_refused(plan(&[node(1, [replica(1, INTACT)])], PlanOptions::new(Duration::ZERO)), "--accept-empty");
    assert_refused(plan(&[sample()], PlanOptions { time_above: Timestamp::MAX, ..OPTIONS }), "--time-above");
    let nodes = vec![KnownNode { id: NodeId(2), store: Some([9; 16]), address: "n2:1".to_owned() }];
    let witness = Replica { catalog: Some(CatalogSummary { nodes, ..Default::default() }), ..replica(1, DAMAGED) };
    assert_refused(plan(&[node(1, [witness]), node(2, [])], OPTIONS), "different data directory for node 2");
}

#[test]
fn a_plan_may_be_reformatted_but_not_edited() {
    let plan = plan(&[sample()], OPTIONS).unwrap();
    let text = String::from_utf8(plan.encode()).unwrap();
    assert_eq!(Plan::decode(format!("\u{feff}{}", text.replace('\n', "\r\n")).as_bytes()).unwrap(), plan);
    for order in [u16::to_le_bytes, u16::to_be_bytes] {
        let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(order).collect();
        assert_eq!(Plan::decode(&utf16).unwrap(), plan);
    }
    assert_refused(Plan::decode(text.replace("intact", "lost").as_bytes()), "was edited");
    assert_refused(Plan::decode(&sample().encode()), "not a recovery plan");
    let edits: [fn(&mut Plan); 6] = [
        |plan| plan.ranges.clear(),
        |plan| plan.ranges[0].routes.clear(),
        |plan| plan.ranges[0].group = GroupId(7),
        |plan| plan.groups[0].voter = NodeId(7),
        |plan| plan.next.shard = ShardId(1),
        |plan| plan.ceiling = Timestamp::ZERO,
    ];
    for edit in edits {
        let mut edited = plan.clone();
        edit(&mut edited);
        edited.new_cluster = edited.derived_id();
        assert_refused(Plan::decode(&edited.encode()), "inconsistent");
    }
}

#[test]
fn an_inspect_file_detects_truncation_and_other_formats() {
    let mut bytes = sample().encode();
    assert_refused(Inspection::decode(b"{}"), "not an inspect file");
    bytes.truncate(bytes.len() - 4);
    assert_refused(Inspection::decode(&bytes), "damaged or incomplete");
    bytes[8] += 1;
    bytes.extend(crc_fast::crc32_iscsi(&bytes).to_be_bytes());
    assert_refused(Inspection::decode(&bytes), "another release");
}
