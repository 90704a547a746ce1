//! The digests of spans, and what a replica does with a verdict.

use drover_fsm::Command;
use drover_fsm::Command::{AdvanceSafePoint, TakeDigest};
use drover_mvcc::Digest;
use drover_rafttypes::{Entry, Payload};
use drover_wire::proto::storage::v1::Comparison;
use openraft::storage::RaftStateMachine;

use crate::support::*;

/// Applies a command and returns its log index.
async fn apply(machine: &mut Machine, command: Command) -> u64 {
    let index = machine.next_index();
    let entry = Entry { log_id: log_id(1, index), payload: Payload::Normal(command.encode(1).unwrap()) };
    machine.apply(vec![entry]).await.unwrap();
    index
}

async fn span(machine: &mut Machine, cursor: &[u8]) -> (Digest, Vec<u8>) {
    let index = apply(machine, Command::DigestSpan(cursor.to_vec().into())).await;
    machine.handle.span_digest(index).await.unwrap()
}

fn collect_garbage(machine: &Machine) {
    let store = machine.handle.store();
    store.flush().unwrap();
    store.compact().unwrap();
}

/// Writes versions of `k`, of which eight fill a span, between a deleted key, an expiring one and a live one.
async fn fill(machine: &mut Machine) {
    machine.write(1, put("d", "v")).await;
    machine.write(2, delete("d")).await;
    machine.write(3, put_ttl("e", "v", 1)).await;
    machine.write(4, put("l", "v")).await;
    for commit_ts in 10..20 {
        machine.write(commit_ts, put("k", &"v".repeat(512 << 10))).await;
    }
}

#[tokio::test]
async fn the_spans_of_a_pass_cover_each_row_once() {
    let mut machine = Machine::new().await;
    fill(&mut machine).await;
    machine.command(drover_fsm::Command::Write(vec![once(30, put("l", "w"), "record", 99)])).await;
    let (first, cursor) = span(&mut machine, b"").await;
    let (last, end) = span(&mut machine, &cursor).await;
    assert_eq!((first.rows, last.rows, end.len()), (11, 6, 0));
    machine.command(TakeDigest { request_id: 0 }).await;
    let whole = machine.handle.digest(machine.next_index() - 1).await.unwrap();
    assert_eq!(first.hash.wrapping_add(last.hash), whole.hash);

    // The smallest budget puts a cursor after every row, in every column family.
    let snapshot = machine.handle.store().snapshot();
    let mut cursor = Vec::new();
    let mut sum = 0u128;
    for _ in 0..=whole.rows {
        let meta = [drover_mvcc::MetaKey::GroupState];
        let (row, next) = snapshot.digest_span(&[], &meta, &cursor, 1, &mut || ()).unwrap();
        sum = sum.wrapping_add(row.hash);
        cursor = next;
    }
    assert_eq!((sum, cursor.len()), (whole.hash, 0));
    for malformed in [&b"\0"[..], b"\0x", b"\x04\xff", b"\xff"] {
        span(&mut machine, malformed).await;
    }
    assert_eq!(*machine.handle.failure().borrow(), None);
}

#[tokio::test]
async fn garbage_collection_changes_no_span_even_if_the_safe_point_passes_its_cursor() {
    let mut machine = Machine::new().await;
    fill(&mut machine).await;
    let (_, cursor) = span(&mut machine, b"").await;
    let stored_rows = |machine: &Machine| machine.handle.store().snapshot().digest(&[], &[]).unwrap().rows;
    for safe_point in [10, 15, 1 << 40] {
        machine.command(AdvanceSafePoint(ts(safe_point))).await;
        let before = [span(&mut machine, b"").await, span(&mut machine, &cursor).await];
        let rows = stored_rows(&machine);
        collect_garbage(&machine);
        assert!(stored_rows(&machine) < rows, "nothing was collected at {safe_point}");
        assert_eq!([span(&mut machine, b"").await, span(&mut machine, &cursor).await], before, "at {safe_point}");
    }
}

