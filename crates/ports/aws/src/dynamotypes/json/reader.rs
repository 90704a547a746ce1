//! Reads attribute values from parsed JSON or directly from its text. The latter saves memory: a JSON tree of many
//! small values is twenty times as large as the values.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Deserialize;
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use super::{malformed, mistyped, too_large, unexpected};
use crate::dynamotypes::error::{Error, excerpt, invalid, invalid_parameter};
use crate::dynamotypes::value::{CONTAINER_BYTES, MAX_NESTING, TOO_DEEP};
use crate::dynamotypes::{Item, MAX_ITEM_BYTES, Value};

/// As many maps as fit in an item. A map takes over a hundred times its size in memory, so the larger size limit of
/// expression values must not allow more.
pub(crate) const MAX_MAPS: usize = MAX_ITEM_BYTES / CONTAINER_BYTES + 1;

pub(super) fn read<'de>(input: impl Deserializer<'de>, shape: Shape, max_bytes: usize) -> Result<Value, Error> {
    let state =
        State { spare_bytes: Cell::new(max_bytes + CONTAINER_BYTES), maps: Cell::new(0), error: Cell::new(None) };
    let value = Reader { state: &state, shape, level: usize::from(shape == Shape::Typed) }.deserialize(input);
    value.map_err(|error| state.error.take().unwrap_or_else(|| malformed(error)))
}

/// What a JSON value must be: an object that names a type, or the contents of that type.
#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(field_identifier, rename_all = "UPPERCASE")]
pub(super) enum Shape {
    S,
    N,
    B,
    Bool,
    Null,
    L,
    M,
    Ss,
    Ns,
    Bs,
    /// An object that names a type, such as `{"N": "1"}`. Unknown field names also deserialize to this variant.
    #[serde(other)]
    Typed,
}

struct State {
    /// What is left of the size limit. Containers and their elements count against it while they are read, so oversized
    /// input fails before it takes much memory.
    spare_bytes: Cell<usize>,
    /// How many maps have been read.
    maps: Cell<usize>,
    /// Why the reader stopped. It is kept here because serde's error type cannot carry it.
    error: Cell<Option<Error>>,
}

#[derive(Clone, Copy)]
struct Reader<'a> {
    state: &'a State,
    shape: Shape,
    level: usize,
}

impl Reader<'_> {
    fn check<T, E: de::Error>(self, result: Result<T, Error>) -> Result<T, E> {
        result.map_err(|error| {
            self.state.error.set(Some(error));
            E::custom("")
        })
    }

    fn spend<E: de::Error>(self, bytes: usize) -> Result<(), E> {
        let spare = self.check(self.state.spare_bytes.get().checked_sub(bytes).ok_or_else(too_large))?;
        self.state.spare_bytes.set(spare);
        Ok(())
    }

    fn element(self) -> Self {
        Self { shape: Shape::Typed, level: self.level + 1, ..self }
    }

    fn mistyped<E: de::Error>(self, found: &str) -> Result<Value, E> {
        let expected = match self.shape {
            Shape::S | Shape::N | Shape::B => "String",
            Shape::Bool | Shape::Null => "Boolean",
            Shape::L | Shape::Ss | Shape::Ns | Shape::Bs => "List",
            Shape::M | Shape::Typed => "Map",
        };
        self.check(Err(mistyped(found, expected)))
    }

    /// As everywhere in AWS's JSON protocol, null and unknown fields are ignored.
    fn typed<'de, A: MapAccess<'de>>(self, mut fields: A) -> Result<Value, A::Error> {
        let not_one = |how| {
            invalid(format!("Supplied AttributeValue {how}, must contain exactly one of the supported datatypes"))
        };
        let mut found = None;
        while let Some(shape) = fields.next_key()? {
            if shape == Shape::Typed {
                fields.next_value::<IgnoredAny>()?;
            } else if found.is_none() {
                found = fields.next_value_seed(Nullable(Self { shape, ..self }))?;
            } else if fields.next_value::<Option<IgnoredAny>>()?.is_some() {
                return self.check(Err(not_one("has more than one datatypes set")));
            }
        }
        self.check(found.ok_or_else(|| not_one("is empty")))
    }

    fn set<'de, A: SeqAccess<'de>, T: Ord>(
        self,
        mut input: A,
        parse: fn(&str) -> Result<T, Error>,
        if_empty: &str,
    ) -> Result<BTreeSet<T>, A::Error> {
        let mut set = BTreeSet::new();
        let mut shown = Vec::new();
        let mut has_duplicates = false;
        while let Some(Value::S(text)) = input.next_element_seed(Self { shape: Shape::S, ..self })? {
            self.spend(usize::from(!text.is_empty()))?;
            has_duplicates |= !set.insert(self.check(parse(&text))?);
            shown.extend((shown.len() < 16).then_some(text));
        }
        self.check(match (has_duplicates, set.is_empty()) {
            (true, _) => {
                let shown = Vec::from_iter(shown.iter().map(|text| excerpt(text))).join(", ");
                Err(invalid_parameter(&format!("Input collection [{shown}] contains duplicates.")))
            }
            (_, true) => Err(invalid_parameter(if_empty)),
            _ => Ok(set),
        })
    }
}

