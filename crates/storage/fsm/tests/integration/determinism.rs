//! Tests that the log alone determines state and replies, regardless of batch boundaries, flushes, compactions, crashes
//! and checkpoints.

use drover_fsm::{Command, RecordName, TxnRecordName};
use drover_mvcc::Digest;
use drover_rafttypes::{ApplyReply, Entry, Payload};
use drover_types::{Expectation, TxnWrite, Update, WriteKind};
use proptest::prelude::*;

use crate::atomic::{append, increment, swap};
use crate::support::*;

/// An event that a replica undergoes between two entries.
#[derive(Debug, Clone, Copy)]
enum Event {
    Nothing,
    CutBatch,
    Flush,
    Compact,
    /// The replica loses everything after the last flush and replays it.
    Crash,
    /// The replica continues from a checkpoint of its store.
    Copy,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        6 => Just(Event::Nothing),
        4 => Just(Event::CutBatch),
        2 => Just(Event::Flush),
        1 => Just(Event::Compact),
        1 => Just(Event::Crash),
        1 => Just(Event::Copy),
    ]
}

fn name() -> impl Strategy<Value = String> {
    // "A" is not owned; "k" and "n" are in different shards.
    prop_oneof![1 => Just("A"), 4 => Just("b"), 6 => Just("k"), 6 => Just("n"), 2 => Just("z")].prop_map(str::to_owned)
}

fn kind() -> impl Strategy<Value = WriteKind> {
    let value = "[ab]".boxed();
    let ttl = proptest::option::weighted(0.3, 0u64..3);
    let expect = prop_oneof![
        Just(Expectation::Absent),
        Just(Expectation::Present),
        "[ab]".prop_map(|v| Expectation::Value(key(&v))),
        (1u64..40).prop_map(|n| Expectation::Version(ts(n << 14))),
    ];
    prop_oneof![
        4 => (name(), value.clone(), ttl)
            .prop_map(|(n, v, ttl_ms)| WriteKind::Put { key: key(&n), value: key(&v), ttl_ms }),
        2 => name().prop_map(|n| delete(&n)),
        4 => (name(), expect, any::<bool>()).prop_map(|(n, expect, put)| {
            let update = if put { Update::Put { value: key("c"), ttl_ms: None } } else { Update::Delete };
            WriteKind::CompareAndSet { key: key(&n), expect, update }
        }),
        2 => (0usize..3, 1usize..3).prop_map(|(from, len)| {
            let bounds = ["a", "k", "n", "", ""];
            delete_range(bounds[from], bounds[from + len])
        }),
        1 => name().prop_map(|n| increment(&n)),
        1 => name().prop_map(|n| append(&n, "12")),
        1 => name().prop_map(|n| swap(&n, "7")),
        1 => name().prop_map(|n| settle(&n)),
        8 => txn_step().prop_map(|step| WriteKind::Txn(Box::new(step))),
    ]
}

/// Generates steps of a few transactions that contend for the same keys, in any order.
fn txn_step() -> impl Strategy<Value = TxnWrite> {
    let names = proptest::collection::vec(name(), 1..3);
    let raw = || (0u64..40).prop_map(tick);
    (1u8..4, 1u32..3, raw(), raw(), names, 0u8..8).prop_map(|(id, number, start, commit_ts, names, what)| {
        let this = txn(id, number);
        let names = names.iter().map(String::as_str).collect::<Vec<_>>();
        let mutations = || puts(&names.iter().map(|name| (*name, "t")).collect::<Vec<_>>());
        let primary = names[0];
        match what {
            0 => commit(this, start, mutations(), reads(&["b"], &[("k", "n")])),
            1 => prepare(this, start, primary, mutations()),
            2 => prepare(this, start, "b", mutations()),
            3 => decide(this, start, commit_ts.max(start + 1), &names, &["z"]),
            4 => resolve(this, start, Some(commit_ts.max(start + 1)), &names),
            5 => resolve(this, start, None, &names),
            6 => rollback(this, start, primary, (number == 1).then_some(commit_ts)),
            _ => heartbeat(this, primary, 1),
        }
    })
}

