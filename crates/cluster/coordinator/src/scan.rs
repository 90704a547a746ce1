//! Scans, group by group in key order.

use std::time::Instant;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::{
    End, Entry, Error, Interval, KeyMapping, KeyspaceId, ReadOp, Reason, ScanCursor, ScanLimits, ScanPage, ScanRequest,
    Timestamp,
};
use drover_wire::{ReadOptions, ScanPageRequest};

use crate::answer::{Answer, Hold, entries_bytes};
use crate::coordinator::Coordinator;
use crate::cursor::{Cursor, request_hash_in};
use crate::dispatch::{Attempts, CallError};
use crate::keyspace::{Layout, Scope, merge, to_user_keys, within_one_route};
use crate::op::{self, Op};
use crate::routing::{Backoff, Reader};

/// Upper bound on the tags, lengths and timestamps of an encoded row.
const ROW_OVERHEAD_BYTES: u64 = 48;
/// Upper bound on the rest of an encoded page, except for the key in its cursor.
const PAGE_OVERHEAD_BYTES: u64 = 256;
/// The rows read from each side of a copy. The minimum lets a short page pass a run of deleted keys quickly.
const DUAL_ROWS: (u64, u64) = (32, 10_000);

impl Coordinator {
    /// Reads one page of a scan, visiting groups in key order until the page is full.
    pub(crate) async fn scan(
        &self,
        keyspace: KeyspaceId,
        scan: ScanPageRequest,
        deadline: Instant,
        hold: Hold<'_>,
    ) -> Result<Answer, Error> {
        self.limits().check_interval(&scan.interval)?;
        let hash = request_hash_in(keyspace, &scan.interval, &[scan.reverse, scan.keys_only, scan.count_only]);
        let cursor = scan.cursor.as_ref().map(|token| Cursor::decode(token, hash)).transpose()?;
        let requested_ts = match (&cursor, scan.options.read_ts) {
            (Some(cursor), at) if at.is_none_or(|at| at == cursor.read_ts) => Some(cursor.read_ts),
            (Some(_), _) => {
                let message = "the cursor has a different read timestamp; omit read_ts or send the original one";
                return Err(Error::definite(Reason::CursorInvalid, message));
            }
            (None, at) => at,
        };
        // The cursor's timestamp comes from the client too, so it needs the same check.
        let mut read_ts = match &cursor {
            Some(cursor) if !guards::on(Guard::CursorChecked) => cursor.read_ts,
            _ => self.snapshot(requested_ts, deadline).await?,
        };
        let start = cursor.map(|cursor| cursor.next);
        let mut backoff = Backoff::default();
        let mut page = loop {
            match self.collect(Scope::Keyspace(keyspace), &scan, start.clone(), read_ts, deadline, hold).await {
                // A change of keyspaces has overtaken a snapshot that the client has not seen.
                Err(error) if error.reason == Reason::SnapshotTooOld && requested_ts.is_none() => {
                    self.back_off(&mut backoff, &Attempts::default(), deadline).await.map_err(|_| error)?;
                    read_ts = self.next_timestamp(deadline).await?;
                }
                page => break page?,
            }
        };
        let encoded = ScanLimits { rows: u64::MAX, bytes: self.page_row_bytes() };
        truncate(&mut page, encoded, ROW_OVERHEAD_BYTES, scan.reverse);
        let cursor = page.cursor.map(|next| Cursor { request: hash, read_ts, next: next.0 }.encode());
        Ok(Answer::Scan { entries: page.entries, count: page.count, cursor, read_ts })
    }

