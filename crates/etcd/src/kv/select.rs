//! Filters, sorts and limits the rows of a Range, in memory proportional to its limit.

use bytes::Bytes;

use crate::pb;
use crate::pb::range_request::{SortOrder, SortTarget};

pub(super) struct Selection<'a> {
    request: &'a pb::RangeRequest,
    limit: usize,
    response: pb::RangeResponse,
    bytes: usize,
    peak_bytes: usize,
}

impl<'a> Selection<'a> {
    pub fn new(request: &'a pb::RangeRequest) -> Self {
        let limit = usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        Self { request, limit, response: Default::default(), bytes: 0, peak_bytes: 0 }
    }

    /// Adds a row, in any order. Returns how many bytes more the selection needs than it did at any time before.
    pub fn add(&mut self, kv: pb::KeyValue) -> usize {
        let request = self.request;
        self.response.count += 1;
        let is_within = |revision, min, max| (min == 0 || revision >= min) && (max == 0 || revision <= max);
        if request.count_only
            || !is_within(kv.mod_revision, request.min_mod_revision, request.max_mod_revision)
            || !is_within(kv.create_revision, request.min_create_revision, request.max_create_revision)
        {
            return 0;
        }
        if self.response.kvs.len() / 2 >= self.limit {
            self.truncate();
        }
        let needs_value = !request.keys_only || request.sort_target() == SortTarget::Value;
        let kv = if request.range_end.is_empty() { kv } else { owned(kv, needs_value) };
        self.bytes += memory_bytes(&kv);
        self.response.kvs.push(kv);
        let grown = self.bytes.saturating_sub(self.peak_bytes);
        self.peak_bytes += grown;
        grown
    }

    pub fn finish(mut self) -> pb::RangeResponse {
        self.truncate();
        if self.request.keys_only {
            self.response.kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
        }
        self.response
    }

    /// Sorts, with ties in ascending key order, and keeps the first rows.
    fn truncate(&mut self) {
        let (target, order, kvs) = (self.request.sort_target(), self.request.sort_order(), &mut self.response.kvs);
        kvs.sort_unstable_by(|a, b| {
            let ascending = match target {
                SortTarget::Key => a.key.cmp(&b.key),
                SortTarget::Version => a.version.cmp(&b.version),
                SortTarget::Create => a.create_revision.cmp(&b.create_revision),
                SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
                SortTarget::Value => a.value.cmp(&b.value),
            };
            if order == SortOrder::Descend { ascending.reverse() } else { ascending }.then_with(|| a.key.cmp(&b.key))
        });
        self.response.more |= kvs.len() > self.limit;
        kvs.truncate(self.limit);
        self.bytes = kvs.iter().map(memory_bytes).sum();
    }
}

pub(super) fn has_filters(request: &pb::RangeRequest) -> bool {
    [request.min_mod_revision, request.max_mod_revision, request.min_create_revision, request.max_create_revision]
        != [0; 4]
}

/// Copies a row, so that it does not keep its whole page in memory.
pub(super) fn owned(kv: pb::KeyValue, with_value: bool) -> pb::KeyValue {
    let value = if with_value { Bytes::copy_from_slice(&kv.value) } else { Bytes::new() };
    pb::KeyValue { key: Bytes::copy_from_slice(&kv.key), value, ..kv }
}

pub(super) fn memory_bytes(kv: &pb::KeyValue) -> usize {
    size_of_val(kv) + kv.key.len() + kv.value.len()
}
