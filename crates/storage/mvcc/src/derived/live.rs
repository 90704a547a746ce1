//! Scans that skip dead (deleted or expired) keys. Where the store has a *run*, a range of mostly dead keys, a scan
//! looks up only the run's live keys. Elsewhere it reads every key, and records the new runs that it finds.
//!
//! A run describes the latest state, which may be newer than the scan's view. That is safe because the caller's
//! timestamp is resolved: no later write lies at or below it, so both states have the same rows there.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::{KeyFamily, LogicalKey, ShardId, Timestamp, key_prefix, shard_prefix};

use super::run::{Life, Listed, MAX_DEAD, MAX_LISTED, Run, long_before};
use super::runs::Meeting;
use super::{HeadKey, HeadScan, VersionHead, VisitHead};
use crate::bounds::PhysicalRange;
use crate::engine::Family;
use crate::error::StoreError;
use crate::scan::{self, RowPrefix, VisitKey};
use crate::store::GroupStore;
use crate::value::Stored;
use crate::view::{Caching, View};

/// Cap on credit: each dead key earns one, and each listed live key spends its lookup cost. A run ends when the credit
/// cannot pay for the next live key.
const MAX_CREDIT: usize = 24;

type Scanned = Result<ControlFlow<()>, StoreError>;

/// One scan of a view. It visits each key's newest version at or below `at`, but may skip the keys that are absent and
/// unchanged from `dead_by` on.
pub(crate) struct LiveScan<'a, 'v> {
    pub store: &'a GroupStore,
    pub view: &'a View<'v>,
    pub shard: ShardId,
    pub at: Timestamp,
    pub dead_by: Timestamp,
    pub reverse: bool,
}