/// Generates a command. Timestamps grow with the index, minus a jitter that makes some of them too low.
fn command() -> impl Strategy<Value = (u64, RawCommand)> {
    let write =
        (kind(), 0u64..3, proptest::option::weighted(0.5, 0u8..3)).prop_map(|(kind, below, id)| (kind, below, id));
    (
        0u64..8,
        prop_oneof![
            10 => proptest::collection::vec(write, 1..4).prop_map(RawCommand::Writes),
            2 => (0u64..6).prop_map(RawCommand::SafePoint),
            1 => (0u64..6).prop_map(RawCommand::Horizon),
            1 => (name(), 0u8..3).prop_map(|(n, id)| RawCommand::Remove(n, id)),
            1 => (0u64..40).prop_map(RawCommand::TxnHorizon),
            2 => (name(), 1u8..4, any::<bool>()).prop_map(|(n, id, marker)| RawCommand::RemoveTxn(n, id, marker)),
            1 => Just(RawCommand::WrongTerm),
        ],
    )
}

#[derive(Debug, Clone)]
enum RawCommand {
    Writes(Vec<(WriteKind, u64, Option<u8>)>),
    SafePoint(u64),
    Horizon(u64),
    Remove(String, u8),
    TxnHorizon(u64),
    RemoveTxn(String, u8, bool),
    WrongTerm,
}

/// One tick is a quarter of a millisecond, so that TTLs of a few milliseconds expire during a test.
fn tick(n: u64) -> u64 {
    n << 14
}

fn log(commands: Vec<(u64, RawCommand)>) -> Vec<Entry> {
    let mut now = 1;
    let mut entries = vec![entry(1, 0, &bootstrap())];
    for ((step, raw), index) in commands.into_iter().zip(1..) {
        now += step;
        let command = match raw {
            RawCommand::Writes(writes) => {
                let write = |(kind, below, id): (WriteKind, u64, Option<u8>)| {
                    now += 1;
                    let commit_ts = tick(now.saturating_sub(below).max(1)) + index;
                    match (&kind, id) {
                        (WriteKind::Settle { .. }, id) => {
                            once(commit_ts, kind, &format!("i{}", id.unwrap_or(0)), tick(40))
                        }
                        (WriteKind::Txn(_), _) | (_, None) => at(commit_ts, kind),
                        (_, Some(id)) => once(commit_ts, kind, &format!("i{id}"), tick(40)),
                    }
                };
                Command::Write(writes.into_iter().map(write).collect())
            }
            RawCommand::SafePoint(behind) => Command::AdvanceSafePoint(ts(tick(now.saturating_sub(behind)))),
            RawCommand::Horizon(behind) => Command::AdvanceRecordHorizon(ts(tick(now.saturating_sub(behind)))),
            RawCommand::Remove(name, id) => Command::RemoveRecords(vec![RecordName {
                route_key: key(&name),
                idempotency_key: key(&format!("i{id}")),
            }]),
            RawCommand::TxnHorizon(behind) => Command::AdvanceTxnHorizon(ts(tick(now.saturating_sub(behind)))),
            RawCommand::RemoveTxn(name, id, marker) => {
                Command::RemoveTxnRecords(vec![TxnRecordName { route_key: key(&name), id: txn(id, 1).id, marker }])
            }
            RawCommand::WrongTerm => {
                let payload = Payload::Normal(Command::Write(vec![at(tick(now), put("k", "no"))]).encode(9).unwrap());
                entries.push(Entry { log_id: log_id(1, index), payload });
                continue;
            }
        };
        entries.push(entry(1, index, &command));
    }
    entries
}

/// Applies the log one entry at a time, without events.
fn reference(log: &[Entry]) -> (Digest, Vec<ApplyReply>) {
    let dir = tempfile::tempdir().unwrap();
    let mut replica = Replica::open(&env(), &dir.path().join("store"));
    let replies = log.iter().flat_map(|entry| replica.apply(std::slice::from_ref(entry))).collect();
    let snapshot = replica.store.snapshot();
    let mut locks = 0;
    for owned in &replica.state.owned {
        let count = &mut |_, _| {
            locks += 1;
            std::ops::ControlFlow::Continue(())
        };
        snapshot.scan_locks(owned.shard, &owned.interval, count).unwrap();
    }
    assert_eq!(replica.state.locks, locks, "the count of locks is wrong");
    (replica.digest(), replies)
}

