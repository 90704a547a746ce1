//! Prepares a run's settings, environment and directories.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use anyhow::{Result, anyhow};
use drover_testkit::preload;

use super::Test;
use crate::nemesis::{Fault, LOG_QUEUE_BYTES};
use crate::workload::{Kind, MAX_MUTATIONS};

/// Returns the node settings for a test.
///
/// # Errors
/// If a setting is malformed.
pub(super) fn settings(test: &Test) -> Result<BTreeMap<String, toml::Value>> {
    let mut all = BTreeMap::new();
    let mut set = |name: &str, value: toml::Value| drop(all.insert(name.to_owned(), value));
    // The ownership check needs JSON logs that include every written key.
    set("log.format", "json".into());
    set("log.filter", "info,openraft=error,openraft::raft::api::management=off,drover_fsm::writes=trace".into());
    // Nodes verify and compare all the time, so that a false finding fails the run.
    set("storage.scrub_interval_ms", "5s".into());
    // Faults return to the same disk on purpose.
    set("disk.max_rebuilds", 1_000_000.into());
    if test.workloads.iter().any(|name| name == Kind::Delete.name()) {
        set("storage.gc_retention_ms", "3s".into());
        set("storage.flush_interval_ms", "500ms".into());
        set("limits.default_deadline_ms", "3s".into());
    }
    if test.workloads.iter().any(|name| name == Kind::Sparse.name()) {
        set("raft.idle_after_ms", "1500ms".into());
        // A comparison wakes its group.
        set("storage.scrub_interval_ms", "1m".into());
    }
    if test.workloads.iter().any(|name| name == Kind::Large.name()) {
        set("txn.max_mutations", MAX_MUTATIONS.into());
    }
    if test.protocol().is_some() {
        set("limits.default_deadline_ms", "3s".into());
    }
    if test.needs_disks() {
        set("disk.reserve_bytes", "64MiB".into());
        set("disk.check_interval_ms", "100ms".into());
    }
    if test.nemeses.contains(&Fault::Snapshot) {
        set("raft.snapshot_entries", 100.into());
        set("raft.log_retention_entries", 0.into());
        set("raft.purge_batch_entries", 1.into());
        set("storage.flush_interval_ms", "300ms".into());
    }
    if test.nemeses.iter().any(|fault| [Fault::Move, Fault::CrashMove, Fault::Planner].contains(fault)) {
        // A range that exceeds one chunk moves in table files.
        set("migration.chunk_bytes", "16KiB".into());
    }
    if test.bulk {
        set("migration.min_link_bytes", 0.into());
    }
    if test.nemeses.contains(&Fault::Planner) {
        set("statistics.window_ms", "250ms".into());
        // The locks of a killed coordinator hold up moves and merges until they expire.
        set("txn.lock_ttl_ms", "2s".into());
    }
    let of_files = [Fault::SlowDisk, Fault::WriteError, Fault::SyncError, Fault::ReadError];
    if test.nemeses.iter().any(|fault| of_files.contains(fault)) {
        // Flush often, so that faults also hit files other than the Raft log.
        set("storage.flush_interval_ms", "300ms".into());
        set("storage.raftlog_file_bytes", "1MiB".into());
    }
    if test.nemeses.contains(&Fault::Damage) {
        // Produce files to corrupt.
        set("storage.flush_interval_ms", "200ms".into());
        set("storage.raftlog_file_bytes", "1MiB".into());
    }
    if test.nemeses.contains(&Fault::BadDisk) {
        // Most tables should outlast a pass of verification.
        set("storage.scrub_interval_ms", "2s".into());
        set("storage.flush_interval_ms", "5s".into());
        set("storage.raftlog_file_bytes", "1MiB".into());
    }
    if test.nemeses.contains(&Fault::StalledDisk) {
        // A comparison appends an entry, which would block a stalled leader and so cause the failover under test.
        set("storage.scrub_interval_ms", 0.into());
        set("storage.raftlog_queue_bytes", LOG_QUEUE_BYTES.into());
        set("limits.batch_bytes", LOG_QUEUE_BYTES.into());
        set("limits.value_bytes", (LOG_QUEUE_BYTES / 2).into());
    }
    for setting in &test.settings {
        let (name, value) = setting.split_once('=').ok_or_else(|| anyhow!("expected section.name=value: {setting}"))?;
        let value = value.parse::<i64>().map_or_else(|_| toml::Value::from(value), toml::Value::from);
        set(name, value);
    }
    Ok(all)
}

/// Returns the node environment, and builds the preload library in `work` if needed.
///
/// # Errors
/// If a variable is malformed or the library cannot be built.
pub(super) fn environment(test: &Test, work: &Path) -> Result<Vec<(String, String)>> {
    let pair = |text: &String| text.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned()));
    let all = test.environment.iter().map(|text| pair(text).ok_or_else(|| anyhow!("expected NAME=value: {text}")));
    let mut all = all.collect::<Result<Vec<_>>>()?;
    if test.needs_preload() {
        all.push(("LD_PRELOAD".to_owned(), preload::build(work)?.display().to_string()));
    }
    Ok(all)
}

/// Formats a UTC time as a directory name.
pub(super) fn stamp(now: SystemTime) -> String {
    humantime::format_rfc3339_millis(now).to_string().replace(['-', ':'], "")
}

/// Removes the work directories of dead harnesses.
pub(super) fn clean_work(work: &Path) {
    for entry in std::fs::read_dir(work).into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        let Some(pid) = name.strip_prefix("drover-jepsen-").and_then(|pid| pid.parse::<u32>().ok()) else { continue };
        let alive = std::fs::read_to_string(format!("/proc/{pid}/comm"));
        if !alive.is_ok_and(|name| name.trim().starts_with("drover-jepsen")) {
            crate::disk::unmount_below(&entry.path());
            let _ = std::fs::remove_dir_all(entry.path());
        }
    }
}

/// Removes a directory when it is dropped, and unmounts what is mounted there.
pub(super) struct RemoveDir(pub PathBuf);

impl Drop for RemoveDir {
    fn drop(&mut self) {
        crate::disk::unmount_below(&self.0);
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn directories_are_named_by_utc_time() {
        let at = |seconds, ms| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds) + Duration::from_millis(ms);
        assert_eq!(stamp(at(0, 0)), "19700101T000000.000Z");
        assert_eq!(stamp(at(1_709_210_096, 7)), "20240229T123456.007Z");
        assert_eq!(stamp(at(1_735_689_599, 0)), "20241231T235959.000Z");
    }
}
