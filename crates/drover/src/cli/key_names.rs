//! Translates between the keys that a keyspace stores and the names that its users know.
//!
//! Each row of a Redis key, a DynamoDB table or an SQS queue starts with the memcomparable encoding of its name.

use bytes::Bytes;
use drover_client::{Client, Error, Keyspace};
use drover_keys::{End, Interval, memcomparable};
use serde_json::{Map, Value};

use super::notation::Notation;

/// Starts the rows that belong to no name, such as scripts and published messages.
const INTERNAL: &[u8] = b"\0\0";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyNames {
    Plain,
    Redis,
    Tables,
    Queues,
}

impl KeyNames {
    pub fn of(keyspace: &Keyspace) -> Self {
        match keyspace.served.as_ref().map(|served| served.protocol.as_str()) {
            Some("redis") => Self::Redis,
            Some("dynamodb") => Self::Tables,
            Some("sqs") => Self::Queues,
            _ => Self::Plain,
        }
    }

    /// The names in the client's keyspace.
    pub async fn fetch(client: &Client) -> Result<Self, Error> {
        match client.keyspace_id() {
            0 => Ok(Self::Plain),
            _ => Ok(Self::of(&client.keyspace_status(client.keyspace_name(), false).await?)),
        }
    }

    /// Explains why `drover get` finds no key of a name.
    pub fn hint(self) -> Option<&'static str> {
        match self {
            Self::Plain => None,
            Self::Redis => Some("this keyspace stores Redis keys under encoded names; read them with redis-cli"),
            Self::Tables => Some("this keyspace stores tables as encoded rows; read them with a DynamoDB client"),
            Self::Queues => Some("this keyspace stores queues as encoded rows; read them with an SQS client"),
        }
    }

    /// The key of a name's first row.
    pub fn first_row(self, name: &Bytes) -> Bytes {
        self.encode(name, memcomparable::encode_into)
    }

    /// All rows of these names.
    pub fn rows(self, names: &Interval) -> Interval {
        // Without the terminator, the rows of a prefix end where a grant on that prefix ends.
        let end = names.end().as_key().map(|end| self.encode(end, memcomparable::encode_open_into));
        Interval::new(self.first_row(names.start()), end.map_or(End::Unbounded, End::Key))
            .expect("the encoding preserves order")
    }

    fn encode(self, name: &Bytes, encode: fn(&[u8], &mut Vec<u8>)) -> Bytes {
        if self == Self::Plain {
            return name.clone();
        }
        let mut key = Vec::new();
        encode(name, &mut key);
        key.into()
    }

    /// The name that a row belongs to, and the rest of the row's key.
    fn decode(self, key: &[u8]) -> Option<(Vec<u8>, &[u8])> {
        let (name, length) = (self != Self::Plain).then(|| memcomparable::decode(key))?.ok()?;
        Some((name, &key[length..]))
    }

    pub fn format(self, notation: Notation, key: &[u8]) -> String {
        match self.decode(key) {
            Some((name, [])) => notation.format(&name),
            Some((name, rest)) => format!("{} (row {})", notation.format(&name), notation.format(rest)),
            None if self != Self::Plain && key.starts_with(INTERNAL) => format!("{} (internal)", notation.format(key)),
            None => notation.format(key),
        }
    }

    /// Adds the name that the row belongs to, if any.
    pub fn add_json(self, notation: Notation, object: &mut Map<String, Value>, key: &[u8]) {
        let member = match self {
            Self::Plain => return,
            Self::Redis => "redis_key",
            Self::Tables => "table",
            Self::Queues => "queue",
        };
        if let Some((name, _)) = self.decode(key) {
            notation.add_json(object, member, &name);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_the_rows_of_redis_keys_are_decoded() {
        let keys: [&[u8]; 4] = [b"a\0\xffb\0\x01", b"jobs\0\x01\x07f", b"\0\0m", b"jo"];
        let texts = keys.map(|key| KeyNames::Redis.format(Notation::Escaped, key));
        assert_eq!(texts, [r"a\x00b", r"jobs (row \x07f)", r"\x00\x00m (internal)", "jo"]);
        assert_eq!(KeyNames::Plain.format(Notation::Escaped, b"a\0\x01"), r"a\x00\x01");
    }

    fn name() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(prop::sample::select(&[0, 1, 2, 0xff][..]), 0..3).prop_map(Bytes::from)
    }

    proptest! {
        #[test]
        fn a_key_or_prefix_selects_exactly_the_rows_of_its_names(given in name(), name in name(), rest in name()) {
            let row = [KeyNames::Redis.first_row(&name), rest].concat();
            for names in [Interval::point(given.clone()), Interval::prefix(given)] {
                let rows = KeyNames::Redis.rows(&names);
                prop_assert_eq!(rows.contains(&row), names.contains(&name));
                prop_assert!(!rows.contains(INTERNAL));
            }
        }
    }
}
