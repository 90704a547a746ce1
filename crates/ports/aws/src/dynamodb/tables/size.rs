//! Measures a table and its indexes with a bounded number of reads. No row holds a size, because every write would
//! conflict on it.
//!
//! For the items and for each index, a sample gives the mean size of a row, and a few pages without values count the
//! rows. Partitions are ordered by a hash, so the hash at which the count stops shows what fraction of the table it has
//! covered. An index often has too few partitions for that. A large one is estimated from the fraction of sampled items
//! that have its key attributes.

use std::time::Duration;

use bytes::Bytes;
use drover_front::Reader;
use drover_types::{Entry, Error, Interval, ScanLimits, Timestamp};
use drover_wire::ScanPageRequest;
use futures::future::join_all;

use crate::Call;
use crate::dynamodb::database::Database;
use crate::dynamodb::errors::corrupt;
use crate::dynamodb::rows::{self, PARTITION_BYTES};
use crate::dynamodb::table::{Index, Table};
use crate::dynamotypes::{decode_item, item_size};

const SAMPLE: ScanLimits = ScanLimits { rows: 500, bytes: 256 << 10 };
/// The number of pages to read, including the sample, and the row limit of each page that is only counted.
const ITEM_PAGES: (usize, u64) = (6, 50_000);
const INDEX_PAGES: (usize, u64) = (2, 10_000);
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Default)]
pub(super) struct Size {
    pub items: u64,
    pub bytes: u64,
}

/// The size of the table, followed by those of its indexes. Empty if the caller may not read the items.
pub(super) async fn measure(db: &Database, call: &Call, table: &Table, snapshot: Option<Timestamp>) -> Vec<Size> {
    let keyspace = db.store.attachment().id();
    let all = rows::all_of(&table.name);
    if !call.session.caller().current_permissions().is_ok_and(|rights| rights.keys.of(keyspace).read.covers(&all)) {
        return Vec::new();
    }
    let reader = call.session.reader(keyspace, Some(TIMEOUT)).at(snapshot);
    let mut tallies = vec![Tally::new(table, None)];
    tallies.extend(table.indexes.iter().map(|index| Tally::new(table, Some(index))));
    // Read one page of every section per round, so that a large one cannot use up the time of the others.
    while tallies.iter().any(Tally::wants_more) {
        let reads = tallies.iter_mut().filter(|tally| tally.wants_more()).map(|tally| tally.read(reader));
        // Settle for a rough estimate after an error. Clients call `DescribeTable` before they use any item, so it must
        // work even if one of the table's Raft groups is down.
        if let Some(error) = join_all(reads).await.into_iter().find_map(Result::err) {
            tracing::debug!(table = table.name, %error, "estimating a table's size from an incomplete read");
            break;
        }
    }
    sizes(&tallies[0], &tallies[1..])
}

fn sizes(items: &Tally, indexes: &[Tally]) -> Vec<Size> {
    let total = items.size(items.extrapolate());
    let indexes = indexes.iter().zip(&items.sampled_in_index);
    let indexes = indexes.map(|(index, &share)| index.size(scale(total.items, share, items.sample.items)));
    [total].into_iter().chain(indexes).collect()
}

/// `value * numerator / denominator`, or zero if the denominator is zero.
fn scale(value: u64, numerator: u64, denominator: u64) -> u64 {
    let scaled = (u128::from(value) * u128::from(numerator)).checked_div(denominator.into()).unwrap_or(0);
    scaled.min(i64::MAX as u128) as u64
}

/// What has been read of one section.
struct Tally<'a> {
    table: &'a Table,
    pages_left: usize,
    page_rows: u64,
    prefix_bytes: usize,
    unread: Option<Interval>,
    counted: u64,
    sample: Size,
    /// How many sampled items belong in each index. Empty in an index's own tally.
    sampled_in_index: Vec<u64>,
}

impl<'a> Tally<'a> {
    fn new(table: &'a Table, index: Option<&Index>) -> Self {
        let prefix = table.prefix(index);
        let is_index = index.is_some();
        let prefix_bytes = prefix.len();
        let unread = Some(Interval::prefix(prefix));
        let sampled_in_index = vec![0; if is_index { 0 } else { table.indexes.len() }];
        let (pages_left, page_rows) = if is_index { INDEX_PAGES } else { ITEM_PAGES };
        Self {
            table,
            pages_left,
            page_rows,
            prefix_bytes,
            unread,
            counted: 0,
            sample: Size::default(),
            sampled_in_index,
        }
    }

    fn wants_more(&self) -> bool {
        self.pages_left > 0 && self.unread.is_some()
    }