    /// Counts the live rows in a range of route keys, whatever their keyspace. Returns `None` if one page cannot.
    ///
    /// # Errors
    /// All errors are definite.
    pub async fn row_count(&self, interval: Interval, deadline: Instant) -> Result<Option<u64>, Error> {
        let limits = ScanLimits::default();
        let options = ReadOptions::default();
        let reverse = false;
        let keys_only = true;
        let count_only = true;
        let cursor = None;
        let scan =
            ScanPageRequest { prefixes_only: false, interval, reverse, keys_only, count_only, limits, cursor, options };
        let read_ts = self.next_timestamp(deadline).await?;
        let page = self.collect(Scope::RouteKeys, &scan, None, read_ts, deadline, &|_| Ok(())).await?;
        Ok(page.cursor.is_none().then_some(page.count))
    }

    /// The space for encoded rows in a page.
    pub(crate) fn page_row_bytes(&self) -> u64 {
        self.options().scan_bytes.saturating_sub(PAGE_OVERHEAD_BYTES + self.limits().key_bytes as u64)
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: checks the deadline between reads")]
    async fn collect(
        &self,
        scope: Scope,
        scan: &ScanPageRequest,
        start: Option<Bytes>,
        read_ts: Timestamp,
        deadline: Instant,
        hold: Hold<'_>,
    ) -> Result<ScanPage, Error> {
        let mut page = ScanPage::default();
        let limits = scan.limits;
        let mut left = ScanLimits {
            rows: within(limits.rows, if scan.count_only { u64::MAX } else { self.options().scan_rows }),
            bytes: within(limits.bytes, self.options().scan_bytes),
        };
        let mut attempts = Attempts::default();
        let mut backoff = Backoff::default();
        let mut is_confirmed = false;
        let mut rest = remaining(&scan.interval, start, scan.reverse)?;
        // A timeout would discard the rows read so far, so end the page once half of the time is used.
        let begun = Instant::now();
        let page_deadline = begun + deadline.saturating_duration_since(begun) / 2;
        while let Some(interval) = rest.clone() {
            hold(entries_bytes(&page.entries))?;
            let routes = self.routes_for_range(scope, &scan.interval, &mut is_confirmed, deadline).await?;
            let request = ScanRequest {
                interval: interval.clone(),
                read_ts,
                reverse: scan.reverse,
                keys_only: scan.keys_only,
                count_only: scan.count_only,
                limits: left,
                prefixes_only: scan.prefixes_only,
            };
            let mut reader = self.reader(&routes, &mut attempts, deadline);
            let (found, part) = match reader.scan_next(scope, &scan.interval, request).await {
                Ok(found) => found,
                Err(error) => {
                    self.before_retry(error, routes.version(), &mut backoff, &mut attempts, deadline).await?;
                    continue;
                }
            };
            if let Some(first) = not_fitting(&page, &found, left) {
                page.cursor = Some(ScanCursor::before(first.key.clone(), scan.reverse));
                return Ok(page);
            }
            left.rows = left.rows.saturating_sub(found.count);
            left.bytes = left.bytes.saturating_sub(found.entries.iter().map(size).sum());
            page.count += found.count;
            page.entries.extend(found.entries);
            if found.cursor.is_some() {
                page.cursor = found.cursor;
                return Ok(page);
            }
            rest = beyond(&interval, &part, scan.reverse)?;
            if let Some(next) = &rest
                && (left.rows == 0 || left.bytes == 0 || Instant::now() >= page_deadline)
            {
                let next = match (scan.reverse, next.end()) {
                    (false, _) => next.start().clone(),
                    (true, End::Key(end)) => end.clone(),
                    (true, End::Unbounded) => return Err(Error::definite(Reason::Internal, "a scan went backwards")),
                };
                page.cursor = Some(ScanCursor(next));
                return Ok(page);
            }
        }
        Ok(page)
    }
}

impl Reader<'_> {
    /// Scans the first part of `request`, which is the rest of `whole`. Returns that part too.
    async fn scan_next(
        &mut self,
        scope: Scope,
        whole: &Interval,
        mut request: ScanRequest,
    ) -> Result<(ScanPage, Interval), CallError> {
        let layout = Layout::of(self.routes, scope)?;
        layout.check_range(whole, &request.interval, request.read_ts)?;
        let span = match layout.first_span(&request.interval, request.reverse) {
            None => return Ok((ScanPage::default(), request.interval)),
            Some(span) if span.location.is_refused() => return Ok((ScanPage::default(), span.keys)),
            Some(span) => span,
        };
        span.location.check_snapshot(request.read_ts)?;
        let mapping = &span.location.mapping;
        request.interval = within_one_route(self.routes, mapping, &span.keys, request.reverse);
        if let Some(fallback) = span.location.fallback() {
            return Box::pin(self.scan_both(mapping, &fallback, request)).await;
        }
        let mut page = self.scan(mapping, &request, op::read::scan).await?;
        if mapping.user_prefix().len() > mapping.stored_prefix().len() {
            truncate(&mut page, request.limits, 0, request.reverse);
        }
        Ok((page, request.interval))
    }

