//! Timestamp bounds and garbage estimates for short ranges of versions (`docs/internals/design/0042-spans.md`).
//!
//! The spans of a store tile its `data` column family. A read of changes skips those without a newer version, and a
//! sweep reads only those that are due. Writes raise the bounds and cut spans. Only a sweep, which has seen the rows,
//! lowers a bound. Sweeps and range deletions join spans.
//!
//! # Invariants
//!
//! - A span's bound covers each version before a client can read it. Rows of unknown age have the highest bound.
//! - No boundary lies between two versions of a key, because a sweep deletes a tombstone with all that it hides.
//! - Spans differ between replicas. Apply never reads them, and digests omit them.
//! - Their lock is never held during I/O. It is taken after the store's lock on [`crate::derived::Derived`], which
//!   orders commits, saves, and both ends of a span's sweep.
//! - A large store has hundreds of thousands of spans, and commits wait for both locks. Flushes and sweeps therefore
//!   search and change the spans in steps.

mod span;
pub(crate) mod stored;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::ControlFlow;

use drover_guards::{self as guards, Guard};
use drover_types::Timestamp;

use self::span::starts_span;
pub(crate) use self::span::{KEY_TRAILER_BYTES, Span, row_bytes, target_bytes};
use self::stored::Disk;
use crate::bounds::PhysicalRange;
use crate::derived::Sequence;
use crate::error::StoreError;
use crate::gc::EffectiveRules;
use crate::scan::split;
use crate::value::absent_from;

/// Even a small write may replace a large value. Its span is swept after a delay that grows with the store, so a light
/// writer causes little scanning whatever the store's size.
const LAZY_DELAY_MS: u64 = 60_000;
const LAZY_DELAY_MS_PER_SPAN: u64 = 2_000;
/// The most adjacent spans that a reader takes at once.
const MAX_RUN: usize = 64;
/// The most spans that one step visits, and that a range deletion joins into one.
const STEP_SPANS: usize = 256;
/// A crash loses less than this of a span's size.
const SAVED_BYTES_STEP: u64 = 64 << 10;

/// The spans of one store.
pub(crate) struct Spans {
    /// By lower bound. The first starts at the empty key, and each ends where the next starts.
    by_lower: BTreeMap<Vec<u8>, Span>,
    /// Where the ranges that have safe points start and end. No span crosses these.
    edges: BTreeSet<Vec<u8>>,
    /// The range that a sweep is reading, and what was written to it meanwhile.
    sweeping: Option<(PhysicalRange, Span)>,
    /// The last range deletion. An older snapshot may have versions that the bounds no longer cover.
    pub deleted_at: Sequence,
    /// Whether the disk is too full to delay a sweep.
    pub is_urgent: bool,
    disk: Disk,
}

impl Spans {
    fn new(whole: Span) -> Self {
        let (edges, sweeping, deleted_at, is_urgent, disk) = Default::default();
        Self { by_lower: BTreeMap::from([(Vec::new(), whole)]), edges, sweeping, deleted_at, is_urgent, disk }
    }

    /// Visits one step of the spans at or after `from`, each with its lower bound. Returns where the next step starts.
    pub fn visit_step(&self, from: &[u8], mut visit: impl FnMut(&[u8], &Span)) -> Option<Vec<u8>> {
        let mut spans = self.by_lower.range::<[u8], _>((Included(from), Unbounded));
        spans.by_ref().take(STEP_SPANS).for_each(|(lower, span)| visit(lower, span));
        spans.next().map(|(lower, _)| lower.clone())
    }

