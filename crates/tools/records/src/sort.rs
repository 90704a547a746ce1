//! Puts any number of rows in key order, in bounded memory. The last row of a key wins.
//!
//! A [`RowSort`] stores its rows, on disk if need be. An input that can be read twice need not give it the rows at its
//! start that are in order already: a [`SortedStart`] only counts them, and [`SortedRows::with_start`] merges them in from
//! the second reading. A sorted file therefore needs no temporary space.

use std::io;

use bytes::{Buf, BytesMut};
use drover_sort::{RecordSort, ScratchDir, SortedRecords};
use drover_types::Timestamp;

use crate::item::refused;
use crate::{Error, Put, Row};

/// Rows that leave the sort share allocations of this size.
const CHUNK_BYTES: usize = 256 << 10;

/// The rows of an input, in its order.
pub type Rows = Box<dyn Iterator<Item = Result<Row, Error>> + Send>;

/// Counts the rows at the start of an input whose keys do not descend.
#[derive(Debug, Default)]
pub struct SortedStart {
    rows: u64,
    last_key: Vec<u8>,
    has_ended: bool,
}

impl SortedStart {
    /// Returns whether the input's next row, which has this key, belongs to the start.
    pub fn extend_to(&mut self, key: &[u8]) -> bool {
        self.has_ended |= key < self.last_key.as_slice();
        if !self.has_ended {
            self.rows += 1;
            key.clone_into(&mut self.last_key);
        }
        !self.has_ended
    }
}

/// A [`RecordSort`] of rows, with the same limits and errors.
///
/// A record's value is the line (8), whether the row expires (1), the expiry if so (8), and the row's value.
#[derive(Debug)]
pub struct RowSort {
    records: RecordSort,
    first_line: Option<u64>,
}

impl RowSort {
    /// Starts an empty sort.
    pub fn new(dir: ScratchDir, memory_bytes: usize) -> Self {
        Self { records: RecordSort::new(dir, memory_bytes), first_line: None }
    }

    /// Adds the input's next row. Blocks.
    pub fn push(&mut self, row: &Row) -> io::Result<()> {
        self.first_line.get_or_insert(row.line);
        let line = row.line.to_be_bytes();
        match row.expire_at {
            None => self.records.push(&row.key, &[&line[..], &[0][..], &row.value[..]]),
            Some(at) => {
                self.records.push(&row.key, &[&line[..], &[1][..], &at.raw().to_be_bytes()[..], &row.value[..]])
            }
        }
    }

    /// Ends the input. Blocks.
    pub fn finish(self) -> io::Result<SortedRows> {
        let stored = self.records.finish()?;
        Ok(SortedRows { start: None, stored, first_stored_line: self.first_line, chunk: BytesMut::new() })
    }
}

/// The last rows of consecutive keys, in order. No key is in two batches.
#[derive(Debug)]
pub struct SortedBatch {
    /// Never empty.
    pub puts: Vec<Put>,
    /// All rows before this line are in this batch or in earlier ones. `None` in the last batch.
    pub complete_before_line: Option<u64>,
}

/// The result of a [`RowSort`].
pub struct SortedRows {
    /// `None` once it has no rows left.
    start: Option<Replay>,
    stored: SortedRecords,
    first_stored_line: Option<u64>,
    chunk: BytesMut,
}

/// The second reading of a [`SortedStart`].
struct Replay {
    next: Row,
    rows: Rows,
    /// How many of `rows` belong to the start.
    unread: u64,
}

impl SortedRows {
    /// Adds the rows that `start` has counted, which precede those of the sort. `again` is the input, from its first row.
    ///
    /// # Errors
    /// If the input fails or has changed.
    pub fn with_start(mut self, start: &SortedStart, mut again: Rows) -> Result<Self, Error> {
        if let Some(unread) = start.rows.checked_sub(1) {
            let next = again.next().ok_or_else(|| changed(1))??;
            self.start = Some(Replay { next, rows: again, unread });
        }
        Ok(self)
    }

    /// Returns the next rows that take about `max_bytes` of memory, or `None` at the end. Blocks.
    ///
    /// # Errors
    /// If the input fails or has changed, or a temporary file cannot be read. No further batch may be requested.
    pub fn next_batch(&mut self, max_bytes: usize) -> Result<Option<SortedBatch>, Error> {
        let mut puts: Vec<Put> = Vec::new();
        let mut bytes = 0;
        loop {
            let stored_key = self.stored.peek().map(|(key, _)| key);
            // Of equal keys, that of the start is the earlier.
            let start_key = self.start.as_ref().map(|start| &start.next.key[..]);
            let start_key = start_key.filter(|key| stored_key.is_none_or(|stored| *key <= stored));
            let Some(key) = start_key.or(stored_key) else { break };
            if bytes >= max_bytes && puts.last().is_some_and(|last| last.key[..] != *key) {
                break;
            }
            let row = if start_key.is_some() { self.take_from_start()? } else { self.take_stored()? };
            // A replaced row counts too, because it may share a chunk with one that stays.
            bytes += size_of::<Put>() + row.key.len() + row.value.len();
            Put::append(&mut puts, row);
        }
        let complete_before_line = match &self.start {
            Some(start) => Some(start.next.line),
            None => self.stored.peek().and(self.first_stored_line),
        };
        Ok((!puts.is_empty()).then_some(SortedBatch { puts, complete_before_line }))
    }

