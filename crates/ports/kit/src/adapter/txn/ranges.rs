//! Reads of ranges: the snapshot's rows, overlaid with the buffered writes.

use std::cmp::Ordering;
use std::ops::ControlFlow;
use std::slice;

use bytes::Bytes;
use drover_types::{End, Interval};
use futures::future::BoxFuture;

use super::cache::bounds;
use super::snapshot::PAGE_BYTES;
use super::writes::Rows;
use super::{ROW_BYTES, Row, Txn, payload_bytes};
use crate::adapter::Result;

/// The most requests that [`Txn::page`] sends.
const PAGE_REQUESTS: usize = 4;

/// A callback for each row of a scan. `Continue(n)` says that it kept `n` bytes, which are charged to the memory
/// budget.
type Visitor<'a> = dyn FnMut(&Bytes, &Row) -> ControlFlow<(), usize> + Send + 'a;

/// Some items of a range, and its unread part.
pub type Page<T> = (Vec<T>, Option<Interval>);

/// How to read a range.
#[derive(Clone, Copy)]
struct Walk {
    reverse: bool,
    keys_only: bool,
    expected_rows: usize,
}

impl Txn {
    /// Makes the transaction run again if anything in `range` changes before the commit.
    pub fn validate_range(&mut self, range: Interval) -> Result<()> {
        if !self.read_ranges.last().is_some_and(|(last, _)| last.covers(&range)) {
            self.count_read(range.start().len() + range.end().as_key().map_or(0, Bytes::len))?;
            self.read_ranges.push((range.clone(), self.may_write_all(&range)));
        }
        Ok(())
    }

    /// Declares that the snapshot has no rows in `range`, such as a new generation, so that reading it costs no request.
    pub fn assume_empty(&mut self, range: Interval) {
        self.cache.insert([], Some(range));
    }

    /// Visits rows in order, in bounded memory, until `visit` breaks. `Continue(n)` charges the `n` bytes that `visit`
    /// has kept. `expected_rows` sizes the first request.
    pub async fn walk(
        &mut self,
        range: Interval,
        reverse: bool,
        expected_rows: usize,
        mut visit: impl FnMut(&Bytes, &Row) -> ControlFlow<(), usize> + Send,
    ) -> Result<()> {
        self.visit(range, Walk { reverse, keys_only: false, expected_rows }, &mut visit).await
    }

    /// Returns the first `limit` rows. `usize::MAX` returns all.
    pub async fn scan(&mut self, range: Interval, reverse: bool, limit: usize) -> Result<Vec<(Bytes, Row)>> {
        self.collect(range, Walk { reverse, keys_only: false, expected_rows: limit }).await
    }

