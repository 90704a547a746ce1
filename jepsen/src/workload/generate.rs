//! Generates client operations from a seed. The only other inputs are the current key set and the client's earlier
//! results, which give comparisons a chance to succeed.

use std::collections::VecDeque;

use drover_checkers::bank::ACCOUNTS;
use drover_checkers::register::{Action, Expect, Reply, Seen};
use drover_workloads::choose_expectation;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::redis::stream::GROUPS;
use super::{Insert, Kind, sparse};
use crate::cluster::RANGES;

/// Keys per range in the `monotonic` workload.
pub(super) const STAMPED: u64 = 6;
/// Keys per set in the `expiry` workload.
const EXPIRING: u64 = 12;
/// The number of snapshots that a client keeps for historical reads.
const REMEMBERED: usize = 64;
/// The number of puts queued before the oldest is resent. By then its idempotency key has expired.
const SENT: usize = 120;
/// The number of retired key sets that `delete` still reads. They span more than the retention period.
const RETIRED_SETS: u64 = 10;

/// An operation to perform.
#[derive(Debug, Clone, PartialEq)]
pub struct Request {
    /// The operation name.
    pub f: &'static str,
    /// The arguments.
    pub value: Value,
}

/// Generates the operations of one client.
#[derive(Debug)]
pub struct Generator {
    kind: Kind,
    client: u64,
    clients: u64,
    per_keys: Option<u64>,
    rng: StdRng,
    drawn: u64,
    keys: u64,
    in_keys: u64,
    last: Option<Seen>,
    /// Timestamps of snapshots, with the set of keys that was read at them.
    snapshots: Vec<(u64, u64)>,
    /// Settled puts, with the expiry of their idempotency keys.
    sent: VecDeque<Value>,
    /// Received messages that the client has yet to delete or acknowledge.
    received: VecDeque<Value>,
    /// Messages that the client left undeleted, so that their receipts become stale.
    abandoned: VecDeque<Value>,
}

impl Generator {
    /// Creates the generator for one of `clients` clients.
    pub fn new(kind: Kind, seed: u64, client: u64, clients: u64) -> Self {
        let salt = Kind::ALL.iter().position(|other| *other == kind).map_or(0, |at| at as u64);
        Self {
            kind,
            client,
            clients,
            per_keys: kind.operations_per_keys(clients),
            rng: StdRng::seed_from_u64(seed.wrapping_mul(1_000_003).wrapping_add(salt * 1000 + client)),
            drawn: 0,
            keys: 0,
            in_keys: 0,
            last: None,
            snapshots: Vec::new(),
            sent: VecDeque::new(),
            received: VecDeque::new(),
            abandoned: VecDeque::new(),
        }
    }

    /// Returns the number of the current key set.
    pub fn keys(&self) -> u64 {
        self.keys
    }

    /// Returns a random number in `0..1` for pacing.
    pub fn pause(&mut self) -> f64 {
        self.rng.random()
    }

    /// Feeds an operation's result back to the generator.
    pub fn saw(&mut self, value: &Value) {
        let answer = value.get("answer").and_then(|answer| serde_json::from_value(answer.clone()).ok());
        if let Some(Reply::Read(seen) | Reply::CompareFailed(seen)) = answer {
            self.last = seen;
        }
        if let (Kind::Expiry, Some(set), Some(at)) = (self.kind, value["set"].as_u64(), value["read_ts"].as_u64()) {
            if self.snapshots.len() == REMEMBERED {
                self.snapshots.remove(self.rng.random_range(0..REMEMBERED));
            }
            self.snapshots.push((set, at));
        }
        self.received.extend(value["messages"].as_array().into_iter().flatten().cloned());
        if self.kind == Kind::Settle && !value["settled"].is_null() {
            self.sent.push_back(json!({"key": value["key"], "not_after": value["not_after"]}));
        }
    }

