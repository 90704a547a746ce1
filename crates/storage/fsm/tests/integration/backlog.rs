//! Watches that are so far behind that their walks sort positions in scratch files.

use std::sync::Arc;

use bytes::Bytes;
use drover_fsm::watch::{LEASE_SWEEPS, SPILLED_SWEEPS};
use drover_fsm::{Command, FsmHandle, ReadError, SpanOutcome};
use drover_sort::ScratchSpace;
use drover_types::watch::SpanRead;
use drover_types::{ChangesQuery, Timestamp};
use openraft::storage::RaftStateMachine;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::support::*;
use crate::watch::{NODE, fill, forget_recent_writes, is_too_old, span};

/// Holds about 40 positions.
const WALK_BYTES: usize = 5_000;

/// A watch of all keys, which also runs its leader's walks.
struct Reader {
    after: Timestamp,
    span: SpanRead,
    walk_bytes: usize,
    scratch: Arc<ScratchSpace>,
    events: Vec<(Timestamp, Bytes, Option<Bytes>)>,
    walks: usize,
    visited_rows: u64,
}

impl Reader {
    fn new(after: u64, through: u64, scratch: &Arc<ScratchSpace>) -> Self {
        Self {
            after: ts(after),
            span: span("a", "", after, through),
            walk_bytes: WALK_BYTES,
            scratch: Arc::clone(scratch),
            events: Vec::new(),
            walks: 0,
            visited_rows: 0,
        }
    }

    fn read(&self, fsm: &FsmHandle) -> Result<SpanOutcome, ReadError> {
        fsm.watch(Some(NODE), std::slice::from_ref(&self.span)).run(self.walk_bytes, &self.scratch).remove(0)
    }

    /// Reads one page, after one walk at most.
    fn advance(&mut self, fsm: &FsmHandle) {
        if self.is_done() {
            return;
        }
        let mut outcome = self.read(fsm).unwrap();
        if let SpanOutcome::NeedWalk(mut walk) = outcome {
            assert!(fsm.watch_index().begin_walk(walk.interval()));
            let result = std::iter::repeat_with(|| walk.step(fsm).unwrap()).flatten().next();
            fsm.watch_index().end_walk(walk.interval(), result);
            self.walks += 1;
            self.visited_rows += walk.visited_rows();
            outcome = self.read(fsm).unwrap();
        }
        let SpanOutcome::Page(page) = outcome else { panic!("the walk did not advance its reader") };
        assert!(page.next > self.span.from);
        self.span.from = page.next;
        let events = page.events.into_iter();
        self.events.extend(events.map(|one| (one.position.ts, one.position.key, one.version.map(|put| put.value))));
    }

    fn is_done(&self) -> bool {
        self.span.from.ts > self.span.through
    }

    /// Reads the remaining events, and compares all with a plain scan.
    fn drain(&mut self, fsm: &FsmHandle) {
        while !self.is_done() {
            self.advance(fsm);
        }
        let scan =
            fsm.changes(&ChangesQuery::new(self.span.interval.clone(), self.after, self.span.through), V1).unwrap();
        assert!(scan.cursor.is_none());
        let mut stored: Vec<_> = scan.changes.into_iter().map(|one| (one.commit_ts, one.key, one.value)).collect();
        stored.sort();
        assert_eq!(self.events, stored);
    }
}

/// Writes one version at each timestamp up to `events`, which only a walk finds.
async fn write_backlog(machine: &mut Machine, events: u64) -> FsmHandle {
    fill(machine, 1..events + 1).await;
    let fsm = machine.handle.clone();
    forget_recent_writes(&fsm);
    fsm.watch_index().set_limit(8 * WALK_BYTES);
    fsm
}

fn sweep(fsm: &FsmHandle, times: u32) {
    for _ in 0..times {
        fsm.watch_index().sweep();
    }
}

