//! Random requests through the old prefix and through keyspaces, compared with an in-memory model.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_catalog::RouteMap;
use drover_coordinator::Answer;
use drover_coordinator::cursor::Cursor;
use drover_types::{
    Change, ChangesQuery, End, Entry, Error, Expectation, Interval, KeyspaceId, Mutation, Outcome, ReadSet, Reason,
    ScanLimits, Timestamp, TxnId, TxnStatus, TxnUpdate, Update, Versioned, WriteKind,
};
use drover_wire::{CommitRequest, ReadOptions, Request, ScanPageRequest};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::adoption::*;
use crate::support::soon;

const KEYS: [&[u8]; 8] = [b"\0", b"a", b"a\0", b"b", b"c", b"d", b"\xff", b"\xff\xff"];

/// The versions of each key under each of its names, oldest first.
#[derive(Default)]
struct Model(BTreeMap<(KeyspaceId, Bytes), Vec<Change>>);

impl Model {
    fn versions(&self, id: KeyspaceId, key: &Bytes) -> &[Change] {
        self.0.get(&(id, key.clone())).map_or(&[], Vec::as_slice)
    }

    fn get(&self, id: KeyspaceId, key: &Bytes, at: Timestamp) -> Option<Versioned> {
        let Change { value, commit_ts, expire_at, .. } =
            self.versions(id, key).iter().rfind(|one| one.commit_ts <= at)?.clone();
        expire_at.is_none_or(|end| end > at).then_some(Versioned { value: value?, commit_ts, expire_at })
    }

    fn keys(&self, id: KeyspaceId, interval: &Interval) -> Vec<Bytes> {
        self.0.keys().filter(|(of, key)| *of == id && interval.contains(key)).map(|(_, key)| key.clone()).collect()
    }

    fn scan(&self, id: KeyspaceId, interval: &Interval, at: Timestamp) -> Vec<Entry> {
        self.keys(id, interval)
            .into_iter()
            .filter_map(|key| Some(Entry { version: self.get(id, &key, at)?, key }))
            .collect()
    }
}

struct Workload {
    adoption: Adoption,
    rng: StdRng,
    model: Model,
    snapshots: Vec<Timestamp>,
    /// The maps with which a stale node may start.
    maps: Vec<Arc<RouteMap>>,
    /// Successful writes and their responses.
    sent: Vec<(KeyspaceId, Request, Answer)>,
}

impl Workload {
    async fn steps(&mut self, count: usize) {
        self.maps.push(self.adoption.routes());
        for _ in 0..count {
            let id = *[DEFAULT, DEFAULT, APP, APP, OTHER].choose(&mut self.rng).unwrap();
            self.snapshots.push(self.adoption.now().await);
            match self.rng.random_range(0..24) {
                0..7 => self.write(id).await,
                7..10 => self.commit(id).await,
                10 => self.delete_range(id).await,
                11..14 => self.get(id).await,
                14..18 => self.scan(id).await,
                18..20 => self.changes(id).await,
                20..23 => self.resend().await,
                _ => self.adoption.clock.advance(Duration::ZERO),
            }
        }
    }

    async fn send(&mut self, id: KeyspaceId, request: Request) -> Result<Answer, Error> {
        println!("{id}: {request:?}");
        match self.rng.random_ratio(1, 4) {
            true => run(&self.adoption.stale_node(self.maps.choose(&mut self.rng).unwrap()), id, request).await,
            false => self.adoption.run(id, request).await,
        }
    }

    async fn send_write(&mut self, id: KeyspaceId, request: Request) -> Result<Answer, Error> {
        let answer = self.send(id, request.clone()).await?;
        self.sent.push((id, request, answer.clone()));
        Ok(answer)
    }

    fn key(&mut self, id: KeyspaceId) -> Bytes {
        let key = *KEYS.choose(&mut self.rng).unwrap();
        match self.rng.random_range(0..10) {
            _ if id != DEFAULT => key.into(),
            0 => self.adoption.prefix.clone(),
            1 => join(&marker().prefix_of(APP), key),
            2 => join(marker().as_bytes(), &key[1..]),
            3 | 4 => key.into(),
            _ => join(&self.adoption.prefix, key),
        }
    }

