//! Lines of the nodes' logs that are loud, and those that belong to what was broken.

use drover_guards::CRASH_MESSAGE;
use serde_json::{Map, Value};

use crate::cluster::Ending;
use crate::nemesis::{Fault, Mended, Note};

/// How the log tells of a panic.
pub const PANIC: &str = "panic: the process is aborted";

/// The newest file of the Raft log ends in the middle of a batch that nobody was told of: its node was killed.
const TORN: &str = "Truncating log file due to broken batch";
/// What the operating system says of a disk that fails. The log cannot go on behind a sync that has failed, so it may come with a panic.
const FAILED: (&str, &[Fault]) =
    ("Input/output error", &[Fault::Power, Fault::WriteError, Fault::SyncError, Fault::ReadError]);
/// Who stops a replica, or all of them, by letting a call fail.
const STOPS: &[Fault] = &[Fault::WriteError, Fault::SyncError, Fault::ReadError];

/// What nodes say when they start, whatever breaks.
const STARTS: [&str; 2] = [
    "few files may be open",
    // The self-test: what clients see must give it away.
    "this server runs without safety guards",
];

/// Lines of the logs at WARN or above that are brought about by any fault, or by one of these. Everything else at these levels is a
/// problem; so is each of these where nothing breaks, as when all is healed and at rest.
const EXPECTED: [(&str, &[Fault]); 12] = [
    ("peer cannot be used", &[]),
    ("handshake refused", &[]),
    ("snapshot was not installed", &[]),
    ("the addresses of the nodes are not noted", &[]),
    (
        TORN,
        &[
            Fault::Kill,
            Fault::Snapshot,
            Fault::CrashTxn,
            Fault::CrashMove,
            Fault::Probe,
            Fault::Replace,
            Fault::ReadError,
        ],
    ),
    // Its record was taken away.
    ("a replica is lost", &[Fault::Probe]),
    ("the machine was suspended", &[Fault::Pause, Fault::Probe]),
    ("this node's clock is far ahead of the timestamps", &[Fault::Clock]),
    ("this machine's clock is far behind the oracle's", &[Fault::Clock]),
    // The leader was itself removed, or is not it any more.
    ("has to forward request to", &[Fault::Membership, Fault::Replace, Fault::Damage]),
    // A replica goes while somebody compares it with others, or adds up a range of it.
    ("somebody still reads from its store", &[Fault::Membership, Fault::Replace, Fault::Damage]),
    // Two of them at once.
    ("is already undergoing a configuration change", &[Fault::Membership, Fault::Replace, Fault::Damage]),
];

/// The same of a node whose files were harmed, by any harm or by one of these, until that is mended. Others that say so have found
/// something.
const HARMED: [(&str, &[Fault]); 10] = [
    FAILED,
    ("the replica has stopped", STOPS),
    ("write failed", STOPS),
    ("the log store has stopped after a failed write", STOPS),
    ("the replica's store failed", STOPS),
    ("the disk is full", &[Fault::DiskFull]),
    ("half of the reserve is gone", &[Fault::DiskFull]),
    ("No space left", &[Fault::DiskFull]),
    // Found by the replica whose file it is, by reads of it, and by whatever else reads there.
    ("store is corrupt", &[Fault::Damage]),
    ("Corruption", &[Fault::Damage]),
];

/// The same of what may come up late: how a log ends that was written then, and what the parts of a node say of each other when one of
/// them has ended. That tells no reason.
const LATE: [(&str, &[Fault]); 9] = [
    (TORN, &[]),
    ("Truncating log file due to broken header", &[Fault::Power, Fault::SyncError]),
    // Raft stops in every group of a node whose log cannot be written, and each of its parts says so.
    ("channel closed", STOPS),
    ("error: raft stopped", STOPS),
    ("failed to receive from RaftCore", &[]),
    ("failed to send RaftMsg to RaftCore", &[]),
    ("stream_append: RaftCore stopped", &[]),
    ("sm::Worker may have shutdown", &[]),
    // Whatever the heartbeats have to tell it.
    ("to RaftCore; when:(", &[]),
];

/// How the names of files end that a line may be about: one of them, or none.
const FILES: [&str; 2] = [".sst", ".raftlog"];

/// Whether a line belongs to what was broken.
pub(super) fn is_expected(line: &str, faults: &[Fault]) -> bool {
    !is_panic(line) && (STARTS.iter().any(|part| line.contains(part)) || is_in(&EXPECTED, line, faults))
}

