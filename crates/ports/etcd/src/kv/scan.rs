//! Scans user keys page by page, with their values or only the values' lengths.

use bytes::Bytes;
use drover_types::{Entry, Interval, ScanLimits, Timestamp};
use drover_wire::ScanPageRequest;
use prost::{Message, length_delimiter_len};

use crate::{Call, Result, View, pb};

/// A row whose value may have been left unread.
pub(super) struct ScannedRow {
    pub kv: pb::KeyValue,
    /// The length of the value if `kv` lacks it, and otherwise zero.
    pub unread_bytes: usize,
}

impl From<pb::KeyValue> for ScannedRow {
    fn from(kv: pb::KeyValue) -> Self {
        Self { kv, unread_bytes: 0 }
    }
}

impl ScannedRow {
    /// The size of the whole row as an item of a response's list.
    pub fn encoded_bytes(&self) -> usize {
        let field_bytes = |length| if length == 0 { 0 } else { 1 + length_delimiter_len(length) + length };
        field_bytes(self.kv.encoded_len() + field_bytes(self.unread_bytes))
    }

    pub fn memory_bytes(&self) -> usize {
        size_of_val(self) + self.kv.key.len() + self.kv.value.len()
    }

    /// Copies the row, so that it does not keep its whole page in memory.
    pub fn detached(mut self) -> Self {
        [self.kv.key, self.kv.value] = [&self.kv.key, &self.kv.value].map(|bytes| Bytes::copy_from_slice(bytes));
        self
    }
}

/// What a scan reads of each value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Values {
    Whole,
    /// Short values, and the lengths of the others.
    Sizes,
    /// Nothing, as for `keys_only`.
    Omitted,
}

#[derive(Clone)]
pub(super) struct Scan {
    pub values: Values,
    /// The stored key at which the last page ended, unless it reached the end of the range.
    pub page_end: Option<Bytes>,
    at: Timestamp,
    request: ScanPageRequest,
    has_ended: bool,
}

impl Scan {
    pub fn new(view: View<'_>, keys: &Interval, values: Values) -> Self {
        let request = view.call.reader().at(view.at).scan(keys.clone());
        Self { values, page_end: None, at: view.at, request, has_ended: false }
    }

    /// Reads only `rows` rows (zero for all) from one end.
    pub fn limited(mut self, reverse: bool, rows: u64) -> Self {
        self.request.reverse = reverse;
        self.request.limits = ScanLimits { rows, bytes: 0 };
        self
    }

    pub fn with_page_bytes(mut self, bytes: usize) -> Self {
        self.request.limits.bytes = bytes as u64;
        self
    }

    /// Whether the scan has stopped at its limit, before the end of its range.
    pub fn may_have_more(&self) -> bool {
        self.request.cursor.is_some()
    }

    /// Reads the next page, which may be empty. The caller must charge its memory, and may retry after an error.
    pub async fn next(&mut self, call: &Call) -> Result<Option<Vec<ScannedRow>>> {
        if self.has_ended {
            return Ok(None);
        }
        let reader = call.reader().at(self.at);
        let (page, lengths) = match self.values {
            Values::Whole => (reader.page(&mut self.request).await?, Vec::new()),
            Values::Sizes | Values::Omitted => reader.prefixes(&mut self.request).await?,
        };
        self.page_end = page.end;
        let rows = &mut self.request.limits.rows;
        self.has_ended = self.request.cursor.is_none() || (1..=page.count).contains(rows);
        *rows = rows.saturating_sub(page.count);

        let mut lengths = lengths.into_iter();
        let decode = |Entry { key, version }| {
            let cut_bytes = lengths.next().map_or(0, |length| length - version.value.len());
            let mut kv = call.store.key_value(&key, version)?;
            let unread_bytes = match (self.values, cut_bytes) {
                (Values::Omitted, _) => 0,
                (_, 0) => return Ok(ScannedRow::from(kv)),
                _ => kv.value.len() + cut_bytes,
            };
            kv.value = Bytes::new();
            Ok(ScannedRow { kv, unread_bytes }.detached())
        };
        page.entries.into_iter().map(decode).collect::<Result<_>>().map(Some)
    }
}
