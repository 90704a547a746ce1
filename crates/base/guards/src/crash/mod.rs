//! Crash points, at which a test can abort the process. As with SIGKILL, nothing is flushed and no destructors run.
//!
//! Crash points only exist in debug builds with the `fault-injection` feature, and only trigger when armed. A test arms
//! one point with the [`CRASH_AT`] environment variable, or several with the file named by [`CRASH_FILE`], which may
//! change at runtime. The `fail` crate is not an option: its fail points can only be enabled for all dependencies
//! together, and raft-engine does not build with them.
//!
//! [`CrashPoint::all`] lists every crash point. The tests in `txn_crashes.rs`, `replicas.rs` and `move_crashes.rs` in
//! `tests/e2e/tests/e2e` crash at each step of a transaction, a replica's lifecycle and a move. `drover-jepsen` pauses
//! requests at the remaining points.

/// Defines an enum with a string name for each variant.
macro_rules! named {
    ($(#[doc = $what:literal])+ $list:ident { $($(#[doc = $doc:literal])+ $name:ident: $text:literal;)+ }) => {
        $(#[doc = $what])+
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $list {
            $($(#[doc = $doc])+ $name,)+
        }

        impl $list {
            /// All variants.
            pub const ALL: &[$list] = &[$($list::$name),+];

            pub(super) const fn name(self) -> &'static str {
                match self {
                    $($list::$name => $text,)+
                }
            }
        }
    };
}

#[cfg(all(feature = "fault-injection", debug_assertions))]
mod armed;
mod injected_bug;
mod moving;

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

pub use injected_bug::{BUG_MESSAGE, INJECT, InjectedBug, is_injected};
pub use moving::{JobMark, MoveEntry};

/// The environment variable that names the point to crash at, optionally with the number of hits to skip first:
/// `replica.add.recorded` or `txn.prepared:2`.
pub const CRASH_AT: &str = "CRASH_AT";

/// The environment variable that names a file with one point per line, in the format of [`CRASH_AT`]. If a line starts
/// with [`HOLD`], callers that reach the point pause while the line is present.
pub const CRASH_FILE: &str = "CRASH_FILE";

/// Prefix of a [`CRASH_FILE`] line that pauses callers at a point.
pub const HOLD: &str = "hold ";

/// Prefix of a [`CRASH_FILE`] line that keeps paused callers waiting at a point but lets new ones pass.
pub const KEEP: &str = "keep ";

/// The message written to standard error, followed by the point's name, when a caller pauses.
pub const HOLD_MESSAGE: &str = "fault injection: paused at ";

/// The message written to standard error, followed by the point's name, before the process aborts.
pub const CRASH_MESSAGE: &str = "fault injection: aborting at ";

/// A log entry that advances a transaction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TxnEntry {
    /// Commits a single-group transaction in one step.
    Commit,
    /// Acquires the locks in the primary's group.
    PreparePrimary,
    /// Acquires the locks in a secondary group.
    PrepareSecondary,
    /// The commit point of a multi-group transaction.
    Decide,
    /// Converts a secondary group's locks into versions.
    ResolveCommitted,
    /// Removes the locks of a rolled-back transaction.
    ResolveRolledBack,
    /// Records the rollback in the primary's group.
    Rollback,
    /// Keeps the lock on the primary alive.
    Heartbeat,
    /// Records in the primary's group that all locks are resolved.
    Finish,
}

impl TxnEntry {
    /// All variants.
    pub const ALL: [TxnEntry; 9] = [
        TxnEntry::Commit,
        TxnEntry::PreparePrimary,
        TxnEntry::PrepareSecondary,
        TxnEntry::Decide,
        TxnEntry::ResolveCommitted,
        TxnEntry::ResolveRolledBack,
        TxnEntry::Rollback,
        TxnEntry::Heartbeat,
        TxnEntry::Finish,
    ];

    const fn name(self) -> &'static str {
        match self {
            TxnEntry::Commit => "commit",
            TxnEntry::PreparePrimary => "prepare_primary",
            TxnEntry::PrepareSecondary => "prepare_secondary",
            TxnEntry::Decide => "decide",
            TxnEntry::ResolveCommitted => "resolve_committed",
            TxnEntry::ResolveRolledBack => "resolve_rolled_back",
            TxnEntry::Rollback => "rollback",
            TxnEntry::Heartbeat => "heartbeat",
            TxnEntry::Finish => "finish",
        }
    }
}

/// A stage in the processing of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Moment {
    /// The coordinator is about to send the entry.
    Unsent,
    /// The group's leader has a timestamp for the entry but has not proposed it.
    Unproposed,
    /// A majority has logged the entry, but the leader has not applied it.
    Committed,
    /// The leader has applied the entry but has not responded.
    Applied,
    /// The coordinator has received the response but has not passed it on.
    Answered,
}

