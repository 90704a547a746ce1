//! Random elements. A sample draws ranks, and visits them in order from the nearer end.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::collection::{ELEMENT_BYTES, End, distinct};
use crate::rows::{Kind, Map, Pairs, Span, damaged};
use crate::{Args, Db, Error, Reply, Result};

/// One scan reads all of a sample whose ranks are closer than this on average.
const DENSE_DISTANCE: u64 = 128;

/// The options of `HRANDFIELD`, `SRANDMEMBER` and `ZRANDMEMBER`.
#[derive(Clone, Copy, Default)]
pub(super) struct Sample {
    /// A negative count allows repetitions.
    count: Option<i64>,
    with_values: bool,
}

impl Sample {
    pub fn distinct(count: usize) -> Self {
        Self { count: Some(count as i64), with_values: false }
    }

    /// Reads `[count [values_flag]]`.
    pub fn parse(mut args: Args<'_>, values_flag: Option<&str>) -> Result<Self> {
        if args.is_empty() {
            return Ok(Self::default());
        }
        if values_flag.is_none() && args.len() > 1 {
            return Err(Error::SYNTAX);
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
    pub async fn draw(self, db: &mut Db<'_>, map: &Map, span: &Span, len: u64) -> Result<Pairs> {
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

/// Runs `HRANDFIELD` or `SRANDMEMBER`.
pub(crate) async fn random(db: &mut Db<'_>, mut args: Args<'_>, kind: Kind) -> Result<Reply> {
    let name = args.next()?;
    let sample = Sample::parse(args, (kind == Kind::Hash).then_some("withvalues"))?;
    let map = Map::open(db, name, kind).await?;
    let drawn = sample.draw(db, &map, &Span::all(), map.len()).await?;
    Ok(sample.reply(db, drawn))
}

/// Up to `count` different ranks below `len`, in random order.
fn distinct_ranks(db: &mut Db<'_>, len: u64, count: usize) -> Result<Vec<u64>> {
    let count = count.min(len as usize);
    db.txn.hold(count * ELEMENT_BYTES)?;
    Ok(rand::seq::index::sample(&mut rand::rng(), len as usize, count).iter().map(|rank| rank as u64).collect())
}

/// The element at each of `ranks` in `span`, which has `len` elements.
async fn read_ranks(db: &mut Db<'_>, map: &Map, span: &Span, len: u64, ranks: &[u64]) -> Result<Pairs> {
    let (Some(&low), Some(&high)) = (ranks.iter().min(), ranks.iter().max()) else { return Ok(Vec::new()) };
    let end = End::nearer(&(low..high + 1), len);
    let distances: Vec<_> = ranks.iter().map(|&rank| end.orient(rank..rank + 1, len).start).collect();
    let wanted = distinct(&distances);
    let mut found = Vec::new();
    let reach = end.orient(low..high + 1, len).end;
    // A slice could keep its whole page in memory.
    let copy = |element: &Bytes, value: &Bytes| (Bytes::copy_from_slice(element), Bytes::copy_from_slice(value));
    if wanted.len() > 1 && reach < DENSE_DISTANCE * wanted.len() as u64 {
        let mut scanned = 0..;
        let mut visit = |element: Bytes, value: &Bytes| {
            if scanned.next() != wanted.get(found.len()).copied() {
                return ControlFlow::Continue(0);
            }
            found.push(copy(&element, value));
            ControlFlow::Continue(ELEMENT_BYTES + element.len() + value.len())
        };
        map.walk(db, span, end.is_back(), reach as usize, &mut visit).await?;
    } else {
        // Skip from one element to the next, so that a map without an index is still scanned only once.
        let mut rest = span.clone();
        let mut passed = 0;
        for distance in &wanted {
            let mut page = map.page(db, &rest, end.is_back(), distance - passed, 1).await?;
            let (element, value) = page.pop().ok_or_else(damaged)?;
            found.push(copy(&element, &value));
            rest = rest.beyond(&element, end.is_back());
            passed = distance + 1;
        }
    }
    let element = |distance| found.get(wanted.binary_search(distance).ok()?).cloned();
    distances.iter().map(|distance| element(distance).ok_or_else(damaged)).collect()
}