impl<'de> DeserializeSeed<'de> for Reader<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<Value, D::Error> {
        if self.level > MAX_NESTING {
            return self.check(Err(invalid(TOO_DEEP)));
        }
        input.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Reader<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DynamoDB JSON")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Value, E> {
        self.mistyped("NULL")
    }

    fn visit_i64<E: de::Error>(self, _: i64) -> Result<Value, E> {
        self.mistyped("NUMBER")
    }

    fn visit_u64<E: de::Error>(self, _: u64) -> Result<Value, E> {
        self.mistyped("NUMBER")
    }

    fn visit_f64<E: de::Error>(self, _: f64) -> Result<Value, E> {
        self.mistyped("NUMBER")
    }

    fn visit_bool<E: de::Error>(self, flag: bool) -> Result<Value, E> {
        match self.shape {
            Shape::Bool => Ok(Value::Bool(flag)),
            Shape::Null if flag => Ok(Value::Null),
            Shape::Null => self.check(Err(invalid("Null attribute value types must have the value of true"))),
            _ => self.mistyped(if flag { "TRUE" } else { "FALSE" }),
        }
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Value, E> {
        match self.shape {
            Shape::S => Ok(Value::S(text.into())),
            Shape::N => self.check(text.parse()).map(Value::N),
            Shape::B => self.check(binary(text)).map(Value::B),
            _ => self.mistyped("STRING"),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut input: A) -> Result<Value, A::Error> {
        match self.shape {
            Shape::L => {
                let mut list = Vec::new();
                self.spend(CONTAINER_BYTES)?;
                while let Some(element) = input.next_element_seed(self.element())? {
                    self.spend(1)?;
                    list.push(element);
                }
                Ok(Value::L(list))
            }
            Shape::Ss => self.set(input, |text| Ok(text.to_owned()), "An string set  may not be empty").map(Value::Ss),
            Shape::Ns => self.set(input, str::parse, "An number set  may not be empty").map(Value::Ns),
            Shape::Bs => self.set(input, binary, "Binary sets should not be empty").map(Value::Bs),
            _ => self.check(Err(unexpected("list"))),
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut input: A) -> Result<Value, A::Error> {
        match self.shape {
            Shape::Typed => self.typed(input),
            Shape::M => {
                let mut map = Item::new();
                self.spend(CONTAINER_BYTES)?;
                self.state.maps.update(|maps| maps + 1);
                if self.state.maps.get() > MAX_MAPS {
                    return self.check(Err(too_large()));
                }
                while let Some(name) = input.next_key()? {
                    self.spend(1)?;
                    map.insert(name, input.next_value_seed(self.element())?);
                }
                Ok(Value::M(map))
            }
            _ => self.check(Err(unexpected("structure or map"))),
        }
    }
}

/// Reads null as `None`.
struct Nullable<'a>(Reader<'a>);

impl<'de> DeserializeSeed<'de> for Nullable<'_> {
    type Value = Option<Value>;

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<Option<Value>, D::Error> {
        input.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Nullable<'_> {
    type Value = Option<Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_none<E>(self) -> Result<Option<Value>, E> {
        Ok(None)
    }

    fn visit_some<D: Deserializer<'de>>(self, input: D) -> Result<Option<Value>, D::Error> {
        self.0.deserialize(input).map(Some)
    }
}

fn binary(text: &str) -> Result<Vec<u8>, Error> {
    BASE64_STANDARD.decode(text).map_err(|error| Error::Serialization(format!("Invalid Base64: {error}")))
}

#[cfg(test)]
mod tests {
    use super::super::{MAX_VALUES_BYTES, map_from_text};
    use super::*;

    #[test]
    fn expression_values_may_have_no_more_maps_than_an_item() {
        let read = |maps| {
            let list = vec![r#"{"M":{}}"#; maps].join(",");
            map_from_text(&format!(r#"{{":v":{{"L":[{list}]}}}}"#), MAX_VALUES_BYTES)
        };
        assert!(read(MAX_MAPS - 1).is_ok());
        assert!(read(MAX_MAPS).is_err());
    }
}
