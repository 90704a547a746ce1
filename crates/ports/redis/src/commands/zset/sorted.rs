//! A sorted set, stored in a [`Map`] in which each member is two elements.
//!
//! | Element | Value | Serves |
//! |---|---|---|
//! | `'m' member` | score | lookups, lexicographic ranges and scans |
//! | `'s' score member` | empty | ranks, ranges of scores and pops |
//!
//! A score is a big-endian double whose sign bit is inverted, as are all bits of a negative one, so that the bytes sort
//! like the numbers. Negative zero is stored as zero.

use std::ops::{Bound, Range};

use bytes::Bytes;

use crate::commands::collection::{End, ranked};
use crate::commands::sample::Sample;
use crate::rows::{Kind, Map, Span, damaged};
use crate::{Db, Result};

pub(crate) const BY_MEMBER: u8 = b'm';
pub(crate) const BY_SCORE: u8 = b's';
pub(crate) const ROWS_PER_MEMBER: u64 = 2;
const SIGN: u64 = 1 << 63;

/// A member and its score, which is never NaN.
pub(in crate::commands) type Entry = (Bytes, f64);

pub(in crate::commands) struct SortedSet(Map);

impl SortedSet {
    pub async fn open(db: &mut Db<'_>, name: &[u8]) -> Result<Self> {
        Map::open(db, name, Kind::SortedSet).await.map(Self)
    }

    /// Replaces a key of any type with distinct members, and returns their number.
    pub async fn store(db: &mut Db<'_>, name: &[u8], entries: &[Entry]) -> Result<usize> {
        let mut set = Self(Map::replace(db, name, Kind::SortedSet).await?);
        set.rebuild(db, entries).await?;
        set.save(db).await.and(Ok(entries.len()))
    }

    pub async fn save(self, db: &mut Db<'_>) -> Result<()> {
        self.0.save(db).await
    }

    pub fn len(&self) -> u64 {
        self.0.len() / ROWS_PER_MEMBER
    }

    pub async fn score(&self, db: &mut Db<'_>, member: &[u8]) -> Result<Option<f64>> {
        self.0.get(db, &by_member(member)).await?.as_deref().map(decode_score).transpose()
    }

    pub async fn scores(&self, db: &mut Db<'_>, members: &[Bytes]) -> Result<Vec<Option<f64>>> {
        let elements: Vec<_> = members.iter().map(|member| by_member(member)).collect();
        let values = self.0.get_many(db, &elements).await?;
        values.iter().map(|value| value.as_deref().map(decode_score).transpose()).collect()
    }

    /// Counts the members between `from` and `member`.
    pub async fn rank(&self, db: &mut Db<'_>, member: &[u8], from: End) -> Result<Option<u64>> {
        let Some(score) = self.score(db, member).await? else { return Ok(None) };
        let bound = Bound::Excluded(by_score(score, member));
        let span = match from {
            End::Front => order_span(BY_SCORE, Bound::Unbounded, bound),
            End::Back => order_span(BY_SCORE, bound, Bound::Unbounded),
        };
        self.count(db, &span).await.map(Some)
    }

    pub async fn count(&self, db: &mut Db<'_>, span: &Span) -> Result<u64> {
        self.0.count(db, span).await
    }

    /// Up to `limit` entries of `span`, after `skip` others.
    pub async fn page(&self, db: &mut Db<'_>, span: &Span, from: End, skip: u64, limit: usize) -> Result<Vec<Entry>> {
        self.0.page(db, span, from.is_back(), skip, limit).await?.into_iter().map(decode).collect()
    }

    /// The entries at `ranks`, which are counted and listed from `from`.
    pub async fn ranked(&self, db: &mut Db<'_>, ranks: Range<u64>, from: End) -> Result<Vec<Entry>> {
        let span = Span::prefix([BY_SCORE]);
        let ranks = from.orient(ranks, self.len());
        ranked(db, &self.0, &span, self.len(), ranks, from).await?.into_iter().map(decode).collect()
    }

    /// The entries before and after `span`, which is not empty.
    pub async fn outside(&self, db: &mut Db<'_>, span: &Span) -> Result<Vec<Entry>> {
        let order = Span::prefix(&span.start[..1]);
        let before = Span { start: order.start, end: Some(span.start.clone()) };
        let mut entries = self.page(db, &before, End::Front, 0, usize::MAX).await?;
        if let Some(start) = span.end.clone() {
            entries.extend(self.page(db, &Span { start, end: order.end }, End::Front, 0, usize::MAX).await?);
        }
        Ok(entries)
    }

    pub async fn sample(&self, db: &mut Db<'_>, sample: Sample) -> Result<Vec<Entry>> {
        sample.draw(db, &self.0, &Span::prefix([BY_SCORE]), self.len()).await?.into_iter().map(decode).collect()
    }

