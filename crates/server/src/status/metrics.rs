//! The metrics of a running replica.

use drover_front::metrics::ReplicaSeries;
use drover_fsm::moving::Fence;
use drover_raftgroup::Group;
use openraft::async_runtime::WatchReceiver;

use super::view::{index, leads_majority};

/// Updates a replica's series. `strays` counts the key ranges that hold stray rows, unless that scan failed.
pub fn export_replica(series: &ReplicaSeries<'_>, group: &Group, strays: Option<u64>) {
    export_raft(series, group);
    export_work(series, group);
    export_store(series, group, strays);
    export_state(series, group);
}

fn export_raft(series: &ReplicaSeries<'_>, group: &Group) {
    let raft = group.raft().metrics().borrow_watched().clone();
    series.flag("drover_replica_is_leader", "1 if the replica leads a majority that responds", leads_majority(group));
    let help = "1 if the replica leads an idle group without heartbeats";
    series.flag("drover_replica_is_asleep", help, group.is_asleep());
    series.gauge("drover_replica_term", "Raft term", raft.current_term);
    let help = "Highest index in the log, durable or not";
    series.gauge("drover_replica_last_log_index", help, raft.last_log_index.unwrap_or(0));
    series.apply_progress(index(raft.local_committed), index(raft.last_applied));
    let help = "Highest log index that needs no replay after a crash";
    series.gauge("drover_replica_flushed_index", help, index(*group.fsm().flushed_log_id().borrow()));
    series.gauge("drover_replica_purged_index", "Highest log index removed from the log", index(raft.purged));
}

fn export_work(series: &ReplicaSeries<'_>, group: &Group) {
    let stats = group.stats().snapshot();
    series.total("drover_replica_proposed_entries_total", "Entries with writes proposed as leader", stats.entries);
    series.total("drover_replica_proposed_operations_total", "Writes proposed as leader", stats.operations);
    let help = "Proofs of leadership for reads and timestamps";
    series.total("drover_replica_leadership_proofs_total", help, stats.proofs);
    let help = "Proofs of leadership that waited for a round of the group's heartbeats";
    series.total("drover_replica_heartbeat_proofs_total", help, stats.heartbeat_proofs);
    series.total("drover_replica_waited_reads_total", "Reads that waited for a pending write", stats.waited_reads);
    let help = "Requests held until an incoming range was activated";
    series.total("drover_replica_held_requests_total", help, stats.held_requests);
    let help = "Writes throttled because the copy of their range fell behind";
    series.total("drover_replica_slowed_writes_total", help, stats.slowed_writes);
    let help = "Versions of deleted or expired keys removed by garbage collection";
    series.total("drover_replica_swept_versions_total", help, stats.swept_versions);
    let help = "Total delay of writes throttled because the copy of their range fell behind";
    series.seconds("drover_replica_slowed_seconds_total", help, stats.slowed_us);
    if group.options().load_window.is_some() {
        let help = "Client requests served as leader, plus one for each 4 KiB";
        series.total("drover_replica_load_total", help, group.stats().load());
    }
}

fn export_store(series: &ReplicaSeries<'_>, group: &Group, strays: Option<u64>) {
    let store = group.fsm().store().stats();
    series.gauge("drover_replica_state_bytes", "Size of the replica's state", store.state_bytes());
    let help = "Flushed files awaiting compaction in the replica's store";
    series.gauge("drover_replica_flushed_files", help, store.flushed_files);
    let help = "Compaction backlog of the replica's store";
    series.gauge("drover_replica_pending_compaction_bytes", help, store.pending_compaction_bytes);
    let help = "1 while the replica's store stalls writes until flushes and compactions catch up";
    series.flag("drover_replica_is_stalled", help, store.is_stalled());
    let help = "Keys that scans have read, including the deleted and expired ones that they could not skip";
    series.total("drover_replica_scanned_keys_total", help, group.fsm().store().scanned_keys());
    let help = "1 if the replica votes but cannot read all of its store";
    series.flag("drover_replica_is_damaged", help, group.fsm().failure().borrow().is_some());
    let help = "Key ranges that hold rows although the group neither owns nor imports them";
    series.gauge("drover_replica_stray_ranges", help, strays);
    let (verified_ms, verify_by_ms) = group.fsm().verification();
    let comparison = group.fsm().comparison();
    let help = "When the files were last verified, or 0";
    series.gauge("drover_replica_verified_timestamp_seconds", help, verified_ms / 1_000);
    let help = "When verification is overdue, or 0";
    series.gauge("drover_replica_verify_by_timestamp_seconds", help, verify_by_ms / 1_000);
    let help = "When all voters last had equal data, or 0";
    series.gauge("drover_replica_compared_timestamp_seconds", help, comparison.compared_ms / 1_000);
    let help = "When the voters' data last differed, or 0";
    series.gauge("drover_replica_differed_timestamp_seconds", help, comparison.differed_ms / 1_000);
}

fn export_state(series: &ReplicaSeries<'_>, group: &Group) {
    let state = group.fsm().state();
    let fenced = state.moves.sources.iter().filter(|source| source.fence > Fence::Open).count();
    series.gauge("drover_replica_leaving_ranges", "Ranges moving out of the group", state.moves.sources.len() as u64);
    series.gauge("drover_replica_fenced_ranges", "Outgoing ranges that are fenced", fenced as u64);
    let help = "Ranges being copied into the group";
    series.gauge("drover_replica_arriving_ranges", help, state.moves.imports.len() as u64);
    let help = "Finished moves that the group still remembers";
    series.gauge("drover_replica_ended_moves", help, state.moves.retired.len() as u64);
    series.gauge("drover_replica_locks", "Locks held by prepared transactions", state.locks);
}