    /// Returns the next operation. `others` is the newest key set that any client has reached.
    pub fn next(&mut self, others: u64) -> Request {
        self.drawn += 1;
        self.in_keys += 1;
        if self.per_keys.is_some_and(|most| self.in_keys > most) {
            self.keys += 1;
            self.in_keys = 1;
        }
        if others > self.keys {
            self.keys = others;
            self.in_keys = 1;
        }
        match self.kind {
            Kind::Append => self.transaction("append", "append"),
            Kind::Wr => self.transaction("wr", "w"),
            Kind::Register => self.register("reg", [5, 3, 1, 4]),
            // Deleted keys must stay deleted after garbage collection.
            Kind::Delete if self.keys > 0 && self.rng.random_ratio(1, 6) => {
                let before = self.rng.random_range(1..=self.keys.min(RETIRED_SETS));
                let key = self.range("del", self.keys - before);
                Request { f: "read", value: json!({"key": key, "action": Action::Read}) }
            }
            Kind::Delete => self.register("del", [5, 3, 4, 1]),
            Kind::Stale => self.register("stale", [5, 4, 1, 2]),
            Kind::Sparse => self.register_at(sparse::visited(self.keys), [6, 3, 0, 2]),
            Kind::Large => self.register_at(Kind::Large.name().to_owned(), [1, 1, 0, 0]),
            Kind::Bank => self.bank(),
            Kind::Set => match self.rng.random_ratio(1, 8) {
                true => Request { f: "read", value: json!([self.keys, null]) },
                false => Request { f: "add", value: json!([self.keys, self.unique()]) },
            },
            Kind::Tally => match self.rng.random_ratio(1, 4) {
                true => Request { f: "read", value: json!([self.keys, null]) },
                false => Request { f: "insert", value: json!([self.keys, self.unique(), Insert::draw(&mut self.rng)]) },
            },
            Kind::Counter => match self.rng.random_ratio(1, 4) {
                true => Request { f: "again", value: json!({"key": self.range("again", self.unique())}) },
                false => Request { f: "add", value: json!({"key": self.range("count", 0)}) },
            },
            Kind::Monotonic => match self.rng.random_ratio(1, 3) {
                true => Request { f: "stamp", value: Value::Null },
                false => {
                    let n = self.rng.random_range(0..STAMPED);
                    Request { f: "write", value: json!({"key": self.range("mono", n), "value": self.unique()}) }
                }
            },
            Kind::LongFork => match self.rng.random_ratio(1, 4) {
                true => Request { f: "write", value: json!({"pair": self.keys, "which": self.rng.random_range(0..2)}) },
                false => Request { f: "read", value: json!({"pair": self.keys}) },
            },
            Kind::Predicate => {
                let which = self.rng.random_range(0..2);
                Request { f: "insert", value: json!({"pair": self.keys, "which": which, "row": self.unique()}) }
            }
            Kind::Expiry => self.expiry(),
            Kind::Settle if self.sent.len() > SENT => {
                Request { f: "late", value: self.sent.pop_front().unwrap_or_default() }
            }
            Kind::Settle => {
                let most = [1, 10, 50].choose(&mut self.rng).copied().unwrap_or(1);
                let wait_ms = self.rng.random_range(0..most);
                Request { f: "settle", value: json!({"key": self.range("settle", self.unique()), "wait_ms": wait_ms}) }
            }
            Kind::Clear => self.clear(),
            Kind::Lease => self.lease(),
            Kind::Queue => self.queue(),
            Kind::Index => self.index(),
            Kind::Fifo => self.fifo(),
            Kind::Stream => self.stream(),
            Kind::Swap | Kind::Create | Kind::Overwrite => self.object(),
            Kind::Once => {
                let key = self.range("once", self.unique());
                Request { f: "once", value: json!({"key": key, "named": self.rng.random_bool(0.5)}) }
            }
        }
    }

    /// Returns a value that is unique across the workload's clients.
    fn unique(&self) -> u64 {
        self.client * 1_000_000 + self.drawn
    }

    /// A key in one of the ranges.
    fn range(&mut self, name: &str, n: u64) -> String {
        format!("{}/{name}/{n:06}", RANGES[self.rng.random_range(0..RANGES.len())])
    }

