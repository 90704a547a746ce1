//! Finds warnings and errors in node logs and decides which of them the injected faults explain.
//!
//! The tables hold fragments of messages from the server and its dependencies. Update them when a message changes.

use drover_guards::CRASH_MESSAGE;
use serde_json::{Map, Value};

use crate::cluster::Exit;
use crate::nemesis::{Fault, FaultMarker, HealMarker};

/// The server's log message for a panic.
pub const PANIC: &str = "panic: the process is aborted";

/// The node was killed, so its newest Raft log file ends in a partial, unacknowledged batch.
const TORN: &str = "Truncating log file due to broken batch";
/// The OS error of a failing disk. It may appear in a panic, because the log cannot continue after a failed sync.
const FAILED: (&str, &[Fault]) =
    ("Input/output error", &[Fault::Power, Fault::WriteError, Fault::SyncError, Fault::ReadError]);
/// Part of the messages about a replica or a copy with wrong data.
const DIVERGED: &str = "differs from";
/// Faults that stop replicas by failing a system call.
const STOPS: &[Fault] = &[Fault::WriteError, Fault::SyncError, Fault::ReadError];
/// Faults that add and remove replicas.
const CHANGES_MEMBERS: &[Fault] = &[Fault::Membership, Fault::Replace, Fault::Damage, Fault::BadDisk, Fault::Planner];

/// Startup warnings, which are expected in any run.
const STARTUP_WARNINGS: [&str; 5] = [
    // Some faults restart a node with other flags.
    "the last start had",
    // Nodes in network namespaces do not listen on loopback.
    "there is no TLS or authentication",
    "few files may be open",
    // An older release or a fault made the directory.
    "other users have access to the data directory",
    // The self-test must detect a disabled guard from its effects, not from this line.
    "this server runs without safety guards",
];

/// Expected warnings and errors, each with the faults that cause it (empty for any fault). Any other warning or error
/// fails the run. So do these in a run without faults, or after recovery.
const EXPECTED: [(&str, &[Fault]); 16] = [
    // A process that reloads late misses a step of the rotation.
    ("cannot connect with TLS", &[Fault::Certificates]),
    ("refused a connection", &[Fault::Certificates]),
    ("cannot reload a certificate file", &[Fault::Certificates]),
    ("peer cannot be used", &[]),
    ("a peer has shorter timers", &[]),
    ("handshake refused", &[]),
    ("snapshot was not installed", &[]),
    ("cannot save the node addresses", &[]),
    (
        TORN,
        &[
            Fault::Kill,
            Fault::Planner,
            Fault::PartialPartition,
            Fault::Snapshot,
            Fault::CrashTxn,
            Fault::CrashMove,
            Fault::Probe,
            Fault::Replace,
            Fault::ReadError,
            Fault::BadDisk,
        ],
    ),
    // A batch that rotates the log makes many calls, whose delays add up.
    ("the disk is stalled", &[Fault::StalledDisk, Fault::SlowDisk]),
    ("the machine was suspended", &[Fault::Pause, Fault::Probe]),
    ("confirms this node's clock", SKEWS_CLOCKS),
    ("this machine's clock is far behind the oracle's", &[Fault::Clock]),
    // The leader was removed or lost leadership.
    ("has to forward request to", CHANGES_MEMBERS),
    // A replica is removed during a digest comparison or range checksum.
    ("its store still has readers", CHANGES_MEMBERS),
    // Two membership changes overlap.
    ("is already undergoing a configuration change", CHANGES_MEMBERS),
];

/// Like [`EXPECTED`], but only on a node with a disk fault, and only until it is healed. On any other node these lines
/// indicate a real problem.
const DISK_ERRORS: [(&str, &[Fault]); 17] = [
    FAILED,
    ("the replica has stopped", STOPS),
    ("the replica is damaged", STOPS),
    ("cannot record that the replica is untrusted", STOPS),
    ("write failed", STOPS),
    ("the log store has stopped after a failed write", STOPS),
    ("the replica's store failed", STOPS),
    ("the disk is full", &[Fault::DiskFull]),
    ("half of the reserve is gone", &[Fault::DiskFull]),
    ("No space left", &[Fault::DiskFull]),
    // Logged by the replica that owns the file and by any reader of it.
    ("store is corrupt", &[Fault::Damage]),
    ("Corruption", &[Fault::Damage]),
    ("cannot trust its Raft log", &[Fault::Damage]),
    ("the Raft log is damaged", &[Fault::Damage]),
    ("the Raft log cannot be read", &[Fault::Damage]),
    ("waiting to rejoin", &[Fault::Damage]),
    ("gave up its replicas", &[Fault::Damage]),
];

