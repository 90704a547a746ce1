//! Builds a JSON value exactly as the client wrote it.
//!
//! `serde_json::Value` cannot deserialize it. With the feature `raw_value`, that parses the string under the key
//! `$serde_json::private::RawValue` as further JSON, which would change a client's data and bypass the limits on memory
//! and depth.

use std::fmt;

use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::json::overhead;

/// As in [`Api::bulky`](crate::Api::bulky).
pub(crate) type Paths = &'static [&'static [&'static str]];

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Mode {
    Whole,
    /// Leaves the bulky members as text.
    Shallow,
    /// Builds nothing, and computes how much memory `Shallow` would save.
    Measure,
}

pub(crate) struct Builder {
    bulky: Paths,
    mode: Mode,
    /// The names that lead to the current value.
    path: Vec<String>,
    pub saved_bytes: usize,
}

impl Builder {
    pub fn new(bulky: Paths, mode: Mode) -> Self {
        Self { bulky, mode, path: Vec::new(), saved_bytes: 0 }
    }

    pub fn read(&mut self, text: &[u8]) -> serde_json::Result<Value> {
        let mut input = serde_json::Deserializer::from_slice(text);
        let value = self.deserialize(&mut input)?;
        input.end().map(|()| value)
    }

    fn is_bulky(&self) -> bool {
        let matches = |(step, name): (&&str, &String)| *step == "*" || step == name;
        self.bulky.iter().any(|path| path.len() == self.path.len() && path.iter().zip(&self.path).all(matches))
    }
}

impl<'de> DeserializeSeed<'de> for &mut Builder {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<Value, D::Error> {
        if self.mode == Mode::Whole || !self.is_bulky() {
            return input.deserialize_any(self);
        }
        let text = Option::<&RawValue>::deserialize(input)?.map(RawValue::get);
        if self.mode == Mode::Shallow {
            return Ok(text.into());
        }
        self.saved_bytes += overhead(text.unwrap_or_default().as_bytes()).map_err(de::Error::custom)?;
        Ok(Value::Null)
    }
}

impl<'de> Visitor<'de> for &mut Builder {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(if self.is_bulky() { Value::from(value).to_string().into() } else { value.into() })
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut input: A) -> Result<Value, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = input.next_element_seed(&mut *self)? {
            elements.extend((self.mode != Mode::Measure).then_some(element));
        }
        Ok(Value::Array(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut input: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some(name) = input.next_key()? {
            self.path.push(name);
            let value = input.next_value_seed(&mut *self)?;
            members.extend(self.path.pop().filter(|_| self.mode != Mode::Measure).map(|name| (name, value)));
        }
        Ok(Value::Object(members))
    }
}