    fn interval(&mut self, id: KeyspaceId) -> Interval {
        loop {
            let start = if self.rng.random_ratio(1, 4) { Bytes::new() } else { self.key(id) };
            let end = if self.rng.random_ratio(1, 4) { End::Unbounded } else { End::Key(self.key(id)) };
            if let Ok(interval) = Interval::new(start, end) {
                return interval;
            }
        }
    }

    fn update(&mut self) -> Update {
        let ttl_ms = self.rng.random_ratio(1, 3).then(|| self.rng.random_range(1..6));
        let value = self.snapshots.len().to_string().into();
        if self.rng.random_ratio(1, 5) { Update::Delete } else { Update::Put { value, ttl_ms } }
    }

    fn now(&self) -> Timestamp {
        self.adoption.clock.issue(1)
    }

    fn snapshot(&mut self) -> Timestamp {
        if self.rng.random() { self.now() } else { *self.snapshots.choose(&mut self.rng).unwrap() }
    }

    fn apply(&mut self, id: KeyspaceId, key: &Bytes, update: &TxnUpdate, at: Timestamp) {
        let (value, ttl_ms) = match update {
            TxnUpdate::Put { value, ttl_ms } => (Some(value.clone()), *ttl_ms),
            TxnUpdate::Delete => (None, None),
            other => unreachable!("the test never writes {other:?}"),
        };
        let expire_at = ttl_ms.map(|ms| Timestamp::new(at.physical().saturating_add_ms(ms), u16::MAX));
        let prefix = &self.adoption.prefix;
        let twin = match id {
            APP => Some((DEFAULT, join(prefix, key))),
            DEFAULT if key.starts_with(prefix) && key != prefix => Some((APP, key.slice(prefix.len()..))),
            _ => None,
        };
        for (id, key) in twin.into_iter().chain([(id, key.clone())]) {
            self.model.0.entry((id, key.clone())).or_default().push(Change::new(key, at, value.clone(), expire_at));
        }
    }

    async fn write(&mut self, id: KeyspaceId) {
        let key = self.key(id);
        let update = self.update();
        let current = self.model.get(id, &key, self.now());
        let compare = |expect| WriteKind::CompareAndSet { key: key.clone(), expect, update: update.clone() };
        let (kind, holds) = match (self.rng.random_range(0..6), &current, update.clone()) {
            (0, ..) => (compare(Expectation::Absent), current.is_none()),
            (1, ..) => (compare(Expectation::Present), current.is_some()),
            (2, Some(current), _) => (compare(Expectation::Version(current.commit_ts)), true),
            (.., Update::Put { value, ttl_ms }) => (WriteKind::Put { key: key.clone(), value, ttl_ms }, true),
            (.., Update::Delete) => (WriteKind::Delete { key: key.clone() }, true),
        };
        match self.send_write(id, Request::Write { kind, options: once() }).await.unwrap() {
            Answer::Written(Outcome::Written { commit_ts }) if holds => self.apply(id, &key, &update.into(), commit_ts),
            answer => assert_eq!((answer, holds), (Answer::Written(Outcome::CompareFailed { current }), false)),
        }
    }

    /// A commit may conflict needlessly, but must not succeed if its reads have changed.
    async fn commit(&mut self, id: KeyspaceId) {
        let start_ts = self.snapshots[self.snapshots.len().saturating_sub(self.rng.random_range(1..8))];
        let mut mutations = Vec::from([(); 2].map(|()| Mutation { key: self.key(id), update: self.update().into() }));
        mutations.dedup_by_key(|mutation| mutation.key.clone());
        let key = self.key(id);
        let interval = self.interval(id);
        let view = |model: &Model, at| (model.get(id, &key, at), model.scan(id, &interval, at));
        let reads = ReadSet { keys: vec![key.clone()], intervals: vec![interval.clone()] };
        let commit = CommitRequest {
            feed_acks: Vec::new(),
            id: TxnId(self.rng.random()),
            number: 1,
            start_ts,
            mutations,
            reads,
            timeout_ms: None,
        };
        match self.send_write(id, Request::Commit(commit.clone())).await {
            Ok(Answer::Committed(at)) => {
                assert_eq!(view(&self.model, start_ts), view(&self.model, at));
                commit.mutations.iter().for_each(|Mutation { key, update }| self.apply(id, key, update, at));
            }
            other => {
                assert_eq!(other.map_err(|error| (error.reason, error.is_unknown())), Err((Reason::TxnConflict, false)))
            }
        }
        self.adoption.unlocked().await;
    }