    /// The spans by lower bound, in key order, from the one that contains `key`.
    fn iter_from(&self, key: &[u8]) -> impl Iterator<Item = (&Vec<u8>, &Span)> + use<'_> {
        let first = self.by_lower.range::<[u8], _>((Unbounded, Included(key))).next_back();
        first.into_iter().chain(self.by_lower.range::<[u8], _>((Excluded(key), Unbounded)))
    }

    /// Changes the span that contains `key`. `change` returns whether the stored row must follow.
    fn update(&mut self, key: &[u8], change: impl FnOnce(&mut Span) -> bool) {
        let found = self.by_lower.range_mut::<[u8], _>((Unbounded, Included(key))).next_back();
        let (lower, span) = found.expect("the first span starts at the empty key");
        if change(span) {
            self.disk.mark(lower);
        }
    }

    /// Like [`Spans::update`], for one step of the spans at or after `from`. Returns where the next step starts.
    pub fn update_step(&mut self, from: &[u8], change: impl Fn(&mut Span) -> bool) -> Option<Vec<u8>> {
        let mut spans = self.by_lower.range_mut::<[u8], _>((Included(from), Unbounded));
        for (lower, span) in spans.by_ref().take(STEP_SPANS) {
            if change(span) {
                self.disk.mark(lower);
            }
        }
        spans.next().map(|(lower, _)| lower.clone())
    }

    fn insert(&mut self, lower: &[u8], span: Span) {
        self.disk.mark(lower);
        self.by_lower.insert(lower.to_vec(), span);
    }

    fn remove(&mut self, lower: &[u8]) {
        self.disk.mark(lower);
        self.by_lower.remove(lower);
    }

    /// Starts a span at `key`, unless one does. Both parts keep the bound. Their sizes are guesses until `due`.
    fn cut(&mut self, key: &[u8], due: Timestamp) {
        if self.by_lower.contains_key(key) {
            return;
        }
        let mut upper = Span::UNKNOWN;
        self.update(key, |lower| {
            upper = Span { bytes: lower.bytes / 2, due: lower.due.min(due), ..*lower };
            *lower = Span { bytes: lower.bytes - upper.bytes, ..upper };
            true
        });
        self.insert(key, upper);
    }

    /// When to look for the garbage, probably little, that a write at `at` has left.
    pub fn lazily(&self, at: Timestamp) -> Timestamp {
        let delay_ms = LAZY_DELAY_MS + self.by_lower.len() as u64 * LAZY_DELAY_MS_PER_SPAN;
        if self.is_urgent { at } else { Timestamp::new(at.physical().saturating_add_ms(delay_ms), 0) }
    }

    /// Accounts for a version that is about to be committed.
    pub fn write(&mut self, key: &[u8], value: &[u8]) -> Result<(), StoreError> {
        let (prefix, commit_ts) = split(key)?;
        let mut row = Span { newest: commit_ts, bytes: row_bytes(key, value), is_open: true, ..Span::EMPTY };
        row.expect_garbage(absent_from(value).unwrap_or(Timestamp::MAX).min(self.lazily(commit_ts)).max(commit_ts));
        if starts_span(key, row.bytes) {
            row.expect_garbage(commit_ts);
            self.cut(prefix, row.due);
        }
        self.disk.header.newest = self.disk.header.newest.max(commit_ts);
        self.update(key, |span| {
            match span.spare_writes.checked_sub(1) {
                Some(left) => span.spare_writes = left,
                None => row.expect_garbage(commit_ts),
            }
            let essentials = |span: &Span| (span.is_open, span.due, span.bytes / SAVED_BYTES_STEP);
            let before = essentials(span);
            span.add(row);
            essentials(span) != before
        });
        if let Some((_, written)) = self.sweeping.as_mut().filter(|(range, _)| range.contains(key)) {
            written.add(row);
        }
        Ok(())
    }

    /// Accounts for versions that may lie anywhere in `range`.
    pub fn add(&mut self, range: &PhysicalRange, mut rows: Span) {
        if let Some((_, written)) = self.sweeping.as_mut().filter(|(swept, _)| swept.intersection(range).is_some()) {
            written.add(rows);
        }
        for lower in self.overlapping(range) {
            self.update(&lower, |span| {
                span.add(rows);
                true
            });
            rows.bytes = 0;
        }
    }

    /// Gives `range`, which has no versions, spans of its own. Its rows can then be counted without a sweep.
    pub fn isolate(&mut self, range: &PhysicalRange) {
        self.cut(&range.lower, Timestamp::ZERO);
        let Some(upper) = range.upper.as_ref().filter(|upper| !self.by_lower.contains_key(*upper)) else { return };
        let mut above = Span::UNKNOWN;
        self.update(upper, |span| {
            above = *span;
            // Only a sweep lowers a bound, so an unknown one must stay due.
            if above.newest != Timestamp::MAX {
                *span = Span { newest: above.newest, is_open: above.is_open, ..Span::EMPTY };
            }
            true
        });
        self.insert(upper, above);
    }

    /// Like [`Spans::add`], but first cuts at the bounds of `range`, so that a load does not grow one span without
    /// limit.
    pub fn add_apart(&mut self, range: &PhysicalRange, rows: Span) {
        for bound in [&range.lower].into_iter().chain(&range.upper) {
            // The sizes of the parts are guesses, unless there is nothing to divide.
            let is_empty = self.iter_from(bound).next().is_some_and(|(_, span)| span.bytes == 0);
            self.cut(bound, if is_empty { Timestamp::MAX } else { rows.newest });
        }
        self.add(range, rows);
    }

    /// Makes a sweep count `range` again, because a batch deletes it. Joins its spans first, so that the batch need not
    /// write a row for each. Some boundaries stay, because a sweep may have to step over the deleted rows.
    pub fn delete(&mut self, range: &PhysicalRange) {
        let inner = (Excluded(range.lower.clone()), range.upper.clone().map_or(Unbounded, Excluded));
        let mut joined = Span::MISCOUNTED;
        let mut seen = 0_usize;
        let is_joined = |lower: &Vec<u8>, _: &mut Span| {
            seen += 1;
            !seen.is_multiple_of(STEP_SPANS) && !self.edges.contains(lower)
        };
        self.by_lower.extract_if(inner, is_joined).for_each(|(_, span)| joined.add(span));
        if seen > 0 {
            self.disk.clear(range);
        }
        self.add(range, joined);
    }

    fn overlapping(&self, range: &PhysicalRange) -> Vec<Vec<u8>> {
        let lowers = self.iter_from(&range.lower).map(|(lower, _)| lower);
        lowers.take_while(|lower| range.ends_after(lower)).cloned().collect()
    }

    /// The first part of `range` in which a snapshot may have versions above `after`.
    pub fn next_changed(&self, range: &PhysicalRange, after: Timestamp, snapshot: Sequence) -> Option<PhysicalRange> {
        if snapshot < self.deleted_at && guards::on(Guard::OldSnapshotsIgnoreSpans) {
            return Some(range.clone());
        }
        let mut spans = self.iter_from(&range.lower).take_while(|(lower, _)| range.ends_after(lower));
        let lower = spans.find(|(_, span)| span.newest > after)?.0.clone();
        let end = spans.enumerate().find(|(taken, (_, span))| span.newest <= after || taken + 1 == MAX_RUN);
        range.intersection(&PhysicalRange { lower, upper: end.map(|(_, (upper, _))| upper.clone()) })
    }

    /// Cuts the spans at the ends of the ranges that have safe points, so that each span has one safe point.
    pub fn align(&mut self, ranges: &[PhysicalRange]) {
        let edges: BTreeSet<_> =
            ranges.iter().flat_map(|range| range.upper.iter().chain([&range.lower])).cloned().collect();
        edges.iter().for_each(|edge| self.cut(edge, Timestamp::ZERO));
        self.edges = edges;
    }

    /// Searches one step of the spans at or after `from`, and begins to sweep the first that is due. Otherwise returns
    /// where the next step starts. No commit may be in flight.
    pub fn begin_sweep(&mut self, from: &[u8], rules: &EffectiveRules) -> ControlFlow<PhysicalRange, Option<Vec<u8>>> {
        let mut spans = self.by_lower.range::<[u8], _>((Included(from), Unbounded));
        let due = spans.by_ref().take(STEP_SPANS).find(|(lower, span)| span.is_due(|| rules.of(lower)));
        let upper = spans.next().map(|(upper, _)| upper.clone());
        let Some((lower, _)) = due else { return ControlFlow::Continue(upper) };
        let range = PhysicalRange { lower: lower.clone(), upper };
        self.sweeping = Some((range.clone(), Span::EMPTY));
        ControlFlow::Break(range)
    }

    /// Replaces what is known about `range`, the start of the span that was begun. No commit may be in flight.
    pub fn end_sweep(&mut self, range: &PhysicalRange, mut found: Span, rules: &EffectiveRules) {
        let (_, written) = self.sweeping.take().expect("the sweep was begun");
        if guards::on(Guard::SpansCatchUp) {
            found.add(written);
        }
        // The pass may have ended early, and a range deletion may have removed either boundary.
        range.upper.iter().chain([&range.lower]).for_each(|boundary| self.cut(boundary, Timestamp::ZERO));
        self.overlapping(range).iter().for_each(|lower| self.remove(lower));
        self.insert(&range.lower, found);
        range.upper.iter().chain([&range.lower]).for_each(|boundary| self.join(boundary, rules));
    }

    /// Joins the spans on both sides of `boundary` if they are small, and neither is waiting to be counted.
    fn join(&mut self, boundary: &[u8], rules: &EffectiveRules) {
        let mut spans = self.by_lower.range::<[u8], _>((Unbounded, Included(boundary))).rev();
        let (Some((_, &above)), Some((lower, &below))) = (spans.next(), spans.next()) else { return };
        let lower = lower.clone();
        let mut both = below;
        both.add(above);
        if both.bytes <= target_bytes(boundary) && !self.edges.contains(boundary) && !both.is_due(|| rules.of(&lower)) {
            self.remove(boundary);
            self.insert(&lower, both);
        }
    }
}