impl Moment {
    /// All stages, in order.
    pub const ALL: [Moment; 5] =
        [Moment::Unsent, Moment::Unproposed, Moment::Committed, Moment::Applied, Moment::Answered];

    const fn name(self) -> &'static str {
        match self {
            Moment::Unsent => "unsent",
            Moment::Unproposed => "unproposed",
            Moment::Committed => "committed",
            Moment::Applied => "applied",
            Moment::Answered => "answered",
        }
    }

    /// Whether this stage runs on the transaction's coordinator rather than on the group's leader.
    pub const fn is_on_the_coordinator(self) -> bool {
        matches!(self, Moment::Unsent | Moment::Answered)
    }
}

named! {
    /// A standalone crash point, not tied to a log entry of a transaction or move.
    Place {
        /// The node is adding a replica and has deleted any leftover data.
        ReplicaAddCleared: "replica.add.cleared";
        /// The node has recorded the new replica on disk.
        ReplicaAddRecorded: "replica.add.recorded";
        /// The replica is open.
        ReplicaAddOpened: "replica.add.opened";
        /// The node has recorded the replica's pending removal on disk.
        ReplicaRemoveRecorded: "replica.remove.recorded";
        /// The replica's data is deleted.
        ReplicaRemoveCleared: "replica.remove.cleared";
        /// The replica's log is deleted, but its state machine is not.
        ReplicaClearStore: "replica.clear.store";
        /// A transaction holds all of its locks.
        TxnPrepared: "txn.prepared";
        /// The transaction has its commit timestamp.
        TxnTimestamped: "txn.timestamped";
        /// The transaction has validated its reads.
        TxnRefreshed: "txn.refreshed";
        /// A coordinator has routed a request but has not sent it.
        RequestRouted: "request.routed";
        /// The leader has timestamps for some writes but has not proposed them.
        WriteTimestamped: "write.timestamped";
        /// The leader has admitted a read but has not read the store.
        ReadAdmitted: "read.admitted";
        /// The oracle has confirmed its leadership but has not issued the requested timestamps.
        OracleProven: "oracle.proven";
        /// The oracle has chosen a new timestamp ceiling but has not proposed it.
        OracleCeiling: "oracle.ceiling";
        /// The node receives a route update. While paused here, it receives no further updates and keeps using its
        /// current routes.
        RoutesHeard: "routes.heard";
        /// The node receives a topology update. While paused here, it keeps using its current topology.
        TopologyHeard: "topology.heard";
        /// A leader has found that its group's membership differs from the desired one but has not queried the catalog.
        MembersDiffer: "members.differ";
        /// Raft has a new leader, but this replica has not ended its own leadership.
        LeadershipLost: "leadership.lost";
        /// The leader has confirmed its leadership but has not checked for pending writes that the read must wait for.
        ReadProven: "read.proven";
        /// A scan has passed the gates but has not read a row.
        ScanAdmitted: "scan.admitted";
        /// Entries are committed but not applied.
        ApplyBegun: "apply.begun";
        /// Apply has written entries that affect read validation but has not published the new state to readers.
        ApplyWritten: "apply.written";
        /// A replica is about to flush its store.
        StoreFlush: "store.flush";
        /// A replica is about to sweep deleted keys.
        StoreSweep: "store.sweep";
        /// The log writer has dequeued requests but has not built the batch.
        LogTaken: "log.taken";
        /// A log batch is durable but not acknowledged.
        LogWritten: "log.written";
        /// A vote is durable but not acknowledged.
        LogVoted: "log.voted";
        /// A log truncation is durable but not acknowledged.
        LogTruncated: "log.truncated";
        /// A rewrite of the log has made its copy durable, but has not committed it.
        LogRewriteCopied: "log.rewrite.copied";
        /// It has deleted the old files.
        LogRewriteCleared: "log.rewrite.cleared";
        /// It has moved all new files into place, except `DURABLE`.
        LogRewriteMoved: "log.rewrite.moved";
        /// A snapshot's files are received and verified but not installed.
        SnapshotReceived: "snapshot.received";
        /// A coordinator has claimed an interval for an ingestion, but has not built the table file.
        IngestionClaimed: "ingestion.claimed";
        /// It has sent the file to the replicas, but has not asked the leader to log it.
        IngestionSent: "ingestion.sent";
        /// The leader has taken the claim, but has not proposed the entry.
        IngestionUnproposed: "ingestion.unproposed";
        /// It has applied the entry, but has not responded.
        IngestionApplied: "ingestion.applied";
        /// A table file is written but not durable.
        TableReceived: "table.received";
        /// A table file is part of the store, but its entry does not count as applied.
        TableIngested: "table.ingested";
        /// A source has marked a range for a link, and the driver has asked no replica to link it.
        LinkMarked: "link.marked";
        /// A replica of the target has linked the range's files into a scratch directory.
        LinkBuilt: "link.built";
        /// Every replica of the target has the linked files, but the driver has not proposed their entry.
        LinkStaged: "link.staged";
        /// A replica that applies this entry has built its next store, but has not switched to it.
        LinkSwitching: "link.switching";
        /// It has switched, but has not published the entry.
        LinkSwitched: "link.switched";
        /// The target has applied the entry, but the catalog does not know of the link.
        LinkImported: "link.imported";
        /// A new node has registered, or has decided to found a cluster, but has not written its identity.
        StartDecided: "start.decided";
        /// A new node has written its identity but has not opened its log.
        StartClaimed: "start.claimed";
        /// A node that replaces its Raft log has marked one of its replicas as untrusted.
        RejoinMarked: "rejoin.marked";
        /// It has recorded all of them as gone, but the old log is still in place.
        RejoinFenced: "rejoin.fenced";
        /// It has created the new log, but `REVERTED` still exists.
        RejoinOpened: "rejoin.opened";
        /// `drover recover apply` has made one more change to the data directory.
        RecoveryStep: "recovery.step";
        /// The marker's owners refuse older maps, but the catalog has not recorded the reservation.
        KeyspaceReserved: "keyspace.reserved";
        /// An adoption has paused its prefix in the catalog, but the groups still accept older maps.
        KeyspacePaused: "keyspace.paused";
        /// An adoption has its switch timestamp but has not recorded it.
        KeyspaceDrained: "keyspace.drained";
        /// An adoption has read a chunk but has not written it to the primary.
        KeyspaceExported: "keyspace.exported";
        /// An adoption has written a chunk but has not saved its cursor.
        KeyspaceBackfilled: "keyspace.backfilled";
        /// An adoption has compared both sides but has not recorded its completion.
        KeyspaceVerified: "keyspace.verified";
        /// The versions of a fallback or a dropped keyspace are deleted, but the catalog has not recorded it.
        KeyspacePurged: "keyspace.purged";
        /// An attempt at the bootstrap copy is recorded but has not run.
        KeyspaceBootstrap: "keyspace.bootstrap";
    }
}

