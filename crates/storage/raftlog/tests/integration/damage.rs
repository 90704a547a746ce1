//! Tests that corrupt files and a full disk cause errors with a location, never a panic or a wrong result.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use drover_raftlog::{LogError, LogOptions, NodeLog};
use drover_rafttypes::{Entry, Vote};
use drover_types::GroupId;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt};

use crate::support::*;

const GROUPS: u64 = 2;
const CHILD_DIR: &str = "RAFTLOG_TEST_DIR";

type Contents = Vec<(Option<Vote>, Vec<Entry>)>;

/// Writes a vote and an append to each group, `rounds` times. Returns a copy of the files as a kill would leave them,
/// and the expected contents before the first batch and after each batch.
async fn history(options: &LogOptions, rounds: u64) -> (tempfile::TempDir, Vec<Contents>) {
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path(), options).unwrap();
    let mut now: Contents = vec![(None, Vec::new()); GROUPS as usize];
    let mut after = vec![now.clone()];
    for round in 0..rounds {
        for group in 1..=GROUPS {
            let mut log = node.group(GroupId(group));
            log.save_vote(&vote(round + 1, group)).await.unwrap();
            now[group as usize - 1].0 = Some(vote(round + 1, group));
            after.push(now.clone());
            append(&mut log, entries(group, round * 3..round * 3 + 3)).await;
            now[group as usize - 1].1.extend(entries(group, round * 3..round * 3 + 3));
            after.push(now.clone());
        }
    }
    let crash_image = tempfile::tempdir().unwrap();
    copy_dir(dir.path(), crash_image.path());
    (crash_image, after)
}

async fn contents(node: &NodeLog) -> Result<Contents, std::io::Error> {
    let mut found = Vec::new();
    for group in 1..=GROUPS {
        let mut reader = node.group(GroupId(group)).get_log_reader().await;
        found.push((reader.read_vote().await?, reader.try_get_log_entries(..).await?));
    }
    Ok(found)
}

/// The result of opening a store with one damaged file.
#[derive(Debug, PartialEq)]
enum Found {
    /// An error, at open or at the first read.
    Refused(String),
    /// The contents after this many batches.
    After(usize),
}

async fn damage(
    original: &Path,
    options: &LogOptions,
    after: &[Contents],
    file: &Path,
    damage: impl Fn(&mut Vec<u8>),
) -> Found {
    let dir = tempfile::tempdir().unwrap();
    copy_dir(original, dir.path());
    let target = dir.path().join(file);
    let mut bytes = std::fs::read(&target).unwrap();
    damage(&mut bytes);
    std::fs::write(&target, bytes).unwrap();
    let node = match open(dir.path(), options) {
        Ok(node) => node,
        Err(error) => return Found::Refused(error.to_string()),
    };
    match contents(&node).await {
        Ok(found) => {
            let batches = after.iter().position(|contents| *contents == found);
            let outline = || found.iter().map(|(vote, log)| (vote.map(|v| v.leader_id.term), log.len()));
            let wrong =
                || panic!("{}: contents match no past state: {:?}", file.display(), outline().collect::<Vec<_>>());
            Found::After(batches.unwrap_or_else(wrong))
        }
        Err(error) => Found::Refused(error.to_string()),
    }
}

fn log_files(dir: &Path, suffixes: &[&str]) -> Vec<(PathBuf, u64)> {
    let ours = |path: &Path| suffixes.iter().any(|suffix| path.to_string_lossy().ends_with(suffix));
    let all = files(dir).into_iter().filter(|(path, bytes)| ours(path) && *bytes > 0);
    all.map(|(path, bytes)| (path.strip_prefix(dir).unwrap().to_owned(), bytes)).collect()
}

#[tokio::test]
async fn raft_engine_detects_flipped_bytes_at_any_offset() {
    let options = LogOptions { reclaim_bytes: 1 << 20, file_bytes: 4 << 10, ..small() };
    let (dir, after) = history(&options, 16).await;
    let files = log_files(dir.path(), &[".raftlog"]);
    assert!(files.len() > 1, "{files:?}");
    let mut refused = 0;
    for (file, bytes) in files {
        for at in (0..bytes as usize).step_by(23) {
            match damage(dir.path(), &options, &after, &file, |bytes| bytes[at] ^= 0x04).await {
                Found::Refused(error) => {
                    assert!(error.contains("log"), "{error}");
                    refused += 1;
                }
                // The flipped byte is in preallocated space after the last batch.
                Found::After(batches) => assert!(
                    batches + 1 == after.len(),
                    "{}: byte {at}: silently reverted to batch {batches} of {}",
                    file.display(),
                    after.len() - 1
                ),
            }
        }
    }
    assert!(refused > 100, "only {refused} corruptions were detected");
}

