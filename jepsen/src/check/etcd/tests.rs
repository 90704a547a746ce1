use drover_checkers::history::Type;
use drover_checkers::testing::sequence;
use serde_json::{Value, json};

use super::*;
use crate::check::Valid;
use crate::check::watch::{Batch, Metadata, Version};

const SECOND: u64 = 1_000_000_000;

/// Operation n lasts from second 2n to second 2n + 1.
struct Run {
    ops: Vec<(Type, &'static str, Value, u64)>,
    versions: Vec<Version>,
    /// The second at which the events arrive.
    arrival: u64,
}

fn put(ts: u64, key: &str, value: u64, created: u64, version: i64, lease: i64) -> Version {
    let etcd = Some(Metadata { created, version, lease });
    Version { ts, key: key.into(), value: Some(value.to_string()), expire_at: None, etcd }
}

fn delete(ts: u64, key: &str) -> Version {
    Version { ts, key: key.into(), value: None, expire_at: None, etcd: None }
}

impl Run {
    /// A lease gets two keys, is renewed until second 26, and expires. A register is written twice.
    fn valid() -> Self {
        let ops = vec![
            (Type::Ok, "grant", json!({"lease": 1, "ttl": 20, "found": true}), 0),
            (Type::Ok, "attach", json!({"lease": 1, "key": "c/lease/0", "value": 1, "found": true}), 10),
            (Type::Info, "attach", json!({"lease": 1, "key": "k/lease/0", "value": 2}), 0),
            (Type::Ok, "keep-alive", json!({"lease": 1, "found": true}), 0),
            (Type::Ok, "txn", json!([["w", "x", 3], ["w", "x", 4]]), 30),
            (Type::Info, "cas", json!({"key": "x", "action": {"Cas": {"update": 5}}}), 0),
        ];
        let versions = vec![
            put(10, "c/lease/0", 1, 10, 1, 1),
            put(20, "k/lease/0", 2, 20, 1, 1),
            put(30, "x", 4, 30, 1, 0),
            put(40, "x", 5, 30, 2, 0),
            delete(50, "c/lease/0"),
            delete(50, "k/lease/0"),
        ];
        Self { ops, versions, arrival: 26 }
    }

    fn then(&mut self, kind: Type, f: &'static str, found: bool) -> &mut Self {
        self.ops.push((kind, f, json!({"lease": 1, "found": found}), 0));
        self
    }

    fn verdict(self) -> Verdict {
        let ops: Vec<_> =
            self.ops.into_iter().map(|(kind, f, value, ts)| (kind, f, value.clone(), value, ts)).collect();
        let mut history = sequence("lease", &ops);
        history.iter_mut().for_each(|event| event.time = event.index * SECOND);
        let mut copy = BTreeMap::new();
        let changes = self.versions.into_iter().map(|version| {
            let previous = copy.insert(version.key.clone(), version.clone()).filter(|old| old.value.is_some());
            Change { version, previous }
        });
        let batch = Batch { time: self.arrival * SECOND, resolved: 100, changes: changes.collect(), scan: None };
        check(&[Watched { batches: vec![batch], ..Watched::default() }], &history)
    }
}

#[test]
fn each_impossible_run_is_reported() {
    assert_eq!(Run::valid().verdict().valid, Valid::True);
    type Damage = fn(&mut Run);
    let table: [(Damage, &str); 18] = [
        (|run| run.versions[3] = put(40, "x", 5, 30, 3, 0), "wrong-version"),
        (|run| run.versions[3] = put(40, "x", 5, 40, 2, 0), "wrong-version"),
        (|run| run.versions.push(put(60, "c/lease/0", 9, 10, 2, 0)), "wrong-version"),
        (|run| run.versions.push(put(60, "x", 5, 30, 3, 0)), "applied-twice"),
        (|run| run.ops[5].0 = Type::Fail, "refused-but-applied"),
        (
            |run| {
                run.ops[5].0 = Type::Ok;
                run.ops[5].2["answer"] = json!({"CompareFailed": null});
            },
            "refused-but-applied",
        ),
        (|run| run.ops[4].3 = 40, "wrong-revision"),
        (|run| run.arrival = 25, "early-expiry"),
        (|run| _ = run.then(Type::Ok, "time-to-live", false), "early-expiry"),
        (|run| _ = run.then(Type::Ok, "revoke", false), "early-expiry"),
        (|run| run.then(Type::Fail, "revoke", true).arrival = 25, "early-expiry"),
        (|run| _ = run.then(Type::Ok, "revoke", true).then(Type::Ok, "keep-alive", true), "revived"),
        (|run| run.arrival = 5, "revived"),
        (|run| run.ops[0].0 = Type::Fail, "never-granted"),
        (|run| run.versions[5].ts = 51, "split-revocation"),
        (|run| run.versions.truncate(5), "outlived-lease"),
        (|run| run.versions.push(put(60, "p/lease/0", 9, 60, 1, 1)), "outlived-lease"),
        (|run| run.versions.insert(4, put(45, "c/lease/0", 9, 10, 2, 0)), "deleted-without-lease"),
    ];
    for (row, (damage, expected)) in table.into_iter().enumerate() {
        let mut run = Run::valid();
        damage(&mut run);
        let found: Vec<_> = run.verdict().findings.into_iter().map(|finding| finding.name).collect();
        assert_eq!(found, [expected], "row {row}");
    }
}

#[test]
fn a_lease_may_be_missing_before_its_grant_and_after_a_possible_revocation() {
    let mut run = Run::valid();
    run.then(Type::Ok, "time-to-live", false).ops.rotate_right(1);
    run.then(Type::Info, "revoke", true).then(Type::Ok, "keep-alive", false);
    let verdict = run.verdict();
    assert_eq!((verdict.findings, verdict.unknown.as_deref()), (vec![], Some("no lease expired with keys")));
}

#[test]
fn a_run_without_events_is_not_valid() {
    assert_eq!(check(&[], &[]).valid, Valid::Unknown);
}