    async fn delete_range(&mut self, id: KeyspaceId) {
        let interval = self.interval(id);
        let mut cursor = None;
        loop {
            let request = Request::DeleteRange { interval: interval.clone(), cursor, options: once() };
            let Answer::RangeDeleted { deleted, cursor: next, commit_ts } = self.send_write(id, request).await.unwrap()
            else {
                panic!()
            };
            let end = next.as_ref().map_or(End::Unbounded, |token| End::Key(Cursor::start_of(token).unwrap()));
            let mut rows = self.model.scan(id, &interval, commit_ts);
            rows.retain(|row| end.is_above(&row.key));
            assert_eq!(deleted, rows.len() as u64);
            rows.iter().for_each(|row| self.apply(id, &row.key, &TxnUpdate::Delete, commit_ts));
            cursor = next;
            if cursor.is_none() {
                return;
            }
        }
    }

    async fn get(&mut self, id: KeyspaceId) {
        let key = self.key(id);
        let at = self.snapshot();
        let latest = ReadOptions::default();
        let options = ReadOptions { read_ts: Some(at), timeout_ms: None };
        for (options, at) in [(latest, self.now()), (options, at)] {
            let Answer::Get { version, .. } = self.send(id, Request::Get { key: key.clone(), options }).await.unwrap()
            else {
                panic!()
            };
            assert_eq!(version, self.model.get(id, &key, at));
        }
        let newest = Answer::LatestCommitTs(self.model.versions(id, &key).last().map(|last| last.commit_ts));
        assert_eq!(self.send(id, Request::LatestCommitTs { key, options: latest }).await, Ok(newest));
        let keys: Vec<Bytes> = (0..6).map(|_| self.key(id)).collect();
        let versions = keys.iter().map(|key| self.model.get(id, key, at)).collect();
        assert_eq!(
            self.send(id, Request::BatchGet { keys, options }).await,
            Ok(Answer::BatchGet { versions, read_ts: at })
        );
    }

    async fn scan(&mut self, id: KeyspaceId) {
        let [reverse, keys_only] = self.rng.random::<[bool; 2]>();
        let count_only = self.rng.random_ratio(1, 4);
        let at = self.snapshot();
        let limits = ScanLimits { rows: self.rng.random_range(1..6), bytes: self.rng.random_range(1..120) };
        let options = ReadOptions { read_ts: Some(at), timeout_ms: None };
        let mut request =
            ScanPageRequest { reverse, keys_only, count_only, limits, options, ..scan(self.interval(id)) };
        let mut rows = Vec::new();
        let mut total = 0;
        loop {
            let Answer::Scan { entries, count, cursor, .. } =
                self.send(id, Request::Scan(request.clone())).await.unwrap()
            else {
                panic!()
            };
            let bytes: usize = entries.iter().map(|row| row.key.len() + row.version.value.len()).sum();
            assert!(count <= limits.rows && (count == 1 || bytes as u64 <= limits.bytes), "{entries:?}");
            rows.extend(entries);
            total += count;
            request.cursor = cursor;
            if request.cursor.is_none() {
                break;
            }
        }
        let mut expect = self.model.scan(id, &request.interval, at);
        assert_eq!(total, expect.len() as u64);
        expect.iter_mut().filter(|_| keys_only).for_each(|row| row.version.value.clear());
        if reverse {
            expect.reverse();
        }
        assert_eq!(rows, if count_only { Vec::new() } else { expect });
    }