/// What a scan reads next.
enum Step<'f, 'a, 'v> {
    Range(PhysicalRange, &'f mut Finder<'a, 'v>),
    /// A listed key, as its physical prefix and its route key.
    Key(&'f [u8], Vec<u8>),
}

impl<'a, 'v> LiveScan<'a, 'v> {
    pub fn values(&'a self, range: PhysicalRange, visit: &mut VisitKey<'_>) -> Result<(), StoreError> {
        self.run(range, |step| match step {
            Step::Key(prefix, key) => Ok(visit(key.into(), self.view.version(prefix, self.at)?)),
            Step::Range(range, finder) => {
                let mut flow = ControlFlow::Continue(());
                let mut on_key = |key: Bytes, version: Option<(Timestamp, Stored)>| {
                    let life = version.as_ref().map(|(commit_ts, stored)| match stored {
                        Stored::Put { value, expire_at } => Life::new(*commit_ts, *expire_at, value.len()),
                        Stored::Tombstone => Life::new(*commit_ts, Some(Timestamp::ZERO), 0),
                    });
                    if finder.needs(life) {
                        finder.add(&key_prefix(self.shard, &LogicalKey::plain(key.clone())), life);
                    }
                    flow = visit(key, version);
                    flow
                };
                let mut rows = self.view.rows(Family::Data, &range, Caching::Fill);
                match self.reverse {
                    true => scan::reverse(&mut rows, self.at, scan::decode_value, &mut on_key)?,
                    false => scan::forward(&mut rows, &range, self.at, scan::decode_value, &mut on_key)?,
                }
                Ok(flow)
            }
        })
    }

    pub fn heads(&'a self, range: PhysicalRange, visit: &mut VisitHead<'_>) -> Result<(), StoreError> {
        let Self { store, view, shard, at, reverse, .. } = *self;
        self.run(range, |step| match step {
            Step::Key(prefix, _) => {
                let version = view.decoded_version(prefix, at, VersionHead::decode)?;
                Ok(visit(HeadKey(prefix), version, version.map_or(0, |(_, head)| head.value_bytes())))
            }
            Step::Range(range, finder) => {
                let mut flow = ControlFlow::Continue(());
                HeadScan { store, view, shard, at, reverse }.run(range, &mut |key, version, read_bytes| {
                    let life = version.map(|(ts, head)| Life::new(ts, head.absent_from(), head.value_bytes()));
                    if finder.needs(life) {
                        finder.add(key.0, life);
                    }
                    flow = visit(key, version, read_bytes);
                    flow
                })?;
                Ok(flow)
            }
        })
    }

    fn run(
        &'a self,
        range: PhysicalRange,
        mut read: impl FnMut(Step<'_, 'a, 'v>) -> Scanned,
    ) -> Result<(), StoreError> {
        let mut rest = Some(range);
        while let Some(range) = rest {
            let meeting = self.store.derived().runs.next(&range, self.reverse, self.view.sequence(), self.dead_by);
            let Some(Meeting { part, keys }) = meeting else { return self.walk(range, true, &mut read).map(drop) };
            let before;
            (before, rest) = self.in_order(range.around(&part));
            if let Some(before) = before
                && self.walk(before, true, &mut read)?.is_break()
            {
                break;
            }
            let flow = match keys {
                Some(keys) => self.look_up(keys, &mut read)?,
                None => self.walk(part, false, &mut read)?,
            };
            if flow.is_break() {
                break;
            }
        }
        Ok(())
    }

    fn look_up(&self, mut keys: Vec<Bytes>, read: &mut impl FnMut(Step<'_, 'a, 'v>) -> Scanned) -> Scanned {
        if self.reverse {
            keys.reverse();
        }
        for prefix in keys {
            let row = RowPrefix::decode(&prefix)?;
            self.store.count_scanned(1);
            if row.family == KeyFamily::PLAIN && read(Step::Key(&prefix, row.route_key))?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Reads every key of `range`. If `is_new`, no run covers the range yet, and the runs found in it are offered to
    /// the store.
    fn walk(
        &'a self,
        range: PhysicalRange,
        is_new: bool,
        read: &mut impl FnMut(Step<'_, 'a, 'v>) -> Scanned,
    ) -> Scanned {
        let (start, end) = self.in_order((Some(range.lower.clone()), range.upper.clone()));
        let mut finder = Finder { scan: self, is_new, keys: 0, edge: Some(start), open: None };
        let flow = read(Step::Range(range, &mut finder))?;
        finder.close(flow.is_continue().then_some(end));
        self.store.count_scanned(finder.keys);
        Ok(flow)
    }

    fn in_order<T>(&self, (low, high): (T, T)) -> (T, T) {
        if self.reverse { (high, low) } else { (low, high) }
    }

    /// The bounds of a key's rows, in the order of the scan.
    fn edges(&self, prefix: &[u8]) -> (Edge, Edge) {
        let key = RowPrefix::decode(prefix).expect("a row is decoded before it is visited").route_key;
        let edge = |key: &[u8]| Some(shard_prefix(self.shard, key));
        self.in_order((edge(&key), edge(&[&key[..], &[0]].concat())))
    }
}

/// A bound of a physical range. Only an upper one can be `None`.
type Edge = Option<Vec<u8>>;

/// A run whose end is not known yet. Its list is in the order of the scan.
struct OpenRun {
    start: Edge,
    run: Run,
    last_prefix: Vec<u8>,
    /// Iterator steps saved by skipping the recent dead keys, minus the lookup cost of the live keys among them.
    credit: usize,
    live: usize,
}

/// Cuts the keys of a walk into runs.
struct Finder<'a, 'v> {
    scan: &'a LiveScan<'a, 'v>,
    is_new: bool,
    keys: u64,
    /// The start of the walk or the end of the last run, while no key has been passed since. A run that starts at this
    /// bound is adjacent to its neighbour, so the two can merge.
    edge: Option<Edge>,
    open: Option<OpenRun>,
}

impl Finder<'_, '_> {
    /// Returns whether the caller must pass the next key to `add`. For a live key outside a run, this check is the only
    /// overhead.
    fn needs(&mut self, life: Option<Life>) -> bool {
        self.keys += 1;
        let is_dead = life.is_some_and(|life| life.is_dead_at(self.scan.dead_by));
        let cost = life.filter(|_| !is_dead).map_or(0, |life| life.cost);
        if let Some(open) = &self.open
            && (open.credit < cost || open.live == MAX_LISTED / 2 || open.run.dead + open.run.listed.len() >= MAX_DEAD)
        {
            self.close(None);
        }
        let is_needed = self.is_new && (is_dead || self.open.is_some());
        self.edge.take_if(|_| !is_needed);
        is_needed
    }

    fn add(&mut self, prefix: &[u8], life: Option<Life>) {
        let open = self.open.get_or_insert_with(|| {
            let start = self.edge.take().unwrap_or_else(|| self.scan.edges(prefix).0);
            let run = Run { range: PhysicalRange::ALL, dead_from: Timestamp::ZERO, dead: 0, listed: Vec::new() };
            OpenRun { start, run, last_prefix: Vec::new(), credit: 0, live: 0 }
        });
        prefix.clone_into(&mut open.last_prefix);
        // The key has only versions newer than the scan. `close` adds it from the list of recent writes.
        let Some(life) = life else { return };
        if life.is_dead_at(self.scan.dead_by) {
            open.credit = MAX_CREDIT.min(open.credit + 1);
        } else {
            open.credit -= life.cost;
            open.live += 1;
        }
        if life.is_dead_at(long_before(self.scan.dead_by)) {
            open.run.omit(life);
        } else {
            open.run.listed.push(Listed { prefix: Bytes::copy_from_slice(prefix), life });
        }
    }

    /// Ends the open run at `end`, or just past its last key, and offers it to the store.
    fn close(&mut self, end: Option<Edge>) {
        let Some(OpenRun { start, mut run, last_prefix, .. }) = self.open.take() else { return };
        let LiveScan { store, view, at, dead_by, reverse, .. } = *self.scan;
        let end = end.unwrap_or_else(|| self.scan.edges(&last_prefix).1);
        let (lower, upper) = self.scan.in_order((start, self.edge.insert(end).clone()));
        run.range = PhysicalRange { lower: lower.expect("only an upper bound is unbounded"), upper };
        if reverse {
            run.listed.reverse();
        }
        // Add the versions that the walk could not see: those above its timestamp, and those written since its view.
        // This holds a lock that blocks commits, so the search is limited in proportion to the run's size.
        let max_blocks = 2 + (run.dead + run.listed.len()) / 64;
        let derived = &mut *store.derived();
        let Some(missed) = derived.recent.missed(&run.range, view.sequence(), at, max_blocks) else { return };
        for (prefix, life) in missed.into_iter().filter(|_| guards::on(Guard::RunsCatchUp)) {
            run.put(prefix, life);
        }
        derived.runs.offer(run, dead_by);
    }
}
