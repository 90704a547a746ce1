//! Schema changes and writes, step by step on one transaction without a node.

use bytes::Bytes;
use drover_kit::adapter::{Command, Row, Txn};
use drover_types::{Interval, PhysicalMs, Timestamp};
use futures::FutureExt;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use super::change::Attempt;
use super::task::Task;
use super::*;
use crate::dynamodb::lease::{LEASE_MS, Lease, read_table};
use crate::dynamodb::rows;
use crate::dynamodb::table::tests::example;
use crate::dynamodb::table::{Index, Ttl};
use crate::dynamodb::write::item_of;
use crate::dynamotypes::{Item, Value};

const START_S: u64 = 1_800_000_000;

fn ready<T>(future: impl Future<Output = drover_kit::adapter::Result<T>>) -> T {
    future.now_or_never().unwrap().unwrap()
}

fn change(effect: Effect, edit: fn(&mut Table)) -> Change {
    Change::new("tab", move |table| {
        edit(table);
        Ok(effect)
    })
}

fn add_index(table: &mut Table) {
    table.last_section += 1;
    table.indexes.push(Index { section: table.last_section, is_backfilling: true, ..example().indexes.remove(0) });
}

fn toggle_ttl(table: &mut Table) {
    table.ttl = Ttl { attribute: table.ttl.attribute.take().xor(Some("until".into())), is_changing: true };
}

fn number(value: impl ToString) -> Value {
    Value::N(value.to_string().parse().unwrap())
}

struct Keyspace(Txn);

impl Keyspace {
    fn new() -> Self {
        let mut txn = Txn::empty(Timestamp::new(PhysicalMs::new(START_S * 1000).unwrap(), 0));
        txn.put(rows::definition_key("tab"), Table { suspension: None, ..example() }.encode(), None).unwrap();
        Self(txn)
    }

    fn pass(&mut self, ms: u64) {
        self.0.advance(Timestamp::new(self.0.now().physical().saturating_add_ms(ms), 0));
    }

    fn lease(&mut self) -> Lease {
        Lease::new(ready(read_table(&mut self.0, "tab")).unwrap(), self.0.now(), Instant::now())
    }

    /// Makes one attempt, and returns whether the change was applied.
    fn attempt(&mut self, change: &mut Change) -> bool {
        let id = match ready(change.run(&mut self.0)) {
            Attempt::Suspended(id) => id,
            Attempt::Unaudited(what) => {
                change.audited = Some(what);
                return self.attempt(change);
            }
            Attempt::Applied(..) | Attempt::Refused(_) => return true,
        };
        change.waited = change.waited.filter(|(waited, _)| *waited == id).or(Some((id, self.0.now())));
        false
    }

    /// Writes or deletes a random item. Its index key may be absent or invalid.
    fn write(&mut self, table: &Table, rng: &mut StdRng) {
        let texts = ["pk", "sk", "color", "shown", "hidden"];
        let mut item: Item = texts.map(|name| (name.into(), Value::S(rng.random_range(0..2).to_string()))).into();
        item.insert("until".into(), number(START_S + 10 * rng.random_range(0..8u64)));
        match rng.random_range(0..6) {
            0 => item.remove("color"),
            1 => item.insert("color".into(), number(1)),
            2 | 3 => item.remove("until"),
            _ => None,
        };
        let row = table.row(None, &item).unwrap();
        let old = ready(self.0.get(&row)).map(|row| item_of(&row).unwrap());
        table.write_item(&mut self.0, &row, old.as_ref(), rng.random_bool(0.9).then_some(&item)).unwrap();
    }

    fn rows(&mut self, table: &Table, index: Option<&Index>) -> Vec<(Item, Option<Timestamp>)> {
        let rows = ready(self.0.scan(Interval::prefix(table.prefix(index)), false, usize::MAX));
        rows.iter().map(|(_, row): &(Bytes, Row)| (item_of(row).unwrap(), row.expire_at)).collect()
    }

