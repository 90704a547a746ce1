//! DynamoDB's JSON, in which a value is an object with its type as the only key: `{"N": "1.5"}`.

use std::collections::BTreeSet;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::ser::{Serialize, SerializeMap, Serializer};
use serde_json::{Map, Value as Json};

use crate::error::{Error, Result, excerpt, invalid, invalid_parameter};
use crate::value::{MAX_NESTING, TOO_DEEP, TYPE_NAMES};
use crate::{Item, MAX_ITEM_BYTES, Number, Value, item_size};

/// Reads an item or a key. Fails if a value is invalid, or if the item is too large or too deeply nested.
pub fn item_from_json(json: &Json) -> Result<Item> {
    let item = map(json, 1)?;
    if item_size(&item) > MAX_ITEM_BYTES {
        return Err(too_large());
    }
    item.keys().try_for_each(|name| check_name(name))?;
    Ok(item)
}

impl Value {
    /// Reads a value. Fails if it is invalid or too deeply nested.
    pub fn from_json(json: &Json) -> Result<Self> {
        value(json, 1)
    }
}

pub(crate) fn check_name(name: &str) -> Result<()> {
    match name.len() {
        0 => Err(invalid_parameter("Empty attribute name")),
        1..65536 => Ok(()),
        _ => Err(invalid_parameter("Attribute name is too large, must be less than 65536 bytes")),
    }
}

fn value(json: &Json, level: usize) -> Result<Value> {
    if level > MAX_NESTING {
        return Err(invalid(TOO_DEEP));
    }
    // As everywhere in AWS's JSON protocol, null and unknown fields are ignored.
    let mut fields = object(json)?.iter().filter(|(name, json)| !json.is_null() && TYPE_NAMES.contains(&name.as_str()));
    let not_one =
        |how| invalid(format!("Supplied AttributeValue {how}, must contain exactly one of the supported datatypes"));
    let (name, json) = fields.next().ok_or_else(|| not_one("is empty"))?;
    if fields.next().is_some() {
        return Err(not_one("has more than one datatypes set"));
    }
    Ok(match name.as_str() {
        "S" => Value::S(string(json)?.into()),
        "N" => Value::N(number(json)?),
        "B" => Value::B(binary(json)?),
        "BOOL" => Value::Bool(boolean(json)?),
        "L" => Value::L(array(json)?.iter().map(|json| value(json, level + 1)).collect::<Result<_>>()?),
        "M" => Value::M(map(json, level + 1)?),
        "SS" => Value::Ss(set(json, |json| string(json).map(String::from), "An string set  may not be empty")?),
        "NS" => Value::Ns(set(json, number, "An number set  may not be empty")?),
        "BS" => Value::Bs(set(json, binary, "Binary sets should not be empty")?),
        "NULL" if boolean(json)? => Value::Null,
        _ => return Err(invalid("Null attribute value types must have the value of true")),
    })
}

fn map(json: &Json, level: usize) -> Result<Item> {
    let mut item = Item::new();
    for (name, json) in object(json)? {
        item.insert(name.clone(), value(json, level)?);
    }
    Ok(item)
}

fn set<T: Ord>(json: &Json, member: fn(&Json) -> Result<T>, if_empty: &str) -> Result<BTreeSet<T>> {
    let (members, mut set) = (array(json)?, BTreeSet::new());
    for json in members {
        if !set.insert(member(json)?) {
            let shown = members.iter().filter_map(Json::as_str).take(16).map(excerpt).collect::<Vec<_>>().join(", ");
            return Err(invalid_parameter(&format!("Input collection [{shown}] contains duplicates.")));
        }
    }
    if set.is_empty() { Err(invalid_parameter(if_empty)) } else { Ok(set) }
}

pub(crate) fn object(json: &Json) -> Result<&Map<String, Json>> {
    json.as_object().ok_or_else(|| mistyped(json, "Map"))
}

pub(crate) fn string(json: &Json) -> Result<&str> {
    json.as_str().ok_or_else(|| mistyped(json, "String"))
}

fn array(json: &Json) -> Result<&[Json]> {
    let array = json.as_array().ok_or_else(|| mistyped(json, "List"))?;
    if array.len() > MAX_ITEM_BYTES { Err(too_large()) } else { Ok(array) }
}

fn boolean(json: &Json) -> Result<bool> {
    json.as_bool().ok_or_else(|| mistyped(json, "Boolean"))
}

fn number(json: &Json) -> Result<Number> {
    string(json)?.parse()
}

fn binary(json: &Json) -> Result<Vec<u8>> {
    BASE64_STANDARD.decode(string(json)?).map_err(|error| Error::Serialization(format!("Invalid Base64: {error}")))
}

fn too_large() -> Error {
    invalid("Item size has exceeded the maximum allowed size")
}

fn mistyped(json: &Json, expected: &str) -> Error {
    let found = match json {
        Json::Object(_) => return Error::Serialization("Start of structure or map found where not expected".into()),
        Json::Array(_) => return Error::Serialization("Start of list found where not expected".into()),
        Json::Null => "NULL",
        Json::Bool(true) => "TRUE",
        Json::Bool(false) => "FALSE",
        Json::Number(_) => "NUMBER",
        Json::String(_) => "STRING",
    };
    Error::Serialization(format!("{found}_VALUE cannot be converted to {expected}"))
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
