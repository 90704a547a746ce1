//! The list of safety guards and the tests that witness each of them.

/// A test that fails when a guard is disabled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Witness {
    /// The test binary: `package::target`, or just the package for its library's unit tests.
    pub binary: &'static str,
    /// The test's full name, as the test binary lists it.
    pub test: &'static str,
}

macro_rules! guards {
    ($($(#[doc = $doc:literal])+ $name:ident: $($binary:literal $test:literal),+;)+) => {
        /// The safety guards. Each variant's comment gives the hazard's label in `docs/internals/hazards.md`, describes
        /// what goes wrong without the guard, and lists the tests that then fail.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Guard {
            $(
                $(#[doc = $doc])+
                $(#[doc = concat!("\n- `", $test, "` in `", $binary, "`")])+
                $name,
            )+
        }

        impl Guard {
            /// All guards.
            pub const ALL: &[Guard] = &[$(Guard::$name),+];

            /// Returns the name that identifies the guard in the environment variable.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Guard::$name => stringify!($name),)+
                }
            }

            /// Returns the tests that fail when the guard is disabled.
            pub const fn witnesses(self) -> &'static [Witness] {
                match self {
                    $(Guard::$name => &[$(Witness { binary: $binary, test: $test }),+],)+
                }
            }

            /// Looks up a guard by name.
            pub fn by_name(name: &str) -> Option<Guard> {
                Guard::ALL.iter().copied().find(|guard| guard.name() == name)
            }
        }
    };
}