    /// The queues grow and drain in turn, so that they both outgrow their heads and block their consumers.
    fn queue(&mut self) -> Request {
        let key = self.range("queue", 0);
        let pushes = if self.drawn % 40 < 15 { 0.8 } else { 0.25 };
        match self.rng.random_bool(pushes) {
            true => Request { f: "push", value: json!({"key": key, "element": self.unique()}) },
            false => Request { f: "pop", value: json!({"key": key, "blocks": self.rng.random_bool(0.5)}) },
        }
    }

    fn index(&mut self) -> Request {
        let n = self.rng.random_range(0..3);
        let dice = self.rng.random_range(0..7);
        match ["write", "write", "touch", "unindex", "delete"].get(dice) {
            Some(f) => Request { f, value: json!({"key": self.range("index", n), "value": self.unique()}) },
            None => Request { f: "audit", value: Value::Null },
        }
    }

    /// A received message to delete or acknowledge. The client leaves some of them until much later.
    fn finished(&mut self) -> Option<Value> {
        if self.rng.random_ratio(1, 10) {
            self.abandoned.extend(self.received.pop_front());
        }
        let messages = if self.rng.random_ratio(1, 40) { &mut self.abandoned } else { &mut self.received };
        messages.pop_front()
    }

    /// As in `queue`, the groups fall behind and catch up in turn.
    fn stream(&mut self) -> Request {
        if let Some(value) = self.finished() {
            return Request { f: "ack", value };
        }
        let key = self.range("stream", 0);
        let adds = if self.drawn % 60 < 15 { 0.7 } else { 0.2 };
        if self.rng.random_bool(adds) {
            return Request { f: "add", value: json!({"key": key, "element": self.unique()}) };
        }
        let value = json!({
            "key": key, "group": GROUPS.choose(&mut self.rng), "consumer": self.client.to_string(),
            "count": self.rng.random_range(1..=4), "blocks": self.rng.random_bool(0.7),
            // Without a minimum, a claim races with the owner's acknowledgement.
            "idle_ms": if self.rng.random_bool(0.5) { 0 } else { 1000 },
        });
        Request { f: ["claim", "history", "take", "take", "take", "take"][self.rng.random_range(0..6)], value }
    }

    fn fifo(&mut self) -> Request {
        match self.finished() {
            Some(value) => Request { f: "delete", value },
            None if self.rng.random_bool(0.6) => {
                Request { f: "send", value: json!({"group": self.rng.random_range(0..5), "element": self.unique()}) }
            }
            None => {
                let limit = self.rng.random_range(1..=4);
                let wait_s = u8::from(self.rng.random_ratio(1, 4));
                Request { f: "receive", value: json!({"limit": limit, "wait_s": wait_s}) }
            }
        }
    }

    fn transaction(&mut self, name: &str, write: &str) -> Request {
        let operations = (0..self.rng.random_range(1..=4u64)).map(|place| {
            let key = self.range(name, self.keys);
            match self.rng.random_bool(0.5) {
                true => json!(["r", key, null]),
                false => json!([write, key, self.unique() * 4 + place]),
            }
        });
        Request { f: "txn", value: operations.collect() }
    }

    fn register(&mut self, name: &str, weights: [u32; 4]) -> Request {
        let key = self.range(name, self.keys);
        self.register_at(key, weights)
    }

    fn register_at(&mut self, key: String, [read, write, delete, cas]: [u32; 4]) -> Request {
        let dice = self.rng.random_range(0..read + write + delete + cas);
        let value = self.unique();
        let (f, action) = match dice {
            n if n < read => ("read", Action::Read),
            n if n < read + write => ("write", Action::Write { value }),
            n if n < read + write + delete => ("delete", Action::Delete),
            _ => {
                let expect = choose_expectation(self.last, &mut self.rng);
                let update = (!self.rng.random_ratio(1, 8)).then_some(value);
                ("cas", Action::Cas { expect, update })
            }
        };
        Request { f, value: json!({"key": key, "action": action}) }
    }

