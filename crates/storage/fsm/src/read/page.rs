//! Builds one page of a scan, row by row, without I/O.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_mvcc::{HeadKey, Stored, VersionHead};
use drover_types::{Entry, ScanCursor, ScanPage, ScanRequest, Timestamp, value_prefix};

use super::Visibility;
use crate::gate::conditions::live;

/// The maximum number of keys scanned per page, including deleted and expired keys and keys newer than the snapshot.
pub const SCAN_BUDGET_ROWS: u64 = 50_000;
/// The maximum bytes of keys and values scanned per page, whether returned or not. The first row is always read.
pub const SCAN_BUDGET_BYTES: u64 = 32 << 20;
/// The maximum bytes of keys and values returned per page, regardless of the request. The first row always fits.
pub const PAGE_BYTES: u64 = 4 << 20;

/// Builds a page. A page that exhausts its budget before finding a row still has a cursor, so the scan makes progress.
pub struct PageBuilder<'a> {
    request: &'a ScanRequest,
    page: ScanPage,
    pub(super) visibility: Visibility,
    returned_bytes: u64,
    scanned_rows: u64,
    scanned_bytes: u64,
}

impl<'a> PageBuilder<'a> {
    /// Creates an empty page for `request`.
    pub fn new(request: &'a ScanRequest) -> Self {
        Self {
            request,
            page: ScanPage::default(),
            visibility: live,
            returned_bytes: 0,
            scanned_rows: 0,
            scanned_bytes: 0,
        }
    }

    /// Visits the next key in scan order with its newest version in the snapshot, or ends the page before that key.
    pub fn visit(&mut self, key: Bytes, version: Option<(Timestamp, Stored)>) -> ControlFlow<()> {
        self.visit_lazily(key.len(), key, version)
    }

    /// Converts `key` only if the page holds it.
    fn visit_lazily(
        &mut self,
        key_bytes: usize,
        key: impl Into<Bytes>,
        version: Option<(Timestamp, Stored)>,
    ) -> ControlFlow<()> {
        if self.scanned_rows > 0 && (self.scanned_rows >= SCAN_BUDGET_ROWS || self.scanned_bytes >= SCAN_BUDGET_BYTES) {
            return self.stop_before(key);
        }
        self.scanned_rows += 1;
        self.scanned_bytes += key_bytes as u64 + version.as_ref().map_or(0, |(_, stored)| value_bytes(stored));
        let Some(mut version) = (self.visibility)(version, self.request.read_ts) else {
            return ControlFlow::Continue(());
        };
        let limits = self.request.limits;
        if limits.rows > 0 && self.page.count >= limits.rows {
            return self.stop_before(key);
        }
        if self.request.keys_only {
            version.value = Bytes::new();
        }
        if !self.request.count_only {
            let most = if limits.bytes > 0 { limits.bytes.min(PAGE_BYTES) } else { PAGE_BYTES };
            let key: Bytes = key.into();
            let size = (key.len() + version.value.len()) as u64;
            if self.page.count > 0 && self.returned_bytes + size > most {
                return self.stop_before(key);
            }
            self.returned_bytes += size;
            self.page.entries.push(Entry { key, version });
        }
        self.page.count += 1;
        ControlFlow::Continue(())
    }

    /// Like [`PageBuilder::visit`], for the head of a version. What the store has read counts against the budget.
    pub(super) fn visit_head(
        &mut self,
        key: HeadKey<'_>,
        version: Option<(Timestamp, VersionHead)>,
        read_bytes: usize,
    ) -> ControlFlow<()> {
        let is_omitted = self.request.keys_only || self.request.count_only;
        let value = |head: &VersionHead| {
            if is_omitted { Bytes::new() } else { value_prefix::encode(head.first(), head.value_bytes()) }
        };
        self.visit_lazily(
            key.stored_bytes(),
            key,
            version.map(|(commit_ts, head)| (commit_ts, head.with_value(value(&head)))),
        )?;
        self.scanned_bytes += read_bytes as u64;
        ControlFlow::Continue(())
    }

    /// Whether the page ended before the interval did.
    pub fn is_stopped(&self) -> bool {
        self.page.cursor.is_some()
    }

    /// Returns the finished page.
    pub fn finish(self) -> ScanPage {
        self.page
    }