    /// Reads one page. The first that has any rows is the sample.
    async fn read(&mut self, reader: Reader<'_>) -> Result<(), Error> {
        let Some(unread) = self.unread.clone() else { return Ok(()) };
        self.pages_left -= 1;
        let count_only = self.sample.items > 0;
        let limits = if count_only { ScanLimits { rows: self.page_rows, bytes: 0 } } else { SAMPLE };
        let page = reader.page(&mut ScanPageRequest { count_only, limits, ..reader.scan(unread) }).await?;
        page.entries.iter().try_for_each(|entry| self.add_sample(entry))?;
        // Do not advance past a partial sample. It is too short to extrapolate from, so the next page counts its rows
        // again.
        if page.entries.is_empty() || page.end.is_none() {
            self.advance(page.count, page.end);
        }
        Ok(())
    }

    fn add_sample(&mut self, entry: &Entry) -> Result<(), Error> {
        let item = decode_item(&entry.version.value).map_err(|_| corrupt("item"))?;
        self.sample.items += 1;
        self.sample.bytes += item_size(&item) as u64;
        for (index, count) in self.table.indexes.iter().zip(&mut self.sampled_in_index) {
            *count += u64::from(index.key.attributes().all(|key| item.contains_key(&key.name)));
        }
        Ok(())
    }

    /// Adds a counted page. If it lay within one partition, skips the rest of that partition, because extrapolation
    /// needs progress through the hashes.
    fn advance(&mut self, count: u64, end: Option<Bytes>) {
        self.counted += count;
        self.unread = self.unread.take().zip(end).and_then(|(unread, end)| {
            let start = match end.get(..self.prefix_bytes + PARTITION_BYTES) {
                Some(partition) if count > 0 && unread.start().starts_with(partition) => {
                    Interval::prefix(partition.to_vec()).end().as_key()?.clone()
                }
                _ => end,
            };
            Interval::new(start, unread.end().clone()).ok()
        });
    }

    fn extrapolate(&self) -> u64 {
        let Some(unread) = &self.unread else { return self.counted };
        // Pad the hash with zeros: a page can end at a shorter key, such as a range's boundary.
        let position = std::array::from_fn(|n| unread.start().get(self.prefix_bytes + n).copied().unwrap_or(0));
        scale(self.counted, 1 << u32::BITS, u32::from_be_bytes(position).into())
    }

    /// Uses the `estimate` of the number of rows unless all were counted.
    fn size(&self, estimate: u64) -> Size {
        let items = self.counted.max(if self.unread.is_some() { estimate.max(self.sample.items) } else { 0 });
        Size { items, bytes: scale(items, self.sample.bytes, self.sample.items) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dynamodb::table::tests::example;
    use crate::dynamotypes::Value;

    /// Counts `partitions` of `items` each, in pages of 100.
    fn count(table: &Table, partitions: u32, items: u32) -> Tally<'_> {
        let prefixes = (0..partitions).map(|n| table.partition_prefix(None, [&Value::S(n.to_string())]).unwrap());
        let rows = prefixes.flat_map(|prefix| (0..items).map(move |n| [&prefix[..], &n.to_be_bytes()].concat()));
        let rows = std::collections::BTreeSet::from_iter(rows);
        let mut tally = Tally::new(table, None);
        for _ in 1..ITEM_PAGES.0 {
            let Some(unread) = tally.unread.clone() else { break };
            let mut rest = rows.iter().filter(|row| unread.contains(row));
            tally.advance(rest.by_ref().take(100).count() as u64, rest.next().cloned().map(Bytes::from));
        }
        tally
    }

    #[test]
    fn a_count_is_extrapolated_over_many_partitions_but_not_from_one() {
        for (partitions, items, expected) in [
            (0, 0, 0..=0),
            (50, 10, 500..=500),
            (1, 200, 200..=200),
            (10_000, 1, 9_000..=11_000),
            (1_000, 10, 7_000..=13_000),
            (1, 10_000, 200..=200),
            (2, 10_000, 400..=400),
        ] {
            let estimate = count(&example(), partitions, items).extrapolate();
            assert!(expected.contains(&estimate), "{partitions} partitions of {items}: {estimate}");
        }
    }

    #[test]
    fn a_large_index_gets_its_share_of_the_table_but_no_less_than_was_counted() {
        let table = example();
        let sample = Size { items: 10, bytes: 40_000 };
        for (share, expected) in [(5, 200), (0, 30)] {
            let items = Tally { sample, sampled_in_index: vec![share], ..count(&table, 400, 1) };
            let index = Tally { sample, counted: 30, ..Tally::new(&table, table.indexes.first()) };
            let size = sizes(&items, &[index])[1];
            assert_eq!((size.items, size.bytes), (expected, expected * 4000));
        }
    }
}
