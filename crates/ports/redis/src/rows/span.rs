//! A range of a collection's elements.

use std::ops::Bound;

use bytes::Bytes;
use drover_types::{End, Interval};

/// The elements from `start` up to, but excluding, `end`. It is empty if `end` is not above `start`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Span {
    pub start: Bytes,
    pub end: Option<Bytes>,
}

impl Span {
    pub fn all() -> Self {
        Self::default()
    }

    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        let interval = Interval::prefix(prefix.as_ref().to_vec());
        Self { start: interval.start().clone(), end: interval.end().as_key().cloned() }
    }

    pub fn new(start: Bound<Bytes>, end: Bound<Bytes>) -> Self {
        let start = match start {
            Bound::Included(element) => element,
            Bound::Excluded(element) => successor(&element),
            Bound::Unbounded => Bytes::new(),
        };
        let end = match end {
            Bound::Included(element) => Some(successor(&element)),
            Bound::Excluded(element) => Some(element),
            Bound::Unbounded => None,
        };
        Self { start, end }
    }

    pub fn contains(&self, element: &[u8]) -> bool {
        self.start <= element && self.end.as_ref().is_none_or(|end| element < end)
    }

    /// What a scan reaches after `element`.
    pub fn beyond(self, element: &Bytes, reverse: bool) -> Span {
        if reverse { Span { end: Some(element.clone()), ..self } } else { Span { start: successor(element), ..self } }
    }

    pub(super) fn intersect(&self, other: &Span) -> Span {
        let end = [&self.end, &other.end].into_iter().flatten().min().cloned();
        Span { start: (&self.start).max(&other.start).clone(), end }
    }

    /// The span of the suffixes after `path`, for the elements that start with it.
    pub(super) fn after(&self, path: &[u8]) -> Option<Span> {
        let strip = |bound: &Bytes| bound.starts_with(path).then(|| bound.slice(path.len()..));
        let start = strip(&self.start).or_else(|| (self.start < path).then(Bytes::new))?;
        let end = self.end.as_ref();
        end.is_none_or(|end| path < end).then(|| Span { start, end: end.and_then(strip) })
    }

    /// The span that covers these elements when they are cut to `width` bytes.
    pub(super) fn truncated(self, width: usize) -> Span {
        let end = self.end.map(|end| if end.len() > width { successor(&end[..width]) } else { end });
        Span { start: self.start.slice(..self.start.len().min(width)), end }
    }

    /// The rows of these elements under `prefix`, or `None` if there can be none. No row is longer than `key_bytes`, so
    /// the bounds keep one byte more than that, which is all that a request allows.
    pub(super) fn rows(&self, prefix: &Bytes, key_bytes: usize) -> Option<Interval> {
        let bound = |element: &Bytes| prefix.iter().chain(element).take(key_bytes + 1).copied().collect::<Bytes>();
        let end = match &self.end {
            Some(end) => End::Key(bound(end)),
            None => Interval::prefix(prefix.clone()).end().clone(),
        };
        Interval::new(bound(&self.start), end).ok()
    }
}

/// The lowest string above `bytes`.
pub(crate) fn successor(bytes: &[u8]) -> Bytes {
    [bytes, &[0]].concat().into()
}