#[tokio::test]
async fn damage_that_a_read_meets_is_a_failure_of_the_whole_log() {
    let options = LogOptions::default();
    let (dir, _) = history(&options, 4).await;
    let node = open(dir.path(), &options).unwrap();
    let (file, bytes) = log_files(dir.path(), &[".raftlog"]).remove(0);
    std::fs::write(dir.path().join(file), vec![0x55; bytes as usize]).unwrap();
    assert!(node.failure().is_none() && contents(&node).await.is_err());
    assert!(node.failure().unwrap().to_string().contains("damaged"));
}

#[tokio::test]
async fn flipped_byte_error_names_file_and_offset() {
    let options = LogOptions::default();
    let (dir, after) = history(&options, 4).await;
    let (file, _) = log_files(dir.path(), &[".raftlog"]).remove(0);
    let found = damage(dir.path(), &options, &after, &file, |bytes| bytes[300] ^= 1).await;
    let Found::Refused(error) = found else { panic!("{found:?}") };
    assert!(error.contains("0000000000000001.raftlog at byte "), "{error}");
    assert!(error.contains("nothing was changed"), "{error}");
}

#[tokio::test]
async fn truncated_file_is_rejected_if_data_is_missing() {
    let options = LogOptions { reclaim_bytes: 1 << 20, file_bytes: 4 << 10, ..small() };
    let (dir, after) = history(&options, 16).await;
    let mut refused = 0;
    let mut intact = 0;
    for (file, bytes) in log_files(dir.path(), &[".raftlog"]) {
        for len in (1..bytes as usize).step_by(1 + bytes as usize / 25) {
            match damage(dir.path(), &options, &after, &file, |bytes| bytes.truncate(len)).await {
                Found::Refused(_) => refused += 1,
                // The truncation only removed preallocated space.
                Found::After(batches) => {
                    assert_eq!(batches + 1, after.len(), "{len} bytes of {}", file.display());
                    intact += 1;
                }
            }
        }
    }
    assert!(refused > intact, "{refused} refused, {intact} intact");
}

#[tokio::test]
async fn truncated_newest_file_error_names_file_and_offset() {
    let options = LogOptions::default();
    let (dir, after) = history(&options, 4).await;
    let (file, _) = log_files(dir.path(), &[".raftlog"]).remove(0);
    let found = damage(dir.path(), &options, &after, &file, |content| content.truncate(500)).await;
    let Found::Refused(error) = found else { panic!("{found:?}") };
    assert!(error.contains("0000000000000001.raftlog at byte "), "{error}");
    assert!(error.contains(" with batch ") && error.contains(", but batch 16 was durable"), "{error}");
    assert!(error.contains("no readable data was changed"), "{error}");
}

/// Writes until the engine rewrites an idle group's old entries, then damages the rewrite file.
#[tokio::test]
async fn damaged_rewrite_file_is_rejected_if_data_is_missing() {
    let options = small();
    let dir = tempfile::tempdir().unwrap();
    let node = open(dir.path(), &options).unwrap();
    let mut idle = node.group(GroupId(1));
    let mut busy = node.group(GroupId(2));
    idle.save_vote(&vote(9, 1)).await.unwrap();
    append(&mut idle, entries(1, 0..40)).await;
    let rewritten = || log_files(dir.path(), &[".rewrite"]).pop();
    let mut next = 0;
    // Wait until the file has more than a header.
    while rewritten().is_none_or(|(_, bytes)| bytes < 500) {
        append(&mut busy, entries(2, next..next + 50)).await;
        next += 50;
        busy.purge(log_id(2, next - 10)).await.unwrap();
        assert!(next < 1_000_000, "nothing is ever rewritten");
    }
    drop((idle, busy));
    // Closing waits for any running rewrite.
    node.close().unwrap();
    let after = {
        let node = open(dir.path(), &options).unwrap();
        vec![contents(&node).await.unwrap()]
    };
    let (file, bytes) = rewritten().unwrap();
    let mut refused = 0;
    let mut intact = 0;
    for at in (0..bytes as usize).step_by(1 + bytes as usize / 60) {
        for flip in [false, true] {
            let corrupt = |content: &mut Vec<u8>| if flip { content[at] ^= 0x20 } else { content.truncate(at) };
            match damage(dir.path(), &options, &after, &file, corrupt).await {
                Found::Refused(error) => {
                    assert!(error.contains(".rewrite"), "{error}");
                    refused += 1;
                }
                Found::After(_) => intact += 1,
            }
        }
    }
    assert!(refused > intact, "{refused} refused, {intact} intact");
}

