//! Filters, sorts and limits the rows of a Range, in memory proportional to its limit.

use bytes::Bytes;

use super::scan::ScannedRow;
use crate::pb;
use crate::pb::range_request::{SortOrder, SortTarget};

pub(super) struct Selection<'a> {
    request: &'a pb::RangeRequest,
    limit: usize,
    response: pb::RangeResponse,
    rows: Vec<ScannedRow>,
    bytes: usize,
    peak_bytes: usize,
}

impl<'a> Selection<'a> {
    pub fn new(request: &'a pb::RangeRequest) -> Self {
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        Self { request, limit, response: Default::default(), rows: Vec::new(), bytes: 0, peak_bytes: 0 }
    }

    /// Adds a row; rows may come in any order. Returns the growth of the selection's peak memory, in bytes, for the
    /// caller to charge.
    pub fn add(&mut self, row: ScannedRow) -> usize {
        let request = self.request;
        let kv = &row.kv;
        self.response.count += 1;
        let is_within = |revision, min, max| (min == 0 || revision >= min) && (max == 0 || revision <= max);
        if request.count_only
            || !is_within(kv.mod_revision, request.min_mod_revision, request.max_mod_revision)
            || !is_within(kv.create_revision, request.min_create_revision, request.max_create_revision)
        {
            return 0;
        }
        if self.rows.len() / 2 >= self.limit {
            self.truncate();
        }
        let row = if request.range_end.is_empty() { row } else { row.detached() };
        self.bytes += row.memory_bytes();
        self.rows.push(row);
        let grown = self.bytes.saturating_sub(self.peak_bytes);
        self.peak_bytes += grown;
        grown
    }

    /// Returns the response with an empty `kvs`, and the selected rows separately.
    pub fn finish(mut self) -> (pb::RangeResponse, Vec<ScannedRow>) {
        self.truncate();
        if self.request.keys_only {
            self.rows.iter_mut().for_each(|row| {
                row.kv.value = Bytes::new();
                row.unread_bytes = 0;
            });
        }
        (self.response, self.rows)
    }

    /// Sorts, with ties in ascending key order, and keeps the first rows.
    fn truncate(&mut self) {
        let target = self.request.sort_target();
        let order = self.request.sort_order();
        let rows = &mut self.rows;
        rows.sort_unstable_by(|ScannedRow { kv: a, .. }, ScannedRow { kv: b, .. }| {
            let ascending = match target {
                SortTarget::Key => a.key.cmp(&b.key),
                SortTarget::Version => a.version.cmp(&b.version),
                SortTarget::Create => a.create_revision.cmp(&b.create_revision),
                SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
                SortTarget::Value => a.value.cmp(&b.value),
            };
            if order == SortOrder::Descend { ascending.reverse() } else { ascending }.then_with(|| a.key.cmp(&b.key))
        });
        self.response.more |= rows.len() > self.limit;
        rows.truncate(self.limit);
        self.bytes = rows.iter().map(ScannedRow::memory_bytes).sum();
    }
}

pub(super) fn has_filters(request: &pb::RangeRequest) -> bool {
    [request.min_mod_revision, request.max_mod_revision, request.min_create_revision, request.max_create_revision]
        != [0; 4]
}