/// Applies the log with events, and compares every reply with `expect`, including those of replayed entries.
fn disturbed(log: &[Entry], events: &[Event], expect: &[ApplyReply]) -> Digest {
    let dir = tempfile::tempdir().unwrap();
    let env = env();
    let path = |n: usize| dir.path().join(format!("store{n}"));
    let mut copies = 0;
    let mut replica = Replica::open(&env, &path(0));
    let mut from = 0;
    let mut events = events.iter().copied().chain(std::iter::repeat(Event::Nothing));
    for to in 1..=log.len() {
        let event = events.next().expect("the iterator is infinite");
        if matches!(event, Event::Nothing) && to < log.len() {
            continue;
        }
        assert_eq!(replica.apply(&log[from..to]), expect[from..to], "entries {from}..{to}");
        from = to;
        match event {
            Event::Nothing | Event::CutBatch => {}
            Event::Flush => drop(replica.store.flush().unwrap()),
            Event::Compact => replica.store.compact().unwrap(),
            Event::Crash => {
                drop(replica);
                replica = Replica::open(&env, &path(copies));
                let durable = replica.next_index() as usize;
                assert_eq!(replica.apply(&log[durable..to]), expect[durable..to], "replay of {durable}..{to}");
            }
            Event::Copy => {
                copies += 1;
                replica.store.flush().unwrap();
                replica.store.checkpoint(&path(copies)).unwrap();
                drop(replica);
                replica = Replica::open(&env, &path(copies));
                assert_eq!(replica.next_index() as usize, to);
            }
        }
    }
    replica.digest()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn the_log_alone_determines_replies_and_state(
        commands in proptest::collection::vec(command(), 1..40),
        events in proptest::collection::vec(event(), 0..40),
    ) {
        let log = log(commands);
        let (digest, replies) = reference(&log);
        prop_assert_eq!(disturbed(&log, &events, &replies), digest);
    }
}

/// A fixed case: after a replay, every kind of operation touches versions, tombstones and expired values that garbage
/// collection has removed.
#[test]
fn garbage_collection_does_not_change_replies() {
    let is = |v: &str| Expectation::Value(key(v));
    let write = |index, writes: Vec<_>| entry(1, index, &Command::Write(writes));
    let has_read_n = commit(txn(1, 1), 5 << 16, puts(&[("z", "t")]), reads(&["n"], &[("m", "p")]));
    let log = [
        entry(1, 0, &bootstrap()),
        write(1, vec![at(1 << 16, put("k", "a")), at(2 << 16, delete("k")), at(3 << 16, put_ttl("n", "a", 0))]),
        write(2, vec![at(3 << 16, put("b", "a")), at(4 << 16, put("b", "b"))]),
        entry(1, 3, &Command::AdvanceSafePoint(ts(5 << 16))),
        write(
            4,
            vec![at(2 << 16, put("k", "x")), at(2 << 16, cas("k", is("a"), "x")), at(1 << 16, delete_range("a", ""))],
        ),
        write(5, vec![at(6 << 16, cas("k", Expectation::Absent, "y")), at(7 << 16, cas("b", is("b"), "c"))]),
        write(6, vec![at((7 << 16) + 1, cas("n", Expectation::Version(ts(3 << 16)), "x"))]),
        write(7, vec![step((7 << 16) + 2, has_read_n), at(1 << 16, put("n", "x"))]),
        write(8, vec![at(8 << 16, cas("n", Expectation::Absent, "y")), at(9 << 16, delete_range("a", ""))]),
    ];
    let (digest, replies) = reference(&log);
    let events = [Event::CutBatch, Event::CutBatch, Event::CutBatch, Event::Compact, Event::Crash, Event::Compact];
    assert_eq!(disturbed(&log, &events, &replies), digest);
}