    fn stop_before(&mut self, key: impl Into<Bytes>) -> ControlFlow<()> {
        self.page.cursor = Some(ScanCursor::before(key.into(), self.request.reverse));
        ControlFlow::Break(())
    }
}

/// Returns the size of a version's value. A tombstone has size zero.
pub(super) fn value_bytes(version: &Stored) -> u64 {
    match version {
        Stored::Put { value, .. } => value.len() as u64,
        Stored::Tombstone => 0,
    }
}

#[cfg(test)]
mod tests {
    use drover_types::ScanLimits;

    use super::*;
    use crate::state::tests::{scan, ts};

    fn request(rows: u64, bytes: u64) -> ScanRequest {
        ScanRequest { limits: ScanLimits { rows, bytes }, ..scan(10) }
    }

    fn put(value: &str) -> Stored {
        Stored::Put { value: Bytes::copy_from_slice(value.as_bytes()), expire_at: None }
    }

    fn page(request: &ScanRequest, rows: &[(&'static str, Stored)]) -> ScanPage {
        let mut builder = PageBuilder::new(request);
        for (key, version) in rows {
            if builder.visit(Bytes::from_static(key.as_bytes()), Some((ts(1), version.clone()))).is_break() {
                assert!(builder.is_stopped());
                break;
            }
        }
        builder.finish()
    }

    fn shape(page: &ScanPage) -> (String, u64, Option<&str>) {
        let keys = page.entries.iter().map(|e| std::str::from_utf8(&e.key).unwrap()).collect();
        (keys, page.count, page.cursor.as_ref().map(|c| std::str::from_utf8(&c.0).unwrap()))
    }

    #[test]
    fn limits_end_a_page_before_the_row_that_does_not_fit() {
        let expired = Stored::Put { value: "e".into(), expire_at: Some(ts(10)) };
        let rows = [("a", put("11")), ("b", Stored::Tombstone), ("c", put("22")), ("d", expired), ("e", put("33"))];
        let with = |request: ScanRequest, keys_only, count_only| ScanRequest { keys_only, count_only, ..request };
        let table = [
            ("no limit", request(0, 0), ("ace", 3, None)),
            ("as many rows as there are", request(3, 0), ("ace", 3, None)),
            ("one row fewer", request(2, 0), ("ac", 2, Some("e"))),
            ("bytes for two rows", request(0, 8), ("ac", 2, Some("e"))),
            ("the first row always fits", request(0, 1), ("a", 1, Some("c"))),
            ("keys only are smaller", with(request(0, 3), true, false), ("ace", 3, None)),
            ("counting returns no rows and no bytes", with(request(0, 1), false, true), ("", 3, None)),
            ("counting stops at the row limit", with(request(2, 0), false, true), ("", 2, Some("e"))),
        ];
        for (case, request, expect) in table {
            assert_eq!(shape(&page(&request, &rows)), (expect.0.to_owned(), expect.1, expect.2), "{case}");
        }
    }

    #[test]
    fn a_reverse_cursor_resumes_at_the_next_row() {
        let request = ScanRequest { reverse: true, ..request(1, 0) };
        let got = page(&request, &[("c", put("")), ("a", put(""))]);
        assert_eq!(shape(&got), ("c".to_owned(), 1, Some("a\0")));
    }

    #[test]
    fn a_page_of_tombstones_ends_with_a_cursor_and_without_rows() {
        let request = request(1, 0);
        let mut builder = PageBuilder::new(&request);
        let mut seen = 0;
        while builder.visit(Bytes::from(format!("{seen:08}")), Some((ts(1), Stored::Tombstone))).is_continue() {
            seen += 1;
        }
        let page = builder.finish();
        assert_eq!((seen, page.count), (SCAN_BUDGET_ROWS, 0));
        assert_eq!(page.cursor, Some(ScanCursor(format!("{seen:08}").into())));
    }

    #[test]
    fn counting_huge_values_is_bounded_too() {
        let request = ScanRequest { count_only: true, ..request(0, 0) };
        let mut builder = PageBuilder::new(&request);
        let huge = Stored::Put { value: vec![0; SCAN_BUDGET_BYTES as usize].into(), expire_at: None };
        assert!(builder.visit("a".into(), Some((ts(1), huge.clone()))).is_continue());
        assert!(builder.visit("b".into(), Some((ts(1), huge))).is_break());
        assert_eq!(shape(&builder.finish()), (String::new(), 1, Some("b")));
    }
}