    fn take_from_start(&mut self) -> Result<Row, Error> {
        let Some(start) = self.start.as_mut().filter(|start| start.unread > 0) else {
            return Ok(self.start.take().expect("the start has a row").next);
        };
        start.unread -= 1;
        match start.rows.next().transpose()? {
            Some(next) if next.key >= start.next.key => Ok(std::mem::replace(&mut start.next, next)),
            _ => Err(changed(start.next.line)),
        }
    }

    fn take_stored(&mut self) -> Result<Row, Error> {
        let (key, mut value) = self.stored.peek().expect("the sort has a row");
        let line = value.get_u64();
        let expire_at = (value.get_u8() == 1).then(|| Timestamp::from_raw(value.get_u64()));
        let row_bytes = key.len() + value.len();
        if self.chunk.capacity() < row_bytes {
            self.chunk = BytesMut::with_capacity(row_bytes.max(CHUNK_BYTES));
        }
        self.chunk.extend_from_slice(key);
        self.chunk.extend_from_slice(value);
        let mut value = self.chunk.split().freeze();
        let key = value.split_to(key.len());
        let unreadable = |error: io::Error| io::Error::other(format!("cannot read the sort's temporary file: {error}"));
        self.stored.advance().map_err(unreadable)?;
        Ok(Row { line, key, value, expire_at })
    }
}

fn changed(line: u64) -> Error {
    refused(line, "the file has changed since it was checked")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use drover_sort::ScratchSpace;
    use proptest::prelude::*;

    use super::*;

    fn rows(keys: impl IntoIterator<Item = u8>) -> Vec<Row> {
        let row = |(line, key): (u64, u8)| Row {
            line,
            key: vec![key].into(),
            value: line.to_string().repeat(line as usize % 4).into(),
            expire_at: line.is_multiple_of(3).then(|| Timestamp::from_raw(line - 3)),
        };
        (1..).zip(keys).map(row).collect()
    }

    /// Sorts `first` with 500 bytes of memory. The sorted start is read from `second`, if there is one.
    fn sort(first: &[Row], second: Option<Vec<Row>>, space_bytes: u64) -> Result<SortedRows, Error> {
        let dir = ScratchDir { space: ScratchSpace::new(space_bytes), path: std::env::temp_dir() };
        let mut start = SortedStart::default();
        let mut sort = RowSort::new(dir, 500);
        for row in first {
            if second.is_none() || !start.extend_to(&row.key) {
                sort.push(row)?;
            }
        }
        match second {
            Some(second) => sort.finish()?.with_start(&start, Box::new(second.into_iter().map(Ok::<Row, Error>))),
            None => Ok(sort.finish()?),
        }
    }

    fn batches(mut sorted: SortedRows, max_bytes: usize) -> Result<Vec<SortedBatch>, Error> {
        std::iter::from_fn(|| sorted.next_batch(max_bytes).transpose()).collect()
    }

    fn last_rows_by_a_map(rows: &[Row]) -> Vec<Put> {
        let mut map = BTreeMap::<Bytes, Put>::new();
        for Row { line, key, value, expire_at } in rows.iter().cloned() {
            let rows = map.get(&key).map_or(0, |put| put.rows) + 1;
            map.insert(key.clone(), Put { line, key, value, expire_at, rows });
        }
        map.into_values().collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(128))]

        #[test]
        fn batches_have_the_last_rows_of_a_map_and_never_overstate_their_lines(
            mut keys in proptest::collection::vec(0..60_u8, 0..200),
            sorted_rows in 0..250_usize,
            is_read_twice in any::<bool>(),
            max_bytes in 0..3_000_usize,
        ) {
            let sorted_rows = sorted_rows.min(keys.len());
            keys[..sorted_rows].sort_unstable();
            let rows = rows(keys);
            let sorted = sort(&rows, is_read_twice.then(|| rows.clone()), u64::MAX).unwrap();
            let mut puts = Vec::new();
            for batch in batches(sorted, max_bytes).unwrap() {
                let last_key = &batch.puts.last().unwrap().key;
                let first_left = rows.iter().find(|row| row.key > *last_key).map(|row| row.line);
                prop_assert_eq!(batch.complete_before_line.is_some(), first_left.is_some());
                prop_assert!(batch.complete_before_line <= first_left);
                puts.extend(batch.puts);
            }
            prop_assert_eq!(puts, last_rows_by_a_map(&rows));
        }
    }

    #[test]
    fn a_sorted_input_needs_no_space_and_is_complete_up_to_its_next_line() {
        let sorted = rows((0..200).map(|number| number / 2));
        let batches = batches(sort(&sorted, Some(sorted.clone()), 0).unwrap(), 0).unwrap();
        let lines: Vec<Option<u64>> = batches.iter().map(|batch| batch.complete_before_line).collect();
        assert_eq!(lines, Vec::from_iter((3..200).step_by(2).map(Some).chain([None])));

        let descending = rows((0..200).rev());
        let Err(Error::Io(error)) = sort(&descending, Some(descending.clone()), 0) else { panic!("it has no space") };
        assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    }

    #[test]
    fn a_start_that_has_lost_its_order_or_its_rows_is_refused() {
        for second in [rows([1, 3, 2]), rows([1, 2]), rows([])] {
            let error = sort(&rows([1, 2, 3]), Some(second), 0).and_then(|sorted| batches(sorted, 1_000)).unwrap_err();
            assert!(error.to_string().contains("the file has changed"), "{error}");
        }
    }
}
