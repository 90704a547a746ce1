//! Reads of changes, and absolute expiry.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use drover_fsm::{Command, ReadError, txn_fingerprint};
use drover_types::{
    Change, ChangesCursor, ChangesQuery, Mutation, ReadSet, Reason, Refusal, TxnUpdate, TxnWrite, WriteKind,
};
use drover_wire::{decode_txn_update, decode_update, encode_txn_update};
use proptest::prelude::*;
use proptest::test_runner::{RngAlgorithm, TestRng};

use crate::support::*;

/// Some are prefixes of others, and "m" starts the second shard.
const KEYS: [&str; 7] = ["a", "a\0", "ab", "l", "m", "m\0", "z"];

fn until(name: &str, expire_at: u64) -> Vec<Mutation> {
    vec![Mutation { key: key(name), update: TxnUpdate::PutUntil { value: key("v"), expire_at: ts(expire_at) } }]
}

impl Machine {
    async fn txn_step(&mut self, now: u64, step: TxnWrite) {
        self.write(now, WriteKind::Txn(Box::new(step))).await;
    }

    fn all_changes(&self, mut query: ChangesQuery) -> Result<Vec<Change>, ReadError> {
        let mut all = Vec::new();
        loop {
            let page = self.handle.changes(&query, V1)?;
            let rows = page.changes.len();
            let bytes = page.changes.iter().map(Change::page_bytes).sum::<usize>();
            assert!(rows <= 1 || (rows as u64 <= query.limits.rows && bytes as u64 <= query.limits.bytes));
            all.extend(page.changes);
            let Some(cursor) = page.cursor else { return Ok(all) };
            assert_ne!(query.cursor.replace(cursor), query.cursor);
        }
    }
}

/// Every version ever written, in the order of changes.
#[derive(Default)]
struct Model(BTreeMap<(&'static str, Reverse<u64>), Change>);

impl Model {
    fn insert(&mut self, name: &'static str, now: u64, value: Option<&str>, expire_at: Option<u64>) {
        self.0.insert((name, Reverse(now)), Change::new(key(name), ts(now), value.map(key), expire_at.map(ts)));
    }

    fn is_live(&self, name: &str, now: u64) -> bool {
        let newest = self.0.values().find(|change| change.key == name);
        newest.is_some_and(|change| change.value.is_some() && change.expire_at.is_none_or(|at| ts(now) < at))
    }

    /// Applies one random write to the machine and to the model.
    async fn write(&mut self, machine: &mut Machine, now: u64, rng: &mut TestRng) {
        let name = KEYS[rng.random_range(0..KEYS.len())];
        match rng.random_range(0..8) {
            0 => {
                machine.write(now, delete(name)).await;
                self.insert(name, now, None, None);
            }
            1 => {
                machine.write(now, delete_range(name, "")).await;
                for other in KEYS {
                    if other >= name && self.is_live(other, now) {
                        self.insert(other, now, None, None);
                    }
                }
            }
            path @ 2..5 => {
                let this = txn(now as u8, 1);
                let start = now - 1;
                let expire_at = now - 2 + rng.random_range(0..12);
                let mutations = until(name, expire_at);
                let steps = match path {
                    2 => vec![commit(this, start, mutations, ReadSet::default())],
                    3 => vec![prepare(this, start, name, mutations), decide(this, start, now, &[name], &[])],
                    _ => vec![prepare(this, start, "0", mutations), resolve(this, start, Some(now), &[name])],
                };
                for step in steps {
                    machine.txn_step(now, step).await;
                }
                let expire_at = (expire_at > now).then_some(expire_at);
                self.insert(name, now, expire_at.map(|_| "v"), expire_at);
            }
            _ => {
                let value = "x".repeat(rng.random_range(0..4) * 30);
                machine.write(now, put(name, &value)).await;
                self.insert(name, now, Some(&value), None);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_match_a_model_for_any_window_page_size_and_cursor() {
    for seed in 0..4 {
        let dir = tempfile::tempdir().unwrap();
        let mut rng = TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]);
        let mut machine = Machine::bootstrapped(&env(), dir.path()).await;
        let mut model = Model::default();
        let mut safe_point = 0;
        for now in 10..200 {
            model.write(&mut machine, now, &mut rng).await;
            if now % 80 == 0 {
                safe_point = now - 60;
                machine.command(Command::AdvanceSafePoint(ts(safe_point))).await;
                machine.handle.store().compact().unwrap();
                while machine.handle.sweep(1 << 20).await.unwrap().more {}
            }
            let first = rng.random_range(0..KEYS.len());
            let range = interval(KEYS[first], KEYS.get(rng.random_range(first + 1..10)).unwrap_or(&""));
            let after = rng.random_range(safe_point.saturating_sub(3)..=now);
            let query = ChangesQuery::new(range, ts(after), ts(rng.random_range(after..=now)));
            let query = query.page(rng.random_range(1..9), rng.random_range(1..600));
            let found = machine.all_changes(query.clone());
            if after < safe_point {
                std::assert_matches!(found, Err(ReadError::Failed(error)) if error.reason == Reason::SnapshotTooOld);
                continue;
            }
            let in_range = model.0.values().filter(|change| query.interval.contains(&change.key));
            let expect: Vec<_> =
                in_range.filter(|one| query.after < one.commit_ts && one.commit_ts <= query.through).cloned().collect();
            assert_eq!(found.unwrap(), expect, "seed {seed} at {now}: {query:?}");
            if let [last, rest @ ..] = &expect[rng.random_range(0..=expect.len())..] {
                let resumed = query.resume(ChangesCursor::new(last.key.clone(), last.commit_ts));
                assert_eq!(machine.all_changes(resumed).unwrap(), rest, "seed {seed} at {now}");
            }
        }
    }
}

/// Hazard H40.
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_blocks_changes_that_could_include_its_commit() {
    let mut machine = Machine::new().await;
    machine.txn_step(11, prepare(txn(1, 1), 10, "z", puts(&[("z", "1")]))).await;
    let through = |at| machine.all_changes(ChangesQuery::new(interval("a", ""), ts(5), ts(at)));
    assert_eq!(through(10), Ok(Vec::new()));
    std::assert_matches!(through(11), Err(ReadError::Refused(Refusal::Locked { .. })));
}

#[test]
fn an_absolute_expiry_is_part_of_the_fingerprint() {
    let ttl = vec![Mutation { key: key("k"), update: TxnUpdate::Put { value: key("v"), ttl_ms: Some(9) } }];
    for other in [until("k", 10), ttl, puts(&[("k", "v")])] {
        assert_ne!(txn_fingerprint(ts(1), &until("k", 9)), txn_fingerprint(ts(1), &other));
    }
}

/// Hazard H23.
#[test]
fn the_decoder_of_release_0_2_refuses_a_stored_absolute_expiry() {
    let update = until("k", 9).remove(0).update;
    let (put_value, ttl_ms, put_until) = encode_txn_update(&update);
    assert!(decode_update(put_value.clone(), ttl_ms).is_err());
    assert_eq!(decode_txn_update(put_value, ttl_ms, put_until.clone()), Ok(update));
    for (put_value, ttl_ms) in [(None, None), (None, Some(0)), (None, Some(1 << 62)), (Some(key("v")), Some(9))] {
        assert!(decode_txn_update(put_value, ttl_ms, put_until.clone()).is_err());
    }
}