guards! {
    // Apply and read gates.

    /// H2: a group would serve and change keys that it does not own.
    OwnerGate:
        "drover-fsm::integration" "apply::the_first_failing_gate_determines_the_result",
        "drover-fsm::integration" "reads::every_read_checks_owner_and_route_version_on_all_its_keys",
        "drover-model::integration" "move_model::a_move_with_writes_reads_and_a_transaction_is_safe",
        "drover-model::integration" "move_model::scans_and_writes_across_the_range_boundary_are_safe";
    /// H6: a group would accept a request routed with an older map, in which another group owned the key.
    ComposedGate:
        "drover-fsm::integration" "apply::a_write_routed_below_the_acquired_version_is_stale",
        "drover-fsm::integration" "moving::late_steps_have_no_effect_after_a_range_moves_back",
        "drover-fsm::integration" "reads::a_read_routed_below_the_acquired_version_is_stale",
        "drover-model::integration" "move_model::a_move_away_and_back_is_safe";
    /// H6: a group would accept a request that has no route map version.
    AbsentVersion:
        "drover-fsm::integration" "apply::the_first_failing_gate_determines_the_result",
        "drover-fsm::integration" "reads::every_read_checks_owner_and_route_version_on_all_its_keys",
        "drover-raftgroup::integration" "reads_and_writes::a_request_without_a_catalog_version_is_refused",
        "drover-model::integration" "move_model::a_move_with_writes_reads_and_a_transaction_is_safe";
    /// H21: gates would only check a range delete's start key, so it could reach into a moving range.
    WholeFootprint:
        "drover-fsm::integration" "moving::a_range_delete_is_checked_against_every_range_it_overlaps";
    /// H44: a retried write would be applied twice.
    IdempotencyGate:
        "drover-fsm::integration" "apply::a_retry_returns_the_recorded_outcome_and_changes_nothing",
        "drover-raftgroup::integration" "reads_and_writes::a_retry_gets_the_first_result_after_a_restart_and_a_settled_key_never_applies";
    /// H20: a retry would be rejected for its route even though this group has the first attempt's outcome.
    AnswersBeforeRouting:
        "drover-fsm::integration" "apply::the_first_failing_gate_determines_the_result";
    /// H3: a write could commit at or below a timestamp that the range's previous owner served.
    FloorOfOwnership:
        "drover-fsm::integration" "apply::a_write_at_or_below_the_ownership_floor_is_refused",
        "drover-model::integration" "move_model::a_move_with_writes_reads_and_a_transaction_is_safe";
    /// H38: a write could commit below the safe point, where snapshots are rejected and versions are collected.
    FloorOfSafePoint:
        "drover-fsm::integration" "apply::a_write_under_the_safe_point_is_refused";
    /// H39: a write could commit below a compare that should have seen it.
    FloorOfReads:
        "drover-fsm::integration" "apply::a_compare_raises_the_read_floor_of_the_whole_group_even_if_it_fails",
        "drover-fsm::integration" "apply::a_range_delete_is_checked_on_its_whole_interval";
    /// H8: a write could commit below a newer version of its key and never be seen.
    FloorOfNewestVersion:
        "drover-fsm::integration" "apply::a_blind_write_ignores_newer_versions_of_other_keys";
    /// H8: apply would skip looking up a key's newest version even when it could be newer than the write.
    MaxCommitTs:
        "drover-fsm::integration" "apply::a_blind_write_ignores_newer_versions_of_other_keys";
    /// H48: a committed lock would not become a version if the group had served a newer timestamp since the prepare.
    FinishingIsExempt:
        "drover-fsm::integration" "txn::a_lock_becomes_a_version_below_every_floor";
    /// H40: writes and reads would ignore the lock of a transaction that may have committed.
    LockGate:
        "drover-fsm::integration" "apply::a_lock_blocks_every_write_to_its_key_and_range_deletes_over_it",
        "drover-fsm" "read::tests::a_lock_blocks_every_read_that_could_see_its_commit",
        "drover-coordinator::integration" "locks::a_refresh_waits_for_the_lock_of_a_later_transaction_and_sees_what_it_commits",
        "drover-model::integration" "move_model::a_move_with_writes_reads_and_a_transaction_is_safe";
    /// H39: a compare-and-set would write regardless of the current value.
    CompareGate:
        "drover-fsm::integration" "apply::the_first_failing_gate_determines_the_result";
    /// H39: a write could commit below a failed compare and invalidate its result.
    FailedCompareIsRead:
        "drover-fsm::integration" "apply::a_compare_raises_the_read_floor_of_the_whole_group_even_if_it_fails",
        "drover-fsm::integration" "atomic::a_failure_is_a_read_and_is_final";
    /// H15: one small entry of appends or swaps would make every replica copy hundreds of large values.
    AtomicBytesReserved:
        "drover-fsm::integration" "atomic::a_value_is_copied_only_within_the_reserved_bytes";
    /// H70: an increment or a comparison would take a key that an adoption has not copied yet for absent.
    WriteReadsBothSides:
        "drover-coordinator::integration" "keyspaces::switch::an_increment_counts_once_on_either_side_of_the_switch";
    /// H44: a write that was settled as never applied would be applied when its late proposal arrives.
    SettlePoisons:
        "drover-fsm::integration" "apply::a_late_proposal_after_a_settle_never_applies",
        "drover-raftgroup::integration" "reads_and_writes::a_retry_gets_the_first_result_after_a_restart_and_a_settled_key_never_applies";
    /// H44: a write would be applied after the retention deadline of its outcome, or a transaction after its own.
    NotAfter:
        "drover-fsm::integration" "apply::a_gate_refusal_is_not_recorded_as_an_outcome",
        "drover-fsm::integration" "txn::a_commit_is_refused_above_its_not_after_unless_it_is_recorded",
        "drover-coordinator::integration" "not_after::a_transaction_commits_by_its_not_after_or_never";
    /// H42: a write whose record was removed would be applied a second time.
    ForgottenRecords:
        "drover-fsm::integration" "apply::records_are_removed_only_at_the_horizon_and_later_retries_are_refused",
        "drover-model::integration" "move_model::a_move_during_garbage_collection_is_safe";
    /// H42: records would be removed while a retry may still need them.
    RecordsKept:
        "drover-fsm::integration" "apply::records_are_removed_only_at_the_horizon_and_later_retries_are_refused";

    // Apply and the state machine.

    /// H28: a leader's in-memory checks would be trusted in a later term.
    AdmittedTerm:
        "drover-fsm::integration" "apply::an_entry_admitted_in_another_term_has_no_effect",
        "drover-fsm::integration" "txn::a_step_that_was_admitted_in_another_term_does_nothing";
    /// H35: a late bootstrap grant would restore ranges that the group has released.
    GrantOnce:
        "drover-fsm" "apply::control::tests::a_grant_applies_once_even_after_all_ranges_are_released";
    /// H29: a late entry would lower the ceiling that the next oracle starts above.
    CeilingRises:
        "drover-fsm" "apply::control::tests::a_ceiling_only_rises_and_keeps_the_term_that_raised_it";
    /// H38: the safe point or the record horizon would move back below data that was already collected.
    MarksRise:
        "drover-fsm" "apply::control::tests::each_interval_horizon_rises_independently",
        "drover-fsm::integration" "apply::records_are_removed_only_at_the_horizon_and_later_retries_are_refused";
    /// H30: entries would be applied twice, or never, after a restart.
    AppliedIdInBatch:
        "drover-fsm::integration" "driver::a_restart_reverts_data_and_applied_id_to_the_last_flush";
    /// H24: a replica's digest would depend on how it split the log into batches.
    DigestEndsBatch:
        "drover-fsm::integration" "driver::a_digest_shows_the_state_at_its_entry_and_nothing_later";
    /// H101: a replica that has collected garbage since a digest's entry would seem to differ.
    LateDigestAbstains:
        "drover-fsm::integration" "comparison::a_replica_abstains_if_garbage_collection_overtakes_its_digest";
    /// H101: a replica that was copied from one side of a dispute would outvote the other side.
    CopiesSettleNoDispute:
        "drover-planner::integration" "comparison::a_replica_that_was_added_during_a_dispute_does_not_settle_it";
    /// H30: an older snapshot would roll back a replica's state.
    SnapshotNotBack:
        "drover-fsm::integration" "driver::an_invalid_snapshot_changes_nothing",
        "drover-fsm" "machine::tests::a_mismatched_or_older_snapshot_is_refused";
    /// H30: a snapshot that ends at a different log id than the leader announced would leave a gap.
    SnapshotAsAnnounced:
        "drover-fsm::integration" "driver::an_invalid_snapshot_changes_nothing",
        "drover-fsm" "machine::tests::a_mismatched_or_older_snapshot_is_refused";
    /// H30: a replica would purge log entries that it needs after a restart.
    PurgeBehindFlush:
        "drover-fsm::integration" "driver::the_snapshot_builder_reports_the_flushed_log_id";
    /// H37: a read would check its gates against one state and read data from another.
    OneView:
        "drover-fsm" "cell::tests::a_reader_visible_batch_blocks_new_views";
    /// H36: a snapshot read would miss history that was not copied when the range moved here.
    HistoryStart:
        "drover-fsm" "read::tests::a_snapshot_from_before_the_history_of_the_range_is_refused",
        "drover-model::integration" "move_model::a_move_during_garbage_collection_is_safe";
    /// H38: a snapshot read would miss versions that are collected while it runs.
    SafePointAfterRead:
        "drover-fsm" "read::tests::a_read_that_races_with_garbage_collection_is_refused";
    /// H19: a slow snapshot read would miss versions that were collected before the range was released.
    OwnerAfterRead:
        "drover-fsm" "read::tests::a_snapshot_read_that_races_with_a_release_is_redirected";
    /// H19: cleanup would delete rows from under a running read.
    SnapshotsHeld:
        "drover-mvcc::integration" "moving::open_snapshot_still_sees_a_deleted_range";
    /// H38: garbage collection would use a safe point that a crash can lose, and replay would miss the collected
    /// versions.
    CollectBehindFlush:
        "drover-mvcc" "store::tests::gc_waits_for_an_explicit_flush_of_the_safe_point";
    /// H16: versions would be collected in an interval that was just pinned or released.
    PinsAtOnce:
        "drover-mvcc" "gc::tests::rules_apply_after_the_next_flush_and_pins_apply_immediately";
    /// H9: a tombstone would be collected before the versions it hides, resurrecting an old value.
    TombstonesStay:
        "drover-mvcc::integration" "collection::tombstone_is_removed_together_with_the_versions_it_hides",
        "drover-mvcc::integration" "collection::gc_does_not_affect_reads_digests_or_exports";

    // The leader: pending writes, order, leases.

    /// H28: a write could get a lower timestamp than a read that was served before the write's key was registered.
    RegisterFirst:
        "drover-raftgroup::integration" "reads_and_writes::a_snapshot_read_waits_while_a_pending_write_may_come_below_it",
        "drover-raftgroup::integration" "reads_and_writes::a_latest_read_waits_for_the_write_that_was_pending_when_it_arrived",
        "drover-raftgroup::integration" "transactions::a_refresh_waits_for_a_write_that_may_come_below_the_commit_timestamp",
        "drover-raftgroup::integration" "transactions::a_latest_read_waits_for_the_transaction_that_was_pending_when_it_arrived";
    /// H40: a read would overtake a pending write that a later snapshot orders before it.
    ReadsWait:
        "drover-raftgroup::integration" "reads_and_writes::a_snapshot_read_waits_while_a_pending_write_may_come_below_it",
        "drover-raftgroup::integration" "reads_and_writes::a_latest_read_waits_for_the_write_that_was_pending_when_it_arrived",
        "drover-raftgroup::integration" "reads_and_writes::a_scan_waits_for_pending_writes_of_its_interval_only",
        "drover-raftgroup::integration" "transactions::a_refresh_waits_for_a_write_that_may_come_below_the_commit_timestamp",
        "drover-raftgroup::integration" "transactions::a_latest_read_waits_for_the_transaction_that_was_pending_when_it_arrived";
    /// H50: a latest read that waited would see a newer write without reporting a matching read timestamp.
    FreshAfterWait:
        "drover-raftgroup::integration" "reads_and_writes::a_latest_read_that_waited_is_made_at_a_fresh_timestamp";
    /// H50: a latest read would report a key as expired, and miss the earlier write that renewed it.
    ExpiredReadAgain:
        "drover-raftgroup::integration" "reads_and_writes::a_key_that_is_renewed_during_a_read_is_never_absent";
    /// H52: readers would wait forever for a write that was never proposed.
    UnproposedIsRemoved:
        "drover-raftgroup::integration" "reads_and_writes::a_write_that_times_out_unproposed_never_applies_or_blocks_reads";
    /// H28: readers would ignore a write that may still be applied.
    PendingWhileUnknown:
        "drover-raftgroup::integration" "leases::the_keys_of_a_write_whose_outcome_is_unknown_stay_pending";
    /// H39: an entry would be appended after one with a higher timestamp.
    LogInTimestampOrder:
        "drover-raftgroup::integration" "reads_and_writes::entries_are_logged_in_timestamp_order",
        "drover-raftgroup::integration" "transactions::a_transaction_and_writes_to_its_read_set_commit_in_log_order";
    /// H28: an entry would be appended in a different term than the one in which its keys were registered.
    BoundToLeadership:
        "drover-raftgroup::integration" "reads_and_writes::a_proposal_of_another_leadership_is_not_appended";
    /// H2: a read would check the pending writes of one term but accept a leadership proof from a later term.
    ProofOfThisTerm:
        "drover-raftgroup::integration" "reads_and_writes::a_proof_of_another_leadership_does_not_count";
    /// H2: a node that has voted for a successor would still confirm the old leader.
    VotesCounted:
        "drover-raftgroup::integration" "vote_counts::a_deposed_leader_with_a_valid_lease_serves_no_read";
    /// H2: a deposed leader would read at a timestamp that follows its successor's writes.
    SenderCountPrecedesTimestamp:
        "drover-raftgroup::integration" "vote_counts::a_senders_count_covers_no_timestamp_that_the_leader_takes";
    /// H43: a leader would trust its lease for the full duration, although its voters' clocks may run faster.
    LeaseMargin:
        "drover-raftgroup" "options::tests::the_lease_is_shorter_than_the_promise_and_zero_after_a_suspension",
        "drover-raftgroup::integration" "leases::an_isolated_leader_stops_serving_before_its_voters_are_free";
    /// H43: a leader would trust its lease for longer than a voter with different settings honours it.
    LeaseTermsFit:
        "drover-transport" "handshake::tests::each_nodes_lease_must_be_shorter_than_the_others_promise";
    /// H43: a leader whose machine was suspended would trust a lease that has expired on its voters.
    SuspendWatch:
        "drover-raftgroup" "options::tests::the_lease_is_shorter_than_the_promise_and_zero_after_a_suspension",
        "drover-raftgroup::integration" "leases::a_read_after_a_suspension_contacts_a_quorum";
    /// H43: a voter that restarts with shorter timers would vote during a lease that it granted before.
    SilentAfterRestart:
        "drover-raftgroup::integration" "leases::a_voter_that_restarts_with_shorter_timers_does_not_break_the_lease_it_gave";
    /// H43: a replica that lost its votes would vote a second time in a term.
    VotesNotLost:
        "drover-raftgroup::integration" "reads_and_writes::a_replica_that_lost_its_log_and_votes_does_not_open";
    /// H103: a restored node would open, empty, a replica that it got after the image and that may have voted.
    RejoinFencesNumbers:
        "drover-e2e::e2e" "untrusted_log::a_replica_that_the_disk_does_not_know_is_never_opened";
    /// H106: a node would write to, and delete from, whichever directory has the path of its own.
    DirectoryEntered:
        "drover-e2e::e2e" "passing_faults::directories::a_sole_node_goes_on_with_its_directory_while_another_has_the_path";
    /// H107: an error that passes would cost a node its replicas or its log, on all nodes at once.
    SuspicionRetried:
        "drover-types" "healing::decide::tests::only_proof_or_a_persistent_suspicion_leads_to_an_action";
    /// H43: a node that rejoins with an empty disk under its old id would vote a second time in a term.
    WipedPeerRefused:
        "drover-transport::integration" "handshake::a_peer_whose_data_directory_was_replaced_is_refused_when_it_calls_and_when_it_is_called";
    /// H104: a node that was restored from an image would help to elect a leader that lacks an acknowledged write.
    StampChecked:
        "drover-transport::integration" "stamps::only_an_older_image_is_exposed_whichever_side_connects",
        "drover-e2e::e2e" "identity::a_restored_node_cannot_elect_a_leader_that_lacks_a_write";
    /// H104: a peer that restarts would forget the stamp that exposes a restored node.
    StampsDurable:
        "drover-transport::integration" "stamps::a_restored_node_does_not_catch_up_away_from_its_witness";
    /// H104: a restored node would pass the stamp that a peer remembers by running without that peer.
    StampRisesWhenConnected:
        "drover-transport::integration" "stamps::a_restored_node_does_not_catch_up_away_from_its_witness";
    /// H105: a copy of a data directory would vote beside its original, or replace its replicas.
    CopyRefused:
        "drover-transport::integration" "stamps::a_second_process_is_refused_and_neither_is_exposed",
        "drover-e2e::e2e" "identity::a_copy_starts_only_once_its_original_has_stopped";
    /// H110: a replica would follow a leader that a restored node has elected, and cut or mix up acknowledged writes.
    ForkRefused:
        "drover-e2e::e2e" "forks::the_writes_of_a_lost_history_stay_until_they_are_exported_and_released";
    /// H110: a leader that has purged its log would replace the writes of another timeline with a snapshot.
    PurgedHistoryCompared:
        "drover-e2e::e2e" "forks::a_snapshot_does_not_replace_a_lost_history";

    // Group membership.

    /// H1: a route map could have overlapping routes or unowned keys.
    RoutesTile:
        "drover-catalog" "routes::map::tests::routes_must_tile_the_key_space";
    /// H1: a delta that does not fit the route map would create overlaps or gaps.
    DeltaFits:
        "drover-catalog" "routes::map::tests::an_invalid_delta_leaves_the_map_unchanged";
    /// H25: a leader with a stale catalog would restore removed replicas and remove newly added ones.
    MembersByTheCatalog:
        "drover-raftgroup::integration" "members::a_leader_with_a_stale_cache_follows_the_current_catalog";
    /// H25: a leader that is unaware it was deposed would trigger the destruction of a replica that has since become a
    /// voter.
    MembersProven:
        "drover-raftgroup::integration" "members::a_deposed_leader_does_not_report_a_voter_as_removed";
    /// H43: replicas that are far behind would become voters and could form a majority.
    CaughtUpBeforeVote:
        "drover-catalog" "membership::tests::every_difference_has_a_step";
    /// H25: a node would remove a replica based on a catalog that predates the replica.
    DestroyOnlyDropped:
        "drover-catalog" "topology::tests::every_difference_has_a_step",
        "drover-catalog" "topology::tests::stale_topologies_are_safe";
    /// H43: a stale topology would reopen a destroyed replica, which could then support a leader from that time.
    GoneStaysGone:
        "drover-catalog" "topology::tests::every_difference_has_a_step",
        "drover-catalog" "topology::tests::stale_topologies_are_safe";
    /// H43: a voter that lost its data would be reopened empty and vote a second time in a term.
    VotersNotReopened:
        "drover-catalog" "topology::tests::every_difference_has_a_step";
    /// H25: a membership change would leave a group permanently without a quorum.
    QuorumStays:
        "drover-catalog" "apply::tests::groups::a_group_is_not_left_without_a_live_majority",
        "drover-raftgroup::integration" "members::a_voter_set_without_a_live_quorum_is_refused";
    /// H25: a group would be removed while it serves a range, or while one is moving to it.
    RemoveOnlyUnusedGroup:
        "drover-catalog" "apply::tests::placement::a_group_is_removed_only_when_no_route_or_job_names_it";
    /// H26: a command of the planner would apply after a pause, a failover or a change of its group.
    PlanIsCurrent:
        "drover-catalog" "apply::tests::placement::a_stale_planned_command_is_refused",
        "drover-fsm::integration" "catalog::a_planned_command_of_an_earlier_term_is_refused";

    // Software versions.

    /// H23: the cluster would admit a node whose build does not understand the commands in the logs.
    HighWaterMark:
        "drover-catalog" "apply::tests::compat::a_long_silent_node_stops_blocking_the_upgrade_and_is_then_refused";
    /// H23: a group would log a command that one of its replicas' builds does not support.
    AllAreCapable:
        "drover-catalog" "apply::tests::groups::replica_changes_require_all_live_or_hosting_nodes_to_be_capable",
        "drover-catalog" "apply::tests::groups::an_unregistered_node_has_no_capabilities",
        "drover-catalog" "apply::tests::groups::a_replica_added_during_a_move_must_support_moves";
    /// H23: a frozen cluster would log a command while it can still be rolled back to builds that do not support it.
    ClusterVersionReached:
        "drover-catalog" "apply::tests::compat::a_newer_command_requires_its_cluster_version",
        "drover-catalog" "apply::tests::jobs::a_move_requires_a_cluster_version_with_moves";

    // The oracle.

    /// H29: the oracle would issue timestamps above its ceiling, and a successor would issue them again.
    BelowCeiling:
        "drover-coordinator" "oracle::core::tests::nothing_is_issued_before_a_ceiling_of_this_term",
        "drover-coordinator" "oracle::core::tests::timestamps_rise_over_leaders_and_clock_jumps_and_stay_below_a_committed_ceiling";
    /// H29: the oracle would use a ceiling before it is applied in the oracle's own term.
    CeilingCommitted:
        "drover-coordinator::integration" "oracle::leadership::a_ceiling_counts_once_it_is_committed";
    /// H29: a new oracle would issue timestamps that its predecessor may have issued.
    AboveFormerOracle:
        "drover-coordinator" "oracle::core::tests::a_new_leader_starts_above_the_ceiling_it_found_even_if_its_clock_is_behind",
        "drover-coordinator" "oracle::core::tests::timestamps_rise_over_leaders_and_clock_jumps_and_stay_below_a_committed_ceiling";
    /// H29: a timestamp would be issued twice.
    AboveLast:
        "drover-coordinator" "oracle::core::tests::a_new_leader_starts_above_the_ceiling_it_found_even_if_its_clock_is_behind",
        "drover-coordinator" "oracle::core::tests::timestamps_rise_over_leaders_and_clock_jumps_and_stay_below_a_committed_ceiling";
    /// H29: a new oracle, or one whose clock is behind, would issue two timestamps within one step.
    StepInOracle:
        "drover-coordinator" "oracle::core::tests::no_two_timestamps_share_a_step_while_the_clock_is_behind";
    /// H29: the timestamps of one batch would lie within one step, so their commits would share a revision.
    StepInBatch:
        "drover-coordinator" "oracle::client::tests::callers_that_share_a_request_are_whole_steps_apart";
    /// H88: a leader whose map lacks a new etcd keyspace would commit to it between two revisions.
    UnknownKeyspaceHasStep:
        "drover-raftgroup" "stamps::tests::only_writes_that_certainly_have_no_revision_are_exempt_from_the_step";
    /// H88: a commit between two revisions would be stored instead of refused.
    CommitHasRevision:
        "drover-raftgroup" "stamps::tests::a_commit_between_two_revisions_is_refused";
    /// H89: the expiry of locks would be set and checked against an old timestamp.
    LockTimeIsFresh:
        "drover-raftgroup" "stamps::tests::only_steps_that_ignore_the_time_reuse_a_timestamp";
    /// H29: a deposed oracle would keep issuing timestamps.
    OracleProvesLeadership:
        "drover-coordinator::integration" "oracle::leadership::a_deposed_oracle_issues_nothing";
    /// H28: a node would hand out cached timestamps that are older than reads served in the meantime.
    TimestampsNotKept:
        "drover-coordinator" "oracle::client::tests::a_timestamp_is_above_all_issued_before_its_request",
        "drover-coordinator::integration" "txn::a_commit_never_uses_a_prefetched_timestamp";

    // The log.

    /// H30: truncated entries would reappear after a restart.
    TruncatedStaysGone:
        "drover-raftlog::integration" "crash::truncation_survives_a_crash",
        "drover-raftlog::integration" "crash::a_log_truncated_to_nothing_stays_empty";
    /// H43: a vote would become durable before entries that were appended earlier.
    VotesInOrder:
        "drover-raftlog" "writer_tests::votes_and_entries_are_written_in_submission_order";
    /// H30: entries would be acknowledged as durable while a crash could still lose them.
    ReportedWhenDurable:
        "drover-raftlog" "writer_tests::append_is_not_acknowledged_during_its_write",
        "drover-raftlog" "writer_tests::failed_write_stops_the_store_and_preserves_durable_data";
    /// H30: a truncated newest file or a corrupt last batch would be treated as a torn write, losing acknowledged
    /// entries.
    LogEndNoted:
        "drover-raftlog::integration" "damage::truncated_file_is_rejected_if_data_is_missing",
        "drover-raftlog::integration" "damage::raft_engine_detects_flipped_bytes_at_any_offset",
        "drover-raftlog::integration" "damage::damaged_rewrite_file_is_rejected_if_data_is_missing";
    /// H30: after a crash, the committed id would refer to an entry that is missing from the log.
    CommittedWithinLog:
        "drover-raftlog" "writer_tests::committed_id_is_written_once_the_log_contains_it";

    // Coordinator and client.

    /// H3: a client could read at a timestamp that was not issued yet and get a different result later.
    ReadTimestampIssued:
        "drover-coordinator" "coordinator::tests::a_read_timestamp_that_was_not_issued_is_refused";
    /// H3: a client could forge a cursor to read at a timestamp that was not issued yet.
    CursorChecked:
        "drover-coordinator" "coordinator::tests::a_cursor_whose_snapshot_was_not_issued_is_refused";
    /// H44: a coordinator would report a definite failure although an earlier attempt may have been applied.
    UnknownSticks:
        "drover-coordinator" "retry::tests::retries_depend_on_the_failure_and_the_operation_kind",
        "drover-coordinator::integration" "parking::a_full_queue_rejects_writes_and_keeps_unknown_outcomes";
    /// H44: a coordinator would retry a write that has no idempotency key after an attempt that may have been applied.
    BlindWriteOnce:
        "drover-coordinator" "retry::tests::retries_depend_on_the_failure_and_the_operation_kind";
    /// H44: the client would report a definite failure although an earlier attempt may have been applied.
    ClientUnknownSticks:
        "drover-client" "retry::tests::only_an_apply_result_makes_an_unknown_write_definite",
        "drover-client::integration" "calls::a_lost_write_stays_unknown_after_a_permanent_refusal",
        "drover-client::integration" "calls::a_lost_write_stays_unknown_through_transient_refusals",
        "drover-client::integration" "calls::a_lost_cluster_request_stays_unknown_when_the_next_node_refuses";
    /// H44: the client would retry a write that has no idempotency key after an attempt that may have been applied.
    ClientBlindWriteOnce:
        "drover-client::integration" "calls::a_write_without_a_key_is_retried_after_a_refusal_but_not_after_a_loss";

    // Transactions.

    /// H41: a coordinator would continue a rolled-back attempt, or resolve another attempt's locks.
    TxnAttempts:
        "drover-fsm" "gate::txn::tests::a_recorded_outcome_applies_to_every_attempt_it_covers",
        "drover-fsm" "gate::txn::tests::a_lock_blocks_other_transactions_and_lower_attempts",
        "drover-fsm::integration" "txn::a_higher_attempt_permanently_supersedes_a_lower_one";
    /// H51: a transaction would be validated against versions that may have been collected.
    TxnSnapshotKept:
        "drover-fsm" "gate::txn::tests::a_transaction_must_be_above_the_horizon_and_its_snapshot_kept";
    /// H42: a prepare or a commit whose record was removed would apply a second time.
    TxnHorizon:
        "drover-fsm" "gate::txn::tests::a_transaction_must_be_above_the_horizon_and_its_snapshot_kept",
        "drover-fsm::integration" "txn::records_stay_until_the_horizon_has_passed_and_all_is_resolved";
    /// H49: a group would validate a transaction's reads against a range that another group now owns and writes to.
    ReadsInFootprint:
        "drover-fsm::integration" "moving::a_read_fenced_range_cannot_validate_reads";
    /// H47: a transaction would commit on a value that has expired since it was read.
    TxnExpiryCounts:
        "drover-fsm" "gate::txn::tests::a_newer_version_or_an_expiry_counts_as_a_change",
        "drover-coordinator::integration" "txn::expiry_of_a_read_value_conflicts_in_one_group_and_in_several";
    /// H39: a transaction would commit although its read set has changed.
    TxnReadsValidated:
        "drover-fsm::integration" "txn::a_changed_read_set_is_a_conflict";
    /// H41: a transaction would be rolled back while its coordinator is still working on it.
    TxnLockLives:
        "drover-fsm" "gate::txn::tests::only_an_explicit_rollback_removes_a_live_lock",
        "drover-fsm::integration" "txn::a_rollback_waits_until_the_lock_has_expired";
    /// H41: preparing the primary after a rollback would allow a partial commit.
    TxnRollbackRecord:
        "drover-fsm::integration" "txn::a_prepare_of_the_primary_after_a_rollback_is_refused";
    /// H98: a rollback under a secondary key would remove its lock, and the transaction would commit without that write.
    TxnPrimaryCompared:
        "drover-fsm::integration" "wrong_primary::only_an_unchecked_rollback_removes_a_secondary_lock",
        "drover-coordinator::integration" "wrong_primary::a_commit_that_reuses_an_id_leaves_the_locks_of_another_primary",
        "drover-model::integration" "callers::no_wrong_key_id_or_attempt_tears_a_commit_or_gets_a_false_answer";
    /// H98: an abort under a secondary key would call a committed transaction rolled back.
    TxnPrimaryFollowed:
        "drover-coordinator::integration" "wrong_primary::a_secondary_key_reports_a_commit_from_its_lock_and_then_its_marker",
        "drover-model::integration" "callers::no_wrong_key_id_or_attempt_tears_a_commit_or_gets_a_false_answer";
    /// H98: a transaction would commit after an abort under a secondary key had overtaken its prepare.
    TxnAbortMarker:
        "drover-coordinator::integration" "wrong_primary::an_abort_that_overtakes_the_prepare_of_a_secondary_key_stops_the_commit",
        "drover-model::integration" "callers::no_wrong_key_id_or_attempt_tears_a_commit_or_gets_a_false_answer";
    /// H98: a transaction that reuses an id would commit without the locks that the old record had let a resolver remove.
    TxnRollbackKept:
        "drover-coordinator::integration" "wrong_primary::a_record_that_has_decided_a_lock_outlasts_the_holders_snapshot",
        "drover-model::integration" "callers::no_wrong_key_id_or_attempt_tears_a_commit_or_gets_a_false_answer";
    /// H42: a prepare that arrives after the rollback would lock the key again.
    TxnRollbackMarker:
        "drover-fsm::integration" "txn::a_prepare_that_comes_after_the_resolution_locks_nothing";
    /// H42: a prepare that arrives after the commit would be mistaken for a new one.
    TxnSuccessMarker:
        "drover-fsm::integration" "txn::a_prepare_that_comes_after_the_resolution_locks_nothing";
    /// H42: a transaction's outcome would be removed while unresolved locks still depend on it.
    TxnRecordsKept:
        "drover-fsm::integration" "txn::records_stay_until_the_horizon_has_passed_and_all_is_resolved";
    /// H42: the outcome of a large transaction would be removed although only the locks that it lists are resolved.
    TxnSpansResolved:
        "drover-coordinator::integration" "chunks::the_sweep_finishes_a_large_commit_that_lost_its_coordinator";
    /// H51: a prepared transaction would lose the snapshot that it is validated against.
    SafePointBehindLocks:
        "drover-fsm::integration" "txn::the_safe_point_stays_behind_the_snapshots_of_transactions_with_locks",
        "drover-model::integration" "move_model::a_move_during_garbage_collection_is_safe";
    /// H28: a transaction's read set could change before its commit timestamp without being detected.
    TxnRefresh:
        "drover-coordinator::integration" "txn::a_read_that_changed_before_the_commit_timestamp_is_a_conflict";
    /// H28: a change between the refresh and the commit timestamp would go unnoticed.
    TxnRefreshAtCommitTimestamp:
        "drover-coordinator::integration" "txn::a_change_between_refresh_and_commit_timestamp_is_noticed";
    /// H28: a snapshot that was read before the locks were acquired would change.
    TxnTimestampAfterPrepares:
        "drover-coordinator::integration" "txn::a_snapshot_read_during_a_commit_is_repeatable",
        "drover-model::integration" "blind::blind_writes_are_serializable_and_never_deadlock";
    /// H112: a transaction would overwrite a change to a key that it has read.
    TxnReadIsNotBlind:
        "drover-coordinator::integration" "blind::only_an_unread_key_may_have_a_newer_version",
        "drover-model::integration" "blind::blind_writes_are_serializable_and_never_deadlock";
    /// H112: a late duplicate of a prepare would lock a key that was resolved before the prepare's first key.
    TxnPrepareOnce:
        "drover-fsm::integration" "txn::a_late_blind_prepare_locks_nothing_however_its_keys_were_resolved",
        "drover-model::integration" "blind::blind_writes_are_serializable_and_never_deadlock";
    /// H112: a late duplicate of a prepare would lock its keys again if their resolution began at another key.
    TxnBlindMarker:
        "drover-fsm::integration" "txn::a_late_blind_prepare_locks_nothing_however_its_keys_were_resolved",
        "drover-model::integration" "blind::blind_writes_are_serializable_and_never_deadlock";
    /// H45: two transactions would wait for each other's locks.
    TxnOnlyOlderWaits:
        "drover-model::integration" "blind::blind_writes_are_serializable_and_never_deadlock";
    /// H42: an acknowledged transaction would be lost if its coordinator crashed.
    TxnAnswerAfterDecision:
        "drover-coordinator::integration" "txn::a_commit_responds_only_after_its_decision_is_logged";
    /// H42: a superseded attempt would mark the committed attempt's locks as resolved.
    TxnFinishOfTheAttempt:
        "drover-fsm::integration" "txn::only_the_attempt_that_was_committed_declares_its_locks_resolved";

    // Range moves.

    /// H13: writes made while a range is being copied would be missing from the copy.
    TrackWrites:
        "drover-fsm::integration" "moving::random::every_write_during_a_copy_reaches_the_target",
        "drover-fsm::integration" "moving_job::steps_of_a_deposed_driver_have_no_effect_in_a_new_epoch",
        "drover-model::integration" "move_model::a_move_with_writes_reads_and_a_transaction_is_safe";
    /// H16: rows would be collected or removed before they are copied.
    MovingIsPinned:
        "drover-fsm::integration" "moving::nothing_is_collected_or_removed_while_a_range_is_copied",
        "drover-model::integration" "move_model::a_move_during_garbage_collection_is_safe";
    /// H9: a tombstone would not be copied, resurrecting the older value on the target.
    TombstonesTravel:
        "drover-mvcc::integration" "moving::tombstones_and_expiries_are_copied_to_the_target";
    /// H5: if a key had more versions than fit in one chunk, the copy would skip the rest.
    CursorNamesVersion:
        "drover-mvcc::integration" "moving::versions_of_one_key_can_span_chunks";
    /// H15: one chunk would scan a whole interval that has few rows to copy.
    ScanBudget:
        "drover-mvcc::integration" "moving::empty_chunk_still_makes_progress";
    /// H15: the migrator would request the same empty chunk forever.
    ProgressWithoutRows:
        "drover-mvcc::integration" "moving::empty_chunk_still_makes_progress";
    /// H27: a range that moves back would be mixed with existing rows.
    FreshShard:
        "drover-fsm::integration" "moving::invalid_move_intervals_and_shards_are_refused",
        "drover-fsm::integration" "moving::late_steps_have_no_effect_after_a_range_moves_back";
    /// H12: a prepared transaction would write to the source after the copy is complete.
    SealAfterDrain:
        "drover-fsm" "moving::source::tests::fence_steps_are_ordered_and_idempotent",
        "drover-fsm::integration" "moving::a_range_is_sealed_when_the_last_prepared_transaction_is_resolved",
        "drover-model::integration" "move_model::a_copy_from_a_lagging_replica_is_safe";
    /// H11: writes made after the fence would be missing from the copy.
    WriteFenceGate:
        "drover-fsm" "gate::fence::tests::a_fence_blocks_new_writes_and_a_seal_blocks_all",
        "drover-fsm::integration" "moving::a_write_fence_refuses_new_writes",
        "drover-model::integration" "move_model::a_move_with_writes_reads_and_a_transaction_is_safe";
    /// H2: the previous owner would serve stale values of keys that the new owner has changed.
    ReadFence:
        "drover-fsm" "gate::owner::tests::ranges_in_cutover_are_refused_and_released_ranges_have_a_hint",
        "drover-fsm::integration" "moving_job::abandoning_a_job_in_any_phase_loses_nothing",
        "drover-model::integration" "move_model::a_move_with_writes_reads_and_a_transaction_is_safe";
    /// H26: a deposed migrator or a late message would lift a fence that the current epoch relies on, or set one again.
    MoveEpochs:
        "drover-fsm" "moving::source::tests::a_step_from_an_older_epoch_is_refused",
        "drover-fsm" "moving::import::tests::a_later_epoch_reopens_a_closed_import_but_not_a_mismatched_one",
        "drover-model::integration" "move_model::epoch_changes_with_late_messages_are_safe",
        "drover-model::integration" "move_model::two_concurrent_migrators_are_safe";
    /// H35: a late step of a finished job would fence, pin or grant again.
    RetiredJobs:
        "drover-fsm::integration" "moving::a_retired_job_refuses_every_step",
        "drover-model::integration" "move_model::abandoning_and_restarting_a_move_is_safe";
    /// H14: a duplicate or out-of-order chunk would leave a gap.
    ChunkContinues:
        "drover-fsm" "moving::import::tests::a_chunk_is_accepted_only_if_it_continues_its_stream",
        "drover-model::integration" "move_model::a_copy_with_duplicate_messages_is_safe";
    /// H14: a late chunk would modify a copy that was already verified.
    ImportClosed:
        "drover-fsm" "moving::import::tests::a_later_epoch_reopens_a_closed_import_but_not_a_mismatched_one",
        "drover-model::integration" "move_model::a_chunk_with_a_stray_row_is_safe";
    /// H33: the target would serve a copy that differs from the source.
    CopyIsEqual:
        "drover-fsm::integration" "moving::a_copy_that_differs_is_never_activated",
        "drover-model::integration" "move_model::a_copy_that_loses_rows_is_safe";
    /// H35: the target would take ownership of an incomplete copy.
    ActivateClosed:
        "drover-fsm::integration" "moving::only_a_closed_import_is_activated",
        "drover-model::integration" "move_model::a_copy_wrongly_recorded_as_closed_is_not_served";
    /// H2: the source would release a range and delete its rows while still serving it.
    ReleaseFenced:
        "drover-fsm::integration" "moving::only_a_read_fenced_range_is_released";
    /// H26: a driver with a stale epoch would modify the job in its current epoch.
    JobEpochs:
        "drover-catalog" "job::lifecycle::tests::events_with_a_wrong_or_missing_epoch_are_refused",
        "drover-model::integration" "move_model::epoch_changes_with_late_messages_are_safe",
        "drover-model::integration" "move_model::two_concurrent_migrators_are_safe";
    /// H18: a job would be abandoned after cutover, and both groups or neither would serve the range.
    ForwardAfterHandover:
        "drover-catalog" "job::lifecycle::tests::all_transitions_match_the_table",
        "drover-catalog" "job::lifecycle::tests::a_job_cannot_roll_back_after_handover",
        "drover-fsm::integration" "moving_job::abandoning_a_job_in_any_phase_loses_nothing",
        "drover-model::integration" "move_model::epoch_changes_with_late_messages_are_safe";
    /// H17: an abandoned job would leave fences, pins or a copy behind.
    AbandonedClearsUp:
        "drover-fsm::integration" "moving_job::abandoning_a_job_in_any_phase_loses_nothing",
        "drover-model::integration" "move_model::epoch_changes_with_late_messages_are_safe";
    /// H31: the number of running jobs would be unbounded.
    LiveJobsBounded:
        "drover-catalog" "apply::tests::jobs::live_and_ended_jobs_are_bounded";
    /// H31: the job history would grow without bound.
    JobHistoryBounded:
        "drover-catalog" "apply::tests::jobs::live_and_ended_jobs_are_bounded";
    /// H26: two jobs would move the same range.
    JobsDisjoint:
        "drover-catalog" "apply::tests::jobs::invalid_moves_are_refused",
        "drover-model::integration" "move_model::concurrent_job_requests_are_safe";
    /// H20: a key whose record was removed before the move would be settled as if it had never been used.
    RecordHorizonMoves:
        "drover-fsm::integration" "moving::the_target_does_not_settle_records_the_source_may_have_removed",
        "drover-model::integration" "move_model::a_move_during_garbage_collection_is_safe";
    /// H26: a lagging replica would count as sealed based on an older epoch's seal, losing the writes made since.
    SealOfThisEpoch:
        "drover-fsm::integration" "moving::a_replica_with_an_older_seal_refuses_the_final_export",
        "drover-model::integration" "move_model::a_copy_from_a_lagging_replica_is_safe";
    /// H45: two transactions that hold locks would deadlock with two fences that wait for those locks.
    HolderNeverParks:
        "drover-coordinator::integration" "txn::a_lock_holder_never_waits_for_a_fence",
        "drover-coordinator::integration" "parking::a_fenced_two_group_transaction_commits_after_the_move";
    /// H34: a copy would never catch up with writers that outpace it.
    WritersTakeTurns:
        "drover-raftgroup" "throttle::tests::only_new_writes_and_prepares_in_the_range_are_throttled",
        "drover-raftgroup::integration" "slow_writers::only_writes_to_the_range_are_throttled_and_none_is_refused",
        "drover-migrator::integration" "moves::an_outrun_copy_throttles_the_writers_and_catches_up";

    // Recovery after quorum loss.

    /// H64: a stale replica would take a range back from its newer owner.
    RecoveryNewestOwner:
        "drover-recovery" "planning::tests::histories::every_loss_is_reported_and_the_newest_rows_win";
    /// H64: writes would be missing from a range or a transaction that the report does not question.
    RecoveryReportsDoubt:
        "drover-recovery" "planning::tests::histories::every_loss_is_reported_and_the_newest_rows_win";
    /// H65: after a recovery on slow clocks, the oracle would issue timestamps below stored ones.
    RecoveryTimeRises:
        "drover-recovery" "disk::tests::the_ceiling_and_horizons_exceed_all_stored_times";
    /// H66: members of the old cluster would be accepted as peers of the recovered one.
    RecoveryNewCluster:
        "drover-recovery" "disk::tests::apply_resumes_after_each_step_and_no_old_member_starts";
    /// H66: a node would rejoin the old cluster in the middle of its recovery.
    RecoveryBlocksStart:
        "drover-recovery" "disk::tests::apply_resumes_after_each_step_and_no_old_member_starts";

    // Keyspaces.

    /// H69: a node with an old map would keep using a prefix after its switch.
    KeyspaceVersionRequired:
        "drover-fsm::integration" "moving::keyspace::a_required_version_survives_every_phase_of_a_move";
    /// H69: a delayed switch would apply in a later pause, which has not drained.
    SwitchInItsPause:
        "drover-catalog" "apply::tests::keyspaces::a_switch_applies_only_in_its_own_pause";
    /// H69: a transaction would commit in the fallback after the switch, where the fast path loses it.
    SwitchAfterDrain:
        "drover-migrator::integration" "keyspaces::a_lock_in_an_empty_prefix_delays_the_switch_and_is_copied";
    /// H70: garbage collection would remove a tombstone from the primary while the fallback has the value.
    AdoptionHoldsFloor:
        "drover-catalog" "apply::tests::keyspaces::the_floor_waits_until_the_fallback_is_purged";
    /// H70: an adoption would complete, and purge its fallback, although the copy lacks a version.
    AdoptionVerified:
        "drover-migrator::integration" "keyspaces::a_copy_that_lost_rows_is_repeated_before_it_completes";

    // Merges.

    /// H53: dropping a copy would also delete the rows of the neighbour that shares its shard.
    DropByInterval:
        "drover-fsm::integration" "moving::merge::dropping_a_copy_in_any_phase_keeps_the_neighbours_rows";
    /// H53: a joined interval would look for the rows of one side in the shard of the other.
    JoinOneShard:
        "drover-fsm" "join::tests::gaps_other_shards_and_pins_refuse_a_join";
    /// H53: a merged route would send the keys of one side to a group or shard that does not hold them.
    MergeOneShard:
        "drover-catalog" "apply::tests::merge::invalid_merges_are_refused";
    /// H54: a joined interval would accept stale maps and timestamps that one of its sides refused.
    JoinTakesMaximum:
        "drover-fsm" "join::tests::a_join_takes_each_bound_from_the_higher_side_and_is_idempotent",
        "drover-fsm::integration" "moving::merge::a_write_delayed_past_a_move_and_a_merge_is_refused";
    /// H55: a join would raise a safe point above the snapshot of a transaction that holds a lock.
    JoinBehindLocks:
        "drover-fsm::integration" "moving::merge::a_join_waits_for_an_old_lock_on_either_side";
    /// H55: a join would change the bounds and the safe point of a range that is being copied.
    JoinUnpinned:
        "drover-fsm" "join::tests::gaps_other_shards_and_pins_refuse_a_join";
    /// H56: the pieces left by an abandoned move would never coalesce, so their route could not move again.
    JoinAllPieces:
        "drover-fsm" "join::tests::a_join_includes_every_piece_of_a_cut_interval";
    /// H56: the neighbour could leave while a job moves a route into its shard.
    NeighbourHeld:
        "drover-catalog" "apply::tests::merge::a_merging_job_holds_its_neighbour_until_it_ends_or_starts_over";
    /// H27: a replica that applies a range's release and its return in one batch would read the released rows.
    BatchSeesDeletes:
        "drover-fsm::integration" "moving::merge::a_release_and_a_merge_back_replay_in_one_batch";

    // Table files of moves.

    /// H74: a follower would acknowledge an entry whose rows it lacks.
    TableBeforeEntry:
        "drover-fsm::integration" "moving::tables::a_replica_without_the_file_asks_for_it_and_never_skips_its_entry";
    /// H74: a file would be removed while a replay or a follower still needs it.
    TableOutlivesEntry:
        "drover-mvcc" "table::dir::tests::a_file_stays_until_every_entry_that_may_name_it_is_purged";
    /// H74: a file that was damaged in transit would count towards the quorum.
    TableVerified:
        "drover-mvcc" "table::dir::tests::damaged_content_is_neither_accepted_nor_served";
    /// H75: after a crash, a replayed entry would read the rows of a later table.
    FlushBeforeIngest:
        "drover-fsm::integration" "moving::tables::no_entry_that_reads_the_rows_of_a_later_table_is_replayed",
        "drover-fsm::integration" "ingestion::a_replay_that_meets_the_rows_of_its_file_decides_as_the_first_apply";
    /// H75: a late file of a discarded copy would count towards the copy in the new shard.
    TableOfThisShard:
        "drover-fsm::integration" "moving::tables::a_refused_table_adds_no_rows";

    // Linked moves.

    /// H74: a follower would acknowledge an entry whose linked files it lacks.
    LinkBeforeEntry:
        "drover-fsm::integration" "moving::links::a_replica_without_the_files_needs_a_snapshot";
    /// H74: linked files would be removed although a crash can still undo the entry that made them useless.
    LinkOutlivesEntry:
        "drover-fsm::integration" "moving::links::unused_files_are_removed_only_once_no_replay_needs_them";
    /// H117: each replica would link the rows as of a different entry.
    LinkAtItsMark:
        "drover-fsm::integration" "moving::links::replicas_that_link_at_different_times_have_the_same_rows";
    /// H117: digests would count the garbage that only some replicas of the source have collected.
    LinkedGarbageIgnored:
        "drover-fsm::integration" "moving::links::replicas_that_link_at_different_times_have_the_same_rows";
    /// H117: the target would keep the source's locks, trackers and other ranges.
    LinkHasOnlyItsRange:
        "drover-fsm::integration" "moving::links::a_linked_range_arrives_with_its_records_and_nothing_else";
    /// H117: a link would replace the rows of the target's other ranges.
    LinkIntoEmptyGroup:
        "drover-fsm::integration" "moving::links::only_an_unused_import_of_an_empty_group_is_linked";

    // Ingestions.

    /// H118: a file's rows would hide a write that was acknowledged, or a late sender would undo a deletion.
    IngestionFindsNoRows:
        "drover-fsm::integration" "ingestion::a_file_enters_only_an_interval_that_is_empty_since_its_snapshot";
    /// H118: a move's copy would lack a file's rows.
    IngestionAvoidsMoves:
        "drover-fsm::integration" "ingestion::a_range_that_is_moving_takes_no_file";
    /// H118: a file's rows would appear below the timestamp at which an entry has found their keys absent.
    WriteCancelsClaim:
        "drover-coordinator::integration" "ingestion::an_entry_that_reads_a_claimed_interval_cancels_the_claim";
    /// H75: a replica that crashed would refuse the entry whose rows it has already.
    IngestionKnowsOwnRows:
        "drover-fsm::integration" "ingestion::a_replay_that_meets_the_rows_of_its_file_decides_as_the_first_apply";
    /// H68: a watch would miss a file's rows.
    IngestionIsWatched:
        "drover-fsm::integration" "ingestion::a_watch_of_the_interval_is_woken_and_gets_each_row_once";

    // Holds and changes.

    /// H57: the garbage collection floor would pass a hold.
    FloorBehindHolds:
        "drover-catalog" "apply::tests::holds::the_floor_stops_at_the_oldest_hold_until_it_ends";
    /// H57: a hold would be granted on versions that a group is already allowed to collect.
    HoldAboveFloor:
        "drover-catalog" "apply::tests::holds::no_hold_is_granted_on_what_may_be_collected";
    /// H57: a hold would be granted on versions that groups collected without asking, before cluster version 0.3.
    FirstFloorIsRecent:
        "drover-catalog" "apply::tests::holds::no_hold_is_granted_on_what_may_be_collected";
    /// H57: a group would collect by its retention alone.
    SafePointBehindFloor:
        "drover-raftgroup::integration" "duties::the_safe_point_stays_at_the_floor";
    /// H57: a read would be served from kept history that had already been collected.
    KeptHistoryRises:
        "drover-fsm::integration" "kept::released_history_never_returns";
    /// H57: the rows of a move would change while they are copied.
    KeptHistoryPinned:
        "drover-fsm::integration" "kept::history_moves_with_its_range";
    /// H57: a move would lose the history that a keyspace keeps.
    KeptHistoryTravels:
        "drover-fsm::integration" "kept::history_moves_with_its_range";
    /// H81: a watch of one etcd key would skip the changes since its start.
    WatchedKeyUnchanged:
        "drover-e2e::e2e" "etcd::watch::history::a_watch_of_one_key_gets_every_change_since_its_start";
    /// H58: a page of changes would omit a collected deletion, and a restore would bring the key back.
    ChangesKeptFromStart:
        "drover-fsm" "read::tests::changes_that_garbage_collection_overtakes_are_refused";

    // Watch.

    /// H67: a watch would resolve a timestamp at which a transaction has committed in only some of its groups.
    WatchWaitsForLocks:
        "drover-coordinator::integration" "watch::a_transaction_whose_coordinator_stopped_arrives_whole";
    /// H67: a watch would skip the events that did not fit into one group's page.
    WatchWaitsForAllParts:
        "drover-coordinator::integration" "watch::events_of_any_size_arrive_once_and_in_order";
    /// H68: a count would miss the writes that overtook the scan which cached the range's heads.
    HeadsCatchUp:
        "drover-mvcc::integration" "derived::heads_agree_with_the_store_through_any_changes";
    /// H68: a watch would miss the versions in table files, and those that the list of recent writes has evicted.
    UnlistedWritesWalked:
        "drover-mvcc::integration" "derived::versions_that_are_not_listed_are_scanned";
    /// H109: groups would collect the history of a keyspace that a hold names.
    HeldKeyspacesKept:
        "drover-e2e::e2e" "aging::holds::a_hold_keeps_only_its_keyspaces_through_a_move_and_an_incremental_backup";
    /// H108: a scan would skip a key that was written while its run was being found.
    RunsCatchUp:
        "drover-mvcc::integration" "runs::live_scans_agree_with_plain_ones_through_any_changes";
    /// H108: a scan would skip a key that died after its snapshot.
    RunsOnlyForLaterReads:
        "drover-mvcc::integration" "runs::live_scans_agree_with_plain_ones_through_any_changes";
    /// H68: a watch would miss the versions from before its span was indexed, and evicted ones.
    WatchIndexComplete:
        "drover-fsm::integration" "watch::the_index_agrees_with_the_store_through_arming_and_eviction";
    /// H99: a backup would miss a write to a span that a sweep was reading.
    SpansCatchUp:
        "drover-mvcc::integration" "spans::a_write_behind_a_sweep_is_found";
    /// H99: a backup would miss the changes of a range that moved away during the read.
    OldSnapshotsIgnoreSpans:
        "drover-mvcc::integration" "spans::a_snapshot_keeps_the_changes_of_a_range_that_has_moved_away";
    /// H116: a digest or an export would miss the rows of a range that is dropped during the read.
    FilesOutliveSnapshots:
        "drover-mvcc::integration" "cleanup::a_snapshot_keeps_the_files_of_a_range_that_is_dropped_after_it";
    /// H116: a compaction would move new rows into a file that is then deleted with the dropped range.
    DropPausesCompactions:
        "drover-mvcc::integration" "cleanup::rows_that_return_to_a_dropped_range_before_its_files_are_deleted_stay";
    /// H100: a backup would miss what an older release has written.
    SpansMatchApplied:
        "drover-mvcc::integration" "spans::a_store_that_an_older_release_wrote_is_read_whole_until_it_is_swept";

    // Structural guards. Disabling one introduces the bug that a type, a format or an order of steps normally rules
    // out.

    /// H4: milliseconds would be used as a raw timestamp at the only place where the types allow the conversion.
    MillisecondsConverted:
        "drover-types" "hlc::timestamp::tests::milliseconds_and_timestamps_are_distinct_types";
    /// H7: the backlog of writes made during a copy, which grows with the range's size, would be copied while writers
    /// wait.
    CaughtUpBeforeFence:
        "drover-migrator" "projection::tests::catch_up_rounds_continue_while_they_shorten_the_pause";
    /// H10: records would sort by kind, outside their key's interval, and be left behind when it moves.
    RouteKeyFirst:
        "drover-mvcc::integration" "moving::interval_contains_exactly_the_rows_of_its_route_keys";
    /// H22: user writes would share a keyspace with the control state and could overwrite it.
    ControlStateApart:
        "drover-fsm::integration" "apply::user_keys_of_any_bytes_reach_no_control_state";
    /// H32: an unbounded end would be treated as the smallest key, leaving the last range empty.
    UnboundedIsAbove:
        "drover-types" "keys::interval::tests::an_empty_end_key_is_not_an_unbounded_end";

    // Watches and locks in the client.

    /// H71: a resumed watch would keep the first part of a transaction, which the next node sends again.
    ResumeDropsFragment:
        "drover-client::integration" "calls::watches::a_watch_that_is_cut_between_fragments_returns_the_transaction_whole_and_once";
    /// H72: a watch would report the expiry of a value that was replaced in time.
    WriteCancelsExpiry:
        "drover-client::integration" "calls::watches::a_renewal_that_arrives_late_causes_no_expiry";
    /// H73: a former holder would commit under the next holder's lock, and release it.
    LockOwnerChecked:
        "drover-client::integration" "calls::locks::a_holder_that_missed_its_expiry_can_neither_commit_nor_release";

    // Backup and restore.

    /// H59: an incremental backup would extend the chain of an earlier cluster with the same id.
    BackupParentHeld:
        "drover-backup" "tests::create::a_cluster_that_was_rebuilt_under_its_id_needs_a_full_backup";
    /// H60: restored rows would get timestamps below those that applications have already seen.
    RestoreAfterItsTime:
        "drover-backup" "tests::restore::a_restore_is_refused_until_the_target_has_passed_its_time";
    /// H61: a suspended restore would wake after its job has ended, and bring deleted keys back.
    RestoreFenced:
        "drover-backup" "tests::restore::a_restore_resumes_from_every_step_and_its_first_runner_writes_nothing_after_the_end";
    /// H61: a suspended restore would detach a keyspace, lift a quota or replace a user after its job has ended.
    RestoreCommandsFenced:
        "drover-catalog" "apply::tests::holds::a_command_that_depends_on_a_hold_is_refused_once_that_has_ended";
    /// H61: a client could write to a standby, and a suspended follower to a cluster that was promoted.
    StandbyWritesFenced:
        "drover-coordinator" "keyspace::sender::tests::only_the_current_follower_writes_a_standby_and_nothing_else";
    /// H61: a suspended follower would drop a keyspace, or delete a user, of a cluster that was promoted.
    FollowerCommandsFenced:
        "drover-catalog" "apply::tests::standby::only_the_current_follower_changes_keyspaces";
    /// H111: a watch that resumes on a promoted standby would keep keys that the standby never got.
    SourceTimestampsRefused:
        "drover-coordinator" "keyspace::breaks::tests::a_break_refuses_older_timestamps_of_its_keys_and_of_no_others";
    /// H62: a prune would see another prune's retirement, miss an earlier restore, and delete its files.
    PruneReadsTwice:
        "drover-backup" "tests::prune::a_restore_between_two_prunes_succeeds_or_is_refused_before_it_writes";
    /// H63: a damaged backup would pass verification and restore wrong values.
    BackupChecksums:
        "drover-backup" "tests::damage::verify_and_restore_name_a_flipped_truncated_swapped_or_missing_file";
    /// H76: a revert of a port's objects would overwrite what a client has written since.
    RevertKeepsNewerObject:
        "drover-e2e::e2e" "redis::revert::a_flush_is_undone_from_history_and_from_a_backup_while_a_client_writes";
    /// H76: an undo would take back a client's write, and miss one of the revert's own.
    OwnWritesByMarker:
        "drover-backup" "tests::revert::an_undo_keeps_a_clients_write_that_equals_the_planned_one",
        "drover-backup" "tests::revert::an_undo_takes_back_a_value_that_expired_before_the_revert_wrote_it";

    // Nodes that missed an upgrade.

    /// H23: a node that missed an upgrade would acknowledge entries that it cannot read.
    PeerVersionChecked:
        "drover-transport::integration" "streams::a_peer_below_the_version_floor_gets_no_entry";
    /// H74: a replica that has logged an entry without its table file would stop for good.
    IncompleteEntriesWait:
        "drover-e2e::e2e" "move_tables::a_replica_that_logged_entries_without_their_files_fetches_them_or_gets_a_snapshot";

    // The adapter layer and the ports.

    /// H77: the writes of a command that failed would commit with the rest of its batch.
    FailedJobRolledBack:
        "drover-server::integration" "new_port::jobs::a_job_that_fails_or_lacks_a_grant_leaves_nothing_in_its_batch";
    /// H77: a command would write with the rights of the node, which commits its batch.
    JobWritesAuthorized:
        "drover-server::integration" "new_port::jobs::a_job_that_fails_or_lacks_a_grant_leaves_nothing_in_its_batch";
    /// H78: a batch whose response was lost would run again, or be reported as having had no effect.
    LostCommitSettled:
        "drover-e2e::e2e" "redis::batches::an_outcome_that_cannot_be_settled_closes_the_connection";
    /// H79: a command would commit although the rows that its guarding row stands for have changed.
    GuardingRowValidated:
        "drover-server::integration" "new_port::jobs::a_job_runs_again_if_the_row_that_guards_its_reads_has_changed";
    /// H79: a command would commit after the lease on a row that it had cached.
    LeaseBoundsCommit:
        "drover-server::integration" "new_port::served::a_job_that_misses_its_not_after_runs_again_and_fails_alone_unless_it_renews";
    /// H79: a client would see a key expire, and a script that found the key would commit afterwards.
    OverdueRowDeleted:
        "drover-e2e::e2e" "redis::large::a_lock_outlasts_the_large_script_that_has_read_it_and_no_longer";
    /// H80: a waiter would sleep through a write between its snapshot and the start of its watch.
    WaitFromSnapshot:
        "drover-server::integration" "new_port::jobs::a_waiter_sees_a_write_between_its_snapshot_and_its_wait";
    /// H80: a waiter that times out while its pop commits would lose the element.
    WaiterAwaitsCommit:
        "drover-e2e::e2e" "redis::blocking::a_waiter_that_stops_pops_nothing_unless_its_commit_is_in_flight";
    /// H81: an etcd Txn would succeed although the revision that it compared has changed.
    RevisionsValidated:
        "drover-e2e::e2e" "etcd::hot_key::a_txn_fails_if_a_compared_revision_changes_before_its_commit";
    /// H81: a read at a compacted revision would succeed, even at one that a restore has made meaningless.
    CompactedRevisionRefused:
        "drover-e2e::e2e" "etcd::differential::random_requests_get_the_same_responses_as_from_etcd";
    /// H82: a lease would expire during an outage in which its client could not renew it.
    OutageSparesLeases:
        "drover-etcd" "lease::reaper::tests::a_long_outage_restarts_a_short_ttl_and_adds_a_minute_to_a_long_one";
    /// H83: the sweeper would delete the elements of a live Redis collection.
    SweepSparesLive:
        "drover-redis" "rows::tests::only_the_referenced_generation_is_live_and_a_lost_row_is_reported",
        "drover-e2e::e2e" "redis::collections::the_walk_deletes_overwritten_and_expired_generations_but_none_that_is_being_restored";
    /// H84: a DynamoDB index would keep the row of an item's old key.
    IndexFollowsItem:
        "drover-aws" "dynamodb::schema::tests::indexes_and_expiries_match_the_items_in_any_order_of_changes_steps_and_leased_writes";
    /// H85: a stale SQS receipt would delete a message that another consumer holds.
    ReceiptIsLatest:
        "drover-aws" "sqs::tests::standard::a_stale_receipt_does_not_change_a_later_delivery";
    /// H86: a forwarded command would run again after its executor had committed it and died.
    ForwardedOutcomeKept:
        "drover-e2e::e2e" "redis::forwarding::a_forwarded_command_applies_once_and_gets_its_reply_if_its_executor_dies",
        "drover-e2e::e2e" "etcd::forwarding::a_txn_applies_once_and_gets_its_response_if_its_executor_stalls";
    /// H86: a delayed request would run after its origin had given up on it.
    LateForwardRefused:
        "drover-kit" "adapter::forward::reply_record::tests::a_request_that_was_settled_or_overtaken_never_runs";

    // The S3 port.

    /// H95: a body that fails its checksum would become an S3 object.
    BodyVerified:
        "drover-e2e::e2e" "s3::bad_http::a_damaged_body_is_refused_and_leaves_nothing";
    /// H96: an S3 key with `+` or `//` would name another object.
    ObjectKeysVerbatim:
        "drover-e2e::e2e" "s3::bad_http::no_key_changes_on_its_way";
    /// H97: a web page would use the S3 port, or a stored one would run on its origin.
    PagesConfined:
        "drover-e2e::e2e" "s3::bad_http::no_page_uses_the_port_or_runs_on_its_origin";

    // Access keys.

    /// H90: a presigned URL would still work after its access key was revoked.
    RevokedKeyForgotten:
        "drover-e2e::e2e" "auth::access_keys::a_presigned_url_works_only_unchanged_and_until_its_key_is_revoked";
    /// H90: the holder of a presigned URL could send any request as its signer.
    SignatureVerified:
        "drover-aws" "signature::tests::a_request_that_was_changed_after_signing_is_refused";

    // The storage of S3.

    /// H91: a second conditional creator would overwrite the first.
    ObjectConditionsHold:
        "drover-s3" "store::tests::of_two_writers_with_the_same_condition_only_the_first_succeeds";
    /// H92: a body that ended early would become an object.
    OnlyWholeBodyPublished:
        "drover-s3" "store::tests::a_short_body_is_not_published";
    /// H92: a slow put would publish chunks that the sweeper has deleted.
    SweptBlobUnpublished:
        "drover-s3" "store::tests::a_blob_is_either_published_or_swept";
    /// H92: a marker that a recovery has brought back would cost an object its chunks.
    SweeperSparesObjects:
        "drover-s3" "store::tests::no_row_that_a_recovery_brings_back_costs_an_object_its_chunks";
    /// H92: a slow download would skip the chunks that have been collected.
    MissingChunkFailsRead:
        "drover-s3" "store::tests::a_missing_or_short_chunk_fails_the_read";
    /// H93: an upload would be both completed and aborted, and the object would lose its data.
    UploadEndsOnce:
        "drover-s3" "store::tests::an_upload_is_completed_or_aborted_once_and_then_takes_no_part";
    /// H93: an object would contain the replacement of a part that its client listed.
    CompletedPartsMatch:
        "drover-s3" "store::tests::complete_publishes_exactly_the_parts_that_it_lists";
    /// H94: a put would succeed in a bucket that was deleted as empty.
    BucketOutlastsLeases:
        "drover-s3" "store::tests::a_put_in_flight_either_keeps_its_bucket_or_fails";
    /// H94: a late chunk of an abandoned put would stay for good.
    MarkerOutlastsWriter:
        "drover-s3" "store::tests::a_chunk_that_arrives_after_its_writer_gave_up_is_swept";

    // Healing.

    /// H102: a replica with wrong rows would serve again after a restart.
    UntrustedStaysOut:
        "drover-e2e::e2e" "healing::a_diverged_replica_stays_out_and_its_files_outlast_the_rebuild";
    /// H102: a recovery during a rebuild would lack this node's copy.
    FilesOutlastRebuild:
        "drover-e2e::e2e" "healing::a_diverged_replica_stays_out_and_its_files_outlast_the_rebuild";
    /// H102: a leader's unnoticed damage would stop each replica that it fills.
    SnapshotVerifiedAtSource:
        "drover-e2e::e2e" "healing::a_leader_finds_its_damage_before_it_sends_a_snapshot";

    // Reads that reuse a proof of leadership.

    /// H87: a deposed leader would serve a snapshot without its successor's writes.
    ProofCoversTimestamp:
        "drover-raftgroup::integration" "proven::a_proof_covers_no_later_timestamp_or_route_map";
    /// H87: a deposed leader would serve a snapshot without the old versions that an adoption has copied since.
    ProofCoversMap:
        "drover-raftgroup::integration" "proven::a_proof_covers_no_later_timestamp_or_route_map";
    /// H87: an isolated leader would go on serving dropped keyspaces, and reporting locks that are resolved.
    ProofExpires:
        "drover-raftgroup::integration" "proven::an_isolated_leader_stops_serving_a_proven_snapshot";

    // Feeds and increments.

    /// H113: a consumer would still acknowledge after another had taken over its feed.
    FeedConsumerChecked:
        "drover-e2e::e2e" "feeds::a_transaction_applies_a_batch_once_whoever_takes_over";
    /// H113: a commit would overwrite a takeover that came after its snapshot.
    FeedRowValidated:
        "drover-e2e::e2e" "feeds::a_transaction_applies_a_batch_once_whoever_takes_over";
    /// H113: a transaction that runs again after an unknown outcome would apply its batch twice.
    FeedBatchAppliedOnce:
        "drover-e2e::e2e" "feeds::a_transaction_applies_a_batch_once_whoever_takes_over";
    /// H114: the node would advance an idle feed past events that its consumer has not acknowledged.
    FeedWaitsForAck:
        "drover-e2e::e2e" "feeds::a_resumed_stream_acknowledges_no_event_but_its_first_token_does";
    /// H114: a feed whose history is gone would be listed as healthy.
    FeedHistoryChecked:
        "drover-e2e::e2e" "feeds::limits::a_short_disk_breaks_only_the_feed_that_is_behind";
    /// H115: a transaction would commit although one of its increments overflows.
    TxnSumChecked:
        "drover-coordinator::integration" "increments::a_failed_increment_fails_the_whole_transaction";
}