    /// A `swap` client stays with a key for a while, so that its ETag may be current. The others all share one key.
    fn object(&mut self) -> Request {
        let range = if self.kind == Kind::Swap { self.client + self.drawn / 10 } else { self.keys };
        let value = self.unique();
        let seen = self.last.take().and_then(|seen| seen.value);
        let cas = |expect, update| Action::Cas { expect, update };
        let (f, action) = match (self.kind, seen, self.rng.random_range(0..10)) {
            (Kind::Create, ..) if self.in_keys == 1 => ("create", cas(Expect::Absent, Some(value))),
            (Kind::Create, _, 0) | (Kind::Swap, None, 0) => ("create", cas(Expect::Absent, Some(value))),
            (Kind::Swap, Some(seen), dice) => ("cas", cas(Expect::Value(seen), (dice > 0).then_some(value))),
            (Kind::Swap, None, 1) | (Kind::Overwrite, _, 0..3) => ("write", Action::Write { value }),
            _ => ("read", Action::Read),
        };
        Request { f, value: json!({"key": object(self.kind, range, self.keys), "action": action}) }
    }

    fn expiry(&mut self) -> Request {
        let n = self.rng.random_range(0..EXPIRING);
        let key = expiring(self.keys, n);
        match self.rng.random_range(0..10) {
            0..=1 => Request { f: "read", value: json!({"set": self.keys, "at": null}) },
            2..=3 => {
                let before = self.snapshots.choose(&mut self.rng).copied();
                let (set, mut at) = before.map_or((self.keys, None), |(set, at)| (set, Some(at)));
                // Sometimes request a future snapshot, which the server must reject.
                if let Some((newest, true)) = self.snapshots.last().zip(Some(self.rng.random_ratio(1, 6))) {
                    at = Some(newest.1 + (self.rng.random_range(1..3_000) << 16));
                }
                Request { f: "read", value: json!({"set": set, "at": at}) }
            }
            4..=6 => {
                let ttl_ms = self.rng.random_ratio(3, 4).then(|| self.rng.random_range(20..3_000));
                Request { f: "put", value: json!({"key": key, "value": self.unique(), "ttl_ms": ttl_ms}) }
            }
            7 => Request { f: "delete", value: json!({"key": key}) },
            _ => {
                let from = expiring(self.keys, (n + self.rng.random_range(1..EXPIRING)) % EXPIRING);
                Request { f: "copy", value: json!({"from": from, "key": key, "value": self.unique()}) }
            }
        }
    }

    fn clear(&mut self) -> Request {
        let letter = |n: u8| char::from(b'a' + n);
        match self.rng.random_range(0..20) {
            0..=1 => Request { f: "read", value: Value::Null },
            2 => {
                let from = self.rng.random_range(0..20);
                let to = from + self.rng.random_range(1..=(25 - from));
                Request { f: "clear", value: json!({"from": letter(from).to_string(), "to": letter(to).to_string()}) }
            }
            _ => {
                Request { f: "add", value: format!("{}{}", letter(self.rng.random_range(0..26)), self.unique()).into() }
            }
        }
    }

    /// Each client grants one lease per key set and attaches a key. It then uses any client's lease and keys, sometimes
    /// those of the previous set, which are about to expire.
    fn lease(&mut self) -> Request {
        let (client, set, dice) = match self.in_keys {
            1 | 2 => (self.client, self.keys, 0),
            _ => {
                let set = self.keys.saturating_sub(self.rng.random_ratio(1, 4).into());
                (self.rng.random_range(0..self.clients), set, self.rng.random_range(0..16))
            }
        };
        let lease = set * self.clients + client + 1;
        let key = format!("{}/{}", self.range("lease", set), self.rng.random_range(0..3));
        let (f, value) = match dice {
            _ if self.in_keys == 1 => ("grant", json!({"lease": lease, "ttl": self.rng.random_range(2..8)})),
            0..6 => ("attach", json!({"lease": lease, "key": key, "value": self.unique()})),
            6 => ("detach", json!({"key": key, "value": self.unique()})),
            // The other leases always expire.
            7..10 if lease.is_multiple_of(2) => ("revoke", json!({"lease": lease})),
            10..12 => ("time-to-live", json!({"lease": lease})),
            _ => ("keep-alive", json!({"lease": lease})),
        };
        Request { f, value }
    }

