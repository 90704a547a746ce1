//! Finds the spans that contain a key.
//!
//! Every key of a span starts with the common prefix of its bounds. Spans are filed under that prefix, so a key takes
//! one lookup per prefix length in use. At most 256 disjoint spans share a prefix.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drover_types::Interval;

/// Identifies a span in one index. Never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SpanId(pub u64);

#[derive(Default)]
pub(super) struct SpanTable {
    by_prefix: BTreeMap<Bytes, Vec<(Interval, SpanId)>>,
    lengths: BTreeSet<usize>,
}

fn common_prefix(interval: &Interval) -> Bytes {
    let start = interval.start();
    let end = interval.end().as_key().map_or(&[][..], |end| end);
    start.slice(..start.iter().zip(end).take_while(|(a, b)| a == b).count())
}

impl SpanTable {
    pub(super) fn get(&self, interval: &Interval) -> Option<SpanId> {
        self.by_prefix.get(&common_prefix(interval))?.iter().find(|(span, _)| span == interval).map(|(_, id)| *id)
    }

    pub(super) fn insert(&mut self, interval: Interval, id: SpanId) {
        let prefix = common_prefix(&interval);
        self.lengths.insert(prefix.len());
        self.by_prefix.entry(prefix).or_insert_with(|| Vec::with_capacity(1)).push((interval, id));
    }

    pub(super) fn retain(&mut self, keep: impl Fn(&SpanId) -> bool) {
        self.by_prefix.retain(|_, spans| {
            spans.retain(|(_, id)| keep(id));
            !spans.is_empty()
        });
        self.lengths = self.by_prefix.keys().map(Bytes::len).collect();
    }

    pub(super) fn containing(&self, key: &[u8]) -> impl Iterator<Item = SpanId> {
        let candidates = self.lengths.range(..=key.len()).filter_map(|length| self.by_prefix.get(&key[..*length]));
        candidates.flatten().filter(|(span, _)| span.contains(key)).map(|(_, id)| *id)
    }
}

#[cfg(test)]
mod tests {
    use drover_types::End;

    use super::*;

    #[test]
    fn a_key_finds_exactly_the_spans_that_contain_it() {
        let keys: [&[u8]; 9] = [b"", b"\0", b"a", b"a\0", b"a\0\0", b"ab", b"a\xff", b"b", b"\xff\xff"];
        let ends = || keys.iter().map(|key| End::Key(Bytes::from(*key))).chain([End::Unbounded]);
        let spans = keys.iter().flat_map(|start| ends().filter_map(|end| Interval::new(*start, end).ok()));
        let mut spans: Vec<_> = spans.zip((0..).map(SpanId)).collect();
        let mut table = SpanTable::default();
        spans.iter().for_each(|(span, id)| table.insert(span.clone(), *id));
        for step in 1..4 {
            table.retain(|id| id.0.is_multiple_of(step));
            spans.retain(|(_, id)| id.0.is_multiple_of(step));
            assert!(spans.iter().all(|(span, id)| table.get(span) == Some(*id)));
            for key in keys {
                let expect = spans.iter().filter(|(span, _)| span.contains(key)).map(|(_, id)| *id);
                assert_eq!(table.containing(key).collect::<BTreeSet<_>>(), expect.collect());
            }
        }
    }
}