    async fn changes(&mut self, id: KeyspaceId) {
        let a = *self.snapshots.choose(&mut self.rng).unwrap();
        let b = self.snapshot();
        let limit = self.rng.random_range(1..9);
        let mut query = ChangesQuery::new(self.interval(id), a.min(b), a.max(b)).page(limit, 0);
        let mut rows = Vec::new();
        loop {
            let request = Request::Changes { query: query.clone(), timeout_ms: None };
            let Answer::Changes(page) = self.send(id, request).await.unwrap() else { panic!() };
            assert!(page.changes.len() as u64 <= limit);
            rows.extend(page.changes);
            let Some(cursor) = page.cursor else { break };
            query = query.resume(cursor);
        }
        let keys = self.model.keys(id, &query.interval);
        let all = keys.iter().flat_map(|key| self.model.versions(id, key).iter().rev());
        let expect = all.filter(|one| query.after < one.commit_ts && one.commit_ts <= query.through);
        assert_eq!(rows, expect.cloned().collect::<Vec<_>>());
    }

    /// Repeats and settles an earlier write, which must get its original response.
    async fn resend(&mut self) {
        let Some((id, mut request, answer)) = self.sent.choose(&mut self.rng).cloned() else { return };
        let recorded = match (&mut request, &answer) {
            (Request::Commit(commit), Answer::Committed(at)) => {
                commit.number += 1;
                let node = self.adoption.stale_node(self.maps.choose(&mut self.rng).unwrap());
                let status =
                    node.abort_txn(id, commit.id, commit.mutations[0].key.clone(), commit.start_ts, soon()).await;
                std::assert_matches!(status, Ok(TxnStatus::Committed { commit_ts, .. }) if commit_ts == *at);
                None
            }
            (Request::Write { kind, options }, _) => Some((kind.record_key().clone(), None, options.clone())),
            // This range can hold no key, so nothing was recorded.
            (Request::DeleteRange { interval, .. }, _) if !interval.end().is_above(b"\0") => return,
            (Request::DeleteRange { interval, cursor, options }, _) => {
                Some((interval.start().clone(), cursor.clone(), options.clone()))
            }
            other => panic!("{other:?}"),
        };
        if let Some((key, cursor, options)) = recorded {
            let idempotency_key = options.idempotency.unwrap().key;
            let not_after = Timestamp::MAX;
            let settle =
                Request::Settle { key, cursor, idempotency_key, not_after, sent_here: false, timeout_ms: None };
            assert_ne!(self.send(id, settle).await.unwrap(), Answer::Settled(Outcome::Settled));
        }
        assert_eq!(self.send(id, request).await, Ok(answer));
    }
}

async fn compare(seed: u64, steps: usize) {
    println!("seed {seed}");
    // The second prefix shares the primary's group, and is longer than the primary's prefix.
    let adoption = Adoption::new(["app/", "the prefix of an application that is long/"][seed as usize % 2]).await;
    adoption.split(join(&adoption.prefix, b"b")).await;
    adoption.split(join(&marker().prefix_of(APP), b"d")).await;
    let rng = StdRng::seed_from_u64(seed);
    let maps = vec![Arc::clone(&adoption.first_map)];
    let mut workload =
        Workload { adoption, rng, model: Model::default(), snapshots: Vec::new(), maps, sent: Vec::new() };
    workload.steps(2 * steps).await;
    workload.adoption.pause().await;
    workload.maps.push(workload.adoption.routes());
    workload.adoption.switch().await;
    for percent in [30, 70] {
        workload.steps(steps).await;
        workload.adoption.copy(percent).await;
    }
    workload.steps(steps).await;
    workload.adoption.complete().await;
    workload.steps(steps).await;
    assert!(workload.sent.iter().any(|(_, _, answer)| matches!(answer, Answer::Committed(_))));
}

#[tokio::test(flavor = "multi_thread")]
async fn both_names_of_a_key_match_a_model_throughout_an_adoption() {
    tokio::join!(compare(0, 60), compare(1, 60));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn many_seeds_match_the_model() {
    for seed in 2..18 {
        compare(seed, 40).await;
    }
}
