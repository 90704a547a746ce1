//! Serializes ids, timestamps and keys in the form that the command line prints.
//!
//! Every string of an inspection goes through this module. It borrows from the input, so a wrong length allocates nothing.

use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::str::FromStr;

use bytes::Bytes;
use drover_types::{escape, unescape};
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub fn serialize<S: Serializer>(value: &impl Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&value.to_string())
}

pub fn deserialize<'de, T: FromStr<Err: Display>, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    deserializer.deserialize_str(Parse(PhantomData))
}

struct Parse<T>(PhantomData<T>);

impl<T: FromStr<Err: Display>> Visitor<'_> for Parse<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<T, E> {
        text.parse().map_err(E::custom)
    }
}

/// A key that is serialized with escapes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key(pub(crate) Bytes);

impl AsRef<[u8]> for Key {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Serialize for Key {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&escape(&self.0))
    }
}

impl<'de> Deserialize<'de> for Key {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text: String = deserialize(deserializer)?;
        unescape(&text).map(|raw| Self(raw.into())).map_err(D::Error::custom)
    }
}

pub mod optional {
    use drover_types::Timestamp;

    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Present(#[serde(with = "super")] Timestamp);

    pub fn serialize<S: Serializer>(value: &Option<Timestamp>, serializer: S) -> Result<S::Ok, S::Error> {
        value.map(Present).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Timestamp>, D::Error> {
        Ok(Option::deserialize(deserializer)?.map(|Present(at)| at))
    }
}

pub mod interval {
    use drover_types::{End, Interval};

    use super::*;

    #[derive(Serialize, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Bounds {
        start: Key,
        end: Option<Key>,
    }

    pub fn serialize<S: Serializer>(value: &Interval, serializer: S) -> Result<S::Ok, S::Error> {
        Bounds { start: Key(value.start().clone()), end: value.end().as_key().cloned().map(Key) }.serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Interval, D::Error> {
        let Bounds { start, end } = Bounds::deserialize(deserializer)?;
        Interval::new(start.0, end.map_or(End::Unbounded, |end| End::Key(end.0))).map_err(D::Error::custom)
    }
}

pub mod keyspaces {
    use drover_catalog::keyspace::Keyspaces;
    use drover_wire::{decode_keyspaces, encode_keyspaces};

    use super::*;

    pub fn serialize<S: Serializer>(value: &Keyspaces, serializer: S) -> Result<S::Ok, S::Error> {
        Key(encode_keyspaces(value)).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Keyspaces, D::Error> {
        decode_keyspaces(&Key::deserialize(deserializer)?.0).map_err(D::Error::custom)
    }
}
