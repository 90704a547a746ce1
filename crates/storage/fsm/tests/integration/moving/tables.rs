//! Chunks whose rows are in table files.

use bytes::Bytes;
use drover_fsm::moving::{Chunk, ChunkRows, MoveStep, Stream, TableChunk};
use drover_fsm::{Command, MoveCommand, TABLES};
use drover_mvcc::{Digest, MetaKey, RawRow, RowKind, TableBuilder, TableId};
use drover_rafttypes::Entry;
use drover_types::{GroupId, JobEpoch, JobId, ShardId};
use tempfile::TempDir;

use super::range::{COPY, moving, rows};
use crate::support::*;

/// Two versions of a key, a tombstone and an expiring value.
fn versions() -> Vec<RawRow> {
    let dir = TempDir::new().unwrap();
    let mut source = Replica::bootstrapped(dir.path());
    for (commit_ts, kind) in (10..).zip([put("c", "old"), put("c", "new"), delete("c"), put_ttl("e", "v", 9)]) {
        source.write(at(commit_ts, kind)).unwrap();
    }
    rows(&source, ShardId(1), &moving())
}

fn of_job(job: u64, step: MoveStep) -> Command {
    Command::Move(Box::new(MoveCommand { job: JobId(job), epoch: JobEpoch(1), step }))
}

fn prepare_copy(job: u64) -> Command {
    of_job(job, MoveStep::PrepareImport { interval: moving(), shard: COPY, source: GroupId(9) })
}

fn log(commands: impl IntoIterator<Item = Command>) -> Vec<Entry> {
    let commands = [Command::GrantRange(Vec::new()), prepare_copy(1)].into_iter().chain(commands);
    (0..).zip(commands).map(|(index, command)| entry(1, index, &command)).collect()
}

/// Gives `target` a file with `rows`, which are the whole range, and returns its step.
fn staged(target: &Machine, shard: ShardId, rows: &[RawRow]) -> (MoveStep, TableId) {
    let builder = TableBuilder::new(shard, moving()).unwrap().append(rows).unwrap();
    let garbage_from = Some(builder.garbage_from());
    let (id, summary, content) = builder.finish().unwrap().unwrap();
    target.handle.tables().append(id, 0, &content).unwrap();
    let to = Stream { cursor: "z".into(), done: true };
    let chunk = TableChunk { armed_at: 7, from: Bytes::new(), to, file: id, rows: summary, garbage_from };
    (MoveStep::ImportTable(chunk), id)
}

fn logged(kind: RowKind, rows: Vec<RawRow>) -> MoveStep {
    let rows = ChunkRows::Copied { kind, from: Bytes::new(), to: "z".into(), done: true, rows };
    MoveStep::ImportChunk(Chunk { armed_at: 7, rows, close: None })
}

fn target() -> (TempDir, Machine) {
    let dir = TempDir::new().unwrap();
    let machine = Machine::open(&env(), dir.path());
    (dir, machine)
}

/// Loses everything that was not flushed.
fn crash(dir: &TempDir, env: &drover_mvcc::StoreEnv, target: Machine) -> Machine {
    drop(target);
    assert!(env.wait_closed(dir.path(), std::time::Duration::from_secs(60)));
    Machine::open(env, dir.path())
}

fn digest(target: &Machine) -> Digest {
    target.handle.store().snapshot().digest(&[], &[MetaKey::GroupState]).unwrap()
}

