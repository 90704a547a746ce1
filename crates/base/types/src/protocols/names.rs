//! Translates between the names that a protocol's clients use and the keys of its rows.

use bytes::Bytes;

use crate::protocols::{INTERNAL_PREFIX, Protocol};
use crate::{End, Interval, memcomparable};

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Names {
    /// A name is its row's key.
    Plain,
    /// Likewise, but a leading `00` is stored as `00 01`. Tools show and take the stored keys.
    LeadingZeroEscaped,
    /// Each row of an object starts with the memcomparable encoding of its name.
    Encoded {
        /// Every write of an object uses its first row, so a split within it divides no load and makes commits two-phase.
        stay_together: bool,
        /// Otherwise a grant is not encoded, and one that ends with a zero byte covers exactly one name.
        may_contain_zero: bool,
        /// The field for the name in the CLI's JSON.
        json_field: &'static str,
        /// Explains why `drover get` finds no key of a name.
        hint: &'static str,
    },
}

impl Protocol {
    /// Whether each row starts with the memcomparable encoding of a name.
    pub fn encodes_names(&self) -> bool {
        matches!(self.names, Names::Encoded { .. })
    }

    /// The prefix of the rows that a grant on `prefix` covers.
    pub fn stored_prefix(&self, prefix: &Bytes) -> Bytes {
        match (&self.names, &prefix[..]) {
            (Names::LeadingZeroEscaped, [0, rest @ ..]) => [&[0, 1], rest].concat().into(),
            (Names::Encoded { may_contain_zero: true, .. }, _) => self.encode(prefix, memcomparable::encode_open_into),
            (Names::Plain | Names::LeadingZeroEscaped | Names::Encoded { .. }, _) => prefix.clone(),
        }
    }

    /// The key of a name's first row.
    pub fn first_row(&self, name: &Bytes) -> Bytes {
        self.encode(name, memcomparable::encode_into)
    }

    /// All rows of these names.
    pub fn rows(&self, names: &Interval) -> Interval {
        // Without the terminator, the rows of a prefix end where a grant on that prefix ends.
        let end = names.end().as_key().map(|end| self.encode(end, memcomparable::encode_open_into));
        Interval::new(self.first_row(names.start()), end.map_or(End::Unbounded, End::Key))
            .expect("the encoding preserves order")
    }

    /// Like [`Protocol::rows`], for names exactly as clients write them. `None` if no valid name lies in the range.
    pub fn object_rows(&self, names: &Interval) -> Option<Interval> {
        if self.names != Names::LeadingZeroEscaped {
            return Some(self.rows(names));
        }
        let end = names.end().as_key().map_or(End::Unbounded, |end| End::Key(self.stored_prefix(end)));
        Interval::new(self.stored_prefix(names.start().max(&Bytes::from_static(&[0]))), end).ok()
    }

    fn encode(&self, name: &Bytes, encode: fn(&[u8], &mut Vec<u8>)) -> Bytes {
        match self.names {
            Names::Plain | Names::LeadingZeroEscaped => name.clone(),
            Names::Encoded { .. } => {
                let mut key = Vec::new();
                encode(name, &mut key);
                key.into()
            }
        }
    }

    /// The encoded name that a row starts with, and the rest of its key.
    pub fn decode<'a>(&self, row: &'a [u8]) -> Option<(Vec<u8>, &'a [u8])> {
        let (name, length) = self.encodes_names().then(|| memcomparable::decode(row))?.ok()?;
        Some((name, &row[length..]))
    }

    /// Whether a row belongs to no encoded name, as a script or a published message.
    pub fn is_unnamed(&self, row: &[u8]) -> bool {
        self.encodes_names() && row.starts_with(INTERNAL_PREFIX)
    }

    /// A row or a range's bound under its object's name, such as `jobs (row \x07)`. `text` prints bytes.
    pub fn label(&self, row: &[u8], text: impl Fn(&[u8]) -> String) -> String {
        let ended = row.strip_suffix(b"\0\x02").map(|open| [open, b"\0\x01"].concat());
        match (self.decode(row), ended.as_deref().and_then(|first| self.decode(first))) {
            (Some((name, [])), _) => text(&name),
            (Some((name, rest)), _) => format!("{} (row {})", text(&name), text(rest)),
            (None, Some((name, _))) => format!("{} (end)", text(&name)),
            _ if self.is_unnamed(row) => format!("{} (internal)", text(row)),
            _ => text(row),
        }
    }

    /// The length of the prefix that `row` shares with the rows that should stay in its range.
    pub fn unsplit_prefix_bytes(&self, row: &[u8]) -> Option<usize> {
        let Names::Encoded { stay_together: true, .. } = self.names else { return None };
        self.decode(row).map(|(_, rest)| row.len() - rest.len())
    }

    /// The field for a decoded name in the CLI's JSON.
    pub fn json_field(&self) -> Option<&'static str> {
        if let Names::Encoded { json_field, .. } = self.names { Some(json_field) } else { None }
    }

    /// Explains why a native read finds no key of a name.
    pub fn hint(&self) -> Option<&'static str> {
        if let Names::Encoded { hint, .. } = self.names { Some(hint) } else { None }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::protocols::REDIS;

    fn name() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(prop::sample::select(&[0, 1, 2, 0xff][..]), 0..3).prop_map(Bytes::from)
    }

    proptest! {
        #[test]
        fn a_key_or_prefix_selects_exactly_the_rows_of_its_names(given in name(), name in name(), rest in name()) {
            let row = [REDIS.first_row(&name), rest].concat();
            for names in [Interval::point(given.clone()), Interval::prefix(given)] {
                let rows = REDIS.rows(&names);
                prop_assert_eq!(rows.contains(&row), names.contains(&name));
                prop_assert!(!rows.contains(INTERNAL_PREFIX));
            }
        }
    }
}