    /// Like [`Reader::scan_next`], during a copy. A count needs the keys of both sides.
    async fn scan_both(
        &mut self,
        primary: &KeyMapping,
        fallback: &KeyMapping,
        request: ScanRequest,
    ) -> Result<(ScanPage, Interval), CallError> {
        let ScanRequest { reverse, count_only, limits, .. } = request;
        let each = ScanRequest {
            interval: within_one_route(self.routes, fallback, &request.interval, reverse),
            keys_only: request.keys_only || count_only,
            count_only: false,
            limits: ScanLimits { rows: limits.rows.clamp(DUAL_ROWS.0, DUAL_ROWS.1), ..limits },
            ..request
        };
        let mut page = self.dual_scan(primary, fallback, &each).await?;
        // The keys before the cursor are those that a scan in the other direction would have left.
        let part = remaining(&each.interval, page.cursor.take().map(|next| next.0), !reverse)?;
        let part = part.ok_or_else(|| Error::definite(Reason::Internal, "a scan made no progress"))?;
        truncate(&mut page, if count_only { ScanLimits { bytes: u64::MAX, ..limits } } else { limits }, 0, reverse);
        if count_only {
            page.entries.clear();
        }
        Ok((page, part))
    }

    /// Scans user keys that `mapping` stores in one route.
    pub(crate) async fn scan(
        &mut self,
        mapping: &KeyMapping,
        request: &ScanRequest,
        op: fn(ScanRequest) -> Op<ReadOp, ScanPage>,
    ) -> Result<ScanPage, CallError> {
        let interval = mapping.route_interval(&request.interval);
        let start = interval.start().clone();
        let mut page = self.read(&start, op(ScanRequest { interval, ..*request })).await?;
        let keys = page.entries.iter_mut().map(|entry| &mut entry.key);
        to_user_keys(mapping, keys.chain(page.cursor.as_mut().map(|next| &mut next.0)))?;
        Ok(page)
    }
}

/// Ends a page before the row that would exceed `limits`. Always keeps the first row.
fn truncate(page: &mut ScanPage, limits: ScanLimits, row_overhead_bytes: u64, reverse: bool) {
    let rows = merge::fitting(page.entries.iter().map(|entry| size(entry) + row_overhead_bytes), limits);
    if let Some(next) = page.entries.get(rows) {
        page.cursor = Some(ScanCursor::before(next.key.clone(), reverse));
        page.entries.truncate(rows);
        page.count = rows as u64;
    }
}

/// Caps `requested` at `limit`. Zero requests the limit itself.
pub(crate) fn within(requested: u64, limit: u64) -> u64 {
    if requested == 0 { limit } else { requested.min(limit) }
}

fn size(entry: &Entry) -> u64 {
    (entry.key.len() + entry.version.value.len()) as u64
}

/// Returns the first row from the next group if it does not fit in `page`. Every group returns its first row regardless
/// of size so that a scan makes progress, but a page needs that exception only once.
fn not_fitting<'a>(page: &ScanPage, found: &'a ScanPage, left: ScanLimits) -> Option<&'a Entry> {
    found.entries.first().filter(|first| !page.entries.is_empty() && size(first) > left.bytes)
}