#[tokio::test]
async fn gap_in_the_file_numbers_names_the_missing_file_and_changes_nothing() {
    let options = LogOptions { reclaim_bytes: 1 << 20, file_bytes: 1 << 10, ..small() };
    for kind in ["raftlog", "rewrite"] {
        let (dir, _) = history(&options, 8).await;
        let file = |number: u64| dir.path().join(format!("log/{number:016}.{kind}"));
        match kind {
            "raftlog" => std::fs::remove_file(file(2)).unwrap(),
            _ => std::fs::hard_link(file(1), file(3)).unwrap(),
        }
        let before = files(dir.path());
        let error = open(dir.path(), &options).unwrap_err().to_string();
        assert!(error.contains(&format!("{}: damaged: the file is missing", file(2).display())), "{error}");
        assert_eq!(files(dir.path()), before);
    }
}

#[tokio::test]
async fn missing_or_damaged_durability_mark_is_rejected() {
    let options = small();
    let (dir, after) = history(&options, 2).await;
    let mark = log_files(dir.path(), &["DURABLE"]).remove(0).0;
    let found = damage(dir.path(), &options, &after, &mark, |bytes| bytes.truncate(100)).await;
    std::assert_matches!(&found, Found::Refused(error) if error.contains("DURABLE: damaged"));
    std::fs::remove_file(dir.path().join(&mark)).unwrap();
    let error = open(dir.path(), &options).unwrap_err().to_string();
    assert!(error.contains("the DURABLE file is missing"), "{error}");
}

#[tokio::test]
async fn truncated_older_file_error_names_file_and_offset() {
    let options = LogOptions { reclaim_bytes: 1 << 20, file_bytes: 4 << 10, ..small() };
    let (dir, after) = history(&options, 16).await;
    let files = log_files(dir.path(), &[".raftlog"]);
    assert!(files.len() > 1, "{files:?}");
    let (file, bytes) = &files[0];
    let found = damage(dir.path(), &options, &after, file, |content| content.truncate(*bytes as usize / 2)).await;
    let Found::Refused(error) = found else { panic!("{found:?}") };
    assert!(error.contains("0000000000000001.raftlog at byte "), "{error}");
}

/// The child's file size limit. The child ignores SIGXFSZ, so exceeding the limit looks like a full disk.
const LIMIT_KIB: u32 = 64;

#[test]
fn full_disk_returns_an_error_and_preserves_durable_entries() {
    if let Some(dir) = std::env::var_os(CHILD_DIR) {
        return fill_the_disk(dir.into());
    }
    let this_test = drover_subprocess::this_test();
    let dir = tempfile::tempdir().unwrap();
    let script = format!("trap '' XFSZ; ulimit -f {LIMIT_KIB}; exec \"$0\" \"$@\"");
    // Capture output through pipes. The test's own output may go to a file, which would be subject to the limit.
    let child = Command::new("bash")
        .args(["-c", &script])
        .arg(this_test.get_program())
        .args(this_test.get_args())
        .env(CHILD_DIR, dir.path())
        .process_group(0)
        .output()
        .unwrap();
    assert!(child.status.success(), "{child:?}");
    let durable: u64 = std::fs::read_to_string(dir.path().join("durable")).unwrap().parse().unwrap();
    assert!(durable > 0);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    runtime.block_on(async {
        let options = LogOptions::default();
        let node = open(dir.path(), &options).unwrap();
        let mut log = node.group(GroupId(1));
        let found = read_all(&mut log).await;
        assert!(found.len() as u64 >= durable, "{} entries of {durable}", found.len());
        assert_eq!(found, entries(1, 0..found.len() as u64));
        append(&mut log, entries(1, found.len() as u64..found.len() as u64 + 1)).await;
    });
}

#[tokio::main(flavor = "current_thread")]
async fn fill_the_disk(dir: PathBuf) {
    let node = open(&dir, &LogOptions::default()).unwrap();
    let mut log = node.group(GroupId(1));
    let mut durable = 0_u64;
    while log.blocking_append(entries(1, durable..durable + 1)).await.is_ok() {
        durable += 1;
        assert!(durable < 10_000, "the disk never fills");
    }
    let failure = node.failure().unwrap();
    assert!(matches!(*failure, LogError::DiskFull { .. }), "{failure:?}");
    // The error includes the operating system's message, here about the file size limit.
    assert!(failure.to_string().contains("File too large"), "{failure}");
    std::fs::write(dir.join("durable"), durable.to_string()).unwrap();
}
