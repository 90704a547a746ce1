//! Draws requests from a seed. Few keys, values and leases make them collide, and some requests are invalid.

use std::ops::RangeInclusive;

use bytes::Bytes;
use drover_etcdtypes::pb;
use drover_etcdtypes::pb::compare::TargetUnion;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::message::Request;
use super::tolerated;

/// Some would collide with Drover's internal rows or its escape, if they were stored as they are.
const KEYS: [&[u8]; tolerated::MAX_KEYS] =
    [b"\0", b"\0\0", b"\0\0c", b"\0\x01", b"\x01", b"a", b"a\0", b"a/1", b"a/2", b"b", b"\xff", b"\xff\xff"];
/// Bounds that are never keys.
const BOUNDS: [&[u8]; 6] = [b"\0\0k", b"\0\xff", b"a/", b"a0", b"z", b"\xff\xff\xff"];
const VALUES: [&[u8]; 5] = [b"", b"\0", b"x", b"xy", b"\xff"];
pub const LEASES: [i64; 4] = [1, 256, i64::MAX, -7];
/// No lease expires during a run. The last is one more than etcd's limit.
const TTLS: [i64; 4] = [36_000, 72_000, 9_000_000_000, 9_000_000_001];
const MAX_DEPTH: usize = 3;

pub enum Step {
    Call(Request),
    Watch(pb::WatchCreateRequest),
}

pub struct Generator {
    rng: StdRng,
    retained: RangeInclusive<i64>,
    /// The only key of the current request, if it is meant for the one-key path.
    only_key: Option<&'static [u8]>,
    /// The list whose next page comes next.
    list: Option<pb::RangeRequest>,
}

impl Generator {
    pub fn new(seed: u64) -> Self {
        Self { rng: StdRng::seed_from_u64(seed), retained: 1..=1, only_key: None, list: None }
    }

    /// `retained` are the revisions that etcd can read.
    pub fn step(&mut self, retained: RangeInclusive<i64>) -> Step {
        self.retained = retained;
        self.only_key = self.one_in(5).then(|| self.pick(&KEYS));
        let id = self.pick(&LEASES);
        Step::Call(match self.rng.random_range(0..100) {
            0..18 => Request::Range(self.range(false)),
            18..24 => Request::Range(self.page()),
            24..46 => Request::Put(self.put()),
            46..49 => Request::Delete(self.delete()),
            49..80 => Request::Txn(std::iter::repeat_with(|| self.txn(1)).find(tolerated::is_comparable).unwrap()),
            80 => Request::Txn(self.widest_txn()),
            81..83 => Request::Compact(pb::CompactionRequest { revision: self.revision(), physical: self.one_in(2) }),
            83..88 => Request::Grant(pb::LeaseGrantRequest { id, ttl: self.pick(&TTLS) }),
            88..90 => Request::Revoke(pb::LeaseRevokeRequest { id: self.lease() }),
            90 => Request::KeepAlive(pb::LeaseKeepAliveRequest { id: self.lease() }),
            91..94 => Request::TimeToLive(pb::LeaseTimeToLiveRequest { id: self.lease(), keys: !self.one_in(4) }),
            94 => Request::Leases(pb::LeaseLeasesRequest {}),
            _ => return Step::Watch(self.watch()),
        })
    }

    fn range(&mut self, in_txn: bool) -> pb::RangeRequest {
        let (key, range_end) = self.interval();
        let request = pb::RangeRequest {
            key,
            range_end,
            limit: self.sometimes(2, |this| this.pick(&[1, 1, 2, 3, 5, -1, i64::MAX])),
            revision: self.sometimes(if in_txn { 6 } else { 3 }, Self::revision),
            sort_order: self.rng.random_range(0..3),
            sort_target: self.sometimes(2, |this| this.rng.random_range(1..5)),
            serializable: self.one_in(4),
            keys_only: self.one_in(5),
            count_only: self.one_in(8),
            min_mod_revision: self.sometimes(10, Self::revision),
            max_mod_revision: self.sometimes(10, Self::revision),
            min_create_revision: self.sometimes(10, Self::revision),
            max_create_revision: self.sometimes(10, Self::revision),
        };
        tolerated::comparable_range(request, in_txn)
    }

    /// Pages through all keys at one revision, which uses Drover's cached counts.
    fn page(&mut self) -> pb::RangeRequest {
        let first = || pb::RangeRequest { limit: 2, revision: *self.retained.end(), ..crate::etcd::range_all() };
        let page = self.list.take().unwrap_or_else(first);
        let last = KEYS.iter().filter(|key| **key >= &page.key[..]).nth(self.rng.random_range(1..3));
        self.list = last.map(|last| pb::RangeRequest { key: [*last, b"\0"].concat().into(), ..page.clone() });
        page
    }

    fn put(&mut self) -> pb::PutRequest {
        let ignore_value = self.one_in(10);
        let ignore_lease = self.one_in(10);
        pb::PutRequest {
            key: self.key(),
            value: self.sometimes(if ignore_value { 8 } else { 1 }, Self::value),
            lease: self.sometimes(if ignore_lease { 8 } else { 3 }, Self::lease),
            prev_kv: self.one_in(2),
            ignore_value,
            ignore_lease,
        }
    }