#[tokio::test]
async fn the_rows_that_walks_visit_grow_linearly_with_the_backlog() {
    let visits_per_event = async |events: u64, scratch_bytes: u64| {
        let mut machine = Machine::new().await;
        let fsm = write_backlog(&mut machine, events).await;
        let mut reader = Reader::new(0, events, &ScratchSpace::new(scratch_bytes));
        reader.span.max_bytes = 50_000;
        reader.drain(&fsm);
        assert_eq!(reader.events.len() as u64, events);
        reader.visited_rows as f64 / events as f64
    };
    let small = visits_per_event(600, u64::MAX).await;
    let large = visits_per_event(6_000, u64::MAX).await;
    assert!(small >= 1.0 && large <= 1.5 * small, "{small} and {large}");
    // The positions take 82 kB, and twice that while they are merged.
    let short_of_space = visits_per_event(6_000, 150_000).await;
    assert!(short_of_space > large && short_of_space < 8.0 * large, "{short_of_space}");
    let without_disk = visits_per_event(600, 0).await;
    assert!(without_disk > 4.0 * small, "{without_disk}");
}

#[tokio::test]
async fn losing_the_scratch_file_in_mid_drain_costs_a_walk_and_no_event() {
    let env = env();
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut leader = Machine::bootstrapped(&env, dirs[0].path()).await;
    let fsm = write_backlog(&mut leader, 900).await;
    let scratch = ScratchSpace::new(u64::MAX);
    let mut reader = Reader::new(0, 900, &scratch);
    reader.advance(&fsm);
    reader.advance(&fsm);
    assert_eq!(reader.walks, 1);

    // The file expires.
    sweep(&fsm, SPILLED_SWEEPS + 1);
    assert_eq!((scratch.used_bytes(), fsm.watch_index().bytes()), (0, 0));
    reader.advance(&fsm);
    assert_eq!(reader.walks, 2);

    // The disk fills up.
    scratch.set_limit(0);
    sweep(&fsm, 1);
    assert_eq!(scratch.used_bytes(), 0);
    reader.advance(&fsm);
    assert_eq!(reader.walks, 3);

    // A replica that has installed a snapshot takes over.
    scratch.set_limit(u64::MAX);
    let mut successor = Machine::bootstrapped(&env, dirs[1].path()).await;
    let snapshot = leader.latest_snapshot().await;
    successor.machine.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    reader.drain(&successor.handle);
    assert_eq!(reader.walks, 4);
}

#[tokio::test]
async fn slow_and_later_readers_share_one_file_which_is_freed_soon_after_its_end_is_read() {
    let mut machine = Machine::new().await;
    let fsm = write_backlog(&mut machine, 600).await;
    let scratch = ScratchSpace::new(u64::MAX);
    let mut slow = Reader::new(0, 600, &scratch);
    let mut later = Reader::new(100, 600, &scratch);
    while !slow.is_done() {
        sweep(&fsm, 3 * LEASE_SWEEPS);
        slow.advance(&fsm);
        later.advance(&fsm);
    }
    slow.drain(&fsm);
    later.drain(&fsm);
    assert_eq!((slow.walks, later.walks), (1, 0));
    assert!(scratch.used_bytes() > 0);
    slow.read(&fsm).unwrap();
    sweep(&fsm, LEASE_SWEEPS + 1);
    assert_eq!((scratch.used_bytes(), fsm.watch_index().bytes()), (0, 0));
}

#[tokio::test]
async fn only_a_walk_that_has_spilled_outlasts_its_subscription() {
    for (scratch_bytes, is_wanted) in [(0, false), (u64::MAX, true)] {
        let mut machine = Machine::new().await;
        let fsm = write_backlog(&mut machine, 600).await;
        let reader = Reader::new(0, 600, &ScratchSpace::new(scratch_bytes));
        let Ok(SpanOutcome::NeedWalk(mut walk)) = reader.read(&fsm) else { panic!("the span is short") };
        assert!(fsm.watch_index().begin_walk(walk.interval()));
        assert!(walk.step(&fsm).unwrap().is_none() && walk.is_wanted(&fsm));
        sweep(&fsm, LEASE_SWEEPS + 1);
        assert_eq!(walk.is_wanted(&fsm), is_wanted);
        sweep(&fsm, SPILLED_SWEEPS);
        assert!(!walk.is_wanted(&fsm));
    }
}