    /// Returns the first rows, and the part of `range` that is still unread. The page ends at `limit` rows, after 1 MiB, or
    /// after a few requests. It may thus be empty if many rows are deleted or expired, but the rest always shrinks.
    pub async fn page(&mut self, range: Interval, reverse: bool, limit: usize) -> Result<Page<(Bytes, Row)>> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut last = None;
        let mut visit = |key: &Bytes, row: &Row| {
            rows.push((key.clone(), row.clone()));
            bytes += ROW_BYTES + payload_bytes(key, Some(row));
            if rows.len() < limit && (bytes as u64) < PAGE_BYTES {
                return ControlFlow::Continue(0);
            }
            last = Some(Interval::point(key.clone()));
            ControlFlow::Break(())
        };
        let walk = Walk { reverse, keys_only: false, expected_rows: limit };
        let unread = self.visit_within(range.clone(), walk, PAGE_REQUESTS, &mut visit).await?;
        self.hold(bytes)?;
        Ok((rows, last.map_or(unread, |last| remainder(&range, &last, reverse))))
    }

    /// Returns the first `limit` keys, without fetching their values.
    pub async fn keys(&mut self, range: Interval, limit: usize) -> Result<Vec<Bytes>> {
        let rows = self.collect(range, Walk { reverse: false, keys_only: true, expected_rows: limit }).await?;
        Ok(rows.into_iter().map(|(key, _)| key).collect())
    }

    /// Like [`Txn::page`], with one request and without the values. The keys are not charged.
    pub async fn key_page(&mut self, range: Interval, reverse: bool, limit: usize) -> Result<Page<Bytes>> {
        let mut keys = Vec::new();
        let mut visit = |key: &Bytes, _: &Row| {
            keys.push(key.clone());
            if keys.len() < limit { ControlFlow::Continue(0) } else { ControlFlow::Break(()) }
        };
        let walk = Walk { reverse, keys_only: true, expected_rows: limit };
        let unread = self.visit_within(range.clone(), walk, 1, &mut visit).await?;
        let last = keys.last().filter(|_| keys.len() >= limit).cloned().map(Interval::point);
        Ok((keys, last.map_or(unread, |last| remainder(&range, &last, reverse))))
    }

    /// Counts rows. The leaders count them if the transaction has not written the range.
    pub async fn count(&mut self, range: Interval) -> Result<u64> {
        let is_written = self.writes.rows().range::<Bytes, _>(bounds(&range)).next().is_some();
        let is_cached = self.cache.leading_part(&range, false).as_ref() == Some(&range);
        if let Some(snapshot) = self.snapshot.as_ref().filter(|_| !is_written && !is_cached) {
            self.check_range(&range).await?;
            return snapshot.count(&range).await;
        }
        let mut count = 0;
        let mut visit = |_: &Bytes, _: &Row| {
            count += 1;
            ControlFlow::Continue(0)
        };
        self.visit(range, Walk { reverse: false, keys_only: true, expected_rows: usize::MAX }, &mut visit).await?;
        Ok(count)
    }

    async fn collect(&mut self, range: Interval, walk: Walk) -> Result<Vec<(Bytes, Row)>> {
        let bytes = |key: &Bytes, row: &Row| ROW_BYTES + payload_bytes(key, Some(row));
        let mut rows = Vec::new();
        let mut last_bytes = 0;
        let mut visit = |key: &Bytes, row: &Row| {
            rows.push((key.clone(), row.clone()));
            if rows.len() < walk.expected_rows {
                return ControlFlow::Continue(bytes(key, row));
            }
            last_bytes = bytes(key, row);
            ControlFlow::Break(())
        };
        if walk.expected_rows > 0 {
            self.visit(range, walk, &mut visit).await?;
        }
        self.hold(last_bytes)?;
        Ok(rows)
    }

    async fn visit<'a>(&'a mut self, range: Interval, walk: Walk, visit: &'a mut Visitor<'a>) -> Result<()> {
        self.visit_within(range, walk, usize::MAX, visit).await.map(drop)
    }

    /// Scans `range` with at most `requests` requests. Returns the unread part if they did not suffice.
    fn visit_within<'a>(
        &'a mut self,
        range: Interval,
        walk: Walk,
        mut requests: usize,
        visit: &'a mut Visitor<'a>,
    ) -> BoxFuture<'a, Result<Option<Interval>>> {
        let Walk { reverse, keys_only, expected_rows } = walk;
        Box::pin(async move {
            self.check_range(&range).await?;
            let mut rest = Some(range);
            let mut page_rows = expected_rows.max(self.read_ahead).max(1);
            while let Some(range) = rest {
                tokio::task::consume_budget().await;
                let (page, part) = match (self.cache.leading_part(&range, reverse), &self.snapshot) {
                    (Some(part), _) => (None, part),
                    (None, None) => (None, range.clone()),
                    (None, Some(_)) if requests == 0 => return Ok(Some(range)),
                    (None, Some(snapshot)) => {
                        requests -= 1;
                        let (page, part) = snapshot.page(&range, reverse, keys_only, page_rows).await?;
                        page_rows = page_rows.max(page.len() * 4);
                        (Some(page), part)
                    }
                };
                let stored = page.as_ref().unwrap_or(self.cache.rows());
                let mut kept = 0;
                let flow = overlay(stored, self.writes.rows(), &part, reverse)
                    .try_for_each(|(key, row)| visit(key, row).map_continue(|bytes| kept += bytes));
                rest = remainder(&range, &part, reverse).filter(|_| flow.is_continue());
                if let Some(page) = page.filter(|_| !keys_only) {
                    self.cache.insert(page, Some(part));
                }
                self.hold(kept)?;
            }
            Ok(None)
        })
    }

    async fn check_range(&self, range: &Interval) -> Result<()> {
        if self.may_write_all(range) { Ok(()) } else { self.check(slice::from_ref(range), &[]).await }
    }
}

