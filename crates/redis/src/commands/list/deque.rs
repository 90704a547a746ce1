//! A list, stored in a [`Map`].
//!
//! An element is a signed 64-bit position: big-endian, with the sign bit inverted. Positions are consecutive, and the
//! map's type state has the position of the front. Any index therefore costs one read, and a change in the middle
//! rewrites the shorter side.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use crate::commands::collection::{ELEMENT_BYTES, End, should_rebuild};
use crate::rows::{Kind, Map, Span, damaged};
use crate::{Db, Result};

/// The index of the front's position in the map's type state.
const FRONT: usize = 0;
/// A search starts with this many values, because a queue's match is usually near the end.
const FIRST_SEARCH_VALUES: u64 = 32;

pub(in crate::commands) struct List(Map);

/// Which occurrences of a value to find.
#[derive(Clone, Copy)]
pub(super) struct Search {
    pub from: End,
    /// The matches to pass over.
    pub skip: u64,
    /// The most matches to return, or zero for all.
    pub count: usize,
    /// The most values to compare, or zero for all.
    pub depth: u64,
}

impl Search {
    pub const FIRST: Self = Self { from: End::Front, skip: 0, count: 1, depth: 0 };
}

/// The index of a list's element.
pub(crate) fn index_of(list: &Map, element: &[u8]) -> Result<u64> {
    let position = u64::from_be_bytes(element.try_into().map_err(|_| damaged())?) ^ (1 << 63);
    Ok(position.wrapping_sub(list.type_state[FRONT]))
}

impl List {
    pub async fn open(db: &mut Db<'_>, name: &[u8]) -> Result<Self> {
        Map::open(db, name, Kind::List).await.map(Self)
    }

    /// Returns the length.
    pub async fn save(self, db: &mut Db<'_>) -> Result<u64> {
        let len = self.len();
        self.0.save(db).await.and(Ok(len))
    }