/// A point in the code at which a test can abort the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CrashPoint {
    /// A standalone point.
    At(Place),
    /// A stage of a transaction's log entry.
    Txn(TxnEntry, Moment),
    /// A stage of a move's log entry in the source or target group.
    Move(MoveEntry, Moment),
    /// A stage of a move's log entry in the catalog.
    Job(JobMark, Moment),
}

impl From<Place> for CrashPoint {
    fn from(place: Place) -> Self {
        CrashPoint::At(place)
    }
}

impl From<Place> for Option<CrashPoint> {
    fn from(place: Place) -> Self {
        Some(CrashPoint::At(place))
    }
}

impl CrashPoint {
    /// Returns all crash points.
    pub fn all() -> impl Iterator<Item = CrashPoint> {
        let moments = || Moment::ALL.into_iter();
        let txns = TxnEntry::ALL.into_iter();
        let txns = txns.flat_map(move |entry| moments().map(move |moment| CrashPoint::Txn(entry, moment)));
        let moves = MoveEntry::ALL.iter();
        let moves = moves.flat_map(move |entry| moments().map(move |moment| CrashPoint::Move(*entry, moment)));
        let jobs = JobMark::ALL.iter();
        let jobs = jobs.flat_map(move |mark| moments().map(move |moment| CrashPoint::Job(*mark, moment)));
        Place::ALL.iter().map(|place| CrashPoint::At(*place)).chain(txns).chain(moves).chain(jobs)
    }
}

