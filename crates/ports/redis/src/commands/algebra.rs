//! Unions, intersections and differences of sets and sorted sets. A set counts as a sorted set whose scores are 1.
//!
//! Operands are read in chunks, so only the result must fit in memory. An intersection scans its smallest operand and
//! a difference its first; both look those members up in the others.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::collection::{ELEMENT_BYTES, End};
use super::zset::{Entry, SortedSet, member_span};
use crate::rows::{Kind, Map, Span};
use crate::{Args, Db, Result};

const CHUNK_MEMBERS: usize = 1024;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Union,
    Intersection,
    Difference,
}

/// How the scores of one member combine.
#[derive(Clone, Copy)]
pub(super) enum Aggregate {
    Sum,
    Min,
    Max,
}

impl Aggregate {
    fn apply(self, total: f64, score: f64) -> f64 {
        match self {
            Self::Sum => zero_if_nan(total + score),
            Self::Min if score < total => score,
            Self::Max if score > total => score,
            Self::Min | Self::Max => total,
        }
    }
}

fn zero_if_nan(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

pub(super) struct Operand {
    pub weight: f64,
    members: Members,
    /// Where the next chunk starts, or `None` after the last.
    next: Option<Bound<Bytes>>,
}

enum Members {
    Plain(Map),
    Sorted(SortedSet),
}

impl Operand {
    /// Each key must be a set, be of `kind`, or not exist.
    pub async fn open_all(db: &mut Db<'_>, names: &[Bytes], kind: Kind) -> Result<Vec<Self>> {
        let metas = db.metas(names).await?;
        let mut operands = Vec::new();
        for (name, meta) in names.iter().zip(metas) {
            let members = match (kind, meta.map(|meta| meta.kind())) {
                (Kind::SortedSet, Some(Kind::SortedSet)) => Members::Sorted(SortedSet::open(db, name).await?),
                _ => Members::Plain(Map::open(db, name, Kind::Set).await?),
            };
            let operand = Self { weight: 1.0, members, next: Some(Bound::Unbounded) };
            // Charge for the elements that a small map keeps inline, which are always fewer than a chunk.
            db.txn.hold(size_of::<Self>() + CHUNK_MEMBERS.min(operand.len() as usize) * size_of::<[Bytes; 2]>())?;
            operands.push(operand);
        }
        Ok(operands)
    }

    fn len(&self) -> u64 {
        match &self.members {
            Members::Plain(set) => set.len(),
            Members::Sorted(set) => set.len(),
        }
    }

    /// The next members with their weighted scores. The caller charges the memory of those that it keeps.
    async fn next_chunk(&mut self, db: &mut Db<'_>) -> Result<Option<Vec<Entry>>> {
        let Some(start) = self.next.take() else { return Ok(None) };
        tokio::task::consume_budget().await;
        let memory = db.txn.savepoint();
        let chunk = match &self.members {
            Members::Plain(set) => {
                let pairs = set.range(db, &Span::new(start, Bound::Unbounded), false, CHUNK_MEMBERS).await?;
                pairs.into_iter().map(|(member, _)| (member, 1.0)).collect()
            }
            Members::Sorted(set) => {
                set.page(db, &member_span(start, Bound::Unbounded), End::Front, 0, CHUNK_MEMBERS).await?
            }
        };
        db.txn.release(memory);
        self.next = chunk.get(CHUNK_MEMBERS - 1).map(|(last, _)| Bound::Excluded(last.clone()));
        // A slice could keep its whole page in memory.
        let weigh = |(member, score): Entry| (Bytes::copy_from_slice(&member), zero_if_nan(score * self.weight));
        Ok(Some(chunk.into_iter().map(weigh).collect()))
    }

    /// The weighted score that each member of `chunk` has in this operand.
    async fn scores(&self, db: &mut Db<'_>, chunk: &[Entry]) -> Result<Vec<Option<f64>>> {
        tokio::task::consume_budget().await;
        let members: Vec<_> = chunk.iter().map(|(member, _)| member.clone()).collect();
        let memory = db.txn.savepoint();
        let scores = match &self.members {
            Members::Plain(set) => {
                set.get_many(db, &members).await?.into_iter().map(|found| found.and(Some(1.0))).collect()
            }
            Members::Sorted(set) => set.scores(db, &members).await?,
        };
        db.txn.release(memory);
        Ok(scores.into_iter().map(|score| Some(score? * self.weight)).collect())
    }
}

/// Returns the result in the order of its members.
pub(super) async fn combine(
    db: &mut Db<'_>,
    mut operands: Vec<Operand>,
    operation: Operation,
    aggregate: Aggregate,
) -> Result<Vec<Entry>> {
    // Redis adds the scores of a union in this order too, which decides how they round.
    if operation != Operation::Difference {
        operands.sort_by_key(Operand::len);
    }
    let others = if operation == Operation::Union { Vec::new() } else { operands.split_off(1) };
    let mut result = BTreeMap::new();
    for mut operand in operands {
        while let Some(chunk) = operand.next_chunk(db).await? {
            for (member, score) in filter(db, chunk, &others, operation, aggregate).await? {
                if let Some(total) = result.get_mut(&member) {
                    *total = aggregate.apply(*total, score);
                } else {
                    db.txn.hold(ELEMENT_BYTES + member.len())?;
                    result.insert(member, score);
                }
            }
        }
    }
    Ok(result.into_iter().collect())
}

/// Counts the members of an intersection, up to `limit`.
pub(super) async fn count_common(db: &mut Db<'_>, mut operands: Vec<Operand>, limit: usize) -> Result<usize> {
    operands.sort_by_key(Operand::len);
    let mut smallest = operands.remove(0);
    let mut count = 0;
    while count < limit
        && let Some(chunk) = smallest.next_chunk(db).await?
    {
        count += filter(db, chunk, &operands, Operation::Intersection, Aggregate::Sum).await?.len();
    }
    Ok(count.min(limit))
}

/// Reads `[LIMIT limit]`. Zero means no limit.
pub(super) fn parse_limit(mut args: Args<'_>) -> Result<usize> {
    let mut limit = 0;
    while args.flag("limit") {
        limit = args.at_least(0, "LIMIT can't be negative")?;
    }
    args.end()?;
    Ok(if limit == 0 { usize::MAX } else { limit })
}

/// Keeps the entries that are in all `others` for an intersection, or in none for a difference.
async fn filter(
    db: &mut Db<'_>,
    mut chunk: Vec<Entry>,
    others: &[Operand],
    operation: Operation,
    aggregate: Aggregate,
) -> Result<Vec<Entry>> {
    for other in others {
        let scores = other.scores(db, &chunk).await?;
        let kept = chunk.into_iter().zip(scores).filter_map(|((member, total), score)| match (operation, score) {
            (Operation::Intersection, Some(score)) => Some((member, aggregate.apply(total, score))),
            (Operation::Difference, None) => Some((member, total)),
            _ => None,
        });
        chunk = kept.collect();
    }
    Ok(chunk)
}
