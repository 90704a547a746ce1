//! Reads one page of a table or an index from one snapshot. Every limit counts items before the filter.

use std::time::Duration;

use bytes::Bytes;
use drover_kit::adapter::{Command, Result, Row, Txn};
use drover_types::Interval;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::capacity::Meter;
use super::cursor::Order;
use super::response::{Response, Text};
use super::selection::Selection;
use crate::Reply;
use crate::dynamodb::errors::corrupt;
use crate::dynamodb::lease::Lease;
use crate::dynamodb::table::Index;
use crate::dynamodb::write::item_of;
use crate::dynamotypes::{Condition, Item, item_size};

/// A page ends with the item that brings it to this size.
const MAX_BYTES: usize = 1 << 20;
/// Bounds the CPU time of a page, measured as its bytes times the filter's operands. A filter with over 128 operands
/// thus gets smaller pages.
const MAX_WORK: usize = 128 * MAX_BYTES;
/// How many rows are evaluated together. If their items must be fetched from the table, that takes one request.
const CHUNK_ROWS: usize = 32;
/// The memory of an item besides its text.
const ITEM_OVERHEAD_BYTES: usize = 48;

pub(super) struct PageRead {
    pub table: Lease,
    pub index: Option<Index>,
    /// `None` if no row can match.
    pub range: Option<Interval>,
    pub reverse: bool,
    pub limit: usize,
    pub selection: Selection,
    /// Whether each item must be fetched from the table, because the index lacks attributes that the selection needs.
    pub fetches: bool,
    /// The page ends after this long, so that a run of deleted rows cannot make every attempt time out.
    pub max_time: Duration,
    pub meter: Meter,
    pub rate: f64,
}

/// What has been read so far.
#[derive(Default)]
struct Page {
    items: Vec<Text>,
    count: usize,
    scanned: usize,
    /// The size of the evaluated items, and of their rows in the index. They differ only if items are fetched.
    item_bytes: usize,
    entry_bytes: usize,
    /// The part of `items` that is not charged yet.
    uncharged_bytes: usize,
    last: Option<Row>,
    /// Set once a limit is reached.
    is_complete: bool,
}

impl Command<Reply> for PageRead {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, Result<Reply>> {
        Box::pin(async move {
            let mut page = Page::default();
            let mut meter = self.meter.clone();
            let cursor = self.fill(txn, &mut page, &mut meter).await?;
            meter.read(&self.table, self.index.as_ref(), page.entry_bytes, self.rate);
            Ok(Response::default()
                .with("Count", page.count)
                .with("ScannedCount", page.scanned)
                .with_optional("LastEvaluatedKey", cursor)
                .with_optional("ConsumedCapacity", meter.single())
                .with_optional("Items", self.selection.has_items().then_some(page.items))
                .finish())
        })
    }
}

impl PageRead {
    /// Fills the page, and returns its `LastEvaluatedKey`. As in DynamoDB, a full page has one even if no item follows.
    ///
    /// The reads are not added to the read set. A job that declares no writes is never batched with others, so its
    /// transaction is a plain snapshot read.
    async fn fill(&self, txn: &mut Txn, page: &mut Page, meter: &mut Meter) -> Result<Option<Item>> {
        let order = Order { table: &self.table, index: self.index.as_ref(), reverse: self.reverse };
        let Some(mut unread) = self.range.clone() else { return Ok(None) };
        let deadline = Instant::now() + self.max_time;
        loop {
            let savepoint = txn.savepoint();
            let (rows, rest) = txn.page(unread, self.reverse, self.expected_rows(page)).await?;
            self.evaluate_all(txn, &rows, page, meter, deadline).await?;
            txn.release(savepoint);
            txn.hold(std::mem::take(&mut page.uncharged_bytes))?;
            match rest {
                _ if page.is_complete => break,
                None => return Ok(None),
                Some(rest) if Instant::now() < deadline => unread = rest,
                Some(rest) if page.last.is_none() => return Ok(Some(order.cursor_before(&rest))),
                Some(_) => break,
            }
        }
        page.last.as_ref().map(|last| Ok(order.cursor_after(item_of(last)?))).transpose()
    }

    /// How many more rows will probably fill the page.
    fn expected_rows(&self, page: &Page) -> usize {
        let by_size = ((self.max_bytes() - page.item_bytes) * page.scanned).checked_div(page.item_bytes);
        (self.limit - page.scanned).min(by_size.map_or(usize::MAX, |rows| rows + CHUNK_ROWS))
    }

    fn max_bytes(&self) -> usize {
        MAX_BYTES.min(MAX_WORK / self.selection.filter.as_ref().map_or(1, Condition::cost).clamp(1, MAX_WORK))
    }

    /// Evaluates all of `rows`, unless the page becomes complete.
    async fn evaluate_all(
        &self,
        txn: &mut Txn,
        rows: &[(Bytes, Row)],
        page: &mut Page,
        meter: &mut Meter,
        deadline: Instant,
    ) -> Result<()> {
        let max_bytes = self.max_bytes();
        for chunk in rows.chunks(CHUNK_ROWS) {
            if self.fetches && page.scanned > 0 && Instant::now() >= deadline {
                page.is_complete = true;
                break;
            }
            let items = if self.fetches { self.fetch(txn, chunk).await? } else { Vec::new() };
            for (position, (_, row)) in chunk.iter().enumerate() {
                self.evaluate(row, items.get(position), page, meter)?;
                if page.scanned == self.limit || page.item_bytes >= max_bytes {
                    page.is_complete = true;
                    return Ok(());
                }
                tokio::task::consume_budget().await;
            }
        }
        Ok(())
    }

    /// Reads the items of index rows.
    async fn fetch(&self, txn: &mut Txn, entries: &[(Bytes, Row)]) -> Result<Vec<Row>> {
        let mut keys = Vec::new();
        for (_, entry) in entries {
            keys.push(self.table.row(None, &item_of(entry)?).ok_or_else(|| corrupt("index row"))?);
        }
        txn.peek_many(&keys).await?.into_iter().collect::<Option<_>>().ok_or_else(|| corrupt("index row"))
    }

    fn evaluate(&self, row: &Row, fetched: Option<&Row>, page: &mut Page, meter: &mut Meter) -> Result<()> {
        let entry = item_of(row)?;
        let fetched = fetched.map(item_of).transpose()?;
        let entry_bytes = item_size(&entry);
        let fetched_bytes = fetched.as_ref().map(item_size);
        if let Some(bytes) = fetched_bytes {
            meter.read(&self.table, None, bytes, self.rate);
        }
        page.scanned += 1;
        page.entry_bytes += entry_bytes;
        page.item_bytes += fetched_bytes.unwrap_or(entry_bytes);
        page.last = Some(row.clone());
        let item = fetched.as_ref().unwrap_or(&entry);
        if self.selection.filter.as_ref().is_none_or(|filter| filter.matches(item)) {
            page.count += 1;
            if let Some(text) = self.selection.render(&entry, item) {
                page.uncharged_bytes += ITEM_OVERHEAD_BYTES + text.get().len();
                page.items.push(text);
            }
        }
        Ok(())
    }
}