/// Whether a process has ended for what was broken. Those that a disk has ended which was harmed are not among these endings.
pub fn is_explained(ending: &Ending, faults: &[Fault]) -> bool {
    ending.said.contains(CRASH_MESSAGE) && faults.iter().any(|fault| fault.crashes_at_points())
}

/// Whether a line belongs to what was done to the files of the node that says it: to this file, if it names one. `is_over`: that was
/// mended in between.
fn is_by(note: &Note, line: &str, is_over: bool) -> bool {
    let is_of_others = |file: &String| !line.contains(file) && FILES.iter().any(|ending| line.contains(ending));
    let is_in = |table: &[(&str, &[Fault])]| is_in(table, line, &[note.fault]);
    !note.file.as_ref().is_some_and(is_of_others)
        && match is_panic(line) {
            true => !is_over && is_in(&[FAILED]),
            false => is_in(&LATE) || (!is_over && is_in(&HARMED)),
        }
}

fn is_panic(line: &str) -> bool {
    line.contains("panicked at") || line.contains(PANIC)
}

fn is_in(table: &[(&str, &[Fault])], line: &str, faults: &[Fault]) -> bool {
    let by = |causes: &[Fault]| faults.iter().any(|fault| causes.is_empty() || causes.contains(fault));
    table.iter().any(|(part, causes)| line.contains(part) && by(causes))
}

/// The lines of a log at WARN or above and panics, without their times and numbers; but for those that belong to what was
/// done to the files of its node, as notes in the log tell, and was not over in between.
pub fn loud(log: &str) -> Vec<String> {
    let notes: Vec<(usize, Note)> = placed(log, Note::parse);
    let ends: Vec<(usize, Mended)> = placed(log, Mended::parse);
    let is_over = |at: usize, (noted, note): &(usize, Note)| {
        let is_between = |(end, mended): &&(usize, Mended)| mended.ends(note) && (at < *end) != (noted < end);
        // A store finds out late that there is room again.
        ends.iter().filter(is_between).count() > usize::from(note.fault == Fault::DiskFull)
    };
    let is_excused = |at: usize, line: &str| {
        notes.iter().any(|noted| is_by(&noted.1, line, false) && (!is_over(at, noted) || is_by(&noted.1, line, true)))
    };
    let is_loud = |(_, line): &(usize, &str)| {
        let mut words = line.split_whitespace().take(3);
        let json = line.contains("\"level\":\"WARN\"") || line.contains("\"level\":\"ERROR\"");
        words.any(|word| word == "WARN" || word == "ERROR") || json || line.contains("panicked at")
    };
    let lines = log.lines().enumerate().filter(is_loud).map(|(at, line)| (at, plain(line)));
    lines.filter(|(at, line)| !is_excused(*at, line)).map(|(_, line)| without_numbers(&line)).collect()
}

/// What the lines of a log are read as, with their places.
fn placed<T>(log: &str, parse: impl Fn(&str) -> Option<T>) -> Vec<(usize, T)> {
    log.lines().enumerate().filter_map(|(at, line)| Some((at, parse(line)?))).collect()
}

/// A JSON object as a line for people; anything else as it is.
fn plain(line: &str) -> String {
    let Ok(mut fields) = serde_json::from_str::<Map<String, Value>>(line) else { return line.to_owned() };
    let mut take = |name: &str| match fields.remove(name) {
        Some(Value::String(text)) => Some(text),
        other => other.map(|other| other.to_string()),
    };
    let (level, target, message) = (take("level"), take("target"), take("message"));
    let target = take("log.target").or(target);
    let mut text = [level, target, message].map(Option::unwrap_or_default).join(" ");
    let rest =
        fields.into_iter().filter(|(name, _)| name != "timestamp" && name != "backtrace" && !name.starts_with("log."));
    rest.for_each(|(name, value)| {
        text.push_str(&format!(" {name}={}", value.as_str().map_or(value.to_string(), str::to_owned)))
    });
    text
}