/// Aftereffects of a disk fault, which may appear after healing: a torn log tail, or one component reporting that
/// another has stopped. These lines give no cause.
const AFTEREFFECTS: [(&str, &[Fault]); 9] = [
    (TORN, &[]),
    // When the log is unwritable, Raft stops in every group on the node and each component logs that.
    ("channel closed", STOPS),
    ("error: raft stopped", STOPS),
    ("failed to receive from RaftCore", &[]),
    ("failed to send RaftMsg to RaftCore", &[]),
    ("stream_append: RaftCore stopped", &[]),
    ("the state machine worker stopped", &[]),
    ("sm::Worker may have shutdown", &[]),
    // Matches any notification from the heartbeat workers.
    ("to RaftCore; when:(", &[]),
];

/// Faults that make a wall clock differ from the others, or from the monotonic clock.
const SKEWS_CLOCKS: &[Fault] =
    &[Fault::Clock, Fault::PauseClocks, Fault::LeaseClock, Fault::LeaseClockBeyond, Fault::Probe];

/// Suffixes that show whether a line refers to a specific file.
const FILES: [&str; 2] = [".sst", ".raftlog"];

/// Whether the injected faults explain a log line.
pub(super) fn is_expected(line: &str, faults: &[Fault]) -> bool {
    !is_panic(line) && (STARTUP_WARNINGS.iter().any(|part| line.contains(part)) || is_in(&EXPECTED, line, faults))
}

/// Whether an armed crash point explains an exit. Exits caused by disk faults have already been discarded.
pub fn is_explained(exit: &Exit, faults: &[Fault]) -> bool {
    exit.message.contains(CRASH_MESSAGE) && faults.iter().any(|fault| fault.crashes_at_points())
}

/// Whether a disk fault on the logging node explains a line. A line that names a file must name the affected one.
/// `is_over` means that the node was healed between the fault and the line.
fn explains(note: &FaultMarker, line: &str, is_over: bool) -> bool {
    let is_of_others = |file: &String| !line.contains(file) && FILES.iter().any(|suffix| line.contains(suffix));
    let is_in = |table: &[(&str, &[Fault])]| is_in(table, line, &[note.fault]);
    !note.file.as_ref().is_some_and(is_of_others)
        && match is_panic(line) {
            true => !is_over && is_in(&[FAILED]),
            // Any reader of a harmed file may fail. But no harm changes data and leaves its checksums valid.
            false if note.fault == Fault::BadDisk && !is_over => !line.contains(DIVERGED),
            false => is_in(&AFTEREFFECTS) || (!is_over && is_in(&DISK_ERRORS)),
        }
}

fn is_panic(line: &str) -> bool {
    line.contains("panicked at") || line.contains(PANIC)
}

fn is_in(table: &[(&str, &[Fault])], line: &str, faults: &[Fault]) -> bool {
    let by = |causes: &[Fault]| faults.iter().any(|fault| causes.is_empty() || causes.contains(fault));
    table.iter().any(|(part, causes)| line.contains(part) && by(causes))
}

/// Returns a log's warnings, errors and panics without timestamps and numbers. Omits lines explained by a disk fault
/// that the log marks as active.
pub fn warnings(log: &str) -> Vec<String> {
    let notes: Vec<(usize, FaultMarker)> = placed(log, FaultMarker::parse);
    let ends: Vec<(usize, HealMarker)> = placed(log, HealMarker::parse);
    let is_over = |at: usize, (noted, note): &(usize, FaultMarker)| {
        let is_between = |(end, healed): &&(usize, HealMarker)| healed.ends(note) && (at < *end) != (noted < end);
        // A store is slow to notice freed space, so allow one more round.
        ends.iter().filter(is_between).count() > usize::from(note.fault == Fault::DiskFull)
    };
    let is_excused = |at: usize, line: &str| {
        notes
            .iter()
            .any(|noted| explains(&noted.1, line, false) && (!is_over(at, noted) || explains(&noted.1, line, true)))
    };
    let is_warning = |(_, line): &(usize, &str)| {
        let mut words = line.split_whitespace().take(3);
        let json = line.contains("\"level\":\"WARN\"") || line.contains("\"level\":\"ERROR\"");
        words.any(|word| word == "WARN" || word == "ERROR") || json || line.contains("panicked at")
    };
    let lines = log.lines().enumerate().filter(is_warning).map(|(at, line)| (at, plain(line)));
    lines.filter(|(at, line)| !is_excused(*at, line)).map(|(_, line)| without_numbers(&line)).collect()
}

