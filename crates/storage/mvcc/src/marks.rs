//! Copy marks record which tracker entries the initial copy of a range already includes.
//!
//! The copy proceeds in key order, and each chunk reflects all writes up to the moment it was read. The tracker lists
//! those writes too. A tracker entry that predates the read of its row's chunk therefore need not be copied again.

use bytes::Bytes;

use crate::row::RowKind;

/// Maximum number of marks per row kind. Above it, adjacent marks are merged in pairs, which covers slightly fewer
/// entries.
const MAX_MARKS: usize = 256;
/// Maximum total size of the marks' keys. Every request for tracked rows carries the marks.
const MAX_KEY_BYTES: usize = 64 << 10;

/// A copied key span, which starts where the previous one ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CopyMark {
    /// The span's last key, without the shard prefix. `None` means the end of the interval.
    pub to: Option<Bytes>,
    /// Number of entries in the source's tracker when the span was read.
    pub listed: u64,
}

impl CopyMark {
    fn reaches(&self, row: &[u8]) -> bool {
        self.to.as_ref().is_none_or(|to| row <= to.as_ref())
    }
}

/// A mark and the number of spans merged into it.
type MergedMark = (CopyMark, u32);

/// The copied spans of each row kind, in key order. Rows outside all spans are not covered.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopyMarks {
    by_kind: [Vec<MergedMark>; 2],
}

fn exceeds_limits(marks: &[MergedMark]) -> bool {
    let bytes = marks.iter().map(|(mark, _)| mark.to.as_ref().map_or(0, Bytes::len)).sum::<usize>();
    marks.len() > MAX_MARKS || (marks.len() > 1 && bytes > MAX_KEY_BYTES)
}

/// Copies a key. The original is a slice of a chunk's buffer and would keep the whole chunk in memory.
fn detach(key: &Bytes) -> Bytes {
    Bytes::copy_from_slice(key)
}

/// Merges two adjacent marks.
fn merge((one, spans): &MergedMark, (other, other_spans): &MergedMark) -> MergedMark {
    (CopyMark { to: other.to.clone(), listed: one.listed.min(other.listed) }, spans + other_spans)
}

impl CopyMarks {
    /// Returns the marks for one row kind.
    pub fn of(&self, kind: RowKind) -> impl DoubleEndedIterator<Item = &CopyMark> {
        self.by_kind[kind as usize].iter().map(|(mark, _)| mark)
    }

    /// Records that the rows after `from` were copied up to `mark`. Any gap between the last mark and `from` was copied
    /// by another driver at an unknown time, so it covers no entries.
    pub fn copied(&mut self, kind: RowKind, from: &Bytes, mark: CopyMark) {
        let mark = CopyMark { to: mark.to.as_ref().map(detach), ..mark };
        let marks = &mut self.by_kind[kind as usize];
        marks.retain(|(known, _)| known.to.as_ref().is_some_and(|to| to <= from));
        let contiguous = marks.last().map_or(from.is_empty(), |(last, _)| last.to.as_ref() == Some(from));
        if !contiguous {
            marks.push((CopyMark { to: Some(detach(from)), listed: 0 }, 1));
        }
        let max_spans = marks.iter().map(|(_, spans)| *spans).max().unwrap_or(1);
        match marks.last_mut().filter(|(_, spans)| *spans < max_spans) {
            Some(last) => *last = merge(last, &(mark, 1)),
            None => marks.push((mark, 1)),
        }
        while exceeds_limits(marks) {
            let pairs = marks.chunks(2).map(|pair| match pair {
                [one, other] => merge(one, other),
                _ => pair[0].clone(),
            });
            *marks = pairs.collect();
        }
    }

