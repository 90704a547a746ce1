//! The arguments that select a range of a sorted set.

use std::ops::Bound;

use bytes::Bytes;

use super::sorted::{member_span, score_span};
use super::{Entry, SortedSet};
use crate::args::parse_integer;
use crate::commands::collection::{End, indexes};
use crate::rows::Span;
use crate::{Args, Db, Error, Result};

/// What the bounds of a range are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum By {
    Rank,
    Score,
    /// Members. Redis defines the result only for equal scores, and Drover ignores the scores.
    Lex,
}

pub(super) enum Selection {
    /// Inclusive. Negative ranks count from the other end.
    Ranks(i64, i64),
    Span(Span),
}

impl Selection {
    pub fn parse(by: By, min: &Bytes, max: &Bytes) -> Result<Self> {
        let rank = |text| parse_integer(text).ok_or(Error::NOT_INTEGER);
        Ok(match by {
            By::Rank => Self::Ranks(rank(min)?, rank(max)?),
            By::Score => Self::Span(score_span(score_bound(min)?, score_bound(max)?)),
            By::Lex => match member_span(member_bound(min)?, member_bound(max)?) {
                span if min == "+" || max == "-" => Self::Span(Span { end: Some(span.start.clone()), ..span }),
                span => Self::Span(span),
            },
        })
    }

    pub async fn count(&self, db: &mut Db<'_>, set: &SortedSet) -> Result<u64> {
        match self {
            Self::Ranks(first, last) => Ok(indexes(*first, *last, set.len()).count() as u64),
            Self::Span(span) => set.count(db, span).await,
        }
    }

    /// The first `limit` entries that are selected.
    pub async fn inside(&self, db: &mut Db<'_>, set: &SortedSet, limit: u64) -> Result<Vec<Entry>> {
        match self {
            Self::Ranks(first, last) => {
                let ranks = indexes(*first, *last, set.len());
                set.ranked(db, ranks.start..ranks.end.min(ranks.start + limit), End::Front).await
            }
            Self::Span(span) => set.page(db, span, End::Front, 0, limit as usize).await,
        }
    }

    /// The entries that are not selected. The selection must not be empty.
    pub async fn outside(&self, db: &mut Db<'_>, set: &SortedSet) -> Result<Vec<Entry>> {
        match self {
            Self::Ranks(first, last) => {
                let ranks = indexes(*first, *last, set.len());
                let mut entries = set.ranked(db, 0..ranks.start, End::Front).await?;
                entries.extend(set.ranked(db, ranks.end..set.len(), End::Front).await?);
                Ok(entries)
            }
            Self::Span(span) => set.outside(db, span).await,
        }
    }
}

fn score_bound(text: &[u8]) -> Result<Bound<f64>> {
    // Unlike a score, a bound may be empty, start with spaces or overflow.
    let number = |text: &[u8]| match text {
        [] => Some(0.0),
        _ => str::from_utf8(text.trim_ascii_start()).ok()?.parse().ok().filter(|number: &f64| !number.is_nan()),
    };
    let bound = match text {
        [b'(', rest @ ..] => number(rest).map(Bound::Excluded),
        _ => number(text).map(Bound::Included),
    };
    bound.ok_or(Error::fixed("ERR min or max is not a float"))
}

fn member_bound(text: &Bytes) -> Result<Bound<Bytes>> {
    match text[..] {
        [b'-' | b'+'] => Ok(Bound::Unbounded),
        [b'[', ..] => Ok(Bound::Included(text.slice(1..))),
        [b'(', ..] => Ok(Bound::Excluded(text.slice(1..))),
        _ => Err(Error::new("min or max not valid string range item")),
    }
}

/// A form of `ZRANGE`, by the options that it takes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Form {
    General,
    /// Without `WITHSCORES`.
    Store,
    /// An older command, whose name gives the bounds and the direction.
    Fixed(By, End),
}

/// The arguments of `ZRANGE`.
pub(super) struct Query<'a> {
    name: &'a Bytes,
    selection: Selection,
    from: End,
    skip: u64,
    limit: usize,
    pub with_scores: bool,
}

impl<'a> Query<'a> {
    pub fn parse(mut args: Args<'a>, form: Form) -> Result<Self> {
        let name = args.next()?;
        let first = args.next()?;
        let last = args.next()?;
        let (mut by, mut from) = if let Form::Fixed(by, from) = form { (Some(by), Some(from)) } else { (None, None) };
        let mut skip = 0;
        let mut limit = -1;
        let mut with_scores = false;
        while let Some(option) = args.word() {
            match option.as_str() {
                "withscores" if form != Form::Store => with_scores = true,
                "limit" if args.len() >= 2 => {
                    skip = args.integer()?;
                    limit = args.integer()?;
                }
                "rev" if from.is_none() => from = Some(End::Back),
                "byscore" if by.is_none() => by = Some(By::Score),
                "bylex" if by.is_none() => by = Some(By::Lex),
                _ => return Err(Error::SYNTAX),
            }
        }
        let by = by.unwrap_or(By::Rank);
        let from = from.unwrap_or(End::Front);
        if by == By::Rank && limit != -1 {
            return Err(Error::new(
                "syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX",
            ));
        }
        if by == By::Lex && with_scores {
            return Err(Error::new("syntax error, WITHSCORES not supported in combination with BYLEX"));
        }
        let (min, max) = if from.is_back() && by != By::Rank { (last, first) } else { (first, last) };
        // A negative offset skips everything, and a negative count is no limit.
        let skip = skip.try_into().unwrap_or(u64::MAX);
        let limit = limit.try_into().unwrap_or(usize::MAX);
        Ok(Self { name, selection: Selection::parse(by, min, max)?, from, skip, limit, with_scores })
    }

    pub async fn read(&self, db: &mut Db<'_>) -> Result<Vec<Entry>> {
        let set = SortedSet::open(db, self.name).await?;
        match &self.selection {
            Selection::Ranks(first, last) => set.ranked(db, indexes(*first, *last, set.len()), self.from).await,
            Selection::Span(span) => set.page(db, span, self.from, self.skip, self.limit).await,
        }
    }
}