    fn delete(&mut self) -> pb::DeleteRangeRequest {
        let (key, range_end) = self.key_or_interval();
        pb::DeleteRangeRequest { key, range_end, prev_kv: self.one_in(2) }
    }

    fn txn(&mut self, depth: usize) -> pb::TxnRequest {
        let compare = (0..self.pick(&[0, 1, 1, 1, 2, 3])).map(|_| self.compare()).collect();
        let most = if depth == 1 && self.only_key.is_none() { 5 } else { 2 };
        let mut branch = || (0..self.rng.random_range(0..=most)).map(|_| self.operation(depth)).collect();
        pb::TxnRequest { compare, success: branch(), failure: branch() }
    }

    /// A Txn that is just within or just over the limit of 128 operations, which nested ones share.
    fn widest_txn(&mut self) -> pb::TxnRequest {
        let nested = pb::TxnRequest { success: vec![self.range(true).into(); 2], ..Default::default() };
        let compare = vec![self.compare(); self.rng.random_range(126..130)];
        pb::TxnRequest { compare, success: self.sometimes(2, |_| vec![nested.into()]), failure: Vec::new() }
    }

    fn operation(&mut self, depth: usize) -> pb::RequestOp {
        match self.rng.random_range(0..200) {
            0 => pb::RequestOp::default(),
            1..70 => self.put().into(),
            70..90 => self.delete().into(),
            90..120 if depth < MAX_DEPTH => self.txn(depth + 1).into(),
            _ => self.range(true).into(),
        }
    }

    fn compare(&mut self) -> pb::Compare {
        let (key, range_end) = self.key_or_interval();
        // 5 is no target, and 4 is no result.
        let target = if self.one_in(50) { 5 } else { self.rng.random_range(0..5) };
        let result = if self.one_in(50) { 4 } else { self.rng.random_range(0..4) };
        let operand = if self.one_in(15) { self.rng.random_range(0..6) } else { target };
        let target_union = match operand {
            0 => Some(TargetUnion::Version(self.rng.random_range(-1..4))),
            1 => Some(TargetUnion::CreateRevision(self.sometimes(2, Self::revision))),
            2 => Some(TargetUnion::ModRevision(self.revision())),
            3 => Some(TargetUnion::Value(self.value())),
            4 => Some(TargetUnion::Lease(self.lease())),
            _ => None,
        };
        pb::Compare { result, target, key, range_end, target_union }
    }

    fn watch(&mut self) -> pb::WatchCreateRequest {
        let (key, range_end) = self.interval();
        pb::WatchCreateRequest {
            key: if self.one_in(10) { Bytes::new() } else { key },
            range_end,
            start_revision: tolerated::comparable_start(self.revision(), &self.retained),
            progress_notify: self.one_in(4),
            filters: self.sometimes(3, |this| this.pick::<&[i32]>(&[&[0], &[1], &[0, 1], &[2]]).to_vec()),
            prev_kv: self.one_in(2),
            watch_id: self.pick(&[0, 0, 7]),
            fragment: self.one_in(4),
        }
    }

    fn key_or_interval(&mut self) -> (Bytes, Bytes) {
        if self.one_in(3) { self.interval() } else { (self.key(), Bytes::new()) }
    }

    /// One key, all keys from one on, or an interval that may be empty or reversed.
    fn interval(&mut self) -> (Bytes, Bytes) {
        if self.only_key.is_some() || self.one_in(8) {
            return (self.key(), Bytes::new());
        }
        let [one, other] = [(); 2].map(|()| if self.one_in(3) { self.pick(&BOUNDS).into() } else { self.key() });
        match self.rng.random_range(0..8) {
            0 => ("\0".into(), "\0".into()),
            1 | 2 => (one, "\0".into()),
            3 => (one, other),
            _ => (one.clone().min(other.clone()), one.max(other)),
        }
    }

    fn revision(&mut self) -> i64 {
        let (oldest, newest) = self.retained.clone().into_inner();
        match self.rng.random_range(0..10) {
            0..3 => self.pick(&[-1, 0, 0, 1, oldest - 1, oldest, newest, newest + 1, i64::MAX]),
            3..6 => (newest - self.rng.random_range(0..8)).max(1),
            _ => self.rng.random_range(oldest..=newest),
        }
    }

    fn key(&mut self) -> Bytes {
        if self.one_in(200) { Bytes::new() } else { self.only_key.unwrap_or_else(|| self.pick(&KEYS)).into() }
    }

    fn value(&mut self) -> Bytes {
        self.pick(&VALUES).into()
    }

    fn lease(&mut self) -> i64 {
        if self.one_in(8) { 0 } else { self.pick(&LEASES) }
    }

    /// Draws a value once in `times`, and otherwise returns the default.
    fn sometimes<T: Default>(&mut self, times: u32, draw: impl FnOnce(&mut Self) -> T) -> T {
        if self.one_in(times) { draw(self) } else { T::default() }
    }

    fn one_in(&mut self, times: u32) -> bool {
        self.rng.random_ratio(1, times)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.rng).unwrap()
    }
}
