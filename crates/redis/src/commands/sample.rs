//! Random elements. A map has no index by rank, so a sample scans to its ranks from the nearer end.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::collection::{ELEMENT_BYTES, End, distinct};
use crate::rows::{Map, Span, damaged};
use crate::{Args, Db, Error, Reply, Result};

/// The options of `HRANDFIELD`, `SRANDMEMBER` and `ZRANDMEMBER`.
#[derive(Clone, Copy, Default)]
pub(super) struct Sample {
    /// A negative count allows repetitions.
    count: Option<i64>,
    with_values: bool,
}

impl Sample {
    /// Reads `[count [values_flag]]`.
    pub fn parse(mut args: Args<'_>, values_flag: Option<&str>) -> Result<Self> {
        if args.is_empty() {
            return Ok(Self::default());
        }
        let count = args.integer()?;
        if count == i64::MIN {
            return Err(Error::new(format_args!("value is out of range, value must between -{0} and {0}", i64::MAX)));
        }
        let with_values = values_flag.is_some_and(|flag| args.flag(flag));
        args.end()?;
        if with_values && count.abs() > i64::MAX / 2 {
            return Err(Error::new("value is out of range"));
        }
        Ok(Self { count: Some(count), with_values })
    }

    /// Draws uniformly from `span`, which has `len` elements.
    pub async fn draw(self, db: &mut Db<'_>, map: &Map, span: &Span, len: u64) -> Result<Vec<(Bytes, Bytes)>> {
        let count = self.count.unwrap_or(1);
        let size = count.unsigned_abs() as usize;
        let ranks = if count < 0 && len > 0 {
            db.txn.hold(size.saturating_mul(2 * ELEMENT_BYTES))?;
            (0..size).map(|_| rand::random_range(0..len)).collect()
        } else {
            distinct_ranks(db, len, size)?
        };
        read_ranks(db, map, span, len, &ranks).await
    }

    pub fn reply(self, db: &Db<'_>, drawn: Vec<(Bytes, impl Into<Reply>)>) -> Reply {
        if self.with_values {
            return db.pairs(drawn);
        }
        let mut elements = drawn.into_iter().map(|(element, _)| element);
        if self.count.is_some() { Reply::array(elements) } else { elements.next().into() }
    }
}

/// Up to `count` different ranks below `len`, in random order.
fn distinct_ranks(db: &mut Db<'_>, len: u64, count: usize) -> Result<Vec<u64>> {
    let count = count.min(len as usize);
    db.txn.hold(count * ELEMENT_BYTES)?;
    Ok(rand::seq::index::sample(&mut rand::rng(), len as usize, count).iter().map(|rank| rank as u64).collect())
}

/// The element at each of `ranks` in `span`, which has `len` elements.
async fn read_ranks(db: &mut Db<'_>, map: &Map, span: &Span, len: u64, ranks: &[u64]) -> Result<Vec<(Bytes, Bytes)>> {
    let (Some(&low), Some(&high)) = (ranks.iter().min(), ranks.iter().max()) else { return Ok(Vec::new()) };
    let end = End::nearer(&(low..high + 1), len);
    let distances: Vec<_> = ranks.iter().map(|&rank| end.orient(rank..rank + 1, len).start).collect();
    let (wanted, mut found, mut scanned) = (distinct(&distances), Vec::new(), 0..);
    let mut visit = |element: Bytes, value: &Bytes| {
        if scanned.next() != wanted.get(found.len()).copied() {
            return ControlFlow::Continue(0);
        }
        // A slice could keep its whole page in memory.
        found.push((Bytes::copy_from_slice(&element), Bytes::copy_from_slice(value)));
        ControlFlow::Continue(ELEMENT_BYTES + element.len() + value.len())
    };
    map.walk(db, span, end.is_back(), end.orient(low..high + 1, len).end as usize, &mut visit).await?;
    let element = |distance| found.get(wanted.binary_search(distance).ok()?).cloned();
    distances.iter().map(|distance| element(distance).ok_or_else(damaged)).collect()
}