/// Hazard H101.
#[test]
fn a_replica_abstains_if_garbage_collection_overtakes_its_digest() {
    let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
    runtime.block_on(async {
        let mut machine = Machine::new().await;
        machine.write(10, put("k", "1")).await;
        machine.write(20, put("k", "2")).await;
        let (release, held) = std::sync::mpsc::channel::<()>();
        let _only_thread = drover_seams::blocking::aside(move || held.recv());
        let late = apply(&mut machine, Command::DigestSpan("".into())).await;
        let whole = apply(&mut machine, Command::TakeDigest { request_id: 0 }).await;
        machine.command(AdvanceSafePoint(ts(30))).await;
        let concurrent = apply(&mut machine, Command::DigestSpan("".into())).await;
        collect_garbage(&machine);
        drop(release);
        assert_eq!(machine.handle.span_digest(late).await, None);
        assert_eq!(machine.handle.digest(whole).await.unwrap_err().reason, drover_types::Reason::SnapshotTooOld);
        assert_eq!(machine.handle.span_digest(concurrent).await, None);
        assert_eq!(span(&mut machine, b"").await.0.rows, 2);
    });
}

#[test]
fn a_large_store_is_hashed_in_steps_and_only_for_the_latest_request() {
    let runtime = tokio::runtime::Builder::new_current_thread().max_blocking_threads(1).build().unwrap();
    runtime.block_on(async {
        let mut machine = Machine::new().await;
        let value = "v".repeat(512 << 10);
        for commit_ts in 1..=300 {
            machine.write(commit_ts, put("k", &value)).await;
        }
        let (release, held) = std::sync::mpsc::channel::<()>();
        let _only_thread = drover_seams::blocking::aside(move || held.recv());
        let abandoned = apply(&mut machine, TakeDigest { request_id: 0 }).await;
        let latest = apply(&mut machine, TakeDigest { request_id: 0 }).await;
        drop(release);
        let error = machine.handle.digest(abandoned).await.unwrap_err();
        assert_eq!(error.reason, drover_types::Reason::FailedPrecondition);
        let at_once = machine.handle.store().snapshot().digest(&[], &[drover_mvcc::MetaKey::GroupState]).unwrap();
        assert_eq!(machine.handle.digest(latest).await.unwrap(), at_once);
    });
}

#[tokio::test]
async fn a_verdict_stops_only_the_store_whose_digest_differed_and_survives_snapshots_and_restarts() {
    let env = env();
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let mut machines = Vec::new();
    for (dir, value) in dirs.iter().zip(["right", "wrong", "replaced"]) {
        let mut machine = Machine::bootstrapped(&env, dir.path()).await;
        machine.write(10, put("k", value)).await;
        span(&mut machine, b"").await;
        machines.push(machine);
    }
    let majority_digest = machines[0].handle.digest(2).await.unwrap().hash.to_be_bytes().to_vec().into();
    let verdict = Comparison { cursor: "c".into(), majority_index: 2, majority_digest, ..Default::default() };
    apply(&mut machines[0], Command::RecordComparison(verdict.clone())).await;
    let snapshot = machines[0].latest_snapshot().await;
    machines[2].machine.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    assert_eq!(machines[2].handle.comparison(), verdict);
    for (mut machine, stops) in machines.into_iter().zip([false, true, false]) {
        apply(&mut machine, Command::RecordComparison(verdict.clone())).await;
        assert_eq!(machine.handle.divergence().borrow().is_some(), stops);
    }
    assert_eq!(Machine::open(&env, dirs[0].path()).handle.comparison(), verdict);
}

#[test]
fn the_commands_keep_their_bytes() {
    let comparison = Comparison {
        cursor: "c".into(),
        began_ms: 2,
        compared_ms: 3,
        differed_ms: 4,
        disputed_in: Some(0),
        majority_index: 6,
        majority_digest: "d".into(),
    };
    for (command, golden) in [
        (Command::DigestSpan("".into()), &b"\x8a\x05\0"[..]),
        (
            Command::RecordComparison(comparison),
            b"\x92\x05\x10\x0a\x01c\x10\x02\x18\x03\x20\x04\x28\0\x30\x06\x3a\x01d",
        ),
    ] {
        let encoded = command.encode(4).unwrap();
        assert_eq!(encoded.0[4..], *golden);
        assert_eq!(Command::decode(1, &encoded).unwrap(), (4, command));
    }
}