/// A range deletion precedes the second table, and tracked writes that replace its rows follow it.
#[tokio::test(flavor = "multi_thread")]
async fn a_table_has_the_effect_of_the_same_rows_in_the_log() {
    let (_one, mut by_table) = target();
    let (_other, mut by_log) = target();
    let versions = versions();
    let rows = ChunkRows::Tracked { from: 0, to: 1, rows: versions[..1].to_vec() };
    let tracked = MoveStep::ImportChunk(Chunk { armed_at: 7, rows, close: None });
    let copy_twice = |step: MoveStep| {
        let abandoned = [of_job(1, step.clone()), of_job(1, MoveStep::Retire), prepare_copy(2)];
        let second = [step, logged(RowKind::Record, Vec::new()), tracked.clone()];
        log(abandoned.into_iter().chain(second.map(|step| of_job(2, step))))
    };
    let (table, _) = staged(&by_table, COPY, &versions);
    by_table.apply(copy_twice(table)).await.unwrap();
    by_log.apply(copy_twice(logged(RowKind::Version, versions))).await.unwrap();
    assert_eq!(by_table.handle.state().moves.imports[0].sum.rows, 4);
    assert_eq!(digest(&by_table), digest(&by_log));
    by_table.handle.store().compact().unwrap();
    assert_eq!(digest(&by_table), digest(&by_log));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_table_adds_no_rows() {
    let (_one, mut refusing) = target();
    let (_other, mut expected) = target();
    let versions = versions();
    let [other_shard, late] = [ShardId(91), COPY].map(|shard| staged(&refusing, shard, &versions).0);
    let empty = of_job(1, logged(RowKind::Version, Vec::new()));
    let commands = [of_job(1, other_shard), of_job(2, late.clone()), empty.clone(), of_job(1, late)];
    refusing.apply(log(commands)).await.unwrap();
    expected.apply(log([empty])).await.unwrap();
    assert_eq!(digest(&refusing), digest(&expected));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_ahead_of_a_table_spares_apply_its_own() {
    let (_dir, mut target) = target();
    let (table, _) = staged(&target, COPY, &versions());
    let mut entries = log([Command::AdvanceJobHorizon(JobId(1)), of_job(1, table)]);
    let later = entries.split_off(2);
    let flushed = target.handle.flushed_log_id();
    target.apply(entries).await.unwrap();
    target.handle.prepare_ingestion().await.unwrap();
    assert_eq!(flushed.borrow().map(|id| id.index), Some(1));

    target.apply(later).await.unwrap();
    assert_eq!(target.handle.state().moves.imports[0].sum.rows, 4);
    assert_eq!(flushed.borrow().map(|id| id.index), Some(1));
}

/// Hazard H75.
#[tokio::test(flavor = "multi_thread")]
async fn no_entry_that_reads_the_rows_of_a_later_table_is_replayed() {
    let dir = TempDir::new().unwrap();
    let env = env();
    let versions = versions();
    let mut target = Machine::open(&env, dir.path());
    let [mut first, mut second] = [&versions[..2], &versions[2..]].map(|rows| staged(&target, COPY, rows).0);
    if let (MoveStep::ImportTable(first), MoveStep::ImportTable(second)) = (&mut first, &mut second) {
        first.to.done = false;
        second.from = first.to.cursor.clone();
    }
    let entries = log([of_job(1, first), Command::TakeDigest { request_id: 0 }, of_job(1, second)]);
    for (applied, durable) in [(0..3, 2), (2..5, 4)] {
        target.apply(entries[applied].to_vec()).await.unwrap();
        target = crash(&dir, &env, target);
        assert_eq!(target.next_index(), durable);
    }
    target.apply(entries[4..].to_vec()).await.unwrap();
    let stored = target.handle.store().snapshot().checksum(COPY, &moving(), ts(0)).unwrap();
    assert_eq!((stored, stored.rows), (target.handle.state().moves.imports[0].sum, 4));
}

/// Hazard H74.
#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::disallowed_methods, reason = "damages a file")]
async fn a_replica_without_the_file_asks_for_it_and_never_skips_its_entry() {
    for is_missing in [true, false] {
        let dir = TempDir::new().unwrap();
        let env = env();
        let target = Machine::open(&env, dir.path());
        let (step, id) = staged(&target, COPY, &versions());
        let entries = log([of_job(1, step)]);
        let path = dir.path().join(TABLES).join(id.to_string());
        assert_eq!(target.handle.missing_table(&entries[2]), None);
        if is_missing { std::fs::remove_file(path) } else { std::fs::write(path, "damaged") }.unwrap();
        let mut target = crash(&dir, &env, target);
        assert_eq!(target.handle.missing_table(&entries[2]), is_missing.then_some(id));
        let error = target.apply(entries).await.unwrap_err().to_string();
        assert!(error.contains("store is corrupt") && error.contains(&id.to_string()), "{error}");
        assert_eq!(target.next_index(), 2);
    }
}

#[test]
fn a_table_takes_only_ordered_versions_of_its_interval() {
    let versions = versions();
    let builder = |interval| TableBuilder::new(COPY, interval).unwrap();
    assert!(builder(interval("c", "d")).append(&versions).is_err());
    assert!(builder(moving()).append(&versions).unwrap().append(&versions[3..]).is_err());
    assert!(builder(moving()).finish().unwrap().is_none());
}
