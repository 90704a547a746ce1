//! Fingerprints distinguish a retry from a different operation with the same idempotency key.
//!
//! The hash covers the client's request and `not_after`, because a retry with a later `not_after` could outlive the
//! first attempt's record. It excludes the commit timestamp and the observed catalog version, which each attempt
//! obtains again. For a range delete it covers only the start key, because the leader chooses the end of the batch on
//! each attempt. It excludes an atomic operation's limits, which the coordinator chooses.
//!
//! ```text
//! xxh3-64 of: not_after (8, BE) | tag (1) | field | field | …        field = length (8, BE) | bytes
//! ```
//!
//! The hash is persisted, so tags must never be reused.

use drover_types::atomic::{AtomicOp, Change, Rule};
use drover_types::{Expectation, Idempotency, Mutation, Timestamp, TxnUpdate, WriteKind};
use drover_wire::encode_atomic;
use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

const PUT: u8 = 1;
const DELETE: u8 = 2;
const COMPARE_AND_SET: u8 = 3;
const DELETE_RANGE: u8 = 4;
const SETTLE: u8 = 5;
const ATOMIC: u8 = 6;

/// Two kinds of update share the tag of a put. They set these bits in the place of its time to live, which is lower.
const UNTIL_BITS: u64 = 0b10 << 62;
const ATOMIC_BITS: u64 = 0b11 << 62;

/// Computes the fingerprint of an operation.
pub fn fingerprint(kind: &WriteKind, idempotency: &Idempotency) -> u64 {
    let mut out = Canonical(Vec::with_capacity(64 + kind.payload_bytes()));
    out.number(idempotency.not_after.raw());
    match kind {
        WriteKind::Atomic { key, op } => out.atomic(key, op),
        WriteKind::Put { key, value, ttl_ms } => {
            out.tag(PUT);
            out.field(key);
            out.put(value, *ttl_ms);
        }
        WriteKind::Delete { key } => {
            out.tag(DELETE);
            out.field(key);
        }
        WriteKind::CompareAndSet { key, expect, update } => {
            out.tag(COMPARE_AND_SET);
            out.field(key);
            out.expectation(expect);
            out.update(&update.clone().into());
        }
        WriteKind::DeleteRange { interval, .. } => {
            out.tag(DELETE_RANGE);
            out.field(interval.start());
        }
        WriteKind::Settle { key } => {
            out.tag(SETTLE);
            out.field(key);
        }
        WriteKind::Txn(_) => unreachable!("transactions carry no idempotency key"),
    }
    xxh3_64(&out.0)
}

/// Computes the fingerprint of a transaction from its snapshot timestamp and its mutations, in order.
pub fn txn_fingerprint(start_ts: Timestamp, mutations: &[Mutation]) -> u64 {
    let bytes: usize = mutations.iter().map(|mutation| mutation.payload_bytes() + 32).sum();
    let mut out = Canonical(Vec::with_capacity(16 + bytes));
    out.number(start_ts.raw());
    for Mutation { key, update } in mutations {
        out.field(key);
        out.update(update);
    }
    xxh3_64(&out.0)
}

/// A canonical encoding, in which different operations have different bytes.
struct Canonical(Vec<u8>);

impl Canonical {
    fn tag(&mut self, tag: u8) {
        self.0.push(tag);
    }

    fn number(&mut self, n: u64) {
        self.0.extend_from_slice(&n.to_be_bytes());
    }

    fn field(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
    }

    fn put(&mut self, value: &[u8], ttl_ms: Option<u64>) {
        self.field(value);
        match ttl_ms {
            None => self.tag(0),
            Some(ttl_ms) => self.tagged(1, &[ttl_ms]),
        }
    }

    fn update(&mut self, update: &TxnUpdate) {
        self.tag(if *update == TxnUpdate::Delete { DELETE } else { PUT });
        match update {
            TxnUpdate::Put { value, ttl_ms } => self.put(value, *ttl_ms),
            TxnUpdate::PutUntil { value, expire_at } => self.put(value, Some(UNTIL_BITS | expire_at.raw())),
            TxnUpdate::Atomic(op) => {
                self.put(&encode_atomic(Default::default(), op).encode_to_vec(), Some(ATOMIC_BITS))
            }
            TxnUpdate::Delete => {}
        }
    }

    fn atomic(&mut self, key: &[u8], op: &AtomicOp) {
        self.tag(ATOMIC);
        self.field(key);
        self.put(&op.value, Some(op.ttl_ms.unwrap_or(0)));
        match &op.change {
            Change::Increment(by) => self.tagged(1, &[by.cast_unsigned()]),
            Change::Append => self.tag(2),
            Change::Replace(replace) => {
                self.tagged(3, &[replace.returns_previous.into()]);
                self.tagged(replace.version.is_some().into(), replace.version.map(Timestamp::raw).as_slice());
                for &rule in &replace.header {
                    match rule {
                        Rule::Constant(number) => self.tagged(1, &[number]),
                        Rule::Counter => self.tag(2),
                        Rule::Created { base, origin, step } => self.tagged(3, &[base, origin, step]),
                    }
                }
            }
        }
    }

    fn tagged(&mut self, tag: u8, numbers: &[u64]) {
        self.tag(tag);
        numbers.iter().for_each(|number| self.number(*number));
    }