/// A line from its level on, with every run of digits as one sign.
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
    fn what_a_node_says_of_its_files_is_expected_where_these_were_harmed_and_nowhere_else() {
        let panic = |why: &str| format!("{PANIC} place=log_file.rs panic={why}");
        let (of_sync, of_space) =
            (panic("fdatasync: Input/output error (os error 5)"), panic("No space left on device"));
        let bad = "store is corrupt: Corruption: block checksum mismatch in /n2/data/groups/3/000012.sst offset 0";
        let table = [
            (Some((Fault::Damage, Some("000012.sst"))), bad, true),
            (Some((Fault::Damage, Some("000013.sst"))), bad, false),
            (Some((Fault::Damage, Some("0000000000000007.raftlog"))), "Corruption: no file is named", true),
            (Some((Fault::DiskFull, None)), bad, false),
            (None, bad, false),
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
        for (harm, message, belongs) in table {
            let line = format!("ERROR drover {message}\n");
            let note = harm.map(|(fault, file)| Note { fault, file: file.map(str::to_owned) }.line());
            // It may be noted when the node has said so.
            let log = line + &note.unwrap_or_default();
            let left = loud(&log);
            assert_eq!(left.is_empty(), belongs, "{log}");
            assert!(left.iter().all(|line| !is_expected(line, Fault::ALL)), "{log}");
        }
    }

    #[test]
    fn what_a_node_says_of_its_files_is_expected_until_they_are_mended() {
        use Fault::{Damage, DiskFull, WriteError};
        let (stopped, full) = ("ERROR drover the replica has stopped", "WARN drover the disk is full");
        let (corrupt, torn) = ("ERROR drover store is corrupt", format!("WARN raft_engine {TORN}"));
        let harm = |fault| Note { fault, file: None }.line();
        let mended = |fault| Mended { fault }.line();
        // What the log of a node says, and which of its lines are left.
        let table = [
            (vec![harm(WriteError), stopped.into(), mended(None)], vec![]),
            (vec![stopped.into(), harm(WriteError), mended(None)], vec![]),
            (vec![harm(WriteError), mended(None), stopped.into()], vec![stopped]),
            (vec![stopped.into(), mended(None), harm(WriteError)], vec![stopped]),
            (vec![harm(WriteError), mended(None), stopped.into(), harm(WriteError)], vec![]),
            (vec![harm(WriteError), mended(Some(Damage)), stopped.into()], vec![]),
            // It is found when the node starts the next time.
            (vec![harm(WriteError), mended(None), torn], vec![]),
            (vec![harm(Damage), mended(None), corrupt.into()], vec![]),
            (vec![harm(Damage), mended(Some(Damage)), corrupt.into()], vec![corrupt]),
            (vec![harm(DiskFull), mended(None), full.into()], vec![]),
            (vec![harm(DiskFull), mended(None), mended(None), full.into()], vec![full]),
        ];
        for (log, left) in table {
            assert_eq!(loud(&log.join("\n")), left, "{log:?}");
        }
    }

    #[test]
    fn what_faults_bring_about_is_a_problem_where_nothing_breaks() {
        let (link, start) = ("WARN peer cannot be used node=#", "ERROR this server runs without safety guards");
        let table: [(&str, &[Fault], bool); 7] = [
            // No fault does that.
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
    fn a_process_ends_by_itself_only_for_what_was_broken() {
        let ending = |said: &str| Ending { node: 1, status: "signal: 6 (SIGABRT)".to_owned(), said: said.to_owned() };
        let asked = ending(&format!("{CRASH_MESSAGE}txn.prepared"));
        assert!(is_explained(&asked, &[Fault::Kill, Fault::CrashTxn]) && !is_explained(&asked, &[Fault::Kill]));
        for said in ["free(): invalid pointer", "drover server: cannot read identity: Input/output error"] {
            assert!(!is_explained(&ending(said), Fault::ALL), "{said}");
        }
    }

    #[test]
    fn lines_of_logs_are_loud_by_their_level_and_counted_without_numbers() {
        let log = "2026-01-01T00:00:00Z  INFO a: said \"WARN\" once more\n2026-01-01T00:00:00Z  WARN a: peer 17 is gone\n\
                   thread 'x' panicked at src/a.rs:1\n";
        assert_eq!(loud(log), ["WARN a: peer # is gone", "thread 'x' panicked at src/a.rs:#"]);
    }

    #[test]
    fn lines_that_are_objects_are_put_into_words() {
        let log = r#"{"timestamp":"2026","level":"WARN","message":"broken (queue=Append, seq=7)","log.target":"raft_engine","log.line":9,"target":"log"}
{"timestamp":"2026","level":"ERROR","message":"the disk fails","error":"os error 5)","group":"2","target":"drover"}
{"timestamp":"2026","level":"ERROR","message":"panic","backtrace":"0: a\n1: b","panic":"fdatasync","target":"drover"}
{"timestamp":"2026","level":"INFO","message":"WARN","target":"drover"}"#;
        let expect = [
            "WARN raft_engine broken (queue=Append, seq=#)",
            "ERROR drover the disk fails error=os error #) group=#",
            "ERROR drover panic panic=fdatasync",
        ];
        assert_eq!(loud(log), expect);
    }
}
