//! A multi-version store in memory that validates commits and can fail calls.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use drover_types::{Entry, Error, Reason, Reservation, Timestamp, TxnId, TxnUpdate, Versioned};
use drover_wire::{CommitRequest, ScanPageRequest};
use parking_lot::Mutex;

use crate::{Backend, Commit, Reply, ScanPage};

const PAGE_ROWS: usize = 2;

#[derive(Debug, Default)]
pub struct Memory(pub Mutex<State>);

#[derive(Debug, Default)]
pub struct State {
    clock: u64,
    versions: BTreeMap<Bytes, BTreeMap<Timestamp, TxnUpdate>>,
    committed: BTreeMap<TxnId, Timestamp>,
    /// The errors of the next calls. An unknown one replaces the response of a call that took effect.
    pub faults: VecDeque<Error>,
    pub commits: Vec<CommitRequest>,
    pub reservations: Vec<Reservation>,
    /// For each reservation, the number of commits before it.
    pub reserved_after: Vec<usize>,
    /// The sum of the row limits of all pages.
    pub requested_rows: u64,
    /// The number of keys in all point reads.
    pub requested_keys: usize,
}

impl State {
    fn tick(&mut self) -> Timestamp {
        self.clock += 1;
        Timestamp::from_raw(self.clock)
    }

    fn get(&self, key: &Bytes, at: Timestamp) -> Option<Versioned> {
        match self.versions.get(key)?.range(..=at).next_back()? {
            (&commit_ts, TxnUpdate::Put { value, .. } | TxnUpdate::PutUntil { value, .. }) => {
                Some(Versioned { value: value.clone(), commit_ts, expire_at: None })
            }
            (_, TxnUpdate::Delete) => None,
            (_, TxnUpdate::Atomic(_)) => unreachable!("no test reads an increment after its commit"),
        }
    }

    /// A cursor is two bytes: the snapshot, and the number of rows to skip.
    fn page(&mut self, request: &ScanPageRequest) -> ScanPage {
        self.requested_rows += request.limits.rows;
        let (at, skip) = match &request.cursor {
            Some(cursor) => (Timestamp::from_raw(cursor[0].into()), cursor[1].into()),
            None => (request.options.read_ts.unwrap_or_else(|| self.tick()), 0),
        };
        let keys = self.versions.keys().filter(|key| request.interval.contains(key));
        let mut rows: Vec<_> =
            keys.filter_map(|key| Some(Entry { key: key.clone(), version: self.get(key, at)? })).collect();
        if request.reverse {
            rows.reverse();
        }
        let end = rows.len().min(skip + PAGE_ROWS);
        let cursor = vec![u8::try_from(at.raw()).unwrap(), u8::try_from(end).unwrap()];
        ScanPage::new(rows[skip..end].to_vec(), (end < rows.len()).then(|| cursor.into()), at)
    }

    fn commit(&mut self, request: CommitRequest) -> Result<Timestamp, Error> {
        self.commits.push(request.clone());
        let CommitRequest { id, start_ts, mutations, reads, .. } = request;
        if let Some(commit_ts) = self.committed.get(&id) {
            return Ok(*commit_ts);
        }
        let was_read = |key: &Bytes| reads.keys.contains(key) || reads.intervals.iter().any(|read| read.contains(key));
        if self.versions.iter().any(|(key, versions)| was_read(key) && versions.keys().any(|ts| *ts > start_ts)) {
            return Err(Error::definite(Reason::TxnConflict, "a key has changed"));
        }
        let commit_ts = self.tick();
        for mutation in mutations {
            self.versions.entry(mutation.key).or_default().insert(commit_ts, mutation.update);
        }
        self.committed.insert(id, commit_ts);
        Ok(commit_ts)
    }
}

impl Memory {
    /// Writes a key as another client.
    pub fn put(&self, key: &'static str, value: &'static str) {
        let mut state = self.0.lock();
        let commit_ts = state.tick();
        let update = TxnUpdate::Put { value: value.into(), ttl_ms: None };
        state.versions.entry(key.into()).or_default().insert(commit_ts, update);
    }

    fn call<T>(&self, call: impl FnOnce(&mut State) -> Result<T, Error> + Send + 'static) -> Reply<'_, T> {
        Box::pin(async move {
            // Let concurrent calls interleave.
            tokio::task::yield_now().await;
            let mut state = self.0.lock();
            match state.faults.pop_front() {
                None => call(&mut state),
                Some(lost) if lost.is_unknown() => call(&mut state).and(Err(lost)),
                Some(refusal) => Err(refusal),
            }
        })
    }
}

impl Backend for Memory {
    fn timeout(&self) -> Duration {
        Duration::from_secs(600)
    }

    fn read_keys(
        &self,
        keys: Vec<Bytes>,
        at: Option<Timestamp>,
        _: Duration,
    ) -> Reply<'_, (Vec<Option<Versioned>>, Timestamp)> {
        self.call(move |state| {
            let at = at.unwrap_or_else(|| state.tick());
            state.requested_keys += keys.len();
            Ok((keys.iter().map(|key| state.get(key, at)).collect(), at))
        })
    }

    fn read_page(&self, request: ScanPageRequest, _: Duration) -> Reply<'_, ScanPage> {
        self.call(move |state| Ok(state.page(&request)))
    }

    fn fresh_timestamp(&self, _: Duration) -> Reply<'_, Timestamp> {
        self.call(|state| Ok(state.tick()))
    }

    fn commit(&self, commit: Commit, _: Duration) -> Reply<'_, Timestamp> {
        Box::pin(commit.send_once(|request| self.call(|state| state.commit(request))))
    }

    /// Records the request and refuses it, which a transaction must tolerate.
    fn reserve(&self, reservation: Reservation, _: Duration) -> Reply<'_, ()> {
        self.call(|state| {
            state.reservations.push(reservation);
            state.reserved_after.push(state.commits.len());
            Err(Error::definite(Reason::Unavailable, "no reservations"))
        })
    }
}
