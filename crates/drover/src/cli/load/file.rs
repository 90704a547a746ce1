//! Packs sorted rows for a table file, and remembers their lines. Unpacks those that are written in transactions.

use drover_backup::unpack_chunk;
use drover_client::{RowPacker, SortedRows};
use drover_records::{Put, SortedBatch};

/// The rows that leave the sort at a time. So few are still in the CPU's cache when they are packed.
const SORTED_BATCH_BYTES: usize = 256 << 10;

/// Where a packed row comes from.
#[derive(Debug, Clone, Copy)]
pub struct Origin {
    pub line: u64,
    /// As in [`Put::rows`].
    pub rows: u64,
}

/// The last rows of consecutive keys. No key is in two files.
pub struct File {
    /// Never empty.
    pub rows: SortedRows,
    /// One for each of `rows`.
    pub origins: Vec<Origin>,
    pub has_expiries: bool,
    /// All rows before this line are in this file or in earlier ones. `None` in the last file.
    pub complete_before_line: Option<u64>,
}

impl File {
    /// Returns the next file, or `None` at the end. Blocks.
    pub fn read(sorted: &mut drover_records::SortedRows) -> anyhow::Result<Option<Self>> {
        let mut packer = RowPacker::default();
        let mut origins = Vec::new();
        let mut has_expiries = false;
        let mut complete_before_line = None;
        while !packer.is_full() {
            let Some(SortedBatch { puts, complete_before_line: line }) = sorted.next_batch(SORTED_BATCH_BYTES)? else {
                break;
            };
            for put in puts {
                packer.push(&put.key, &put.value, put.expire_at)?;
                origins.push(Origin { line: put.line, rows: put.rows });
                has_expiries |= put.expire_at.is_some();
            }
            complete_before_line = line;
        }
        let rows = packer.take();
        Ok((!rows.is_empty()).then_some(Self { rows, origins, has_expiries, complete_before_line }))
    }
}

/// How many rows of the input some packed rows stand for.
pub fn input_rows(origins: &[Origin]) -> u64 {
    origins.iter().map(|origin| origin.rows).sum()
}

/// Unpacks rows a chunk at a time. `origins` has one entry for each.
pub fn unpack(mut rows: SortedRows, origins: &[Origin]) -> impl Iterator<Item = Put> {
    let unpacked = std::iter::from_fn(move || unpack_chunk(&mut rows)).flatten();
    unpacked.zip(origins).map(|((key, value, expire_at), &Origin { line, rows })| Put {
        line,
        key,
        value,
        expire_at,
        rows,
    })
}

#[cfg(test)]
mod tests {
    use drover_client::Timestamp;
    use drover_records::{Row, RowSort, last_rows};
    use drover_sort::ScratchDir;

    use super::*;

    #[test]
    fn unpacked_rows_have_their_lines_and_expiries_and_count_the_rows_that_they_replace() {
        let row = |line: u64| Row {
            line,
            key: format!("k{}", line * 7 % 10).into(),
            value: vec![line as u8; 100_000].into(),
            expire_at: (line == 9).then(|| Timestamp::from_raw(5)),
        };
        let rows: Vec<Row> = (1..=14).map(row).collect();
        let mut sort = RowSort::new(ScratchDir::temporary(), 16 << 20);
        rows.iter().for_each(|row| sort.push(row).unwrap());
        let mut sorted = sort.finish().unwrap();
        let file = File::read(&mut sorted).unwrap().unwrap();
        assert!(file.has_expiries && file.complete_before_line.is_none());
        assert_eq!(input_rows(&file.origins), 14);
        assert!(unpack(file.rows, &file.origins).eq(last_rows(rows)));
        assert!(File::read(&mut sorted).unwrap().is_none());
    }
}
