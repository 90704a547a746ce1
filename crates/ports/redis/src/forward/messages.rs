//! The encoding of forwarded commands and their outputs. It is protobuf, because a round trip through RESP would not
//! preserve every type of reply.

use bytes::Bytes;
use prost::{Message, Oneof};

use crate::Reply;
use crate::redeliver::Recording;

/// The deepest reply that can be forwarded. It stays well within the protobuf decoder's limit of 100 nested messages.
const MAX_DEPTH: usize = 32;

#[derive(Clone, PartialEq, Message)]
pub(super) struct Input {
    #[prost(bool, tag = "1")]
    pub resp3: bool,
    #[prost(oneof = "Unit", tags = "2, 3, 4, 5")]
    pub unit: Option<Unit>,
    #[prost(message, optional, tag = "10")]
    pub recording: Option<Recording>,
}

#[derive(Clone, PartialEq, Oneof)]
pub(crate) enum Unit {
    #[prost(message, tag = "2")]
    Single(Words),
    /// The second word is the name of the script instead of its source.
    #[prost(message, tag = "3")]
    NamedScript(Words),
    #[prost(message, tag = "4")]
    Exec(Exec),
    /// A blocking pop that has waited.
    #[prost(message, tag = "5")]
    Retry(Waiter),
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Words {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub words: Vec<Bytes>,
    /// The name under which the executor should remember the script.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub script_name: Option<Bytes>,
}

impl From<&[Bytes]> for Words {
    fn from(words: &[Bytes]) -> Self {
        Self { words: words.to_vec(), script_name: None }
    }
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Exec {
    #[prost(message, repeated, tag = "1")]
    pub commands: Vec<Words>,
    #[prost(message, repeated, tag = "2")]
    pub watches: Vec<Watch>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Watch {
    #[prost(bytes = "bytes", tag = "1")]
    pub meta_row: Bytes,
    #[prost(uint64, tag = "2")]
    pub since: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Waiter {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub command: Vec<Bytes>,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub names: Vec<Bytes>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Output {
    #[prost(message, required, tag = "1")]
    pub reply: Value,
    #[prost(message, required, tag = "2")]
    pub changes: Changes,
    /// The keys to wait for, if a blocking pop found nothing.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub blocked_on: Vec<Bytes>,
    #[prost(uint64, optional, tag = "4")]
    pub timeout_us: Option<u64>,
    /// The keys of the records that a pop wrote, if its input had a `recording`.
    #[prost(bytes = "bytes", repeated, tag = "10")]
    pub records: Vec<Bytes>,
}

/// What a forwarded unit added and removed. The origin needs it to keep the connection's credit for a full disk
/// (`dispatch::space`).
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Changes {
    #[prost(bool, tag = "1")]
    pub pops: bool,
    #[prost(bool, tag = "2")]
    pub unschedules: bool,
    #[prost(uint64, tag = "3")]
    pub removed_bytes: u64,
    #[prost(uint64, tag = "4")]
    pub added_bytes: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Value {
    /// The type's byte in RESP3, or `N` for the null array.
    #[prost(uint32, tag = "1")]
    kind: u32,
    #[prost(bytes = "bytes", tag = "2")]
    text: Bytes,
    /// An integer, a boolean, or the bits of a double.
    #[prost(sint64, tag = "3")]
    number: i64,
    /// A map's keys and values alternate.
    #[prost(message, repeated, tag = "4")]
    items: Vec<Value>,
}

impl Value {
    /// Returns `None` for a reply that is too deep, or that no data command gives.
    pub fn of(reply: Reply, depth: usize) -> Option<Self> {
        let bare = |kind: char| Self { kind: kind.into(), ..Self::default() };
        let list = |kind, items: Vec<Reply>| {
            let items = items.into_iter().map(|item| Self::of(item, depth + 1)).collect::<Option<_>>()?;
            Some(Self { items, ..bare(kind) })
        };
        Some(match reply {
            _ if depth > MAX_DEPTH => return None,
            Reply::Simple(text) => Self { text, ..bare('+') },
            Reply::Error(text) => Self { text, ..bare('-') },
            Reply::Bulk(text) => Self { text, ..bare('$') },
            Reply::Verbatim(text) => Self { text, ..bare('=') },
            Reply::BigNumber(text) => Self { text, ..bare('(') },
            Reply::Integer(number) => Self { number, ..bare(':') },
            Reply::Boolean(truth) => Self { number: truth.into(), ..bare('#') },
            Reply::Double(double) => Self { number: double.to_bits().cast_signed(), ..bare(',') },
            Reply::Null => bare('_'),
            Reply::NullArray => bare('N'),
            Reply::Array(items) => list('*', items)?,
            Reply::Set(items) => list('~', items)?,
            Reply::Map(pairs) => list('%', pairs.into_iter().flat_map(<[_; 2]>::from).collect())?,
            _ => return None,
        })
    }

    pub fn into_reply(self) -> Option<Reply> {
        let Self { kind, text, number, items } = self;
        let items: Vec<_> = items.into_iter().map(Self::into_reply).collect::<Option<_>>()?;
        Some(match char::from_u32(kind)? {
            '+' => Reply::Simple(text),
            '-' => Reply::Error(text),
            '$' => Reply::Bulk(text),
            '=' => Reply::Verbatim(text),
            '(' => Reply::BigNumber(text),
            ':' => Reply::Integer(number),
            '#' => Reply::Boolean(number != 0),
            ',' => Reply::Double(f64::from_bits(number.cast_unsigned())),
            '_' => Reply::Null,
            'N' => Reply::NullArray,
            '*' => Reply::Array(items),
            '~' => Reply::Set(items),
            '%' => {
                let mut items = items.into_iter();
                Reply::Map(std::iter::from_fn(|| items.next().zip(items.next())).collect())
            }
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_of_reply_survives_at_the_greatest_depth() {
        let texts =
            [Reply::Simple, Reply::Error, Reply::Bulk, Reply::Verbatim, Reply::BigNumber].map(|of| of("1".into()));
        let others =
            [Reply::Integer(i64::MIN), Reply::Boolean(true), Reply::Double(-0.1), Reply::Null, Reply::NullArray];
        let all = Reply::Map(vec![(Reply::array(texts), Reply::Set(others.into()))]);
        let deep = (2..MAX_DEPTH).fold(all, |inner, _| Reply::array([inner]));
        let bytes = Output { reply: Value::of(deep.clone(), 0).unwrap(), ..Output::default() }.encode_to_vec();
        assert_eq!(Output::decode(&bytes[..]).unwrap().reply.into_reply().as_ref(), Some(&deep));
        assert_eq!(Value::of(Reply::array([deep]), 0), None);
    }

    #[test]
    fn a_recorded_pop_has_these_bytes() {
        let recording = Some(Recording {
            owner: 1,
            connection: 2,
            pop: 3,
            lists: vec!["q".into()],
            spare: "s".into(),
            if_job: Vec::new(),
        });
        let bytes = b"\x52\x13\x09\x01\0\0\0\0\0\0\0\x10\x02\x18\x03\x22\x01q\x2a\x01s";
        assert_eq!(Input { recording, ..Input::default() }.encode_to_vec(), bytes);
        assert_eq!(Output { records: vec!["r".into()], ..Output::default() }.encode_to_vec(), b"\x0a\0\x12\0\x52\x01r");
    }

    #[test]
    fn the_messages_have_these_bytes() {
        let words = vec![Bytes::from("w")];
        let watches = vec![Watch { meta_row: "h".into(), since: 1 }];
        for (unit, bytes) in [
            (Unit::Single(Words { words: vec![], script_name: Some("n".into()) }), &b"\x12\x03\x12\x01n"[..]),
            (Unit::NamedScript(words[..].into()), b"\x1a\x03\x0a\x01w"),
            (
                Unit::Exec(Exec { commands: vec![Words::default()], watches }),
                b"\x22\x09\x0a\0\x12\x05\x0a\x01h\x10\x01",
            ),
            (Unit::Retry(Waiter { command: words.clone(), names: words.clone() }), b"\x2a\x06\x0a\x01w\x12\x01w"),
        ] {
            assert_eq!(
                Input { resp3: true, unit: Some(unit), recording: None }.encode_to_vec(),
                [b"\x08\x01", bytes].concat()
            );
        }
        let reply = Value { kind: 1, text: "t".into(), number: -1, items: vec![Value::default()] };
        let changes = Changes { pops: true, unschedules: true, removed_bytes: 2, added_bytes: 3 };
        let bytes = b"\x0a\x09\x08\x01\x12\x01t\x18\x01\x22\0\x12\x08\x08\x01\x10\x01\x18\x02\x20\x03\x1a\x01w\x20\x04";
        assert_eq!(
            Output { reply, changes, blocked_on: words, timeout_us: Some(4), records: vec![] }.encode_to_vec(),
            bytes
        );
    }
}
