//! A list, stored in a [`Map`].
//!
//! An element is a [`position`]. A list starts with consecutive integers, so any index costs one read, and a change in
//! the middle rewrites the shorter side. A change that would rewrite more than [`MAX_MOVED`]
//! values gives the list *gaps* instead: it deletes a row, or inserts one at a fraction. An index is then a rank in the
//! map.
//!
//! ```text
//! state    front | has gaps | back, if it has gaps
//! ```
//!
//! Pushes take the positions `front - 1` and `back`, and all elements lie between those two.

use std::ops::{ControlFlow, Range};

use bytes::Bytes;

use super::position::{self, DIGIT_BYTES, between, ceiling, floor, integer};
use crate::commands::collection::{ELEMENT_BYTES, End, ranked, should_rebuild};
use crate::rows::{HAS_GAPS, Kind, Map, Pairs, Span, damaged, successor};
use crate::{Db, Result};

/// Indexes in the map's type state.
const FRONT: usize = 0;
const BACK: usize = 2;
/// A list moves up to this many values to avoid gaps, which make its other commands a little slower.
const MAX_MOVED: u64 = 32;
/// An insert that finds no short position first renumbers this many values on each side.
const FIRST_RENUMBERED: usize = 64;
/// A search starts with this many values, because a queue's match is usually near the end.
const FIRST_SEARCH_VALUES: u64 = 32;

pub(in crate::commands) struct List(Map);