    /// Whether the copy already includes the write to `row` that tracker entry `number` records.
    pub fn cover(&self, kind: RowKind, row: &[u8], number: u64) -> bool {
        let marks = &self.by_kind[kind as usize];
        let at = marks.partition_point(|(mark, _)| !mark.reaches(row));
        marks.get(at).is_some_and(|(mark, _)| number < mark.listed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mark(to: Option<&'static str>, listed: u64) -> CopyMark {
        CopyMark { to: to.map(Into::into), listed }
    }

    #[test]
    fn marks_cover_entries_tracked_before_the_span_was_read() {
        let mut marks = CopyMarks::default();
        assert!(!marks.cover(RowKind::Version, b"a", 0), "nothing was copied");
        marks.copied(RowKind::Version, &"".into(), mark(Some("f"), 0));
        marks.copied(RowKind::Version, &"f".into(), mark(Some("m"), 7));
        marks.copied(RowKind::Version, &"m".into(), mark(None, 9));
        // Row, entry number, and whether the entry is covered.
        let table = [
            ("a", 0, false),
            ("f", 0, false),
            ("g", 0, true),
            ("g", 6, true),
            ("g", 7, false),
            ("m", 6, true),
            ("n", 8, true),
            ("n", 9, false),
            ("zz", 8, true),
        ];
        for (row, number, expect) in table {
            assert_eq!(marks.cover(RowKind::Version, row.as_bytes(), number), expect, "{row} {number}");
            assert!(!marks.cover(RowKind::Record, row.as_bytes(), number), "no records were copied");
        }
    }

    #[test]
    fn unmarked_spans_are_not_covered_and_recopying_replaces_marks() {
        let mut marks = CopyMarks::default();
        marks.copied(RowKind::Record, &"d".into(), mark(Some("h"), 5));
        marks.copied(RowKind::Record, &"k".into(), mark(Some("p"), 8));
        let covered = |marks: &CopyMarks, number| {
            let rows = ["a", "d", "e", "h", "i", "k", "l", "p", "q"];
            rows.into_iter().filter(|row| marks.cover(RowKind::Record, row.as_bytes(), number)).collect::<String>()
        };
        assert_eq!((covered(&marks, 4), covered(&marks, 7)), ("ehlp".to_owned(), "lp".to_owned()));
        marks.copied(RowKind::Record, &"d".into(), mark(Some("f"), 3));
        assert_eq!((covered(&marks, 2), covered(&marks, 4)), ("e".to_owned(), String::new()));
    }

    #[test]
    fn marks_do_not_retain_chunk_buffers() {
        let mut marks = CopyMarks::default();
        let chunk = Bytes::from(vec![7; 1 << 10]);
        marks.copied(RowKind::Version, &chunk.slice(..3), CopyMark { to: Some(chunk.slice(..8)), listed: 1 });
        assert_eq!(marks.of(RowKind::Version).count(), 2);
        assert!(chunk.is_unique());
    }

    #[test]
    fn marks_with_long_keys_stay_within_the_byte_limit() {
        let mut marks = CopyMarks::default();
        let mut from = Bytes::new();
        for n in 1..=200u8 {
            let to = Bytes::from(vec![n; 4 << 10]);
            marks.copied(RowKind::Record, &from, CopyMark { to: Some(to.clone()), listed: n.into() });
            from = to;
            let bytes = marks.of(RowKind::Record).filter_map(|mark| Some(mark.to.as_ref()?.len())).sum::<usize>();
            assert!(bytes <= MAX_KEY_BYTES, "{bytes} after {n}");
        }
        assert!(marks.cover(RowKind::Record, &[190; 9], 100) && !marks.cover(RowKind::Record, &[190; 9], 190));
        let one = CopyMark { to: Some(vec![201; MAX_KEY_BYTES + 1].into()), listed: 1 };
        marks.copied(RowKind::Record, &from, one);
        assert_eq!(marks.of(RowKind::Record).count(), 1);
    }

    #[test]
    fn merging_marks_never_increases_coverage() {
        let mut marks = CopyMarks::default();
        let mut from = Bytes::new();
        let row = |n: u64| Bytes::copy_from_slice(&n.to_be_bytes());
        for n in 1..=10_000 {
            marks.copied(RowKind::Version, &from, CopyMark { to: Some(row(n)), listed: n });
            from = row(n);
        }
        assert!(marks.of(RowKind::Version).count() <= MAX_MARKS);
        let covered = |n: u64, number| marks.cover(RowKind::Version, &row(n), number);
        assert!((1..=10_000).all(|n| !covered(n, n)), "later entries must not be covered");
        assert!(
            (1..=10_000).filter(|n| covered(*n, n.saturating_sub(200))).count() > 9_700,
            "most earlier entries must be covered"
        );
    }
}
