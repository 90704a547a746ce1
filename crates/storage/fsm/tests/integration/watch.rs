//! The watch index, walks, and reads of events. These walks have no disk space; see `backlog` for those that do.

use std::sync::Arc;

use drover_fsm::watch::LEASE_SWEEPS;
use drover_fsm::{Command, FsmHandle, ReadError, SpanOutcome};
use drover_sort::ScratchSpace;
use drover_types::watch::{Position, SpanRead, Topic};
use drover_types::{ChangesQuery, NodeId, Reason};
use futures::FutureExt;
use openraft::storage::RaftStateMachine;

use crate::support::*;

pub const NODE: NodeId = NodeId(1);
/// Holds about 150 positions.
const WALK_BYTES: usize = 20_000;

pub fn span(start: &str, end: &str, after: u64, through: u64) -> SpanRead {
    let interval = interval(start, end);
    let from = Position::after(ts(after));
    let through = ts(through);
    SpanRead { interval, observed: V1.unwrap(), topic: Topic(7), from, through, previous: true, max_bytes: 5_000 }
}

fn no_disk() -> Arc<ScratchSpace> {
    ScratchSpace::new(0)
}

fn read(fsm: &FsmHandle, span: &SpanRead) -> Result<SpanOutcome, ReadError> {
    fsm.watch(Some(NODE), std::slice::from_ref(span)).run(WALK_BYTES, &no_disk()).remove(0)
}

/// Checks the events of `span` against the stored versions, and returns the number of long walks.
pub fn check(fsm: &FsmHandle, mut span: SpanRead) -> usize {
    let stored = fsm.changes(&ChangesQuery::new(span.interval.clone(), span.from.resolved(), span.through), V1);
    let mut stored: Vec<_> =
        stored.unwrap().changes.into_iter().map(|one| (one.commit_ts, one.key, one.value)).collect();
    stored.sort();
    let mut events = Vec::new();
    let mut walks = 0;
    while span.from.ts <= span.through {
        match read(fsm, &span).unwrap() {
            SpanOutcome::Page(page) => {
                assert!(page.next > span.from);
                span.from = page.next;
                events.extend(page.events);
            }
            SpanOutcome::NeedWalk(mut walk) => {
                walks += 1;
                assert!(
                    fsm.watch_index().begin_walk(walk.interval()) && !fsm.watch_index().begin_walk(walk.interval())
                );
                std::assert_matches!(read(fsm, &span), Ok(SpanOutcome::Walking));
                let result = std::iter::repeat_with(|| walk.step(fsm).unwrap()).flatten().next();
                fsm.watch_index().end_walk(walk.interval(), result);
            }
            SpanOutcome::Walking => panic!("no walk is running"),
        }
    }
    let events = events.into_iter().map(|one| (one.position.ts, one.position.key, one.version.map(|put| put.value)));
    assert_eq!(events.collect::<Vec<_>>(), stored);
    walks
}

/// Writes a version at each timestamp, to keys in both shards.
pub async fn fill(machine: &mut Machine, timestamps: std::ops::Range<u64>) {
    let writes = timestamps.map(|now| {
        let name = format!("{}{}", ["b", "l", "n"][now as usize % 3], now * 7 % 400);
        at(now, if now % 5 == 0 { delete(&name) } else { put(&name, &now.to_string()) })
    });
    machine.command(Command::Write(writes.collect())).await;
}

/// Makes the store treat its versions as those from before a restart, which only a walk finds.
pub fn forget_recent_writes(fsm: &FsmHandle) {
    fsm.store().set_opened_at(fsm.state().max_commit_ts);
}

pub fn is_too_old<T>(result: Result<T, ReadError>) -> bool {
    matches!(result, Err(ReadError::Failed(error)) if error.reason == Reason::SnapshotTooOld)
}

