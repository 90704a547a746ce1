//! Scans version heads: from the cache where it has them, and elsewhere from the store, which fills the cache.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Instant;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::{KeyFamily, LogicalKey, ShardId, Timestamp, key_prefix, shard_prefix};

use super::chunk::{CHUNK_ROWS, Chunk, Row};
use super::{HeadKey, Sequence, VersionHead, VisitHead};
use crate::bounds::PhysicalRange;
use crate::engine::Family;
use crate::error::StoreError;
use crate::scan::{self, RowPrefix};
use crate::store::GroupStore;
use crate::view::{Caching, View};

/// A chunk is left to the next scan if more keys have changed since the snapshot. Apply waits for their lookups.
const MAX_CHANGED_KEYS: usize = 64;

type Scanned = Result<ControlFlow<()>, StoreError>;

/// One scan of a snapshot.
pub(crate) struct HeadScan<'a, 'v> {
    pub store: &'a GroupStore,
    pub view: &'a View<'v>,
    pub shard: ShardId,
    pub at: Timestamp,
    pub reverse: bool,
}

impl HeadScan<'_, '_> {
    pub fn run(&self, mut rest: PhysicalRange, visit: &mut VisitHead<'_>) -> Result<(), StoreError> {
        loop {
            let chunk = self.store.derived().heads.next(&rest, self.reverse);
            let Some(chunk) = chunk else { return self.stored(rest, visit).map(drop) };
            let part = rest.intersection(&chunk.range).expect("the chunk overlaps the range");
            let (before, after) = self.in_order(rest.around(&part));
            if let Some(before) = before
                && self.stored(before, visit)?.is_break()
            {
                return Ok(());
            }
            let flow = match chunk.since <= self.view.sequence() {
                true => self.cached(chunk.rows_in(&part), visit)?,
                false => self.stored(part, visit)?,
            };
            let Some(after) = after.filter(|_| flow.is_continue()) else { return Ok(()) };
            rest = after;
        }
    }

    fn in_order<T>(&self, (low, high): (T, T)) -> (T, T) {
        if self.reverse { (high, low) } else { (low, high) }
    }

    fn cached(&self, rows: &[Row], visit: &mut VisitHead<'_>) -> Scanned {
        let mut rows = rows.iter();
        while let Some(row) = if self.reverse { rows.next_back() } else { rows.next() } {
            if self.visit(row, 0, visit)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Visits a key's newest version, or looks up the visible one if that is too new.
    fn visit(&self, newest: &Row, read_bytes: usize, visit: &mut VisitHead<'_>) -> Scanned {
        let key = HeadKey(&newest.prefix);
        if newest.commit_ts <= self.at && newest.sequence <= self.view.sequence() {
            return Ok(visit(key, Some((newest.commit_ts, newest.head)), read_bytes));
        }
        let version = self.view.decoded_version(&newest.prefix, self.at, VersionHead::decode)?;
        Ok(visit(key, version, read_bytes + version.map_or(0, |(_, head)| head.value_bytes())))
    }

    fn stored(&self, range: PhysicalRange, visit: &mut VisitHead<'_>) -> Scanned {
        let mut rest = range.clone();
        let mut rows = Vec::new();
        let mut result = Ok(ControlFlow::Continue(()));
        let mut on_key = |route_key: Bytes, newest: Option<(Timestamp, VersionHead)>| {
            let (commit_ts, head) = newest.expect("no version lies above the highest timestamp");
            let key = LogicalKey::plain(route_key);
            let prefix = key_prefix(self.shard, &key).as_slice().into();
            let row = Row { prefix, commit_ts, head, sequence: Sequence::default() };
            result = self.visit(&row, head.value_bytes(), visit);
            let flow = *result.as_ref().unwrap_or(&ControlFlow::Break(()));
            if flow.is_break() || rows.len() == CHUNK_ROWS {
                // The chunk ends exactly where a page that starts with this key begins.
                let edge = [&key.route_key[..], if self.reverse { &[0] } else { &[] }].concat();
                let done;
                (done, rest) = self.in_order(rest.clone().split_at(shard_prefix(self.shard, &edge)));
                if let Err(error) = self.offer(done, std::mem::take(&mut rows)) {
                    result = Err(error);
                    return ControlFlow::Break(());
                }
            }
            rows.push(row);
            flow
        };
        let mut cursor = self.view.rows(Family::Data, &range, Caching::Fill);
        match self.reverse {
            true => scan::reverse(&mut cursor, Timestamp::MAX, VersionHead::decode, &mut on_key)?,
            false => scan::forward(&mut cursor, &range, Timestamp::MAX, VersionHead::decode, &mut on_key)?,
        }
        if result == Ok(ControlFlow::Continue(())) {
            self.offer(rest, rows)?;
        }
        result
    }

    /// Offers the cache all rows of `range` in the snapshot, together with the writes since.
    fn offer(&self, range: PhysicalRange, mut rows: Vec<Row>) -> Result<(), StoreError> {
        if self.reverse {
            rows.reverse();
        }
        let Some(mut chunk) = Chunk::new(range, self.view.sequence(), rows) else { return Ok(()) };
        let mut derived = self.store.derived();
        if !derived.heads.accepts(&chunk.range) || !derived.recent.reaches(chunk.since) {
            return Ok(());
        }
        let mut changed = BTreeSet::new();
        for key in derived.recent.since(chunk.since).filter(|key| chunk.range.contains(key)) {
            changed.insert(scan::split(key)?.0);
        }
        if changed.len() > MAX_CHANGED_KEYS {
            return Ok(());
        }
        let latest = View::latest(self.store.db());
        for prefix in changed.into_iter().filter(|_| guards::on(Guard::HeadsCatchUp)) {
            let newest = latest.decoded_version(prefix, Timestamp::MAX, VersionHead::decode)?;
            // A sweep may already have removed the key.
            let Some((commit_ts, head)) = newest else { return Ok(()) };
            if RowPrefix::decode(prefix)?.family == KeyFamily::PLAIN {
                chunk.put(Row { prefix: prefix.into(), commit_ts, head, sequence: latest.sequence() });
            }
        }
        derived.heads.insert(chunk, Instant::now());
        Ok(())
    }
}