#[tokio::test]
async fn a_scratch_file_that_cannot_be_created_fails_neither_the_watch_nor_the_replica() {
    let dir = tempfile::tempdir().unwrap();
    let mut machine = Machine::bootstrapped(&env(), dir.path()).await;
    let fsm = write_backlog(&mut machine, 400).await;
    #[expect(clippy::disallowed_methods, reason = "the test breaks the directory")]
    std::fs::remove_dir_all(dir.path().join("snapshots")).unwrap();
    let mut reader = Reader::new(0, 400, &ScratchSpace::new(u64::MAX));
    reader.drain(&fsm);
    assert!(reader.walks > 1 && fsm.failure().borrow().is_none());
}

#[tokio::test]
async fn a_scratch_file_serves_no_history_that_garbage_collection_has_passed() {
    let mut machine = Machine::new().await;
    let fsm = write_backlog(&mut machine, 600).await;
    let scratch = ScratchSpace::new(u64::MAX);
    let mut overtaken = Reader::new(0, 600, &scratch);
    overtaken.advance(&fsm);
    machine.command(Command::AdvanceSafePoint(ts(300))).await;
    fsm.store().compact().unwrap();
    assert!(is_too_old(overtaken.read(&fsm)));
    let mut ahead = Reader::new(300, 600, &scratch);
    ahead.drain(&fsm);
    assert_eq!(ahead.walks, 0);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(12) })]

    /// Each turn advances one reader, after the limit of the scratch space has changed and time has passed.
    #[test]
    fn readers_at_any_positions_agree_with_a_plain_scan_under_any_limits(
        writes in proptest::collection::vec((0..150_u32, 0..100_u8), 300..500),
        starts in proptest::collection::vec(0..200_u64, 1..4),
        walk_bytes in 1_500..6_000_usize,
        index_bytes in 6_000..20_000_usize,
        turns in proptest::collection::vec((0..3_usize, 0..24_000_u64, 0..SPILLED_SWEEPS * 3 / 2), 4..16),
    ) {
        let through = writes.len() as u64;
        let writes = writes.into_iter().zip(1_u64..).map(|((number, kind), now)| {
            let name = format!("{}{number}", ["b", "l", "n"][number as usize % 3]);
            // A range deletion puts many versions at one timestamp.
            match kind {
                0 => at(now, delete_range("a", "m")),
                1..20 => at(now, delete(&name)),
                _ => at(now, put(&name, &now.to_string())),
            }
        });
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut machine = runtime.block_on(Machine::new());
        runtime.block_on(machine.command(Command::Write(writes.collect())));
        let fsm = machine.handle.clone();
        forget_recent_writes(&fsm);
        fsm.watch_index().set_limit(index_bytes);
        let scratch = ScratchSpace::new(0);
        let reader = |after| Reader { walk_bytes, ..Reader::new(after, through, &scratch) };
        let mut readers: Vec<_> = starts.into_iter().map(reader).collect();
        for (reader, scratch_bytes, sweeps) in turns {
            scratch.set_limit(scratch_bytes);
            sweep(&fsm, 1 + sweeps);
            let reader = reader % readers.len();
            readers[reader].advance(&fsm);
            prop_assert!(scratch.used_bytes() <= scratch_bytes);
        }
        for reader in &mut readers {
            reader.drain(&fsm);
        }
        sweep(&fsm, SPILLED_SWEEPS + 1);
        prop_assert_eq!((scratch.used_bytes(), fsm.watch_index().bytes()), (0, 0));
    }
}