/// The part of `range` from `start` on.
pub fn starting_at(range: &Interval, start: impl Into<Bytes>) -> Option<Interval> {
    range.intersection(&Interval::new(start, End::Unbounded).ok()?)
}

/// What is left of `range` after a scan has read `part`.
pub fn remainder(range: &Interval, part: &Interval, reverse: bool) -> Option<Interval> {
    match reverse {
        false => Interval::new(part.end().as_key()?.clone(), range.end().clone()).ok(),
        true => Interval::new(range.start().clone(), End::Key(part.start().clone())).ok(),
    }
}

/// The live rows of `range` in scan order. A written row hides the stored one.
fn overlay<'a>(
    stored: &'a Rows,
    written: &'a Rows,
    range: &Interval,
    reverse: bool,
) -> impl Iterator<Item = (&'a Bytes, &'a Row)> {
    let [mut stored, mut written] = [stored, written].map(|rows| {
        let mut rows = rows.range::<Bytes, _>(bounds(range));
        std::iter::from_fn(move || if reverse { rows.next_back() } else { rows.next() }).peekable()
    });
    let merged = std::iter::from_fn(move || {
        let (Some((old, _)), Some((new, _))) = (stored.peek(), written.peek()) else {
            return stored.next().or_else(|| written.next());
        };
        match if reverse { new.cmp(old) } else { old.cmp(new) } {
            Ordering::Less => stored.next(),
            Ordering::Equal => stored.next().and(written.next()),
            Ordering::Greater => written.next(),
        }
    });
    merged.filter_map(|(key, row)| Some((key, row.as_ref()?)))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use proptest::prelude::*;

    use super::*;

    fn rows() -> impl Strategy<Value = Rows> {
        let row = "[a-z]".prop_map(|value| Row::written(value.into(), None, None));
        prop::collection::btree_map("[a-h]".prop_map(Bytes::from), prop::option::of(row), 0..6)
    }

    proptest! {
        #[test]
        fn pages_return_each_row_once(written in rows(), reverse: bool, limit in 1..4usize) {
            let mut txn = Txn::default();
            let mut rest = Some(Interval::all());
            let mut paged = Vec::new();
            written.into_iter().for_each(|(key, row)| txn.writes.write(key, row));
            while let Some(range) = rest {
                let page = txn.page(range, reverse, limit).now_or_never().unwrap().unwrap();
                prop_assert!(page.0.len() <= limit);
                paged.extend(page.0);
                rest = page.1;
            }
            prop_assert_eq!(Ok(paged), txn.scan(Interval::all(), reverse, usize::MAX).now_or_never().unwrap());
        }

        #[test]
        fn a_scan_shows_the_snapshot_with_the_writes_on_top(stored in rows(), written in rows(), reverse: bool) {
            let range = Interval::new("b", End::Key("g".into())).unwrap();
            let mut model = stored.clone();
            model.extend(written.clone());
            model.retain(|key, _| range.contains(key));
            let mut expected: Vec<_> = model.iter().filter_map(|(key, row)| Some((key, row.as_ref()?))).collect();
            if reverse {
                expected.reverse();
            }
            prop_assert_eq!(overlay(&stored, &written, &range, reverse).collect::<Vec<_>>(), expected);
        }
    }
}