/// Hazard H68.
#[tokio::test]
async fn the_index_agrees_with_the_store_through_arming_and_eviction() {
    let mut machine = Machine::new().await;
    let fsm = machine.handle.clone();
    fill(&mut machine, 1..601).await;
    fsm.watch_index().set_limit(2 * WALK_BYTES);
    assert_eq!(check(&fsm, span("b", "", 0, 600)), 0, "the store lists recent writes");
    forget_recent_writes(&fsm);
    assert_eq!(check(&fsm, span("a", "", 0, 600)), 5, "each walk advances as far as its memory allows");
    fill(&mut machine, 601..701).await;
    assert_eq!(check(&fsm, span("a", "", 600, 690)), 0);
    // One timestamp has more versions than the index or a walk holds.
    machine.write(701, delete_range("a", "m")).await;
    forget_recent_writes(&fsm);
    assert!(check(&fsm, span("a", "", 690, 701)) > 1);
    assert!(fsm.watch_index().bytes() < 2 * WALK_BYTES + 2_000);
    assert_eq!(check(&fsm, span("l7", "l7\0", 0, 701)), 0, "one key needs no long walk");
}

/// Hazard H68.
#[tokio::test]
async fn a_span_that_is_armed_amid_a_batch_misses_nothing() {
    let mut machine = Machine::new().await;
    let fsm = machine.handle.clone();
    fsm.watch_index().set_limit(1 << 20);
    let writer = std::thread::spawn(move || {
        (0..100).for_each(|n| futures::executor::block_on(fill(&mut machine, n * 20 + 1..n * 20 + 21)));
    });
    let applied = || fsm.state().max_commit_ts.raw();
    while !writer.is_finished() {
        while fsm.watch_index().sweep() {}
        let after = applied();
        read(&fsm, &span("l1", "l2", after, after)).unwrap();
        while applied() == after && !writer.is_finished() {
            std::thread::yield_now();
        }
        check(&fsm, span("l1", "l2", after, applied()));
    }
    writer.join().unwrap();
}

/// Hazard H68.
#[tokio::test]
async fn versions_that_arrive_in_a_snapshot_are_found() {
    let env = env();
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut ahead = Machine::bootstrapped(&env, dirs[0].path()).await;
    let mut behind = Machine::bootstrapped(&env, dirs[1].path()).await;
    read(&behind.handle, &span("a", "", 0, 0)).unwrap();
    fill(&mut ahead, 1..100).await;
    let snapshot = ahead.latest_snapshot().await;
    behind.machine.install_snapshot(&snapshot.meta, snapshot.snapshot).await.unwrap();
    check(&behind.handle, span("a", "", 0, 100));
}

/// Hazard H58.
#[tokio::test]
async fn garbage_collection_ends_a_watch_only_if_it_may_hide_an_event() {
    let mut machine = Machine::new().await;
    let fsm = machine.handle.clone();
    fsm.watch_index().set_limit(1 << 20);
    let spans = [span("b", "c", 0, 900), span("y", "z", 0, 900)];
    drop(fsm.watch(Some(NODE), &spans));
    fill(&mut machine, 1..400).await;
    forget_recent_writes(&fsm);
    let Ok(SpanOutcome::NeedWalk(mut walk)) = read(&fsm, &span("a", "", 0, 900)) else { panic!("the span is short") };
    let overtaken = fsm.watch(Some(NODE), &spans);
    machine.command(Command::AdvanceSafePoint(ts(800))).await;
    fsm.store().compact().unwrap();
    let [written, idle] = overtaken.run(WALK_BYTES, &no_disk()).try_into().unwrap();
    assert!(is_too_old(written) && is_too_old(walk.step(&fsm)));
    std::assert_matches!(idle, Ok(SpanOutcome::Page(page)) if page.next == Position::after(ts(900)));
    assert!(is_too_old(read(&fsm, &span("x", "y", 799, 900))));
}