    /// Sets the score of a member whose current score is `old`.
    pub async fn put(&mut self, db: &mut Db<'_>, member: &[u8], old: Option<f64>, score: f64) -> Result<()> {
        let value = Bytes::copy_from_slice(&encode_score(score));
        if let Some(old) = old {
            self.0.delete(db, &by_score(old, member)).await?;
        }
        self.0.write(db, by_member(member), value, old.is_none()).await?;
        self.0.insert(db, by_score(score, member), Bytes::new()).await
    }

    /// Removes entries that are known to be present.
    pub async fn delete(&mut self, db: &mut Db<'_>, entries: &[Entry]) -> Result<()> {
        for (member, score) in entries {
            self.0.delete(db, &by_member(member)).await?;
            self.0.delete(db, &by_score(*score, member)).await?;
        }
        Ok(())
    }

    /// Replaces all members, at the cost of writing the new ones.
    pub async fn rebuild(&mut self, db: &mut Db<'_>, entries: &[Entry]) -> Result<()> {
        self.0.clear(db);
        for (member, score) in entries {
            self.put(db, member, None, *score).await?;
        }
        Ok(())
    }
}

/// The members between two bounds, whatever their scores.
pub(in crate::commands) fn member_span(min: Bound<Bytes>, max: Bound<Bytes>) -> Span {
    order_span(BY_MEMBER, min.map(|min| by_member(&min)), max.map(|max| by_member(&max)))
}

/// The members whose scores are between two bounds.
pub(super) fn score_span(min: Bound<f64>, max: Bound<f64>) -> Span {
    let before = |score| by_score(score, b"");
    let after = |score| Span::prefix(before(score)).end.expect("the order's byte can be incremented");
    let start = if let Bound::Excluded(min) = min { Bound::Included(after(min)) } else { min.map(before) };
    let end = if let Bound::Included(max) = max { Bound::Excluded(after(max)) } else { max.map(before) };
    order_span(BY_SCORE, start, end)
}

fn order_span(order: u8, start: Bound<Bytes>, end: Bound<Bytes>) -> Span {
    let span = Span::new(start, end);
    let order = Span::prefix([order]);
    Span { start: span.start.max(order.start), end: span.end.or(order.end) }
}

fn by_member(member: &[u8]) -> Bytes {
    [&[BY_MEMBER], member].concat().into()
}

fn by_score(score: f64, member: &[u8]) -> Bytes {
    [&[BY_SCORE][..], &encode_score(score), member].concat().into()
}

pub(crate) fn decode((element, value): (Bytes, Bytes)) -> Result<Entry> {
    match element.first() {
        Some(&BY_MEMBER) => Ok((element.slice(1..), decode_score(&value)?)),
        Some(&BY_SCORE) if element.len() >= 9 => Ok((element.slice(9..), decode_score(&element[1..9])?)),
        _ => Err(damaged()),
    }
}

pub(super) fn encode_score(score: f64) -> [u8; 8] {
    (if score < 0.0 { !score.to_bits() } else { score.to_bits() | SIGN }).to_be_bytes()
}

pub(crate) fn decode_score(bytes: &[u8]) -> Result<f64> {
    let bits = u64::from_be_bytes(bytes.try_into().map_err(|_| damaged())?);
    Ok(f64::from_bits(if bits & SIGN == 0 { !bits } else { bits ^ SIGN }))
}

#[cfg(test)]
mod tests {
    use std::ops::RangeBounds;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn elements_keep_their_stored_form() {
        assert_eq!(by_member(b"job")[..], *b"mjob");
        assert_eq!(by_score(1.0, b"job")[..], *b"s\xbf\xf0\0\0\0\0\0\0job");
        assert_eq!(by_score(-1.0, b"")[..], *b"s\x40\x0f\xff\xff\xff\xff\xff\xff");
        assert_eq!(by_score(-0.0, b"")[..], *b"s\x80\0\0\0\0\0\0\0");
    }

    fn score() -> impl Strategy<Value = f64> {
        let edges = vec![f64::NEG_INFINITY, -1.0, -5e-324, -0.0, 0.0, 5e-324, f64::MAX, f64::INFINITY];
        prop_oneof![1 => any::<f64>(), 3 => prop::sample::select(edges)]
    }

    fn bound() -> impl Strategy<Value = Bound<f64>> {
        prop_oneof![score().prop_map(Bound::Included), score().prop_map(Bound::Excluded)]
    }

    proptest! {
        #[test]
        fn a_span_has_exactly_the_scores_between_its_bounds(
            min in bound(), max in bound(), score in score(), member in "a?",
        ) {
            let element = by_score(score, member.as_bytes());
            prop_assert_eq!(score_span(min, max).contains(&element), (min, max).contains(&score));
            prop_assert_eq!(decode((element, Bytes::new())), Ok((member.into(), score)));
        }
    }
}
