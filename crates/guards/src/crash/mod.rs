//! Places at which a test can end the process, as SIGKILL would: nothing is flushed, no destructor runs.
//!
//! Only in debug builds with the `fault-injection` feature, and only those that are armed: the one that the environment variable [`CRASH_AT`]
//! names, and those in the file that [`CRASH_FILE`] names, which may change while the process runs. (The crate `fail`
//! would do, but its points can only be switched on for all dependencies at once, and raft-engine does not build with them.)
//!
//! [`CrashPoint::all`] is the table of all places: the code can crash nowhere else, and the tests in
//! `txn_crashes.rs`, `replicas.rs` and `move_crashes.rs` in `tests/e2e/tests/e2e` crash at each that is a step of a transaction, of a
//! replica or of a move. At the others `drover-jepsen` lets requests wait.

/// An enum whose values have names.
macro_rules! named {
    ($(#[doc = $what:literal])+ $list:ident { $($(#[doc = $doc:literal])+ $name:ident: $text:literal;)+ }) => {
        $(#[doc = $what])+
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $list {
            $($(#[doc = $doc])+ $name,)+
        }

        impl $list {
            /// All of them.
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

/// The environment variable that names the point to crash at, alone or with the number of times that it is passed before:
/// `replica.add.recorded` or `txn.prepared:2`.
pub const CRASH_AT: &str = "CRASH_AT";

/// The environment variable that names a file with points, one in each line, as in [`CRASH_AT`]. A line may begin with
/// [`HOLD`]: whoever comes to that point waits there for as long as the line stands.
pub const CRASH_FILE: &str = "CRASH_FILE";

/// Begins a line of [`CRASH_FILE`] that names a point to wait at.
pub const HOLD: &str = "hold ";

/// Begins a line of [`CRASH_FILE`] that names a point where whoever waits already goes on waiting, while all others pass.
pub const KEEP: &str = "keep ";

/// What the process writes to its standard error, followed by the name of the point, when it begins to wait at one.
pub const HOLD_MESSAGE: &str = "the process waits here as a test has asked: ";

/// What the process writes to its standard error, followed by the name of the point, before it ends.
pub const CRASH_MESSAGE: &str = "the process ends here as a test has asked: ";

/// A log entry by which a transaction makes a step.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum TxnEntry {
    /// All of a transaction of one group.
    Commit,
    /// Locks where the primary is.
    PreparePrimary,
    /// Locks elsewhere.
    PrepareSecondary,
    /// The commit point of a transaction of several groups.
    Decide,
    /// Makes the locks elsewhere versions.
    ResolveCommitted,
    /// Removes locks of what was rolled back.
    ResolveRolledBack,
    /// Records, where the primary is, that it is rolled back.
    Rollback,
    /// Keeps the lock on the primary alive.
    Heartbeat,
    /// Notes, where the primary is, that no lock is left.
    Finish,
}

impl TxnEntry {
    /// All of them.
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

/// How far an entry has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Moment {
    /// Its coordinator is about to send it.
    Unsent,
    /// The leader of the group has a timestamp for it, and has not handed it to Raft.
    Unproposed,
    /// A majority has it in the log; the leader has not applied it.
    Committed,
    /// The leader has applied it and told nobody.
    Applied,
    /// Its coordinator has the answer and has told nobody.
    Answered,
}

impl Moment {
    /// All of them, in their order.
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

    /// Whether it happens on the coordinator of the transaction, otherwise on the leader of the group.
    pub const fn is_on_the_coordinator(self) -> bool {
        matches!(self, Moment::Unsent | Moment::Answered)
    }
}

named! {
    /// A place to crash at, apart from those before and after the entries of transactions and moves.
    Place {
        /// A replica is to be added, and what lay in its place is gone.
        ReplicaAddCleared: "replica.add.cleared";
        /// It is noted on disk that the replica is there.
        ReplicaAddRecorded: "replica.add.recorded";
        /// The replica is open.
        ReplicaAddOpened: "replica.add.opened";
        /// It is noted on disk that the replica is to go.
        ReplicaRemoveRecorded: "replica.remove.recorded";
        /// The replica's data is gone.
        ReplicaRemoveCleared: "replica.remove.cleared";
        /// The replica's log is gone, its state machine is not.
        ReplicaClearStore: "replica.clear.store";
        /// All locks of a transaction stand.
        TxnPrepared: "txn.prepared";
        /// The transaction has its commit timestamp.
        TxnTimestamped: "txn.timestamped";
        /// What it has read was found unchanged.
        TxnRefreshed: "txn.refreshed";
        /// A coordinator knows by its map which group to ask, and has not asked it.
        RequestRouted: "request.routed";
        /// The leader has timestamps for some writes, and has not handed them to Raft.
        WriteTimestamped: "write.timestamped";
        /// The leader may serve a read, and has not looked at the store.
        ReadAdmitted: "read.admitted";
        /// The oracle has proved that it leads, and has not issued what it was asked for.
        OracleProven: "oracle.proven";
        /// The oracle knows up to where it wants to issue timestamps, and has not asked its group to remember that.
        OracleCeiling: "oracle.ceiling";
        /// The node hears of newer routes than it knows. While a test wants it to wait here, it hears of none, and goes on with
        /// those that it has.
        RoutesHeard: "routes.heard";
        /// The same of where nodes and replicas are.
        TopologyHeard: "topology.heard";
        /// A leader has seen that the members of its group are not those that are wanted, and has not asked the catalog.
        MembersDiffer: "members.differ";
        /// Raft has another leader, and this replica has not ended its own leadership.
        LeadershipLost: "leadership.lost";
        /// The leader has proved that it leads, and has not looked for writes that a read has to wait for.
        ReadProven: "read.proven";
        /// A scan has passed the gates, and has not looked at a row.
        ScanAdmitted: "scan.admitted";
        /// Entries are committed, and not applied.
        ApplyBegun: "apply.begun";
        /// Entries that change what readers judge by are written to the store, and readers have not been told.
        ApplyWritten: "apply.written";
        /// It is time for a replica to flush its store.
        StoreFlush: "store.flush";
        /// It is time for a replica to remove what was deleted.
        StoreSweep: "store.sweep";
        /// The writer of the log has taken requests for a batch, and has not made it.
        LogTaken: "log.taken";
        /// A batch of the log is durable, and nobody has been told.
        LogWritten: "log.written";
        /// The same of a vote.
        LogVoted: "log.voted";
        /// The same of the removal of a log's end.
        LogTruncated: "log.truncated";
        /// The files of a snapshot have come and were found intact, and it is not installed.
        SnapshotReceived: "snapshot.received";
    }
}

/// A place in the code at which a test can end the process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CrashPoint {
    /// A single one.
    At(Place),
    /// Before or after an entry of a transaction.
    Txn(TxnEntry, Moment),
    /// Before or after an entry of a move in the log of its source or of its target.
    Move(MoveEntry, Moment),
    /// Before or after an entry of a move in the catalog.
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
    /// All of them.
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
        CrashPoint::all()
            .find(|point| point.to_string() == text)
            .ok_or_else(|| format!("there is no crash point {text}"))
    }
}

/// Ends the process here if a test has armed `point`.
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
        // Whoever else comes to a point in that moment waits for the end and says nothing.
        static END: std::sync::Once = std::sync::Once::new();
        END.call_once(|| {
            say(CRASH_MESSAGE, point);
            std::process::abort();
        });
    }
}

/// Tells a test that the process came somewhere; without a reader there is nothing to tell. In one piece, so that nothing comes in between.
fn say(words: &str, name: impl fmt::Display) {
    let _ = std::io::Write::write_all(&mut std::io::stderr(), format!("{words}{name}\n").as_bytes());
}

/// Somebody has come to `point`: ends the process if a test has armed it. If one wants him to wait, says so, and returns the pauses
/// that he has to make, which come to an end when he is let go.
#[inline]
pub fn pauses_at(point: CrashPoint) -> Option<impl Iterator<Item = Duration> + Send> {
    /// Between the first two looks at whether a test lets go on who waits; then twice as long each time.
    const FIRST: Duration = Duration::from_millis(2);
    /// Thousands may wait at one point.
    const LAST: Duration = Duration::from_millis(512);
    crash_point(point);
    is_held_at(point).then(|| {
        say(HOLD_MESSAGE, point);
        let pauses = std::iter::successors(Some(FIRST), |pause| Some((*pause * 2).min(LAST)));
        pauses.take_while(move |_| is_kept_at(point))
    })
}

/// Whether a test wants whoever comes to `point` to wait there.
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

/// Whether a test wants whoever waits at `point` already to go on waiting.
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

/// Whether a test may have armed any point: to find out whether one is reached may take work.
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
    fn points_are_found_by_names_of_their_own() {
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
    fn of_all_who_come_to_a_point_at_once_one_ends_the_process() {
        if std::env::var_os(CRASH_AT).is_some() {
            let together = std::sync::Barrier::new(16);
            std::thread::scope(|scope| {
                for _ in 0..16 {
                    scope.spawn(|| {
                        together.wait();
                        crash_point(Place::TxnPrepared);
                    });
                }
            });
            panic!("nobody ended the process");
        }
        for _ in 0..20 {
            let output = drover_subprocess::this_test().env(CRASH_AT, "txn.prepared").output().unwrap();
            let said = String::from_utf8(output.stderr).unwrap();
            assert_eq!(said, format!("{CRASH_MESSAGE}txn.prepared\n"), "{}", output.status);
        }
    }

    /// The text of all sources of the workspace but this file.
    fn sources() -> String {
        // As cargo says when it runs the tests: what was said to the compiler may be a checkout that is gone.
        let here = std::env::var_os("CARGO_MANIFEST_DIR").expect("cargo runs the tests");
        let mut folders = vec![std::path::Path::new(&here).join("..")];
        let mut text = String::new();
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                match path.extension().and_then(|extension| extension.to_str()) {
                    _ if path.is_dir() && !path.ends_with("tests") => folders.push(path),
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
    fn the_code_comes_to_every_point_of_the_table_and_to_no_other() {
        let text = sources();
        for place in Place::ALL {
            let calls =
                ["crash_point", "reached"].map(|call| text.matches(&format!("{call}(Place::{place:?})")).count());
            assert_eq!(calls.iter().sum::<usize>(), 1, "{place:?}");
        }
        for bug in InjectedBug::ALL {
            assert_eq!(text.matches(&format!("is_injected(InjectedBug::{bug:?})")).count(), 1, "{bug:?}");
        }
        // The other calls are those of `TxnCrash` and `MoveCrash`, which take every entry and moment.
        let of_places = text.matches("crash_point(Place::").count();
        assert_eq!(text.matches("crash_point(").count(), of_places + 2);
        for moment in Moment::ALL {
            assert!(text.contains(&format!("Moment::{moment:?})")), "{moment:?}");
        }
    }
}
