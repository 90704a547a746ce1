//! Divides the rows of a restore into transactions.

use bytes::Bytes;
use drover_client::{End, Interval};

use super::lanes::split;
use crate::Row;

/// Maximum size of a batch's keys and values, unless it has only one row.
pub const BATCH_BYTES: usize = 256 << 10;

/// All rows that belong in an interval, in key order.
#[derive(Debug)]
pub struct Batch {
    pub interval: Interval,
    pub rows: Vec<Row>,
    pub bytes: usize,
}

impl Batch {
    /// The index of the row with the same key, value and expiry as `found`.
    pub fn position(&self, found: &Row) -> Option<usize> {
        let index = self.rows.binary_search_by(|row| row.key.cmp(&found.key)).ok()?;
        (self.rows[index].value == found.value && self.rows[index].expire_at == found.expire_at).then_some(index)
    }
}

/// Makes batches whose intervals tile the target. The rows of a batch are in one route, where they commit without locks.
#[derive(Debug)]
pub struct Batcher {
    /// The ascending starts of the routes. Stale ones only cost a two-phase commit.
    pub route_starts: Vec<Bytes>,
    max_rows: usize,
    /// Reaches to the end of the target.
    open: Batch,
    route_end: End,
}

impl Batcher {
    pub fn new(target: Interval, route_starts: Vec<Bytes>, max_rows: usize) -> Self {
        let open = Batch { interval: target, rows: Vec::new(), bytes: 0 };
        Self { route_starts, max_rows, open, route_end: End::Unbounded }
    }

    /// Adds the next row, and returns the previous batch if the row starts a new one.
    pub fn push(&mut self, row: Row) -> Option<Batch> {
        let Batch { rows, bytes, .. } = &self.open;
        let fits = rows.len() < self.max_rows && bytes + row.size() <= BATCH_BYTES && self.route_end.is_above(&row.key);
        let full = (!fits && !rows.is_empty()).then(|| self.cut(&row.key));
        if self.open.rows.is_empty() {
            let next = self.route_starts.get(self.route_starts.partition_point(|start| *start <= row.key));
            self.route_end = next.cloned().map_or(End::Unbounded, End::Key);
        }
        self.open.bytes += row.size();
        self.open.rows.push(row);
        full
    }

    fn cut(&mut self, key: &Bytes) -> Batch {
        let (below, rest) = split(&self.open.interval, key).expect("keys ascend within the target");
        let full = std::mem::replace(&mut self.open, Batch { interval: rest, rows: Vec::new(), bytes: 0 });
        Batch { interval: below, ..full }
    }

    pub fn finish(self) -> Batch {
        self.open
    }
}

#[cfg(test)]
mod tests {
    use drover_client::Timestamp;

    use super::*;

    #[test]
    fn batches_tile_the_target_and_end_at_routes_and_limits() {
        let mut batcher = Batcher::new(Interval::all(), vec!["".into(), "m".into()], 2);
        let rows = [("a", 1), ("b", 1), ("c", 1), ("n", 1), ("o", BATCH_BYTES), ("p", 1)].map(|(key, size)| Row {
            key: key.into(),
            commit_ts: Timestamp::ZERO,
            value: Some(vec![0; size].into()),
            expire_at: None,
        });
        let mut batches: Vec<_> = rows.into_iter().filter_map(|row| batcher.push(row)).collect();
        batches.push(batcher.finish());
        let shown: Vec<_> = batches.iter().map(|batch| format!("{} {}", batch.interval, batch.rows.len())).collect();
        assert_eq!(shown, ["[, c) 2", "[c, n) 1", "[n, o) 1", "[o, p) 1", "[p, ∞) 1"]);
    }
}