    fn validate(&mut self, seed: u64) {
        let table = self.lease();
        let has_task = ready(Task::read(&mut self.0, "tab")).is_some();
        assert_eq!(has_task, table.needs_backfill() || table.suspension.is_some(), "seed {seed}");
        let mut expected = self.rows(&table, None);
        for (item, expiry) in &mut expected {
            assert!(table.ttl.is_changing || *expiry == table.expiry(item, self.0.now()), "seed {seed}");
            item.retain(|name, _| name != "hidden" && name != "until");
        }
        expected.retain(|(item, _)| matches!(item.get("color"), Some(Value::S(_))));
        for index in &table.indexes {
            let found = self.rows(&table, Some(index));
            assert!(found.iter().all(|row| expected.contains(row)), "seed {seed}");
            assert!(index.is_backfilling || found.len() == expected.len(), "seed {seed}");
        }
    }
}

#[test]
fn a_change_waits_for_a_whole_lease_within_one_suspension() {
    let mut keyspace = Keyspace::new();
    let mut delete = change(Effect::Deletion, |_| {});
    assert!(!keyspace.attempt(&mut delete));
    assert_eq!(keyspace.lease().end(), None);
    keyspace.pass(2 * LEASE_MS);
    assert!(keyspace.attempt(&mut change(Effect::Settings, |table| table.suspension = None)));
    let lease = keyspace.lease();
    assert!(!keyspace.attempt(&mut change(Effect::Schema, add_index)));
    assert!(!keyspace.attempt(&mut delete));
    keyspace.pass(LEASE_MS);
    assert!(!keyspace.attempt(&mut delete) && ready(lease.protect(&mut keyspace.0)));
    keyspace.pass(1);
    assert!(keyspace.attempt(&mut delete));
    assert_eq!(ready(keyspace.0.count(Interval::all())), 0);

    keyspace.0.put(rows::definition_key("tab"), Table { generation: 8, ..example() }.encode(), None).unwrap();
    assert!(!ready(lease.protect(&mut keyspace.0)), "a lease does not cover a later table of the same name");
}

/// Hazard H84.
#[test]
fn indexes_and_expiries_match_the_items_in_any_order_of_changes_steps_and_leased_writes() {
    let mut completed = 0;
    for seed in 0..30 {
        let mut keyspace = Keyspace::new();
        let mut rng = StdRng::seed_from_u64(seed);
        let mut lease = keyspace.lease();
        let mut changes = Vec::new();
        for _ in 0..300 {
            match rng.random_range(0..50) {
                0 => changes.push(change(Effect::Schema, if rng.random() { add_index } else { toggle_ttl })),
                1..3 => changes.push(change(Effect::Settings, |table| table.suspension = None)),
                3..13 => changes.retain_mut(|change| !keyspace.attempt(change)),
                13..20 => keyspace.pass(rng.random_range(0..LEASE_MS)),
                20..25 => lease = keyspace.lease(),
                25..35 => {
                    let step = Step { max_items: 1, ..Step::first("tab") };
                    if let Progress::Complete(table) = ready(step.run(&mut keyspace.0)) {
                        changes.push(backfill::completion(*table));
                    }
                }
                _ if ready(lease.protect(&mut keyspace.0)) => keyspace.write(&lease, &mut rng),
                _ => {}
            }
            keyspace.validate(seed);
        }
        completed += keyspace.lease().indexes.iter().filter(|index| !index.is_backfilling).count() - 1;
    }
    assert!(completed > 20, "only {completed} backfills completed");
}

#[test]
fn only_a_number_from_five_years_ago_to_the_native_limit_expires() {
    let now = Keyspace::new().0.now();
    let expiry = |value| Some(example().expiry(&[("until".into(), value)].into(), now)?.physical().unix_ms() / 1000);
    assert_eq!(expiry(number("1800000005.9")), Some(1_800_000_005));
    assert_eq!(expiry(number(1_650_000_000)), Some(1_650_000_000));
    for never in ["1640000000", "0", "-1", "100000000000", "1800000000000", "9e18", "1e100"] {
        assert_eq!(expiry(number(never)), None, "{never}");
    }
    assert_eq!(expiry(Value::S("1800000005".into())), None);
}