impl fmt::Display for CrashPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CrashPoint::At(place) => f.write_str(place.name()),
            CrashPoint::Txn(entry, moment) => write!(f, "txn.{}.{}", entry.name(), moment.name()),
            CrashPoint::Move(entry, moment) => write!(f, "move.{}.{}", entry.name(), moment.name()),
            CrashPoint::Job(mark, moment) => write!(f, "job.{}.{}", mark.name(), moment.name()),
        }
    }
}

impl FromStr for CrashPoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        CrashPoint::all().find(|point| point.to_string() == text).ok_or_else(|| format!("unknown crash point {text}"))
    }
}

/// Aborts the process if a test has armed `point`.
#[inline]
#[cfg_attr(
    not(all(feature = "fault-injection", debug_assertions)),
    expect(unused_variables, reason = "nothing can be armed")
)]
pub fn crash_point(point: impl Into<CrashPoint>) {
    #[cfg(all(feature = "fault-injection", debug_assertions))]
    if let point = point.into()
        && armed::is_due(point)
    {
        // Other threads that hit a point concurrently block here silently until the process aborts.
        static ABORT: std::sync::Once = std::sync::Once::new();
        ABORT.call_once(|| {
            report(CRASH_MESSAGE, point);
            std::process::abort();
        });
    }
}

/// Reports an event to the test on standard error. Uses a single write so that output does not interleave, and ignores
/// errors because there may be no reader.
fn report(prefix: &str, name: impl fmt::Display) {
    let _ = std::io::Write::write_all(&mut std::io::stderr(), format!("{prefix}{name}\n").as_bytes());
}

/// Aborts the process if a test has armed `point`. If a test holds the point, reports that and returns the durations
/// for the caller to sleep. The iterator ends when the test releases the point.
#[inline]
pub fn pauses_at(point: CrashPoint) -> Option<impl Iterator<Item = Duration> + Send> {
    /// Initial interval between polls for release. It doubles after each poll.
    const INITIAL_POLL: Duration = Duration::from_millis(2);
    /// Maximum poll interval. It is long because thousands of callers may wait at one point.
    const MAX_POLL: Duration = Duration::from_millis(512);
    crash_point(point);
    is_held_at(point).then(|| {
        report(HOLD_MESSAGE, point);
        let pauses = std::iter::successors(Some(INITIAL_POLL), |pause| Some((*pause * 2).min(MAX_POLL)));
        pauses.take_while(move |_| is_kept_at(point))
    })
}

/// Whether callers that reach `point` must pause.
#[inline]
#[cfg_attr(
    not(all(feature = "fault-injection", debug_assertions)),
    expect(unused_variables, reason = "nothing can be armed")
)]
pub fn is_held_at(point: CrashPoint) -> bool {
    #[cfg(all(feature = "fault-injection", debug_assertions))]
    return armed::is_held(point);
    #[cfg(not(all(feature = "fault-injection", debug_assertions)))]
    return false;
}

