//! The list in a committed transaction's record that says where its locks remain.
//!
//! The list names each key, and never the primary. From cluster version 0.5, that of a transaction with too many keys
//! starts with the primary instead. The rest are then pairs, each the first and the last key of a *span*.

use bytes::Bytes;
use drover_types::Interval;

/// Where the unresolved locks of a transaction are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RemoteLocks<'a> {
    /// On these keys.
    Keys(&'a [Bytes]),
    /// Anywhere in these spans.
    Spans(Vec<Interval>),
}

impl<'a> RemoteLocks<'a> {
    /// Decodes the list of the transaction with this primary key.
    pub fn decode(primary: &[u8], list: &'a [Bytes]) -> Self {
        let span =
            |pair: &[Bytes]| Interval::point(pair[0].clone()).hull(&Interval::point(pair[pair.len() - 1].clone()));
        match list {
            [first, bounds @ ..] if first == primary => Self::Spans(bounds.chunks(2).map(span).collect()),
            keys => Self::Keys(keys),
        }
    }

    /// The list for spans, each given by its first and last key.
    pub fn encode_spans(primary: &'a Bytes, spans: impl IntoIterator<Item = [&'a Bytes; 2]>) -> Vec<Bytes> {
        [primary].into_iter().chain(spans.into_iter().flatten()).cloned().collect()
    }
}
