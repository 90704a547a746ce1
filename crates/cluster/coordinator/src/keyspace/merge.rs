//! Merges what the primary and the fallback returned. All keys are user keys.

use std::cmp::Reverse;

use drover_types::{ChangesCursor, ChangesPage, ScanCursor, ScanLimits, ScanPage, Timestamp, Versioned};

/// Whether a version from the primary is visible. The primary reports a tombstone as an expired value.
pub(crate) fn is_live(version: &Versioned, read_ts: Timestamp) -> bool {
    version.expire_at.is_none_or(|expire_at| expire_at > read_ts)
}

/// Merges two pages as far as both reach. Any version in the primary hides the fallback's.
pub(crate) fn scans(primary: ScanPage, fallback: ScanPage, read_ts: Timestamp, reverse: bool) -> ScanPage {
    let cursors = [primary.cursor, fallback.cursor].into_iter().flatten().map(|cursor| cursor.0);
    let next = if reverse { cursors.max() } else { cursors.min() };
    let mut entries = primary.entries;
    entries.extend(fallback.entries);
    // The sort is stable, so the primary's row of a key stays first.
    entries.sort_by(|a, b| if reverse { b.key.cmp(&a.key) } else { a.key.cmp(&b.key) });
    entries.dedup_by(|a, b| a.key == b.key);
    entries.retain(|entry| {
        let is_reached = next.as_ref().is_none_or(|next| if reverse { entry.key >= *next } else { entry.key < *next });
        is_reached && is_live(&entry.version, read_ts)
    });
    ScanPage { count: entries.len() as u64, entries, cursor: next.map(ScanCursor) }
}

/// Merges pages of disjoint time windows as far as all reach, and within `limits`. The first change always fits.
pub(crate) fn changes(pages: Vec<ChangesPage>, limits: ScanLimits) -> ChangesPage {
    let mut merged = ChangesPage::default();
    let cursors = pages.iter().filter_map(|page| page.cursor.as_ref());
    merged.cursor = cursors.min_by_key(|cursor| (&cursor.key, Reverse(cursor.commit_ts))).cloned();
    merged.changes = pages.into_iter().flat_map(|page| page.changes).collect();
    merged.changes.sort_by(|a, b| a.key.cmp(&b.key).then(b.commit_ts.cmp(&a.commit_ts)));
    if let Some(end) = &merged.cursor {
        merged.changes.retain(|change| (&change.key, Reverse(change.commit_ts)) <= (&end.key, Reverse(end.commit_ts)));
    }
    let rows = fitting(merged.changes.iter().map(|change| change.page_bytes() as u64), limits);
    if rows < merged.changes.len() {
        merged.changes.truncate(rows);
        merged.cursor = merged.changes.last().map(|last| ChangesCursor::new(last.key.clone(), last.commit_ts));
    }
    merged
}

/// How many rows of these sizes fit `limits`; at least one.
pub(crate) fn fitting(sizes: impl Iterator<Item = u64>, limits: ScanLimits) -> usize {
    let mut total = 0;
    let fitting = sizes.zip(0..limits.rows).take_while(|(bytes, _)| {
        total += bytes;
        total <= limits.bytes
    });
    fitting.count().max(1)
}
