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
        /// The safety guards. Each variant's comment gives the hazard's label in `docs/hazards.md`, describes what goes
        /// wrong without the guard, and lists the tests that then fail.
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
        "drover-fsm::integration" "apply::the_first_gate_that_objects_answers",
        "drover-fsm::integration" "reads::h2_every_read_is_judged_by_owner_and_route_version_on_all_it_touches",
        "drover-model::integration" "move_model::a_move_under_writers_readers_and_a_transaction_keeps_every_promise",
        "drover-model::integration" "move_model::scans_and_writes_over_the_bound_of_the_range_keep_every_promise";
    /// H6: a group would accept a request routed with an older map, in which another group owned the key.
    ComposedGate:
        "drover-fsm::integration" "apply::a_request_routed_by_a_map_from_before_the_ownership_is_stale",
        "drover-fsm::integration" "moving::h27_a_range_moves_away_and_back_and_late_steps_of_the_first_move_do_nothing",
        "drover-fsm::integration" "reads::a_read_routed_by_a_map_from_before_the_ownership_is_stale",
        "drover-model::integration" "move_model::a_move_away_and_back_keeps_every_promise";
    /// H6: a group would accept a request that has no route map version.
    AbsentVersion:
        "drover-fsm::integration" "apply::the_first_gate_that_objects_answers",
        "drover-fsm::integration" "reads::h2_every_read_is_judged_by_owner_and_route_version_on_all_it_touches",
        "drover-raftgroup::integration" "reads_and_writes::h6_a_request_that_was_routed_by_no_map_is_refused",
        "drover-model::integration" "move_model::a_move_under_writers_readers_and_a_transaction_keeps_every_promise";
    /// H21: gates would only check a range delete's start key, so it could reach into a moving range.
    WholeFootprint:
        "drover-fsm::integration" "moving::h21_a_range_delete_is_judged_by_all_that_it_reaches_into";
    /// H44: a retried write would be applied twice.
    IdempotencyGate:
        "drover-fsm::integration" "apply::a_retry_gets_the_first_answer_and_changes_nothing",
        "drover-raftgroup::integration" "reads_and_writes::h44_a_retry_gets_the_first_answer_also_after_a_restart_and_a_settled_key_never_applies";
    /// H20: a retry would be rejected for its route even though this group has the first attempt's outcome.
    AnswersBeforeRouting:
        "drover-fsm::integration" "apply::the_first_gate_that_objects_answers";
    /// H3: a write could commit at or below a timestamp that the range's previous owner served.
    FloorOfOwnership:
        "drover-fsm::integration" "apply::h3_a_write_at_or_below_the_floor_of_the_ownership_is_refused",
        "drover-model::integration" "move_model::a_move_under_writers_readers_and_a_transaction_keeps_every_promise";
    /// H38: a write could commit below the safe point, where snapshots are rejected and versions are collected.
    FloorOfSafePoint:
        "drover-fsm::integration" "apply::a_write_under_the_safe_point_is_refused";
    /// H39: a write could commit below a compare that should have seen it.
    FloorOfReads:
        "drover-fsm::integration" "apply::a_compare_raises_the_read_floor_of_the_whole_group_even_if_it_fails",
        "drover-fsm::integration" "apply::a_range_delete_is_judged_on_all_of_its_interval";
    /// H8: a write could commit below a newer version of its key and never be seen.
    FloorOfNewestVersion:
        "drover-fsm::integration" "apply::h8_a_blind_write_below_younger_versions_of_other_keys_is_judged_by_its_own_key";
    /// H8: apply would skip looking up a key's newest version even when it could be newer than the write.
    MaxCommitTs:
        "drover-fsm::integration" "apply::h8_a_blind_write_below_younger_versions_of_other_keys_is_judged_by_its_own_key";
    /// H48: a committed lock would not become a version if the group had served a newer timestamp since the prepare.
    SettlingIsExempt:
        "drover-fsm::integration" "txn::h48_a_lock_becomes_a_version_below_every_floor";
    /// H40: writes and reads would ignore the lock of a transaction that may have committed.
    LockGate:
        "drover-fsm::integration" "apply::a_lock_blocks_every_write_to_its_key_and_range_deletes_over_it",
        "drover-fsm" "read::tests::h40_a_lock_blocks_every_read_that_could_see_what_becomes_of_it",
        "drover-coordinator::integration" "locks::a_refresh_waits_for_the_lock_of_a_later_transaction_and_sees_what_it_commits",
        "drover-model::integration" "move_model::a_move_under_writers_readers_and_a_transaction_keeps_every_promise";
    /// H39: a compare-and-set would write regardless of the current value.
    CompareGate:
        "drover-fsm::integration" "apply::the_first_gate_that_objects_answers";
    /// H39: a write could commit below a failed compare and invalidate its result.
    FailedCompareIsRead:
        "drover-fsm::integration" "apply::a_compare_raises_the_read_floor_of_the_whole_group_even_if_it_fails";
    /// H44: a write that was settled as never applied would be applied when its late proposal arrives.
    SettlePoisons:
        "drover-fsm::integration" "apply::a_late_proposal_after_a_settle_never_applies",
        "drover-raftgroup::integration" "reads_and_writes::h44_a_retry_gets_the_first_answer_also_after_a_restart_and_a_settled_key_never_applies";
    /// H44: a write would be applied after the retention deadline of its outcome.
    NotAfter:
        "drover-fsm::integration" "apply::a_refusal_before_the_conditions_is_no_outcome";
    /// H42: a write whose record was removed would be applied a second time.
    ForgottenRecords:
        "drover-fsm::integration" "apply::records_go_only_at_or_below_the_horizon_and_what_they_answered_is_refused_then",
        "drover-model::integration" "move_model::a_move_under_garbage_collection_keeps_every_promise";
    /// H42: records would be removed while a retry may still need them.
    RecordsKept:
        "drover-fsm::integration" "apply::records_go_only_at_or_below_the_horizon_and_what_they_answered_is_refused_then";

    // Apply and the state machine.

    /// H28: a leader's in-memory checks would be trusted in a later term.
    AdmittedTerm:
        "drover-fsm::integration" "apply::an_entry_of_another_term_than_it_was_admitted_in_does_nothing",
        "drover-fsm::integration" "txn::h28_a_step_that_was_admitted_in_another_term_does_nothing";
    /// H35: a late bootstrap grant would restore ranges that the group has released.
    GrantOnce:
        "drover-fsm" "apply::control::tests::a_grant_is_applied_once_even_if_everything_was_given_away";
    /// H29: a late entry would lower the ceiling that the next oracle starts above.
    CeilingRises:
        "drover-fsm" "apply::control::tests::a_ceiling_only_rises_and_keeps_the_term_that_raised_it";
    /// H38: the safe point or the record horizon would move back below data that was already collected.
    MarksRise:
        "drover-fsm" "apply::control::tests::horizons_only_rise_each_for_itself",
        "drover-fsm::integration" "apply::records_go_only_at_or_below_the_horizon_and_what_they_answered_is_refused_then";
    /// H30: entries would be applied twice, or never, after a restart.
    AppliedIdInBatch:
        "drover-fsm::integration" "driver::h30_what_was_not_flushed_is_forgotten_and_the_log_id_says_so";
    /// H24: a replica's digest would depend on how it split the log into batches.
    DigestEndsBatch:
        "drover-fsm::integration" "driver::h24_a_digest_shows_the_state_at_its_entry_and_nothing_later";
    /// H30: an older snapshot would roll back a replica's state.
    SnapshotNotBack:
        "drover-fsm::integration" "driver::a_snapshot_that_is_not_what_it_says_changes_nothing",
        "drover-fsm" "machine::tests::a_snapshot_that_is_not_as_announced_or_older_is_refused";
    /// H30: a snapshot that ends at a different log id than the leader announced would leave a gap.
    SnapshotAsAnnounced:
        "drover-fsm::integration" "driver::a_snapshot_that_is_not_what_it_says_changes_nothing",
        "drover-fsm" "machine::tests::a_snapshot_that_is_not_as_announced_or_older_is_refused";
    /// H30: a replica would purge log entries that it needs after a restart.
    PurgeBehindFlush:
        "drover-fsm::integration" "driver::the_snapshot_builder_reports_what_is_flushed";
    /// H37: a read would check its gates against one state and read data from another.
    OneView:
        "drover-fsm" "cell::tests::h37_no_view_is_taken_while_a_batch_that_differs_for_readers_is_written";
    /// H36: a snapshot read would miss history that was not copied when the range moved here.
    HistoryStart:
        "drover-fsm" "read::tests::h36_a_snapshot_from_before_the_history_of_the_range_is_refused",
        "drover-model::integration" "move_model::a_move_under_garbage_collection_keeps_every_promise";
    /// H38: a snapshot read would miss versions that are collected while it runs.
    SafePointAfterRead:
        "drover-fsm" "read::tests::h38_a_read_that_garbage_collection_overtook_is_refused";
    /// H19: a slow snapshot read would miss versions that were collected before the range was released.
    OwnerAfterRead:
        "drover-fsm" "read::tests::h19_a_snapshot_read_that_the_release_overtook_is_routed_anew";
    /// H19: cleanup would delete rows from under a running read.
    SnapshotsHeld:
        "drover-mvcc::integration" "moving::h19_what_was_cleared_up_is_there_for_a_read_that_has_begun";
    /// H38: garbage collection would use a safe point that a crash can lose, and replay would miss the collected
    /// versions.
    CollectBehindFlush:
        "drover-mvcc" "store::tests::collection_waits_for_a_flush_that_covers_the_safe_point_whatever_rocksdb_flushes_by_itself";
    /// H16: versions would be collected in an interval that was just pinned or released.
    PinsAtOnce:
        "drover-mvcc" "gc::tests::a_rule_acts_after_a_flush_that_began_after_it_and_a_pin_at_once";
    /// H9: a tombstone would be collected before the versions it hides, resurrecting an old value.
    TombstonesStay:
        "drover-mvcc::integration" "collection::h9_a_tombstone_goes_together_with_all_that_it_hides",
        "drover-mvcc::integration" "collection::nobody_can_tell_a_store_that_collects_from_one_that_does_not";

    // The leader: pending writes, order, leases.

    /// H28: a write could get a lower timestamp than a read that was served before the write's key was registered.
    RegisterFirst:
        "drover-raftgroup::integration" "reads_and_writes::h28_a_snapshot_read_waits_while_a_pending_write_may_come_below_it",
        "drover-raftgroup::integration" "reads_and_writes::h40_a_latest_read_waits_for_the_write_that_was_pending_when_it_arrived",
        "drover-raftgroup::integration" "transactions::h28_a_refresh_waits_for_a_write_that_may_come_below_the_commit_timestamp",
        "drover-raftgroup::integration" "transactions::h40_a_latest_read_waits_for_the_transaction_that_was_pending_when_it_arrived";
    /// H40: a read would overtake a pending write that a later snapshot orders before it.
    ReadsWait:
        "drover-raftgroup::integration" "reads_and_writes::h28_a_snapshot_read_waits_while_a_pending_write_may_come_below_it",
        "drover-raftgroup::integration" "reads_and_writes::h40_a_latest_read_waits_for_the_write_that_was_pending_when_it_arrived",
        "drover-raftgroup::integration" "reads_and_writes::a_scan_waits_for_pending_writes_of_its_interval_only",
        "drover-raftgroup::integration" "transactions::h28_a_refresh_waits_for_a_write_that_may_come_below_the_commit_timestamp",
        "drover-raftgroup::integration" "transactions::h40_a_latest_read_waits_for_the_transaction_that_was_pending_when_it_arrived";
    /// H50: a latest read that waited would see a newer write without reporting a matching read timestamp.
    FreshAfterWait:
        "drover-raftgroup::integration" "reads_and_writes::h50_a_latest_read_that_waited_is_made_at_a_fresh_timestamp";
    /// H52: readers would wait forever for a write that was never proposed.
    UnproposedIsRemoved:
        "drover-raftgroup::integration" "reads_and_writes::h52_a_write_that_times_out_before_it_is_proposed_never_applies_and_blocks_nobody";
    /// H28: readers would ignore a write that may still be applied.
    PendingWhileUnknown:
        "drover-raftgroup::integration" "leases::h52_the_keys_of_a_write_whose_outcome_is_unknown_stay_pending";
    /// H39: an entry would be appended after one with a higher timestamp.
    LogInTimestampOrder:
        "drover-raftgroup::integration" "reads_and_writes::h39_entries_stand_in_the_log_in_timestamp_order_even_if_the_answers_do_not_come_so",
        "drover-raftgroup::integration" "transactions::h39_what_a_transaction_has_read_is_not_written_below_it_in_front_of_it_or_behind";
    /// H28: an entry would be appended in a different term than the one in which its keys were registered.
    BoundToLeadership:
        "drover-raftgroup::integration" "reads_and_writes::h28_a_proposal_of_another_leadership_is_not_appended";
    /// H2: a read would check the pending writes of one term but accept a leadership proof from a later term.
    ProofOfThisTerm:
        "drover-raftgroup::integration" "reads_and_writes::h28_a_proof_of_another_leadership_does_not_count";
    /// H2: a late response would renew the lease of a leader that has since been replaced.
    LateAnswersAreOld:
        "drover-transport::integration" "raft::h2_late_answers_do_not_renew_the_lease_of_a_leader_that_was_cut_off";
    /// H43: a leader would trust its lease for the full duration, although its voters' clocks may run faster.
    LeaseMargin:
        "drover-raftgroup" "options::tests::a_leader_trusts_less_than_the_voters_promised_and_nothing_after_a_suspension",
        "drover-raftgroup::integration" "leases::h43_an_isolated_leader_stops_serving_before_its_voters_are_free";
    /// H43: a leader would trust its lease for longer than a voter with different settings honours it.
    LeaseTermsFit:
        "drover-transport" "handshake::tests::a_leader_on_either_node_trusts_for_less_time_than_voters_on_the_other_promise";
    /// H43: a leader whose machine was suspended would trust a lease that has expired on its voters.
    SuspendWatch:
        "drover-raftgroup" "options::tests::a_leader_trusts_less_than_the_voters_promised_and_nothing_after_a_suspension",
        "drover-raftgroup::integration" "leases::h43_a_read_after_a_suspension_asks_a_quorum_although_the_lease_is_fresh";
    /// H43: a restarted voter would vote during a lease that it granted before the restart.
    SilentAfterRestart:
        "drover-raftgroup::integration" "leases::h43_a_voter_that_restarts_does_not_break_the_lease_it_gave";
    /// H43: a restarted leader would resume its term without that term's pending writes.
    NoLeaderResume:
        "drover-raftgroup::integration" "leases::h43_a_leader_that_restarts_wins_a_new_term_before_it_leads";
    /// H43: a restarted leader would treat its stored vote as current leadership.
    StoredVoteLeadsNothing:
        "drover-raftgroup::integration" "leases::h43_a_leader_that_restarts_wins_a_new_term_before_it_leads";
    /// H43: a replica that lost its votes would vote a second time in a term.
    VotesNotLost:
        "drover-raftgroup::integration" "reads_and_writes::a_replica_that_lost_its_log_and_votes_does_not_open";
    /// H43: a node that rejoins with an empty disk under its old id would vote a second time in a term.
    WipedPeerRefused:
        "drover-transport::integration" "handshake::a_peer_whose_data_directory_was_replaced_is_refused_when_it_calls_and_when_it_is_called";

    // Group membership.

    /// H1: a route map could have overlapping routes or unowned keys.
    RoutesTile:
        "drover-catalog" "routes::map::tests::h1_only_routes_that_tile_the_key_space_are_a_map";
    /// H1: a delta that does not fit the route map would create overlaps or gaps.
    DeltaFits:
        "drover-catalog" "routes::map::tests::a_delta_that_does_not_fit_is_refused_and_the_map_stays";
    /// H25: a leader with a stale catalog would restore removed replicas and remove newly added ones.
    MembersByTheCatalog:
        "drover-raftgroup::integration" "members::h25_a_leader_that_knows_an_old_catalog_does_what_the_present_one_says";
    /// H25: a leader that is unaware it was deposed would trigger the destruction of a replica that has since become a
    /// voter.
    MembersProven:
        "drover-raftgroup::integration" "members::h25_a_leader_that_was_deposed_unnoticed_does_not_tell_the_catalog_that_a_voter_is_gone";
    /// H43: replicas that are far behind would become voters and could form a majority.
    CaughtUpBeforeVote:
        "drover-catalog" "membership::tests::every_difference_has_a_step";
    /// H25: a node would remove a replica based on a catalog that predates the replica.
    DestroyOnlyDropped:
        "drover-catalog" "topology::tests::every_difference_has_a_step",
        "drover-catalog" "topology::tests::old_topologies_do_no_harm";
    /// H43: a stale topology would reopen a destroyed replica, which could then support a leader from that time.
    GoneStaysGone:
        "drover-catalog" "topology::tests::every_difference_has_a_step",
        "drover-catalog" "topology::tests::old_topologies_do_no_harm";
    /// H43: a voter that lost its data would be reopened empty and vote a second time in a term.
    VotersNotReopened:
        "drover-catalog" "topology::tests::every_difference_has_a_step";
    /// H25: a membership change would leave a group permanently without a quorum.
    QuorumStays:
        "drover-catalog" "apply::tests::groups::a_group_is_not_left_without_a_live_majority",
        "drover-raftgroup::integration" "members::h25_voters_who_could_not_agree_are_not_chosen_and_the_group_goes_on";

    // Software versions.

    /// H23: the cluster would admit a node whose build does not understand the commands in the logs.
    HighWaterMark:
        "drover-catalog" "apply::tests::compat::a_node_that_is_not_heard_holds_nobody_up_and_is_refused_when_it_comes_back_too_old";
    /// H23: a group would log a command that one of its replicas' builds does not support.
    AllAreCapable:
        "drover-catalog" "apply::tests::groups::h46_replicas_change_only_when_all_nodes_can_take_part_that_are_live_or_hold_one",
        "drover-catalog" "apply::tests::groups::h23_what_a_node_can_do_that_never_registered_is_not_known",
        "drover-catalog" "apply::tests::groups::while_a_range_moves_its_groups_take_no_replica_on_a_node_that_cannot_move_ranges";
    /// H23: a frozen cluster would log a command while it can still be rolled back to builds that do not support it.
    ClusterVersionReached:
        "drover-catalog" "apply::tests::compat::a_command_of_a_later_version_waits_until_the_cluster_cannot_go_back_behind_it",
        "drover-catalog" "apply::tests::jobs::a_move_needs_a_cluster_that_cannot_go_back_behind_moves";

    // The oracle.

    /// H29: the oracle would issue timestamps above its ceiling, and a successor would issue them again.
    BelowCeiling:
        "drover-oracle" "core::tests::nothing_is_issued_before_a_ceiling_of_this_term",
        "drover-oracle" "core::tests::timestamps_rise_over_leaders_and_clock_jumps_and_stay_below_a_committed_ceiling";
    /// H29: the oracle would use a ceiling before it is applied in the oracle's own term.
    CeilingCommitted:
        "drover-oracle::integration" "leadership::h29_a_ceiling_counts_once_it_is_committed";
    /// H29: a new oracle would issue timestamps that its predecessor may have issued.
    AboveFormerOracle:
        "drover-oracle" "core::tests::a_new_leader_starts_above_the_ceiling_it_found_even_if_its_clock_is_behind",
        "drover-oracle" "core::tests::timestamps_rise_over_leaders_and_clock_jumps_and_stay_below_a_committed_ceiling";
    /// H29: a timestamp would be issued twice.
    AboveLast:
        "drover-oracle" "core::tests::a_new_leader_starts_above_the_ceiling_it_found_even_if_its_clock_is_behind",
        "drover-oracle" "core::tests::timestamps_rise_over_leaders_and_clock_jumps_and_stay_below_a_committed_ceiling";
    /// H29: a deposed oracle would keep issuing timestamps.
    OracleProvesLeadership:
        "drover-oracle::integration" "leadership::h29_a_deposed_oracle_issues_nothing";
    /// H28: a node would hand out cached timestamps that are older than reads served in the meantime.
    TimestampsNotKept:
        "drover-oracle" "client::tests::a_timestamp_is_above_all_that_were_issued_before_it_was_asked_for",
        "drover-coordinator::integration" "txn::a_commit_takes_no_timestamp_that_was_issued_before_it_asked_for_one";

    // The log.

    /// H30: truncated entries would reappear after a restart.
    TruncatedStaysGone:
        "drover-raftlog::integration" "crash::a_truncated_tail_does_not_come_back",
        "drover-raftlog::integration" "crash::a_log_truncated_to_nothing_stays_empty";
    /// H43: a vote would become durable before entries that were appended earlier.
    VotesInOrder:
        "drover-raftlog" "writer_tests::votes_and_entries_are_written_in_the_order_in_which_they_came";
    /// H30: entries would be acknowledged as durable while a crash could still lose them.
    ReportedWhenDurable:
        "drover-raftlog" "writer_tests::an_append_is_not_reported_while_it_is_being_written",
        "drover-raftlog" "writer_tests::a_failed_write_stops_the_store_and_loses_nothing_that_was_durable";
    /// H30: a truncated newest file or a corrupt last batch would be treated as a torn write, losing acknowledged
    /// entries.
    LogEndNoted:
        "drover-raftlog::integration" "damage::a_file_cut_off_is_refused_unless_nothing_is_missing",
        "drover-raftlog::integration" "damage::raft_engine_refuses_flipped_bytes_wherever_they_lie",
        "drover-raftlog::integration" "damage::a_rewritten_file_cut_off_or_damaged_is_refused_unless_nothing_is_missing";
    /// H30: after a crash, the committed id would refer to an entry that is missing from the log.
    CommittedWithinLog:
        "drover-raftlog" "writer_tests::committed_rides_on_the_next_append_once_the_written_log_reaches_it";

    // Coordinator and client.

    /// H3: a client could read at a timestamp that was not issued yet and get a different result later.
    ReadTimestampIssued:
        "drover-coordinator" "coordinator::tests::a_read_timestamp_that_was_not_issued_is_refused";
    /// H3: a client could forge a cursor to read at a timestamp that was not issued yet.
    CursorChecked:
        "drover-coordinator" "coordinator::tests::a_cursor_whose_snapshot_was_not_issued_is_refused";
    /// H44: a coordinator would report a definite failure although an earlier attempt may have been applied.
    UnknownSticks:
        "drover-coordinator" "retry::tests::every_kind_of_failure_meets_every_kind_of_operation",
        "drover-coordinator::integration" "parking::h44_a_full_queue_refuses_and_what_was_unknown_before_stays_unknown";
    /// H44: a coordinator would retry a write that has no idempotency key after an attempt that may have been applied.
    BlindWriteOnce:
        "drover-coordinator" "retry::tests::every_kind_of_failure_meets_every_kind_of_operation";
    /// H44: the client would report a definite failure although an earlier attempt may have been applied.
    ClientUnknownSticks:
        "drover-client" "retry::tests::after_an_unknown_attempt_no_reason_but_an_answer_from_apply_makes_a_write_definite",
        "drover-client::integration" "calls::what_was_lost_stays_unknown_although_later_attempts_are_refused",
        "drover-client::integration" "calls::what_was_lost_stays_unknown_until_the_deadline_although_later_attempts_are_turned_away",
        "drover-client::integration" "calls::what_one_node_may_still_carry_out_stays_unknown_although_the_next_one_refuses";
    /// H44: the client would retry a write that has no idempotency key after an attempt that may have been applied.
    ClientBlindWriteOnce:
        "drover-client::integration" "calls::a_blind_write_is_not_sent_again_after_it_was_lost_but_is_after_a_refusal";

    // Transactions.

    /// H41: a coordinator would continue a rolled-back attempt, or resolve another attempt's locks.
    TxnAttempts:
        "drover-fsm" "gate::txn::tests::a_recorded_outcome_is_the_answer_to_every_attempt_it_covers",
        "drover-fsm" "gate::txn::tests::a_lock_stands_in_the_way_of_others_and_of_lower_attempts",
        "drover-fsm::integration" "txn::h41_a_higher_attempt_takes_the_place_of_the_lower_one_for_good";
    /// H51: a transaction would be validated against versions that may have been collected.
    TxnSnapshotKept:
        "drover-fsm" "gate::txn::tests::a_transaction_must_be_above_the_horizon_and_its_snapshot_kept";
    /// H42: a prepare or a commit whose record was removed would apply a second time.
    TxnHorizon:
        "drover-fsm" "gate::txn::tests::a_transaction_must_be_above_the_horizon_and_its_snapshot_kept",
        "drover-fsm::integration" "txn::h42_records_stay_until_the_horizon_has_passed_and_all_is_resolved";
    /// H49: a group would validate a transaction's reads against a range that another group now owns and writes to.
    ReadsInFootprint:
        "drover-fsm::integration" "moving::h49_what_was_read_is_not_validated_where_reads_are_over";
    /// H47: a transaction would commit on a value that has expired since it was read.
    TxnExpiryCounts:
        "drover-fsm" "gate::txn::tests::h47_a_younger_version_and_an_expiry_in_between_are_changes",
        "drover-coordinator::integration" "txn::a_value_that_has_expired_since_it_was_read_is_a_change_in_one_group_and_in_several";
    /// H39: a transaction would commit although its read set has changed.
    TxnReadsValidated:
        "drover-fsm::integration" "txn::what_was_read_and_has_changed_is_a_conflict";
    /// H41: a transaction would be rolled back while its coordinator is still working on it.
    TxnLockLives:
        "drover-fsm" "gate::txn::tests::only_an_expired_lock_is_rolled_back_unasked",
        "drover-fsm::integration" "txn::a_rollback_waits_until_the_lock_has_expired";
    /// H41: preparing the primary after a rollback would allow a partial commit.
    TxnRollbackRecord:
        "drover-fsm::integration" "txn::a_prepare_of_the_primary_after_a_rollback_is_refused";
    /// H42: a prepare that arrives after the rollback would lock the key again.
    TxnRollbackMarker:
        "drover-fsm::integration" "txn::a_prepare_that_comes_after_the_resolution_locks_nothing";
    /// H42: a prepare that arrives after the commit would be mistaken for a new one.
    TxnSuccessMarker:
        "drover-fsm::integration" "txn::a_prepare_that_comes_after_the_resolution_locks_nothing";
    /// H42: a transaction's outcome would be removed while unresolved locks still depend on it.
    TxnRecordsKept:
        "drover-fsm::integration" "txn::h42_records_stay_until_the_horizon_has_passed_and_all_is_resolved";
    /// H51: a prepared transaction would lose the snapshot that it is validated against.
    SafePointBehindLocks:
        "drover-fsm::integration" "txn::h51_the_safe_point_stays_behind_the_snapshots_of_transactions_with_locks",
        "drover-model::integration" "move_model::a_move_under_garbage_collection_keeps_every_promise";
    /// H28: a transaction's read set could change before its commit timestamp without being detected.
    TxnRefresh:
        "drover-coordinator::integration" "txn::a_read_that_changed_before_the_commit_timestamp_is_a_conflict";
    /// H28: a change between the refresh and the commit timestamp would go unnoticed.
    TxnRefreshAtCommitTimestamp:
        "drover-coordinator::integration" "txn::a_change_between_refresh_and_commit_timestamp_is_noticed";
    /// H28: a snapshot that was read before the locks were acquired would change.
    TxnTimestampAfterPrepares:
        "drover-coordinator::integration" "txn::a_snapshot_that_was_read_while_locks_were_set_stays_as_it_was";
    /// H42: an acknowledged transaction would be lost if its coordinator crashed.
    TxnAnswerAfterDecision:
        "drover-coordinator::integration" "txn::nobody_is_answered_before_the_decision_is_in_the_log";
    /// H42: a superseded attempt would mark the committed attempt's locks as resolved.
    TxnFinishOfTheAttempt:
        "drover-fsm::integration" "txn::only_the_attempt_that_was_committed_declares_its_locks_resolved";

    // Range moves.

    /// H13: writes made while a range is being copied would be missing from the copy.
    TrackWrites:
        "drover-fsm::integration" "moving::random::h13_whatever_is_written_while_a_range_is_copied_arrives",
        "drover-fsm::integration" "moving_job::h26_a_step_of_a_deposed_driver_does_nothing_behind_a_change_of_course",
        "drover-model::integration" "move_model::a_move_under_writers_readers_and_a_transaction_keeps_every_promise";
    /// H16: rows would be collected or removed before they are copied.
    MovingIsPinned:
        "drover-fsm::integration" "moving::h16_nothing_is_collected_or_removed_while_a_range_is_copied",
        "drover-model::integration" "move_model::a_move_under_garbage_collection_keeps_every_promise";
    /// H9: a tombstone would not be copied, resurrecting the older value on the target.
    TombstonesTravel:
        "drover-mvcc::integration" "moving::h9_deletes_and_expiries_travel_and_hide_at_the_target_what_they_hid_at_the_source";
    /// H5: if a key had more versions than fit in one chunk, the copy would skip the rest.
    CursorNamesVersion:
        "drover-mvcc::integration" "moving::h5_a_key_with_many_versions_is_cut_anywhere";
    /// H15: one chunk would scan a whole interval that has few rows to copy.
    ScanBudget:
        "drover-mvcc::integration" "moving::h15_a_portion_without_rows_still_makes_progress";
    /// H15: the migrator would request the same empty chunk forever.
    ProgressWithoutRows:
        "drover-mvcc::integration" "moving::h15_a_portion_without_rows_still_makes_progress";
    /// H27: a range that moves back would be mixed with existing rows.
    FreshShard:
        "drover-fsm::integration" "moving::what_cannot_move_is_refused",
        "drover-fsm::integration" "moving::h27_a_range_moves_away_and_back_and_late_steps_of_the_first_move_do_nothing";
    /// H12: a prepared transaction would write to the source after the copy is complete.
    SealAfterDrain:
        "drover-fsm" "moving::source::tests::a_range_is_closed_in_order_and_each_step_may_be_made_twice",
        "drover-fsm::integration" "moving::h12_a_range_is_sealed_when_the_last_prepared_transaction_is_resolved",
        "drover-model::integration" "move_model::a_copy_from_a_replica_that_lags_keeps_every_promise";
    /// H11: writes made after the fence would be missing from the copy.
    WriteFenceGate:
        "drover-fsm" "gate::fence::tests::a_fence_holds_back_new_writes_and_a_sealed_range_all",
        "drover-fsm::integration" "moving::h11_behind_the_fence_nothing_new_is_written",
        "drover-model::integration" "move_model::a_move_under_writers_readers_and_a_transaction_keeps_every_promise";
    /// H2: the previous owner would serve stale values of keys that the new owner has changed.
    ReadFence:
        "drover-fsm" "gate::owner::tests::what_is_given_up_or_not_here_yet_is_refused_and_what_is_gone_has_a_hint",
        "drover-fsm::integration" "moving_job::h17_a_job_that_is_called_off_leaves_all_as_it_was_in_every_phase",
        "drover-model::integration" "move_model::a_move_under_writers_readers_and_a_transaction_keeps_every_promise";
    /// H26: a deposed migrator or a late message would lift a fence that the current epoch relies on, or set one again.
    MoveEpochs:
        "drover-fsm" "moving::source::tests::a_step_of_an_older_course_is_refused",
        "drover-fsm" "moving::import::tests::a_closed_import_takes_nothing_until_a_later_course_opens_it_and_a_different_one_never_again",
        "drover-model::integration" "move_model::changes_of_course_and_late_messages_keep_every_promise",
        "drover-model::integration" "move_model::two_migrators_at_once_keep_every_promise";
    /// H35: a late step of a finished job would fence, pin or grant again.
    RetiredJobs:
        "drover-fsm::integration" "moving::h35_a_job_that_is_over_refuses_every_step",
        "drover-model::integration" "move_model::a_move_that_is_called_off_and_begun_anew_keeps_every_promise";
    /// H14: a duplicate or out-of-order chunk would leave a gap.
    ChunkContinues:
        "drover-fsm" "moving::import::tests::h14_a_chunk_is_taken_exactly_if_it_continues_its_stream",
        "drover-model::integration" "move_model::a_copy_whose_messages_come_again_keeps_every_promise";
    /// H14: a late chunk would modify a copy that was already verified.
    ImportClosed:
        "drover-fsm" "moving::import::tests::a_closed_import_takes_nothing_until_a_later_course_opens_it_and_a_different_one_never_again",
        "drover-model::integration" "move_model::a_portion_with_a_row_too_many_keeps_every_promise";
    /// H33: the target would serve a copy that differs from the source.
    CopyIsEqual:
        "drover-fsm::integration" "moving::h33_a_copy_that_differs_is_never_activated",
        "drover-model::integration" "move_model::a_copy_that_loses_rows_keeps_every_promise";
    /// H35: the target would take ownership of an incomplete copy.
    ActivateClosed:
        "drover-fsm::integration" "moving::only_a_closed_import_is_activated",
        "drover-model::integration" "move_model::a_copy_that_is_wrongly_believed_to_be_closed_is_not_served";
    /// H2: the source would release a range and delete its rows while still serving it.
    ReleaseFenced:
        "drover-fsm::integration" "moving::only_a_range_that_serves_nobody_is_released";
    /// H26: a driver with a stale epoch would modify the job in its current epoch.
    JobEpochs:
        "drover-catalog" "job::course::tests::who_follows_an_older_course_changes_nothing",
        "drover-model::integration" "move_model::changes_of_course_and_late_messages_keep_every_promise",
        "drover-model::integration" "move_model::two_migrators_at_once_keep_every_promise";
    /// H18: a job would be abandoned after cutover, and both groups or neither would serve the range.
    ForwardAfterHandover:
        "drover-catalog" "job::course::tests::every_event_meets_every_phase",
        "drover-catalog" "job::course::tests::h18_once_the_target_is_named_a_job_goes_forward_whoever_asks",
        "drover-fsm::integration" "moving_job::h17_a_job_that_is_called_off_leaves_all_as_it_was_in_every_phase",
        "drover-model::integration" "move_model::changes_of_course_and_late_messages_keep_every_promise";
    /// H17: an abandoned job would leave fences, pins or a copy behind.
    AbandonedClearsUp:
        "drover-fsm::integration" "moving_job::h17_a_job_that_is_called_off_leaves_all_as_it_was_in_every_phase",
        "drover-model::integration" "move_model::changes_of_course_and_late_messages_keep_every_promise";
    /// H31: the number of running jobs would be unbounded.
    LiveJobsBounded:
        "drover-catalog" "apply::tests::jobs::h31_jobs_under_way_are_bounded_and_so_are_those_that_have_ended";
    /// H31: the job history would grow without bound.
    JobHistoryBounded:
        "drover-catalog" "apply::tests::jobs::h31_jobs_under_way_are_bounded_and_so_are_those_that_have_ended";
    /// H26: two jobs would move the same range.
    JobsDisjoint:
        "drover-catalog" "apply::tests::jobs::what_cannot_be_moved_is_refused",
        "drover-model::integration" "move_model::jobs_that_are_asked_for_at_once_keep_every_promise";
    /// H20: a key whose record was removed before the move would be settled as if it had never been used.
    RecordHorizonMoves:
        "drover-fsm::integration" "moving::h20_what_may_have_been_forgotten_at_the_source_is_not_settled_at_the_target",
        "drover-model::integration" "move_model::a_move_under_garbage_collection_keeps_every_promise";
    /// H26: a lagging replica would count as sealed based on an older epoch's seal, losing the writes made since.
    SealOfThisCourse:
        "drover-fsm::integration" "moving::h26_a_replica_that_knows_an_older_seal_does_not_pass_for_sealed",
        "drover-model::integration" "move_model::a_copy_from_a_replica_that_lags_keeps_every_promise";
    /// H45: two transactions that hold locks would deadlock with two fences that wait for those locks.
    HolderNeverParks:
        "drover-coordinator::integration" "txn::h45_who_holds_locks_waits_for_no_fence",
        "drover-coordinator::integration" "parking::h45_a_transaction_of_two_groups_that_meets_a_fence_is_committed_when_the_range_has_moved";
    /// H34: a copy would never catch up with writers that outpace it.
    WritersTakeTurns:
        "drover-raftgroup" "throttle::tests::new_writes_and_prepares_of_the_range_take_turns_and_nothing_else_does",
        "drover-raftgroup::integration" "slow_writers::only_writers_of_the_range_are_slowed_down_and_none_is_refused",
        "drover-migrator::integration" "moves::h34_a_copy_that_its_writers_outrun_has_them_slowed_down_and_catches_up";

    // Structural guards. Disabling one introduces the bug that a type, a format or an order of steps normally rules
    // out.

    /// H4: milliseconds would be used as a raw timestamp at the only place where the types allow the conversion.
    MillisecondsConverted:
        "drover-hlc" "timestamp::tests::h4_milliseconds_are_not_taken_for_a_timestamp_nor_compared_with_one";
    /// H7: the backlog of writes made during a copy, which grows with the range's size, would be copied while writers
    /// wait.
    CaughtUpBeforeFence:
        "drover-migrator" "projection::tests::h7_what_is_left_is_copied_before_the_fence_while_that_makes_the_pause_shorter";
    /// H10: records would sort by kind, outside their key's interval, and be left behind when it moves.
    RouteKeyFirst:
        "drover-mvcc::integration" "moving::h10_an_interval_holds_the_rows_of_every_kind_of_its_route_keys_and_of_no_others";
    /// H22: user writes would share a keyspace with the control state and could overwrite it.
    ControlStateApart:
        "drover-fsm::integration" "apply::h22_user_keys_of_any_bytes_reach_no_control_state";
    /// H32: an unbounded end would be treated as the smallest key, leaving the last range empty.
    UnboundedIsAbove:
        "drover-keys" "interval::tests::h32_an_empty_end_key_is_not_an_unbounded_end";
}
