//! Divides the rows of a restore into table files.

use bytes::Bytes;
use drover_client::{Error, IngestPart, Interval, RowPacker, SortedRows};
use drover_types::ingestion::MIN_FILE_BYTES;

use super::lanes::split;
use crate::Row;
use crate::format::shared::RowCount;

/// Limits on packed rows.
#[derive(Debug, Clone, Copy)]
pub struct FileSizes {
    pub min_bytes: usize,
    pub max_bytes: usize,
    /// For the files of all lanes, both open and in flight.
    pub memory_bytes: usize,
}

impl Default for FileSizes {
    fn default() -> Self {
        Self { min_bytes: MIN_FILE_BYTES, max_bytes: RowPacker::FILE_BYTES, memory_bytes: 192 << 20 }
    }
}

impl FileSizes {
    /// The size of the files of a lane that has `share_bytes` of the memory. It fills one while it sends another.
    ///
    /// A file is sent in one burst, so it holds at most one second of a rate limit. Zero means no limit.
    pub fn in_lane(&self, share_bytes: usize, bytes_per_second: u64) -> usize {
        let burst_bytes = usize::try_from(bytes_per_second).ok().filter(|bytes| *bytes > 0).unwrap_or(usize::MAX);
        self.max_bytes.min(share_bytes / 2).min(burst_bytes)
    }
}

/// All rows that belong in an interval.
#[derive(Debug)]
pub struct File {
    pub interval: Interval,
    pub rows: SortedRows,
    pub count: RowCount,
    /// The size of the keys and values.
    pub bytes: usize,
}

/// Makes files whose intervals tile the target. A node cuts them further at its routes.
pub struct FileCutter {
    /// The packed size at which a file is full.
    pub full_bytes: usize,
    /// From the open file to the end of the target.
    rest: Interval,
    packer: RowPacker,
    count: RowCount,
    bytes: usize,
}

impl FileCutter {
    pub fn new(target: Interval, full_bytes: usize) -> Self {
        Self { full_bytes, rest: target, packer: RowPacker::default(), count: RowCount::default(), bytes: 0 }
    }

    /// Copies the next row, which has a value. Returns the previous file if the row starts a new one.
    pub fn push(&mut self, row: &Row) -> Result<Option<File>, Error> {
        let full = (self.packer.packed_bytes() >= self.full_bytes).then(|| self.cut(&row.key));
        self.packer.push(&row.key, row.value.as_deref().expect("a file has no deletions"), row.expire_at)?;
        self.count.add(row.expire_at);
        self.bytes += row.size();
        Ok(full)
    }

    fn cut(&mut self, key: &[u8]) -> File {
        let below = take_below(&mut self.rest, key);
        self.close(below)
    }

    pub fn finish(mut self) -> File {
        let rest = self.rest.clone();
        self.close(rest)
    }

    fn close(&mut self, interval: Interval) -> File {
        let count = std::mem::take(&mut self.count);
        let bytes = std::mem::take(&mut self.bytes);
        File { interval, rows: self.packer.take(), count, bytes }
    }
}

/// Gives each part of a file its interval, so that the parts tile the file's.
pub fn tile(mut interval: Interval, parts: Vec<IngestPart>) -> Vec<(Interval, IngestPart)> {
    let mut tiles = Vec::new();
    let mut parts = parts.into_iter().peekable();
    while let Some(part) = parts.next() {
        let keys = match parts.peek().and_then(|next| next.rows.interval()) {
            Some(next) => take_below(&mut interval, next.start()),
            None => interval.clone(),
        };
        tiles.push((keys, part));
    }
    tiles
}

/// Removes and returns the keys below `key`, which is copied because it may be a slice of a large buffer.
fn take_below(keys: &mut Interval, key: &[u8]) -> Interval {
    let (below, rest) = split(keys, &Bytes::copy_from_slice(key)).expect("keys ascend within the target");
    *keys = rest;
    below
}

#[cfg(test)]
mod tests {
    use drover_client::{Declined, IngestOutcome, Timestamp};

    use super::*;

    #[test]
    fn files_tile_the_target_and_parts_tile_their_file() {
        let mut cutter = FileCutter::new(Interval::all(), 50);
        let rows = ["b", "d", "f", "h"].map(|key| Row {
            key: key.into(),
            commit_ts: Timestamp::ZERO,
            value: Some("v".into()),
            expire_at: (key == "d").then_some(Timestamp::MAX),
        });
        let mut files: Vec<File> = rows.iter().filter_map(|row| cutter.push(row).unwrap()).collect();
        files.push(cutter.finish());
        let show =
            |file: &File| format!("{} {} {} {}", file.interval, file.count.rows, file.count.expiring, file.bytes);
        assert_eq!(Vec::from_iter(files.iter().map(show)), ["[, h) 3 1 6", "[h, ∞) 1 0 2"]);

        let File { interval, mut rows, .. } = files.remove(0);
        let first = rows.take_while(|row| row.key == b"b");
        let parts = [first, rows].map(|rows| IngestPart { rows, outcome: IngestOutcome::Declined(Declined::TooFew) });
        let tiles = tile(interval, parts.into());
        assert_eq!(Vec::from_iter(tiles.iter().map(|(keys, _)| keys.to_string())), ["[, d)", "[d, h)"]);
    }

    #[test]
    fn a_file_fits_the_memory_of_its_lane_and_one_second_of_the_rate() {
        let sizes = FileSizes::default();
        assert_eq!(sizes.in_lane(sizes.memory_bytes, 0), RowPacker::FILE_BYTES);
        assert_eq!(sizes.in_lane(sizes.memory_bytes / 32, 0), 3 << 20);
        assert_eq!(sizes.in_lane(sizes.memory_bytes, 5_000), 5_000);
    }
}