/// Returns the lines that `parse` accepts, with their positions.
fn placed<T>(log: &str, parse: impl Fn(&str) -> Option<T>) -> Vec<(usize, T)> {
    log.lines().enumerate().filter_map(|(at, line)| Some((at, parse(line)?))).collect()
}

/// Renders a JSON log line as text. Other lines are unchanged.
fn plain(line: &str) -> String {
    let Ok(mut fields) = serde_json::from_str::<Map<String, Value>>(line) else { return line.to_owned() };
    let mut take = |name: &str| match fields.remove(name) {
        Some(Value::String(text)) => Some(text),
        other => other.map(|other| other.to_string()),
    };
    let level = take("level");
    let target = take("target");
    let message = take("message");
    let target = take("log.target").or(target);
    let mut text = [level, target, message].map(Option::unwrap_or_default).join(" ");
    let rest =
        fields.into_iter().filter(|(name, _)| name != "timestamp" && name != "backtrace" && !name.starts_with("log."));
    rest.for_each(|(name, value)| {
        text.push_str(&format!(" {name}={}", value.as_str().map_or(value.to_string(), str::to_owned)))
    });
    text
}

/// Drops the text before the level and replaces each run of digits with `#`.
fn without_numbers(line: &str) -> String {
    let from = ["WARN", "ERROR"].iter().filter_map(|level| line.find(level)).min().unwrap_or(0);
    let mut text = String::new();
    for c in line[from..].chars() {
        let c = if c.is_ascii_digit() { '#' } else { c };
        if !(c == '#' && text.ends_with('#')) {
            text.push(c);
        }
    }
    text.truncate(text.char_indices().nth(400).map_or(text.len(), |(at, _)| at));
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_errors_are_expected_only_for_the_affected_files() {
        let panic = |why: &str| format!("{PANIC} place=log_file.rs panic={why}");
        let of_sync = panic("fdatasync: Input/output error (os error 5)");
        let of_space = panic("No space left on device");
        let bad = "store is corrupt: Corruption: block checksum mismatch in /n2/data/groups/3/000012.sst offset 0";
        let table = [
            (Some((Fault::Damage, Some("000012.sst"))), bad, true),
            (Some((Fault::Damage, Some("000013.sst"))), bad, false),
            (Some((Fault::Damage, Some("0000000000000007.raftlog"))), "Corruption: no file is named", true),
            (Some((Fault::DiskFull, None)), bad, false),
            (None, bad, false),
            (Some((Fault::BadDisk, None)), bad, true),
            (Some((Fault::BadDisk, None)), "a copy differs from its source", false),
            (Some((Fault::BadDisk, None)), &of_sync[..], false),
            (Some((Fault::Power, None)), "this node cannot trust its Raft log", false),
            (Some((Fault::WriteError, Some("MANIFEST-000005"))), "the replica has stopped why=channel closed", true),
            (Some((Fault::Power, None)), "failed to receive from RaftCore", true),
            (None, "failed to receive from RaftCore", false),
            (Some((Fault::DiskFull, None)), "failed to send Seen a higher vote to RaftCore; when:(x)", true),
            (None, "failed to send Seen a higher vote to RaftCore; when:(x)", false),
            (Some((Fault::SyncError, None)), &of_sync[..], true),
            (None, &of_sync[..], false),
            (Some((Fault::DiskFull, None)), "No space left on device (os error 28)", true),
            (Some((Fault::DiskFull, None)), &of_space[..], false),
        ];
        for (injected, message, belongs) in table {
            let line = format!("ERROR drover {message}\n");
            let note = injected.map(|(fault, file)| FaultMarker { fault, file: file.map(str::to_owned) }.line());
            // The marker may follow the node's message.
            let log = line + &note.unwrap_or_default();
            let left = warnings(&log);
            assert_eq!(left.is_empty(), belongs, "{log}");
            assert!(left.iter().all(|line| !is_expected(line, Fault::ALL)), "{log}");
        }
    }

    #[test]
    fn disk_errors_are_expected_until_healing() {
        use Fault::{Damage, DiskFull, WriteError};
        let stopped = "ERROR drover the replica has stopped";
        let full = "WARN drover the disk is full";
        let corrupt = "ERROR drover store is corrupt";
        let torn = format!("WARN raft_engine {TORN}");
        let injected = |fault| FaultMarker { fault, file: None }.line();
        let healed = |fault| HealMarker { fault }.line();
        // The log, and the lines that remain unexplained.
        let table = [
            (vec![injected(WriteError), stopped.into(), healed(None)], vec![]),
            (vec![stopped.into(), injected(WriteError), healed(None)], vec![]),
            (vec![injected(WriteError), healed(None), stopped.into()], vec![stopped]),
            (vec![stopped.into(), healed(None), injected(WriteError)], vec![stopped]),
            (vec![injected(WriteError), healed(None), stopped.into(), injected(WriteError)], vec![]),
            (vec![injected(WriteError), healed(Some(Damage)), stopped.into()], vec![]),
            // The node finds the torn tail at its next start.
            (vec![injected(WriteError), healed(None), torn], vec![]),
            (vec![injected(Damage), healed(None), corrupt.into()], vec![]),
            (vec![injected(Damage), healed(Some(Damage)), corrupt.into()], vec![corrupt]),
            (vec![injected(DiskFull), healed(None), full.into()], vec![]),
            (vec![injected(DiskFull), healed(None), healed(None), full.into()], vec![full]),
        ];
        for (log, left) in table {
            assert_eq!(warnings(&log.join("\n")), left, "{log:?}");
        }
    }

    #[test]
    fn fault_warnings_are_unexpected_without_faults() {
        let link = "WARN peer cannot be used node=#";
        let start = "ERROR this server runs without safety guards";
        let table: [(&str, &[Fault], bool); 7] = [
            // No fault explains this line.
            ("WARN drover_fsm::moving::import a copy differs from its source job=# shard=#", Fault::ALL, false),
            (link, &[], false),
            (link, &[Fault::Move], true),
            (start, &[], true),
            ("WARN the machine was suspended", &[Fault::Pause], true),
            ("WARN the machine was suspended", &[Fault::Move], false),
            ("ERROR thread panicked at peer cannot be used", &[Fault::Move], false),
        ];
        for (line, faults, expect) in table {
            assert_eq!(is_expected(line, faults), expect, "{line}: {faults:?}");
        }
    }

    #[test]
    fn only_an_armed_crash_explains_an_exit() {
        let exit =
            |message: &str| Exit { node: 1, status: "signal: 6 (SIGABRT)".to_owned(), message: message.to_owned() };
        let armed = exit(&format!("{CRASH_MESSAGE}txn.prepared"));
        assert!(is_explained(&armed, &[Fault::Kill, Fault::CrashTxn]) && !is_explained(&armed, &[Fault::Kill]));
        for message in ["free(): invalid pointer", "drover server: cannot read identity: Input/output error"] {
            assert!(!is_explained(&exit(message), Fault::ALL), "{message}");
        }
    }

    #[test]
    fn warnings_are_selected_by_level_and_normalized() {
        let log = "2026-01-01T00:00:00Z  INFO a: said \"WARN\" once more\n2026-01-01T00:00:00Z  WARN a: peer 17 is gone\n\
                   thread 'x' panicked at src/a.rs:1\n";
        assert_eq!(warnings(log), ["WARN a: peer # is gone", "thread 'x' panicked at src/a.rs:#"]);
    }

    #[test]
    fn json_lines_are_rendered_as_text() {
        let log = r#"{"timestamp":"2026","level":"WARN","message":"broken (queue=Append, seq=7)","log.target":"raft_engine","log.line":9,"target":"log"}
{"timestamp":"2026","level":"ERROR","message":"the disk fails","error":"os error 5)","group":"2","target":"drover"}
{"timestamp":"2026","level":"ERROR","message":"panic","backtrace":"0: a\n1: b","panic":"fdatasync","target":"drover"}
{"timestamp":"2026","level":"INFO","message":"WARN","target":"drover"}"#;
        let expect = [
            "WARN raft_engine broken (queue=Append, seq=#)",
            "ERROR drover the disk fails error=os error #) group=#",
            "ERROR drover panic panic=fdatasync",
        ];
        assert_eq!(warnings(log), expect);
    }
}