    pub fn len(&self) -> u64 {
        self.0.len()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The values at `indexes`, starting with the one nearest to `from`.
    pub async fn read(&self, db: &mut Db<'_>, mut indexes: Range<u64>, from: End) -> Result<Vec<Bytes>> {
        let count = (indexes.end - indexes.start) as usize;
        let pairs = self.0.range(db, &self.onward(&indexes, from), from.is_back(), count).await?;
        // Check that no position is missing, as one can be after a recovery from quorum loss. A pop would otherwise
        // return a later value and leave it in the list.
        let last = if from.is_back() { indexes.next() } else { indexes.next_back() }.map(|index| self.element(index));
        if pairs.len() != count || pairs.last().map(|(element, _)| element) != last.as_ref() {
            return Err(damaged());
        }
        Ok(pairs.into_iter().map(|(_, value)| value).collect())
    }

    /// The indexes of `value`, in the order of the search.
    pub(super) async fn find(&self, db: &mut Db<'_>, value: &Bytes, search: Search) -> Result<Vec<u64>> {
        let Search { from, mut skip, count, depth } = search;
        let (len, count) = (self.len(), if count == 0 { usize::MAX } else { count });
        let depth = if depth == 0 { len } else { depth.min(len) };
        let (mut found, mut searched) = (Vec::new(), 0);
        while searched < depth && found.len() < count {
            let step = (3 * searched).max(FIRST_SEARCH_VALUES).max(count as u64).min(depth - searched);
            let mut indexes = from.orient(searched..searched + step, len);
            let span = self.onward(&indexes, from);
            let mut is_torn = false;
            let mut visit = |element: Bytes, other: &Bytes| {
                let index = if from.is_back() { indexes.next_back() } else { indexes.next() };
                is_torn |= index.map(|index| self.element(index)) != Some(element);
                if other != value {
                    return ControlFlow::Continue(0);
                }
                if skip > 0 {
                    skip -= 1;
                    return ControlFlow::Continue(0);
                }
                found.extend(index);
                if found.len() < count { ControlFlow::Continue(ELEMENT_BYTES) } else { ControlFlow::Break(()) }
            };
            self.0.walk(db, &span, from.is_back(), step as usize, &mut visit).await?;
            if is_torn {
                return Err(damaged());
            }
            searched += step;
        }
        Ok(found)
    }

    pub async fn set(&mut self, db: &mut Db<'_>, index: u64, value: Bytes) -> Result<()> {
        self.0.update(db, self.element(index), value).await
    }

    pub async fn push(&mut self, db: &mut Db<'_>, end: End, values: &[Bytes]) -> Result<()> {
        for value in values {
            if end == End::Front {
                self.0.type_state[FRONT] = self.0.type_state[FRONT].wrapping_sub(1);
            }
            self.0.insert(db, self.element(if end.is_back() { self.len() } else { 0 }), value.clone()).await?;
        }
        Ok(())
    }

    /// Removes up to `count` values, and returns the outermost first.
    pub async fn pop(&mut self, db: &mut Db<'_>, end: End, count: u64) -> Result<Vec<Bytes>> {
        let count = count.min(self.len());
        let values = self.read(db, end.orient(0..count, self.len()), end).await?;
        self.shorten(db, end, count).await?;
        Ok(values)
    }

    /// Inserts `value` so that it gets `index`.
    pub async fn insert(&mut self, db: &mut Db<'_>, index: u64, value: Bytes) -> Result<()> {
        let end = End::nearer(&(index..index), self.len());
        let mut values = self.pop(db, end, index.min(self.len() - index)).await?;
        values.push(value);
        values.reverse();
        self.push(db, end, &values).await
    }

    /// Removes the values at ascending `indexes`. To rewrite as few rows as possible, the longest run of kept values
    /// stays in place, and the others move towards it.
    pub async fn remove(&mut self, db: &mut Db<'_>, indexes: &[u64]) -> Result<()> {
        let len = self.len();
        let run = longest_run(indexes, len);
        for (end, count) in [(End::Front, run.start), (End::Back, len - run.end)] {
            let values = self.pop(db, end, count).await?;
            let is_kept = |distance| indexes.binary_search(&end.orient(distance..distance + 1, len).start).is_err();
            let outward = (0..count).rev().zip(values.into_iter().rev());
            let kept: Vec<_> = outward.filter_map(|(distance, value)| is_kept(distance).then_some(value)).collect();
            self.push(db, end, &kept).await?;
        }
        Ok(())
    }

    /// Keeps only the values at `indexes`.
    pub async fn trim(&mut self, db: &mut Db<'_>, indexes: Range<u64>) -> Result<()> {
        let kept = indexes.end - indexes.start;
        if self.0.should_narrow(db, self.len() - kept).await? {
            self.0.narrow(db, &self.element(indexes.start), &self.element(indexes.end - 1), kept);
            self.0.type_state[FRONT] = self.0.type_state[FRONT].wrapping_add(indexes.start);
            return Ok(());
        }
        if should_rebuild(db, self.len() - kept, kept) {
            let values = self.read(db, indexes, End::Front).await?;
            self.0.clear(db);
            return self.push(db, End::Back, &values).await;
        }
        self.shorten(db, End::Back, self.len() - indexes.end).await?;
        self.shorten(db, End::Front, indexes.start).await
    }

    async fn shorten(&mut self, db: &mut Db<'_>, end: End, count: u64) -> Result<()> {
        for index in end.orient(0..count, self.len()) {
            self.0.delete(db, &self.element(index)).await?;
        }
        if end == End::Front {
            self.0.type_state[FRONT] = self.0.type_state[FRONT].wrapping_add(count);
        }
        Ok(())
    }

    /// The span from `indexes` to the end of the list, in the direction of the scan. It is wider than needed, so that
    /// the scan can read ahead for the next commands of the batch.
    fn onward(&self, indexes: &Range<u64>, from: End) -> Span {
        let (start, end) = if from.is_back() { (0, indexes.end) } else { (indexes.start, self.len()) };
        Span { start: self.element(start), end: Some(self.element(end)) }
    }

    fn element(&self, index: u64) -> Bytes {
        Bytes::copy_from_slice(&(self.0.type_state[FRONT].wrapping_add(index) ^ (1 << 63)).to_be_bytes())
    }
}

/// The longest range within `0..len` that has none of the ascending `indexes`.
fn longest_run(indexes: &[u64], len: u64) -> Range<u64> {
    let starts = [0].into_iter().chain(indexes.iter().map(|index| index + 1));
    let runs = starts.zip(indexes.iter().copied().chain([len])).map(|(start, end)| start..end);
    runs.max_by_key(|run| run.end - run.start).expect("one run ends at the back")
}