#[tokio::test]
async fn all_parts_of_a_watch_become_readable_at_once_in_an_index_of_any_size() {
    for limit in [0, WALK_BYTES, 4 * WALK_BYTES] {
        let mut machine = Machine::new().await;
        let fsm = machine.handle.clone();
        fill(&mut machine, 1..1_201).await;
        forget_recent_writes(&fsm);
        fsm.watch_index().set_limit(limit);
        let mut parts = [("a", "c"), ("k", "m"), ("n", "o")].map(|(start, end)| span(start, end, 0, 1_200));
        let mut events = 0;
        let mut walks = 0;
        // A second watch of the same parts stays at its start, and must not starve the first.
        let behind = parts.clone();
        while parts[0].from.ts <= ts(if limit == 0 { 50 } else { 1_200 }) {
            // A walk may cut an older result before its reader's position, but not one that starts there.
            for part in parts.iter().chain(&behind).cycle().take(3 * 6) {
                if let SpanOutcome::NeedWalk(mut walk) = read(&fsm, part).unwrap() {
                    let result = std::iter::repeat_with(|| walk.step(&fsm).unwrap()).flatten().next();
                    fsm.watch_index().end_walk(walk.interval(), result);
                    walks += 1;
                }
            }
            let pages = parts.each_ref().map(|part| match read(&fsm, part).unwrap() {
                SpanOutcome::Page(page) => page,
                other => panic!("in {limit} bytes, a part needs another walk: {other:?}"),
            });
            let next = pages.iter().map(|page| page.next.clone()).min().unwrap();
            assert!(next > parts[0].from);
            events += pages.iter().flat_map(|page| &page.events).filter(|event| event.position < next).count();
            parts.iter_mut().for_each(|part| part.from = next.clone());
            assert!(fsm.watch_index().bytes() < limit / 2 + 5_000);
        }
        // The first watch has a quarter of the index, so the walks fall in proportion to its size.
        assert!(limit == 0 || events == 1_200 && walks < 2_500_000 / limit, "{events} events in {walks} walks");
    }
}

#[tokio::test]
async fn hints_coalesce_and_an_unrenewed_subscription_leaves_nothing() {
    let mut machine = Machine::new().await;
    let fsm = machine.handle.clone();
    let index = machine.handle.watch_index().clone();
    index.set_limit(1 << 20);
    read(&fsm, &span("b", "c", 0, 0)).unwrap();
    assert!(index.needs_sweeper() && !index.needs_sweeper());
    let mut abandoned = Box::pin(index.hints(NODE));
    let mut poll = Box::pin(index.hints(NODE));
    machine.write(1, put("c", "outside")).await;
    assert_eq!([(&mut abandoned).now_or_never(), (&mut poll).now_or_never()], [None, None]);
    fill(&mut machine, 2..12).await;
    assert_eq!([abandoned.await, poll.await], [vec![], vec![(Topic(7), ts(9))]]);
    assert!((0..LEASE_SWEEPS).all(|_| index.sweep()) && !index.sweep());
    fill(&mut machine, 12..20).await;
    assert_eq!((index.bytes(), index.needs_sweeper(), index.hints(NODE).now_or_never()), (0, false, None));
}

#[tokio::test]
async fn reads_ahead_follow_each_other_and_renew_no_subscription() {
    let mut machine = Machine::new().await;
    let fsm = machine.handle.clone();
    let index = machine.handle.watch_index().clone();
    index.set_limit(1 << 20);
    read(&fsm, &span("b", "c", 0, 0)).unwrap();
    read(&fsm, &SpanRead { topic: Topic(7).with_read_ahead(false), ..span("l", "m", 0, 0) }).unwrap();
    for sweeps in 0..=LEASE_SWEEPS {
        let after = u64::from(sweeps) * 9;
        fill(&mut machine, after + 1..after + 10).await;
        let reads = index.take_reads(NODE);
        assert_eq!(reads, [SpanRead { max_bytes: 64 << 10, ..span("b", "c", after, after + 9) }]);
        let outcome = fsm.watch(None, &reads).run(WALK_BYTES, &no_disk()).remove(0);
        std::assert_matches!(outcome, Ok(SpanOutcome::Page(page)) if page.events.len() == 3);
        assert!(index.take_reads(NODE).is_empty());
        assert_eq!(index.sweep(), sweeps < LEASE_SWEEPS);
    }
}
