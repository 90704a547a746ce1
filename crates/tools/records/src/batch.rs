//! Keeps the last row of each key, and cuts rows into batches that each fit one request.

use bytes::Bytes;
use drover_types::Timestamp;

use crate::Row;

/// Maximum keys in a batch.
const BATCH_KEYS: usize = 512;
/// Maximum size of a batch's keys and values, unless it has only one key.
const BATCH_BYTES: usize = 256 << 10;

/// The last row of a key.
#[derive(Debug, PartialEq, Eq)]
pub struct Put {
    /// The line on which the row starts.
    pub line: u64,
    /// The key.
    pub key: Bytes,
    /// The value.
    pub value: Bytes,
    /// The cluster time at which the value expires.
    pub expire_at: Option<Timestamp>,
    /// The rows of the file that it stands for: itself and those that it replaces.
    pub rows: u64,
}

impl Put {
    /// The size of the key and the value.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.len()
    }

    /// Appends a row, which replaces the last of `puts` if that has the same key.
    pub(crate) fn append(puts: &mut Vec<Self>, Row { line, key, value, expire_at }: Row) {
        let replaced = puts.pop_if(|put| put.key == key).map_or(0, |put| put.rows);
        puts.push(Self { line, key, value, expire_at, rows: replaced + 1 });
    }
}

/// Returns the last row of each key, in key order.
pub fn last_rows(mut rows: Vec<Row>) -> Vec<Put> {
    // The sort is stable, so the rows of a key stay in file order.
    rows.sort_by(|one, other| one.key.cmp(&other.key));
    let mut puts = Vec::with_capacity(rows.len());
    for row in rows {
        Put::append(&mut puts, row);
    }
    puts
}

/// Cuts `items` into batches within the limits of a request.
pub fn chunks<T>(items: Vec<T>, size: impl Fn(&T) -> usize) -> impl Iterator<Item = Vec<T>> {
    chunks_within(items, BATCH_KEYS, BATCH_BYTES, size)
}

/// Cuts `items` into batches within the given limits. An item of more than `max_bytes` is alone.
pub fn chunks_within<T>(
    items: impl IntoIterator<Item = T>,
    max_items: usize,
    max_bytes: usize,
    size: impl Fn(&T) -> usize,
) -> impl Iterator<Item = Vec<T>> {
    let mut items = items.into_iter().peekable();
    std::iter::from_fn(move || {
        let mut batch = vec![items.next()?];
        let mut bytes = size(&batch[0]);
        while let Some(item) = items.next_if(|item| batch.len() < max_items && bytes + size(item) <= max_bytes) {
            bytes += size(&item);
            batch.push(item);
        }
        Some(batch)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_bounded_and_a_large_row_is_alone() {
        let sizes = [vec![1; BATCH_KEYS + 2], vec![BATCH_BYTES + 1, 1]].concat();
        assert_eq!(chunks(sizes, |size| *size).map(|batch| batch.len()).collect::<Vec<_>>(), [BATCH_KEYS, 2, 1, 1]);
    }
}