/// The index and the position of a value.
pub(super) type Found = (u64, Bytes);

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
pub(crate) async fn index_of(db: &mut Db<'_>, list: &Map, element: &Bytes) -> Result<u64> {
    match list.type_state[HAS_GAPS] {
        0 => Ok(floor(element)?.wrapping_sub(list.type_state[FRONT])),
        _ => list.count(db, &Span::all().beyond(element, true)).await,
    }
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
    pub async fn read(&self, db: &mut Db<'_>, indexes: Range<u64>, from: End) -> Result<Vec<Bytes>> {
        Ok(self.pairs(db, indexes, from).await?.into_iter().map(|(_, value)| value).collect())
    }

    async fn pairs(&self, db: &mut Db<'_>, mut indexes: Range<u64>, from: End) -> Result<Pairs> {
        let count = (indexes.end - indexes.start) as usize;
        if self.has_gaps() {
            let pairs = Box::pin(ranked(db, &self.0, &self.span(), self.len(), indexes, from)).await?;
            return if pairs.len() == count { Ok(pairs) } else { Err(damaged()) };
        }
        let pairs = self.0.range(db, &self.onward(&indexes, from), from.is_back(), count).await?;
        // Check that no position is missing, as one can be after a recovery from quorum loss. A pop would otherwise
        // return a later value and leave it in the list.
        let last = if from.is_back() { indexes.next() } else { indexes.next_back() }.map(|index| self.element(index));
        if pairs.len() != count || pairs.last().map(|(element, _)| element) != last.as_ref() {
            return Err(damaged());
        }
        Ok(pairs)
    }

    /// The occurrences of `value`, in the order of the search.
    pub(super) async fn find(&self, db: &mut Db<'_>, value: &Bytes, search: Search) -> Result<Vec<Found>> {
        let Search { from, mut skip, count, depth } = search;
        let len = self.len();
        let count = if count == 0 { usize::MAX } else { count };
        let depth = if depth == 0 { len } else { depth.min(len) };
        let mut found = Vec::new();
        let mut searched = 0;
        let mut span = self.span();
        while searched < depth && found.len() < count {
            let step = (3 * searched).max(FIRST_SEARCH_VALUES).max(count as u64).min(depth - searched);
            let goal = searched + step;
            let mut last = (0, Bytes::new());
            let mut visit = |element: Bytes, other: &Bytes| {
                last = (from.orient(searched..searched + 1, len).start, element);
                searched += 1;
                if other != value {
                    return ControlFlow::Continue(0);
                }
                if skip > 0 {
                    skip -= 1;
                    return ControlFlow::Continue(0);
                }
                // A slice could keep its whole page in memory.
                found.push((last.0, Bytes::copy_from_slice(&last.1)));
                if found.len() < count { ControlFlow::Continue(ELEMENT_BYTES) } else { ControlFlow::Break(()) }
            };
            self.0.walk(db, &span, from.is_back(), step as usize, &mut visit).await?;
            let has_ended_early = searched < goal && found.len() < count;
            if has_ended_early || (!self.has_gaps() && last.1 != self.element(last.0)) {
                return Err(damaged());
            }
            span = span.beyond(&last.1, from.is_back());
        }
        Ok(found)
    }

    pub async fn set(&mut self, db: &mut Db<'_>, index: u64, value: Bytes) -> Result<()> {
        let element = self.position(db, index).await?;
        self.0.write(db, element, value, false).await
    }

    pub async fn push(&mut self, db: &mut Db<'_>, end: End, values: &[Bytes]) -> Result<()> {
        // A row that a trim has left at a fraction would reappear if a push passed it, so a push overwrites it instead.
        let mut trimmed = Vec::new();
        if self.has_gaps() {
            let front = self.0.type_state[FRONT];
            let count = values.len() as u64;
            let reach =
                Span { start: integer(front.wrapping_sub(count)), end: Some(integer(self.back().wrapping_add(count))) };
            trimmed = Box::pin(self.0.trimmed(db, &reach, !end.is_back(), values.len())).await?;
        }
        let mut trimmed = trimmed.into_iter().peekable();
        for value in values {
            let next = integer(if end.is_back() { self.back() } else { self.0.type_state[FRONT].wrapping_sub(1) });
            let element =
                trimmed.next_if(|row| if end.is_back() { *row <= next } else { *row >= next }).unwrap_or(next);
            self.end_with(end, &element)?;
            self.0.insert(db, element, value.clone()).await?;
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

    /// Inserts `value` on one side of another.
    pub(super) async fn insert(
        &mut self,
        db: &mut Db<'_>,
        (index, pivot): Found,
        side: End,
        value: Bytes,
    ) -> Result<()> {
        let (index, cut) = if side.is_back() { (index + 1, successor(&pivot)) } else { (index, pivot) };
        let shorter = index.min(self.len() - index);
        if self.opens_gaps(db, shorter) && Box::pin(self.insert_at(db, cut, &value, shorter as usize)).await? {
            return Ok(());
        }
        let end = End::nearer(&(index..index), self.len());
        let mut values = self.pop(db, end, shorter).await?;
        values.push(value);
        values.reverse();
        self.push(db, end, &values).await
    }

    /// Inserts `value` after the positions below `cut`. Returns false if that would rewrite a whole side of the list, of
    /// which the shorter has `shorter` values.
    ///
    /// Inserts that keep halving one gap use up a digit every 32 times. Once a position would be too long, its
    /// neighbours are renumbered. A wider renumbering must free more digits, which makes it rarer.
    async fn insert_at(&mut self, db: &mut Db<'_>, cut: Bytes, value: &Bytes, shorter: usize) -> Result<bool> {
        let before = Span::all().beyond(&cut, true);
        let after = Span { start: cut, end: None };
        let mut renumbered = 0;
        let mut max_bytes = position::MAX_BYTES;
        while renumbered < shorter {
            let mut below = self.0.range(db, &before, true, renumbered + 1).await?;
            let mut above = self.0.range(db, &after, false, renumbered + 1).await?;
            let ((low, _), (high, _)) = below.pop().zip(above.pop()).ok_or_else(damaged)?;
            let positions = between(&low, &high, 2 * renumbered as u64 + 1);
            if positions[0].len() <= max_bytes {
                for (element, _) in below.iter().chain(&above) {
                    self.0.delete(db, element).await?;
                }
                let pairs = below.into_iter().rev().chain([(Bytes::new(), value.clone())]).chain(above);
                for ((_, value), position) in pairs.zip(positions) {
                    self.0.insert(db, position, value).await?;
                }
                return Ok(true);
            }
            renumbered = FIRST_RENUMBERED.max(4 * renumbered);
            max_bytes = max_bytes.saturating_sub(3 * DIGIT_BYTES);
        }
        Ok(false)
    }

    /// Removes ascending occurrences. Without gaps, the longest run of kept values stays in place, and the others move
    /// towards it.
    pub(super) async fn remove(&mut self, db: &mut Db<'_>, found: &[Found]) -> Result<()> {
        let len = self.len();
        let indexes = Vec::from_iter(found.iter().map(|(index, _)| *index));
        let run = longest_run(&indexes, len);
        if self.opens_gaps(db, len - (run.end - run.start) - found.len() as u64) {
            for (_, element) in found {
                self.0.delete(db, element).await?;
            }
            return Ok(());
        }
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
        if self.0.should_narrow(db, self.len() - kept) {
            let first = self.position(db, indexes.start).await?;
            let last = self.position(db, indexes.end - 1).await?;
            self.end_with(End::Front, &first)?;
            self.end_with(End::Back, &last)?;
            return self.0.narrow(db, &first, &last, kept).await;
        }
        if should_rebuild(db, self.len() - kept, kept) {
            let values = self.read(db, indexes, End::Front).await?;
            self.0.clear(db);
            self.0.type_state[HAS_GAPS] = 0;
            self.0.type_state[BACK] = 0;
            return self.push(db, End::Back, &values).await;
        }
        self.shorten(db, End::Back, self.len() - indexes.end).await?;
        self.shorten(db, End::Front, indexes.start).await
    }

    async fn shorten(&mut self, db: &mut Db<'_>, end: End, count: u64) -> Result<()> {
        if self.has_gaps() {
            let elements = self.0.elements(db, &self.span(), end.is_back(), count as usize).await?;
            for element in &elements {
                self.0.delete(db, element).await?;
                match end {
                    End::Front => self.0.type_state[FRONT] = floor(element)?.wrapping_add(1),
                    End::Back => self.0.type_state[BACK] = ceiling(element)?,
                }
            }
            return if elements.len() as u64 == count { Ok(()) } else { Err(damaged()) };
        }
        for index in end.orient(0..count, self.len()) {
            self.0.delete(db, &self.element(index)).await?;
        }
        if end == End::Front {
            self.0.type_state[FRONT] = self.0.type_state[FRONT].wrapping_add(count);
        }
        Ok(())
    }

    fn has_gaps(&self) -> bool {
        self.0.type_state[HAS_GAPS] != 0
    }

    /// Decides whether a change leaves gaps instead of moving `moved` values, and marks the list if so.
    fn opens_gaps(&mut self, db: &Db<'_>, moved: u64) -> bool {
        if !self.has_gaps() && moved > MAX_MOVED && self.0.allows_gaps(db) {
            self.0.type_state[BACK] = self.back();
            self.0.type_state[HAS_GAPS] = 1;
        }
        self.has_gaps() && moved > 0
    }

    fn back(&self) -> u64 {
        if self.has_gaps() { self.0.type_state[BACK] } else { self.0.type_state[FRONT].wrapping_add(self.len()) }
    }

    /// Makes `element` the outermost at one end.
    fn end_with(&mut self, end: End, element: &[u8]) -> Result<()> {
        match end {
            End::Front => self.0.type_state[FRONT] = ceiling(element)?,
            End::Back if self.has_gaps() => self.0.type_state[BACK] = floor(element)?.wrapping_add(1),
            End::Back => {}
        }
        Ok(())
    }

    /// A span with all elements, and without the tombstones of most popped ones.
    fn span(&self) -> Span {
        Span { start: successor(&integer(self.0.type_state[FRONT].wrapping_sub(1))), end: Some(integer(self.back())) }
    }

    async fn position(&self, db: &mut Db<'_>, index: u64) -> Result<Bytes> {
        match self.has_gaps() {
            true => Ok(self.pairs(db, index..index + 1, End::Front).await?.swap_remove(0).0),
            false => Ok(self.element(index)),
        }
    }

    /// The span from `indexes` to the end of the list, in the direction of the scan. It is wider than needed, so that
    /// the scan can read ahead for the next commands of the batch.
    fn onward(&self, indexes: &Range<u64>, from: End) -> Span {
        let (start, end) = if from.is_back() { (0, indexes.end) } else { (indexes.start, self.len()) };
        Span { start: self.element(start), end: Some(self.element(end)) }
    }

    /// The position of an index in a list without gaps.
    fn element(&self, index: u64) -> Bytes {
        integer(self.0.type_state[FRONT].wrapping_add(index))
    }
}

/// The longest range within `0..len` that has none of the ascending `indexes`.
fn longest_run(indexes: &[u64], len: u64) -> Range<u64> {
    let starts = [0].into_iter().chain(indexes.iter().map(|index| index + 1));
    let runs = starts.zip(indexes.iter().copied().chain([len])).map(|(start, end)| start..end);
    runs.max_by_key(|run| run.end - run.start).expect("one run ends at the back")
}
