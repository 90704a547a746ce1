//! Tests the checks of an open log's files.

use std::fs;
use std::time::Duration;

use drover_raftlog::{LogFile, NodeLog};
use drover_types::GroupId;
use openraft::storage::RaftLogStorage;

use crate::support::*;

fn assert_intact(node: &NodeLog) {
    for file in node.files() {
        let checked = file.check_present().and_then(|()| file.check_content(&fs::read(&file.path)?[..file.bytes]));
        assert!(checked.is_ok() || node.files().iter().all(|live| live.path != file.path), "{file:?}: {checked:?}");
    }
}

fn newest(node: &NodeLog, kind: &str) -> LogFile {
    node.files().into_iter().rfind(|file| file.path.extension().unwrap() == kind).unwrap()
}

#[tokio::test]
async fn damage_up_to_the_last_written_byte_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let crashed = tempfile::tempdir().unwrap();
    let options = small();
    let node = open(dir.path(), &options).unwrap();
    append(&mut node.group(GroupId(1)), entries(1, 0..3)).await;
    // One batch is compressed, and one has no entries.
    append(&mut node.group(GroupId(1)), vec![entry(1, 3, 200_000)]).await;
    node.group(GroupId(1)).save_vote(&vote(1, 1)).await.unwrap();
    copy_dir(dir.path(), crashed.path());
    for node in [node, open(crashed.path(), &options).unwrap()] {
        assert_intact(&node);
        let file = newest(&node, "raftlog");
        let bytes = fs::read(&file.path).unwrap();
        assert!(bytes[file.bytes..].iter().all(|byte| *byte == 0));
        for bit in 0..file.bytes * 8 {
            let mut flipped = bytes[..file.bytes].to_vec();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(file.check_content(&flipped).is_err(), "bit {bit}");
        }
        fs::write(&file.path, &bytes[..file.bytes - 1]).unwrap();
        assert!(file.check_present().unwrap_err().to_string().contains("truncated"));
        fs::remove_file(&file.path).unwrap();
        assert!(file.check_present().is_err());
        fs::write(&file.path, bytes).unwrap();
        assert!(file.check_present().unwrap_err().to_string().contains("replaced"));
    }
}

/// A full disk or a power failure can tear the header of a new file. Release 0.5 then continued it in format 1.
#[tokio::test]
async fn a_torn_file_header_neither_looks_like_damage_nor_hides_it() {
    let format_1 = b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5\0\0\0\0\0\0\0\x01";
    for (start, version) in [(&[][..], 2), (&[0; 4096], 2), (&format_1[..20], 2), (format_1, 1)] {
        let dir = tempfile::tempdir().unwrap();
        let options = small();
        open(dir.path(), &options).unwrap().close().unwrap();
        for kind in ["raftlog", "rewrite"] {
            fs::write(dir.path().join(format!("log/0000000000000002.{kind}")), start).unwrap();
        }
        for index in 0..2 {
            let node = open(dir.path(), &options).unwrap();
            append(&mut node.group(GroupId(1)), vec![entry(1, index, 64)]).await;
            assert_intact(&node);
            node.close().unwrap();
        }
        let path = dir.path().join("log/0000000000000002.raftlog");
        let bytes = fs::read(&path).unwrap();
        assert_eq!(bytes[format_1.len() - 1], version);
        for at in [0, 100] {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            fs::write(&path, flipped).unwrap();
            assert!(open(dir.path(), &options).unwrap_err().to_string().contains("followed by an intact batch"));
        }
    }
}

#[tokio::test]
async fn reclaiming_space_neither_looks_like_damage_nor_hides_it() {
    let dir = tempfile::tempdir().unwrap();
    let options = small();
    let node = open(dir.path(), &options).unwrap();
    node.group(GroupId(2)).save_vote(&vote(1, 1)).await.unwrap();
    let first = newest(&node, "raftlog");
    let mut log = node.group(GroupId(1));
    let mut index = 0;
    while first.path.exists() {
        append(&mut log, vec![entry(1, index, 1_000)]).await;
        log.purge(log_id(1, index)).await.unwrap();
        assert_intact(&node);
        index += 1;
    }
    node.close().unwrap();

    // Only the rewrite file has the vote now.
    let node = open(dir.path(), &options).unwrap();
    let file = newest(&node, "rewrite");
    let mut bytes = fs::read(&file.path).unwrap();
    bytes[file.bytes - 1] ^= 1;
    fs::write(&file.path, bytes).unwrap();
    let mark = || fs::read(dir.path().join("log/DURABLE")).unwrap();
    let before = mark();
    node.set_short_of_space(true);
    while mark() == before && node.failure().is_none() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    drop(node);
    assert!(open(dir.path(), &options).unwrap_err().to_string().contains(".rewrite"));
}

#[tokio::test]
async fn a_read_that_meets_a_wrong_compression_flag_reports_damage() {
    for bytes in [64, 20_000] {
        let dir = tempfile::tempdir().unwrap();
        let options = small();
        let node = open(dir.path(), &options).unwrap();
        let file = newest(&node, "raftlog");
        append(&mut node.group(GroupId(1)), vec![entry(1, 0, bytes)]).await;
        // Opening the log scans only its newest file, but reads the first entry.
        for index in 1..4 {
            append(&mut node.group(GroupId(1)), vec![entry(1, index, 5_000)]).await;
        }
        node.close().unwrap();
        let mut content = fs::read(&file.path).unwrap();
        content[file.bytes + 7] ^= 1;
        fs::write(&file.path, content).unwrap();
        let error = open(dir.path(), &options).unwrap_err();
        assert!(matches!(error, drover_raftlog::LogError::Corrupt { .. }), "{bytes}: {error}");
    }
}