/// The part of `interval` that remains at cursor position `next`, if any.
pub(crate) fn remaining(interval: &Interval, next: Option<Bytes>, reverse: bool) -> Result<Option<Interval>, Error> {
    let Some(next) = next else { return Ok(Some(interval.clone())) };
    let rest = if reverse {
        Interval::new(interval.start().clone(), End::Key(next))
    } else {
        Interval::new(next, interval.end().clone())
    };
    match rest {
        Ok(rest) if interval.covers(&rest) => Ok(Some(rest)),
        Err(drover_types::IntervalError::Empty { .. }) => Ok(None),
        Ok(_) | Err(_) => {
            Err(Error::definite(Reason::CursorInvalid, "the cursor points outside of the range; nothing happened"))
        }
    }
}

/// The part of `interval` that remains after scanning `part`, if any.
fn beyond(interval: &Interval, part: &Interval, reverse: bool) -> Result<Option<Interval>, Error> {
    let edge = if reverse {
        (part.start() != interval.start()).then(|| part.start().clone())
    } else {
        part.end().as_key().filter(|_| part.end() != interval.end()).cloned()
    };
    if edge.is_some() { remaining(interval, edge, reverse) } else { Ok(None) }
}

#[cfg(test)]
mod tests {
    use drover_types::Versioned;

    use super::*;

    fn interval(start: &'static str, end: Option<&'static str>) -> Interval {
        Interval::new(start, end.map_or(End::Unbounded, |end| End::Key(end.into()))).unwrap()
    }

    #[test]
    fn the_remaining_range_follows_the_scan_direction() {
        let whole = interval("b", Some("y"));
        assert_eq!(beyond(&whole, &interval("b", Some("m")), false).unwrap(), Some(interval("m", Some("y"))));
        assert_eq!(beyond(&whole, &interval("m", Some("y")), false).unwrap(), None);
        assert_eq!(beyond(&whole, &interval("m", Some("y")), true).unwrap(), Some(interval("b", Some("m"))));
        assert_eq!(beyond(&whole, &interval("b", Some("m")), true).unwrap(), None);
        assert_eq!(beyond(&interval("b", None), &interval("b", None), false).unwrap(), None);
    }

    #[test]
    fn the_first_row_of_the_next_group_must_fit_the_byte_limit() {
        let page = |sizes: &[usize]| {
            let version = |bytes| Versioned {
                value: vec![7; bytes].into(),
                commit_ts: Timestamp::from_raw(1_000),
                expire_at: None,
            };
            let entries = sizes.iter().map(|bytes| Entry { key: "k".into(), version: version(bytes - 1) });
            ScanPage { entries: entries.collect(), count: sizes.len() as u64, cursor: None }
        };
        let left = ScanLimits { rows: 1, bytes: 10 };
        let table = [
            ("the first row of a page", page(&[]), page(&[11, 1]), None),
            ("a row that fits", page(&[5]), page(&[10, 1]), None),
            ("a row that does not fit", page(&[5]), page(&[11, 1]), Some(11)),
            ("nothing found", page(&[5]), page(&[]), None),
        ];
        for (case, page, found, expect) in table {
            assert_eq!(not_fitting(&page, &found, left).map(size), expect, "{case}");
        }
    }

    #[test]
    fn a_cursor_outside_of_its_range_is_refused() {
        let whole = interval("b", Some("y"));
        assert_eq!(remaining(&whole, Some("y".into()), false).unwrap(), None);
        assert_eq!(remaining(&whole, Some("b".into()), true).unwrap(), None);
        for (next, reverse) in [("a", false), ("z", false), ("a", true), ("z", true)] {
            let error = remaining(&whole, Some(next.into()), reverse).unwrap_err();
            assert_eq!(error.reason, Reason::CursorInvalid, "{next} {reverse}");
        }
    }
}
