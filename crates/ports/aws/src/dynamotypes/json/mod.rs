//! DynamoDB's JSON, in which a value is an object with its type as the only key: `{"N": "1.5"}`.

mod reader;

use std::fmt;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
pub(crate) use reader::MAX_MAPS;
use reader::{Shape, read};
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::value::RawValue;
use serde_json::{Map, Value as Json};

use crate::dynamotypes::error::{Error, Result, invalid, invalid_parameter};
use crate::dynamotypes::{Item, MAX_ITEM_BYTES, Number, Value, item_size};

/// The limit for all of a request's placeholders, and so for any value.
pub(crate) const MAX_VALUES_BYTES: usize = 2 << 20;

/// Reads an item or a key. Fails if a value is invalid, or if the item is too large or too deeply nested.
pub fn item_from_json(json: &Json) -> Result<Item> {
    check_item(read(json, Shape::M, MAX_ITEM_BYTES).map(members)?)
}

/// Like [`item_from_json`], without building a tree.
pub fn item_from_text(text: &str) -> Result<Item> {
    check_item(map_from_text(text, MAX_ITEM_BYTES)?)
}

impl Value {
    /// Reads a value. Fails if it is invalid or too deeply nested.
    pub fn from_json(json: &Json) -> Result<Self> {
        read(json, Shape::Typed, MAX_VALUES_BYTES)
    }
}

/// Reads values by name. It may stop early if they exceed `max_bytes`.
pub(crate) fn map_from_text(text: &str, max_bytes: usize) -> Result<Item> {
    let mut input = serde_json::Deserializer::from_str(text);
    let map = read(&mut input, Shape::M, max_bytes)?;
    input.end().map_err(malformed).map(|()| members(map))
}

/// Reads one value. It may stop early if that exceeds `max_bytes`.
pub(crate) fn value_from_text(text: &RawValue, max_bytes: usize) -> Result<Value> {
    read(text, Shape::Typed, max_bytes)
}

fn members(map: Value) -> Item {
    let Value::M(members) = map else { unreachable!("the reader was asked for a map") };
    members
}

fn check_item(item: Item) -> Result<Item> {
    if item_size(&item) > MAX_ITEM_BYTES {
        return Err(too_large());
    }
    item.keys().try_for_each(|name| check_name(name))?;
    Ok(item)
}

pub(crate) fn check_name(name: &str) -> Result<()> {
    match name.len() {
        0 => Err(invalid_parameter("Empty attribute name")),
        1..65536 => Ok(()),
        _ => Err(invalid_parameter("Attribute name is too large, must be less than 65536 bytes")),
    }
}

pub(crate) fn object(json: &Json) -> Result<&Map<String, Json>> {
    json.as_object().ok_or_else(|| mistyped_json(json, "Map"))
}

pub(crate) fn string(json: &Json) -> Result<&str> {
    json.as_str().ok_or_else(|| mistyped_json(json, "String"))
}

fn too_large() -> Error {
    invalid("Item size has exceeded the maximum allowed size")
}

fn malformed(error: impl fmt::Display) -> Error {
    Error::Serialization(format!("invalid JSON: {error}"))
}

fn mistyped_json(json: &Json, expected: &str) -> Error {
    let found = match json {
        Json::Object(_) => return unexpected("structure or map"),
        Json::Array(_) => return unexpected("list"),
        Json::Null => "NULL",
        Json::Bool(true) => "TRUE",
        Json::Bool(false) => "FALSE",
        Json::Number(_) => "NUMBER",
        Json::String(_) => "STRING",
    };
    mistyped(found, expected)
}

fn mistyped(found: &str, expected: &str) -> Error {
    Error::Serialization(format!("{found}_VALUE cannot be converted to {expected}"))
}

fn unexpected(container: &str) -> Error {
    Error::Serialization(format!("Start of {container} found where not expected"))
}

impl Serialize for Number {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        let base64 = |bytes| BASE64_STANDARD.encode(bytes);
        let mut object = serializer.serialize_map(Some(1))?;
        object.serialize_key(self.type_name())?;
        match self {
            Self::S(text) => object.serialize_value(text),
            Self::N(number) => object.serialize_value(number),
            Self::B(bytes) => object.serialize_value(&base64(bytes)),
            Self::Bool(flag) => object.serialize_value(flag),
            Self::Null => object.serialize_value(&true),
            Self::L(list) => object.serialize_value(list),
            Self::M(map) => object.serialize_value(map),
            Self::Ss(set) => object.serialize_value(set),
            Self::Ns(set) => object.serialize_value(set),
            Self::Bs(set) => object.serialize_value(&set.iter().map(base64).collect::<Vec<_>>()),
        }?;
        object.end()
    }
}
