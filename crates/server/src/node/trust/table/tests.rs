//! Every row of the table, for every role and every kind of finding.

use std::time::Duration;

use drover_types::healing::Grade;

use super::*;

const ROLES: [Role; 3] = [Role::NeverServed, Role::Serving, Role::Spare];
const CONTINUE: Verdict = Verdict::Continue;
const RESUME: Verdict = Verdict::Restart(NextStart::Resume);
const REPLACE_DAMAGED: Verdict = Verdict::Restart(NextStart::ReplaceDamagedLog);

/// No failure, a long shortage, a brief suspicion, a lasting suspicion, and proof.
fn findings() -> [Finding; 5] {
    let lasting = |grade, seconds| {
        let mut finding = Finding::default();
        (0..seconds).for_each(|second| finding.observe(grade, Duration::from_secs(second)));
        finding
    };
    [
        Finding::default(),
        lasting(Grade::Shortage, 1_000),
        lasting(Grade::Suspicion, 10),
        lasting(Grade::Suspicion, 20),
        lasting(Grade::Proof, 1),
    ]
}

/// The verdict on evidence for which the node's role must not matter.
fn in_any_role(evidence: Evidence) -> Verdict {
    let verdicts = ROLES.map(|role| while_running(evidence, role));
    assert_eq!(verdicts, [verdicts[0]; 3], "{evidence:?}");
    verdicts[0]
}

#[test]
fn a_starting_node_gives_up_its_log_only_if_the_failure_is_established_and_it_can_be_spared() {
    for (cluster, verdict) in [
        (Cluster::Unknown, StartVerdict::Exit),
        (Cluster::MayNeedNode, StartVerdict::AskCluster),
        (Cluster::CanSpareNode, StartVerdict::GiveUpLog),
    ] {
        let wait = StartVerdict::WaitForFiles;
        let verdicts = findings().map(|finding| at_start(&finding, cluster));
        assert_eq!(verdicts, [wait, wait, wait, verdict, verdict], "{cluster:?}");
    }
}

#[test]
fn a_restored_node_stays_exactly_while_it_is_serving() {
    let replace = Verdict::Restart(NextStart::ReplaceOutdatedLog);
    assert_eq!(ROLES.map(|role| while_running(Evidence::OldImage, role)), [replace, Verdict::StayUntilSpare, replace]);
}

#[test]
fn a_deleted_log_is_replaced_and_a_moved_one_resumes_only_with_a_new_id() {
    let verdicts = |has_new_id| findings().map(|finding| in_any_role(Evidence::LogDisplaced { finding, has_new_id }));
    assert_eq!(verdicts(true), [CONTINUE, CONTINUE, CONTINUE, RESUME, REPLACE_DAMAGED]);
    assert_eq!(verdicts(false), [CONTINUE, CONTINUE, CONTINUE, CONTINUE, REPLACE_DAMAGED]);
}

#[test]
fn an_unreadable_log_is_replaced_only_after_proof() {
    let verdicts = findings().map(|finding| in_any_role(Evidence::LogUnreadable(finding)));
    assert_eq!(verdicts, [CONTINUE, CONTINUE, CONTINUE, CONTINUE, REPLACE_DAMAGED]);
}

#[test]
fn displaced_stores_and_a_forked_catalog_restart_the_node_with_its_log() {
    let verdicts = findings().map(|finding| in_any_role(Evidence::StoresDisplaced(finding)));
    assert_eq!(verdicts, [CONTINUE, CONTINUE, CONTINUE, RESUME, RESUME]);
    assert_eq!(in_any_role(Evidence::CatalogForked), RESUME);
}

#[test]
fn only_a_node_that_started_empty_moves_to_a_mounted_directory() {
    let moves = Verdict::Restart(NextStart::UseMountedDirectory);
    for (occupant, if_empty) in [
        (Occupant::Nothing, CONTINUE),
        (Occupant::SameStore, CONTINUE),
        (Occupant::SameNode, moves),
        (Occupant::OtherNode, CONTINUE),
        (Occupant::OtherCluster, moves),
    ] {
        let verdicts = [true, false].map(|was_empty| in_any_role(Evidence::RootDisplaced { was_empty, occupant }));
        assert_eq!(verdicts, [if_empty, CONTINUE], "{occupant:?}");
    }
}

#[test]
fn a_sender_without_a_majority_never_stops_a_replica() {
    for (fork, verdict) in [
        (Fork::Proven { has_majority: true }, ReplicaVerdict::Stop),
        (Fork::Proven { has_majority: false }, ReplicaVerdict::Dispute),
        (Fork::Suspected { has_majority: true }, ReplicaVerdict::Stop),
        (Fork::Suspected { has_majority: false }, ReplicaVerdict::CompareAgain),
        (Fork::CandidateLacksEntry, ReplicaVerdict::Refuse),
        (Fork::GroupUnknown, ReplicaVerdict::Stop),
        (Fork::SuspectedAtRemoval, ReplicaVerdict::Stop),
    ] {
        assert_eq!(for_replica(fork), verdict, "{fork:?}");
    }
}
