//! Reads the members of a JSON object.

use serde_json::{Map, Value};

use crate::{Error, Result};

/// The parameters of a request, or a structure in them.
///
/// As in AWS, `null` counts as absent, and a value of another JSON type is a `SerializationException`. The `required_`
/// methods fail with [`Error::missing`].
#[derive(Debug, Clone, Copy)]
pub struct Params<'a>(&'a Map<String, Value>);

impl<'a> Params<'a> {
    /// Reads an object.
    pub fn new(members: &'a Map<String, Value>) -> Self {
        Self(members)
    }

    /// Reads a value that must be an object. The error calls it `name`.
    pub fn of(value: &'a Value, name: &str) -> Result<Self> {
        value.as_object().map(Self).ok_or_else(|| mistyped(name, "an object"))
    }

    /// All members.
    pub fn members(self) -> &'a Map<String, Value> {
        self.0
    }

    /// A member of any type.
    pub fn get(self, name: &str) -> Option<&'a Value> {
        self.0.get(name).filter(|value| !value.is_null())
    }

    /// A string.
    pub fn string(self, name: &str) -> Result<Option<&'a str>> {
        self.typed(name, "a string", Value::as_str)
    }

    /// An integer.
    pub fn integer(self, name: &str) -> Result<Option<i64>> {
        self.typed(name, "an integer", Value::as_i64)
    }

    /// A boolean.
    pub fn boolean(self, name: &str) -> Result<Option<bool>> {
        self.typed(name, "a boolean", Value::as_bool)
    }

    /// A structure or a map.
    pub fn object(self, name: &str) -> Result<Option<Self>> {
        self.typed(name, "an object", |value| value.as_object().map(Self))
    }

    /// A list of any values.
    pub fn list(self, name: &str) -> Result<Option<&'a [Value]>> {
        self.typed(name, "a list", |value| value.as_array().map(Vec::as_slice))
    }

    /// A list of strings.
    pub fn strings(self, name: &str) -> Result<Option<Vec<&'a str>>> {
        self.typed(name, "a list of strings", |value| value.as_array()?.iter().map(Value::as_str).collect())
    }

    /// A list of structures.
    pub fn objects(self, name: &str) -> Result<Option<Vec<Self>>> {
        self.typed(name, "a list of objects", |value| {
            value.as_array()?.iter().map(|element| element.as_object().map(Self)).collect()
        })
    }

    /// A map whose values are strings.
    pub fn string_map(self, name: &str) -> Result<Option<Vec<(&'a str, &'a str)>>> {
        self.typed(name, "a map of strings", |value| {
            value.as_object()?.iter().map(|(key, value)| Some((key.as_str(), value.as_str()?))).collect()
        })
    }

    /// A string that must be present.
    pub fn required_string(self, name: &str) -> Result<&'a str> {
        self.string(name)?.ok_or_else(|| Error::missing(name))
    }

    /// A structure or a map that must be present.
    pub fn required_object(self, name: &str) -> Result<Self> {
        self.object(name)?.ok_or_else(|| Error::missing(name))
    }

    /// A list of structures that must be present.
    pub fn required_objects(self, name: &str) -> Result<Vec<Self>> {
        self.objects(name)?.ok_or_else(|| Error::missing(name))
    }

    /// Fails with [`Error::unsupported`] if any of these parameters is present.
    pub fn refuse(self, names: &[&str]) -> Result<()> {
        let present = names.iter().find(|name| self.get(name).is_some());
        present.map_or(Ok(()), |name| Err(Error::unsupported(format_args!("the parameter {name}"))))
    }

    fn typed<T>(self, name: &str, expected: &str, read: fn(&'a Value) -> Option<T>) -> Result<Option<T>> {
        self.get(name).map(|value| read(value).ok_or_else(|| mistyped(name, expected))).transpose()
    }
}

fn mistyped(name: &str, expected: &str) -> Error {
    Error::serialization(format!("{name} must be {expected}"))
}