/// Whether callers already paused at `point` must keep waiting.
#[inline]
#[cfg_attr(
    not(all(feature = "fault-injection", debug_assertions)),
    expect(unused_variables, reason = "nothing can be armed")
)]
fn is_kept_at(point: CrashPoint) -> bool {
    #[cfg(all(feature = "fault-injection", debug_assertions))]
    return armed::is_kept(point);
    #[cfg(not(all(feature = "fault-injection", debug_assertions)))]
    return false;
}

/// Whether a test may have armed any point. If not, callers can skip the work of determining which point they are at.
#[inline]
pub fn crashes_are_possible() -> bool {
    #[cfg(all(feature = "fault-injection", debug_assertions))]
    return armed::is_possible();
    #[cfg(not(all(feature = "fault-injection", debug_assertions)))]
    return false;
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn crash_point_names_are_unique_and_round_trip() {
        let names: BTreeSet<String> = CrashPoint::all().map(|point| point.to_string()).collect();
        assert_eq!(names.len(), CrashPoint::all().count());
        for point in CrashPoint::all() {
            assert_eq!(point.to_string().parse(), Ok(point));
        }
        assert!(CrashPoint::from_str("txn.nowhere").is_err());
        assert_eq!(CrashPoint::Txn(TxnEntry::Decide, Moment::Applied).to_string(), "txn.decide.applied");
        assert_eq!(CrashPoint::Move(MoveEntry::Seal, Moment::Unsent).to_string(), "move.seal.unsent");
        assert_eq!(CrashPoint::Job(JobMark::HandOver, Moment::Committed).to_string(), "job.hand_over.committed");
    }

    #[test]
    #[cfg(all(feature = "fault-injection", debug_assertions))]
    fn only_one_thread_reports_a_concurrent_crash() {
        if std::env::var_os(CRASH_AT).is_some() {
            let barrier = std::sync::Barrier::new(16);
            std::thread::scope(|scope| {
                for _ in 0..16 {
                    scope.spawn(|| {
                        barrier.wait();
                        crash_point(Place::TxnPrepared);
                    });
                }
            });
            panic!("no thread aborted the process");
        }
        for _ in 0..20 {
            let output = drover_subprocess::this_test().env(CRASH_AT, "txn.prepared").output().unwrap();
            let stderr = String::from_utf8(output.stderr).unwrap();
            assert_eq!(stderr, format!("{CRASH_MESSAGE}txn.prepared\n"), "{}", output.status);
        }
    }

    /// Concatenates the sources of all crates, except test directories, this file and `armed.rs`.
    fn sources() -> String {
        // Read the variable at runtime, because its compile-time value may refer to a deleted checkout.
        let here = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs the tests");
        let mut dirs = vec![std::path::Path::new(&here).join("../..")];
        let mut text = String::new();
        while let Some(dir) = dirs.pop() {
            for entry in std::fs::read_dir(dir).unwrap() {
                let path = entry.unwrap().path();
                match path.extension().and_then(|extension| extension.to_str()) {
                    _ if path.is_dir() && !path.ends_with("tests") => dirs.push(path),
                    Some("rs") if !path.ends_with("guards/src/crash/mod.rs") && !path.ends_with("crash/armed.rs") => {
                        text.push_str(&std::fs::read_to_string(path).unwrap());
                    }
                    _ => {}
                }
            }
        }
        text
    }

    #[test]
    fn call_sites_match_the_list_of_crash_points() {
        let text = sources();
        for place in Place::ALL {
            let calls =
                ["crash_point", "reached"].map(|call| text.matches(&format!("{call}(Place::{place:?})")).count());
            assert_eq!(calls.iter().sum::<usize>(), 1, "{place:?}");
        }
        for bug in InjectedBug::ALL {
            assert_eq!(text.matches(&format!("is_injected(InjectedBug::{bug:?})")).count(), 1, "{bug:?}");
        }
        // The other two calls are in `TxnCrash` and `MoveCrash`, which cover every entry and stage.
        let place_calls = text.matches("crash_point(Place::").count();
        assert_eq!(text.matches("crash_point(").count(), place_calls + 2);
        for moment in Moment::ALL {
            assert!(text.contains(&format!("Moment::{moment:?})")), "{moment:?}");
        }
    }
}