    fn expectation(&mut self, expect: &Expectation) {
        match expect {
            Expectation::Absent => self.tag(1),
            Expectation::Present => self.tag(2),
            Expectation::Value(value) => {
                self.tag(3);
                self.field(value);
            }
            Expectation::Version(commit_ts) => self.tagged(4, &[commit_ts.raw()]),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use drover_types::Update;

    use super::*;
    use crate::state::tests::{interval, ts};

    fn idempotency(not_after: u64) -> Idempotency {
        Idempotency { key: "id".into(), not_after: ts(not_after) }
    }

    fn different() -> Vec<WriteKind> {
        let put = |key: &'static str, value: &'static str, ttl_ms| WriteKind::Put {
            key: key.into(),
            value: value.into(),
            ttl_ms,
        };
        let cas = |expect, update| WriteKind::CompareAndSet { key: "k".into(), expect, update };
        let update = || Update::Put { value: "v".into(), ttl_ms: None };
        vec![
            put("k", "v", None),
            put("kv", "", None),
            put("", "kv", None),
            put("k", "v", Some(0)),
            put("k", "v", Some(1)),
            WriteKind::Delete { key: "k".into() },
            WriteKind::Settle { key: "k".into() },
            cas(Expectation::Absent, update()),
            cas(Expectation::Present, update()),
            cas(Expectation::Value("".into()), update()),
            cas(Expectation::Version(ts(0)), update()),
            cas(Expectation::Version(ts(1)), update()),
            cas(Expectation::Present, Update::Delete),
            cas(Expectation::Present, Update::Put { value: "v".into(), ttl_ms: Some(1) }),
            WriteKind::DeleteRange { interval: interval("k", "z"), resume: None },
        ]
    }

    #[test]
    fn different_operations_and_deadlines_have_different_fingerprints() {
        let kinds = different();
        let all: BTreeSet<u64> =
            (1..3).flat_map(|n| kinds.iter().map(move |k| fingerprint(k, &idempotency(n)))).collect();
        assert_eq!(all.len(), 2 * kinds.len());
    }

    #[test]
    fn a_range_delete_fingerprint_ignores_the_end_key() {
        let short = WriteKind::DeleteRange { interval: interval("k", "m"), resume: Some("m".into()) };
        let long = WriteKind::DeleteRange { interval: interval("k", ""), resume: None };
        assert_eq!(fingerprint(&short, &idempotency(1)), fingerprint(&long, &idempotency(1)));
    }

    #[test]
    fn an_atomic_operation_hashes_its_golden_bytes_whatever_its_limits() {
        let n = u64::to_be_bytes;
        let swap = drover_types::atomic::Replace { returns_previous: true, ..Default::default() };
        let table: [(Change, &[u8]); 3] = [
            (Change::Increment(9), &[1, 0, 0, 0, 0, 0, 0, 0, 9]),
            (Change::Append, &[2]),
            (Change::Replace(swap), &[3, 0, 0, 0, 0, 0, 0, 0, 1, 0]),
        ];
        for (change, tail) in table {
            let op = Box::new(AtomicOp {
                value: "v".into(),
                ttl_ms: Some(5),
                max_value_bytes: 8,
                reserved_bytes: 4,
                change,
            });
            let golden = [&n(7)[..], &[6], &n(1), b"k", &n(1), b"v", &[1], &n(5), tail].concat();
            assert_eq!(fingerprint(&WriteKind::Atomic { key: "k".into(), op }, &idempotency(7)), xxh3_64(&golden));
        }
    }

    #[test]
    fn a_transaction_hashes_an_expiry_and_an_atomic_operation_as_release_0_5_does() {
        let n = u64::to_be_bytes;
        let until = TxnUpdate::PutUntil { value: "vv".into(), expire_at: Timestamp::from_raw(9) };
        let increment = TxnUpdate::Atomic(AtomicOp::new(Change::Increment(1), Default::default()).into());
        for (update, value, ttl) in
            [(until, b"vv", 0x8000_0000_0000_0009), (increment, &[0x30, 2], 0xc000_0000_0000_0000)]
        {
            let golden = [&n(7)[..], &n(1), b"k", &[1], &n(2), value, &[1], &n(ttl)].concat();
            let mutations = [Mutation { key: "k".into(), update }];
            assert_eq!(txn_fingerprint(Timestamp::from_raw(7), &mutations), xxh3_64(&golden));
        }
    }

    #[test]
    fn golden_fingerprints() {
        let got: Vec<String> =
            different().iter().map(|k| format!("{:016x}", fingerprint(k, &idempotency(7)))).collect();
        assert_eq!(got, GOLDEN);
    }

    /// The fingerprints of [`different`]. They must never change, because stored records depend on them.
    const GOLDEN: [&str; 15] = [
        "418334872c4ddbdc",
        "8dfb72ccdc8098fa",
        "af4fd606e4d17ed1",
        "c186aaac8b2b33d9",
        "2b2c38c041789cef",
        "2f236cbfe6f42421",
        "c1914071ccb72337",
        "aae37468430662c6",
        "a8287026767aeaac",
        "c2b2836ee9d49968",
        "5f53d27de5d34c3e",
        "2a4b83095d695fa0",
        "25f26bcc249052e9",
        "1599d20668fb0fd9",
        "764effebcd87dfd0",
    ];
}
