//! Repeatedly kills a writing process, then checks that state reported as durable survives and that column families
//! agree.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use crate::support::*;

const ROUNDS: usize = 6;
const FLUSHES_PER_ROUND: usize = 4;
const ENTRIES_PER_FLUSH: u64 = 37;
const CHILD_DIR: &str = "MVCC_TEST_DIR";

/// Applies entries on top of the existing state and prints the durable entry number after each flush.
fn write_forever(dir: &Path) -> ! {
    let store = env().open(dir).unwrap();
    let mut n = state(&store).unwrap_or(0);
    let mut out = std::io::stdout();
    loop {
        for _ in 0..ENTRIES_PER_FLUSH {
            n += 1;
            apply(&store, n, 1 << 14);
        }
        let durable = store.flush().unwrap().unwrap();
        writeln!(out, "durable {}", u64::from_be_bytes(durable.as_ref().try_into().unwrap())).unwrap();
        out.flush().unwrap();
    }
}

#[test]
fn flushed_state_survives_a_kill_and_column_families_agree() {
    if let Some(dir) = std::env::var_os(CHILD_DIR) {
        write_forever(Path::new(&dir));
    }
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("live");
    for round in 0..ROUNDS {
        let mut writer = drover_subprocess::this_test().env(CHILD_DIR, &dir).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(writer.stdout.take().unwrap()).lines();
        let reported: Vec<u64> = lines
            .by_ref()
            .filter_map(|line| Some(line.unwrap().strip_prefix("durable ")?.parse().unwrap()))
            .take(FLUSHES_PER_ROUND)
            .collect();
        // The pipe is still open, so the child is still writing when it is killed.
        writer.kill().unwrap();
        writer.wait().unwrap();
        let store = env().open(&dir).unwrap();
        let found = state(&store).unwrap();
        assert_eq!(reported.len(), FLUSHES_PER_ROUND);
        assert!(reported.iter().all(|n| *n <= found), "round {round}: reported {reported:?}, found {found}");
        assert_eq!(found % ENTRIES_PER_FLUSH, 0, "round {round}: only flushed states can be found");
        assert_eq!(versions(&store, "filler").len() as u64, found, "round {round}: no version is missing or left over");
        drop(Arc::into_inner(store).unwrap());
    }
}