    fn bank(&mut self) -> Request {
        match self.rng.random_range(0..10) {
            0..=1 => Request { f: "read", value: Value::Null },
            2..=3 => Request { f: "scan", value: Value::Null },
            _ => {
                let from = self.rng.random_range(0..ACCOUNTS);
                let to = (from + self.rng.random_range(1..ACCOUNTS)) % ACCOUNTS;
                let amount = self.rng.random_range(1..=5);
                Request { f: "transfer", value: json!({"from": from, "to": to, "amount": amount}) }
            }
        }
    }
}

/// Returns a key of the `expiry` workload.
fn expiring(set: u64, n: u64) -> String {
    let [a, b, c] = RANGES;
    let range = match n % 3 {
        0 => a,
        1 => b,
        _ => c,
    };
    format!("{range}/expiry/{set:06}/{n:02}")
}

/// Returns the key of a set's S3 object in one of the ranges, which count in a cycle.
pub(super) fn object(kind: Kind, range: u64, set: u64) -> String {
    let range = RANGES[usize::try_from(range).expect("a run is short") % RANGES.len()];
    format!("{range}/{}/{set:06}", kind.name())
}

/// Returns all `expiry` keys of one set.
pub(super) fn all_expiring(set: u64) -> Vec<String> {
    (0..EXPIRING).map(|n| expiring(set, n)).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;

    fn draw(kind: Kind, seed: u64, client: u64, count: usize) -> Vec<Request> {
        let mut generator = Generator::new(kind, seed, client, 4);
        (0..count).map(|_| generator.next(0)).collect()
    }

    #[test]
    fn operations_depend_on_the_seed_and_client() {
        for &kind in Kind::ALL {
            assert_eq!(draw(kind, 7, 1, 200), draw(kind, 7, 1, 200), "{}", kind.name());
            assert_ne!(draw(kind, 7, 1, 200), draw(kind, 8, 1, 200), "{}", kind.name());
            assert_ne!(draw(kind, 7, 1, 200), draw(kind, 7, 2, 200), "{}", kind.name());
        }
    }

    #[test]
    fn written_values_are_unique() {
        for (kind, place) in [(Kind::Append, "append"), (Kind::Wr, "w")] {
            let drawn: Vec<Request> = (0..4).flat_map(|client| draw(kind, 1, client, 500)).collect();
            let operations = drawn.iter().flat_map(|request| request.value.as_array().unwrap());
            let written: Vec<u64> = operations.filter(|op| op[0] == place).map(|op| op[2].as_u64().unwrap()).collect();
            assert_eq!(written.len(), written.iter().collect::<BTreeSet<_>>().len());
        }
        let added: Vec<u64> = (0..4)
            .flat_map(|client| draw(Kind::Set, 1, client, 500))
            .filter_map(|request| request.value[1].as_u64())
            .collect();
        assert_eq!(added.len(), added.iter().collect::<BTreeSet<_>>().len());
    }

    #[test]
    fn keys_rotate_and_cover_all_three_ranges() {
        for kind in [Kind::Register, Kind::Delete] {
            let mut of_key: BTreeMap<String, usize> = BTreeMap::new();
            for request in (0..4).flat_map(|client| draw(kind, 3, client, 1000)) {
                *of_key.entry(request.value["key"].as_str().unwrap().to_owned()).or_default() += 1;
            }
            assert!(of_key.values().all(|count| *count <= 200), "{of_key:?}");
            let ranges: BTreeSet<&str> = of_key.keys().map(|key| &key[..1]).collect();
            assert_eq!(ranges, BTreeSet::from(RANGES));
        }
        let mut generator = Generator::new(Kind::Append, 1, 0, 4);
        generator.next(9);
        assert_eq!(generator.keys(), 9, "a lagging client skips to the newest key set");
    }
}
