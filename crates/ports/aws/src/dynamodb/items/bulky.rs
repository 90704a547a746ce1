//! Handles the *bulky* members of a request, such as items and expression values. In a large request the port leaves
//! them as JSON text, because parsing all of them at once could take a hundred times the memory.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::response::{Text, text};
use crate::{Error, Params};

pub(super) const ITEM: &str = "Item";
pub(super) const VALUES: &str = "ExpressionAttributeValues";

/// For [`Api::bulky`](crate::Api::bulky).
pub(crate) const BULKY: &[&[&str]] = &[
    &[ITEM],
    &[VALUES],
    &["AttributeUpdates"],
    &["Expected"],
    &["KeyConditions"],
    &["QueryFilter"],
    &["ScanFilter"],
    &["TransactItems", "*", ITEM],
    &["TransactItems", "*", VALUES],
    &["RequestItems", "*", "*", ITEM],
    &["RequestItems", "*", "*", VALUES],
];

/// The JSON text of `Item` or `ExpressionAttributeValues`, if `name` is one of them and was left unparsed.
pub(super) fn text_of<'a>(params: Params<'a>, name: &str) -> Option<&'a str> {
    params.members().get(name)?.as_str().filter(|_| [ITEM, VALUES].contains(&name))
}

pub(super) fn has_text(params: Params<'_>) -> bool {
    text_bytes(params) > 0
}

/// The size of all members that are text.
pub(super) fn text_bytes(params: Params<'_>) -> usize {
    BULKY.iter().filter(|path| path.len() == 1).filter_map(|path| params.get(path[0])?.as_str()).map(str::len).sum()
}

/// Serializes an entry of a batch or a transaction as the client sent it, with its unparsed members as JSON instead of
/// strings.
pub(super) fn restored(entry: &Json) -> Text {
    let Some(actions) = entry.as_object() else { return text(entry) };
    let restore = |action: &Json| {
        let Some(members) = action.as_object() else { return text(action) };
        let member = |name: &str, json| match text_of(Params::new(members), name) {
            Some(raw) => RawValue::from_string(raw.to_owned()).expect("the port has checked the syntax"),
            None => text(json),
        };
        text(&BTreeMap::from_iter(members.iter().map(|(name, json)| (name, member(name, json)))))
    };
    text(&BTreeMap::from_iter(actions.iter().map(|(kind, action)| (kind, restore(action)))))
}

/// An entry as compact JSON with sorted members, whether or not parts of it are text.
pub(super) fn canonical(entry: &Json) -> Result<Vec<u8>, Error> {
    let mut actions = entry.as_object().into_iter().flatten().filter_map(|(_, action)| action.as_object());
    let mut bytes = Vec::new();
    match actions.any(|action| has_text(Params::new(action))) {
        true => Canonical(&mut bytes).deserialize(&*restored(entry)),
        false => serde_json::to_writer(&mut bytes, entry),
    }
    .map_err(|error| Error::serialization(format!("the body is not valid JSON: {error}")))?;
    Ok(bytes)
}

/// Copies JSON to a buffer in canonical form, without building a tree.
struct Canonical<'a>(&'a mut Vec<u8>);

impl Canonical<'_> {
    fn write<E: de::Error>(self, scalar: impl Serialize) -> Result<(), E> {
        serde_json::to_writer(self.0, &scalar).map_err(E::custom)
    }

    /// Appends a closing bracket, in place of any trailing comma.
    fn close(self, bracket: u8) {
        self.0.pop_if(|last| *last == b',');
        self.0.push(bracket);
    }
}

impl<'de> DeserializeSeed<'de> for Canonical<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        input.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Canonical<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any JSON value")
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        self.write(())
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<(), E> {
        self.write(value)
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<(), E> {
        self.write(value)
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<(), E> {
        self.write(value)
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<(), E> {
        self.write(value)
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<(), E> {
        self.write(value)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut input: A) -> Result<(), A::Error> {
        self.0.push(b'[');
        while input.next_element_seed(Canonical(self.0))?.is_some() {
            self.0.push(b',');
        }
        self.close(b']');
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut input: A) -> Result<(), A::Error> {
        let mut members = BTreeMap::<String, Vec<u8>>::new();
        while let Some(name) = input.next_key()? {
            let mut value = Vec::new();
            input.next_value_seed(Canonical(&mut value))?;
            members.insert(name, value);
        }
        self.0.push(b'{');
        for (name, value) in members {
            Canonical(self.0).write(name)?;
            self.0.push(b':');
            self.0.extend(value);
            self.0.push(b',');
        }
        self.close(b'}');
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_entry_is_the_same_as_text_and_as_a_tree() {
        let item =
            r#"{ "b": {"L": [{"NULL": true}, {"M": {}}, {"L": []}], "x": [null, 1, -1, 1e0]}, "a": {"S": "\u0031,"} }"#;
        let entry = |item: Json| json!({"Put": {"Item": item, "TableName": "t"}, "Other": 1});
        let as_text = entry(item.into());
        let tree = entry(item.parse().unwrap());
        assert_eq!(restored(&as_text).get().parse::<Json>().unwrap(), tree);
        assert_eq!(canonical(&as_text).unwrap(), tree.to_string().into_bytes());
    }
}
