//! Reads one parameter member by member, so that its limit applies before it takes much memory.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::dynamotypes::error::{Error, Result, excerpt, invalid_parameter};
use crate::dynamotypes::expression::path::Path;
use crate::dynamotypes::{Value, json};

/// The overhead that each name and each value adds towards the size limit.
const MEMBER_BYTES: usize = 8;

pub(super) struct Input {
    spare_bytes: usize,
    /// The values share one limit of maps, as expression values do.
    spare_maps: usize,
}

impl Input {
    /// Translates each member of a map whose keys are attribute names.
    pub fn attributes<'a, M: Deserialize<'a>, T>(
        text: &'a str,
        translate: impl Fn(M, &Path, &mut Self) -> Result<T>,
    ) -> Result<BTreeMap<Path, T>> {
        let mut input = Self { spare_bytes: json::MAX_VALUES_BYTES, spare_maps: json::MAX_MAPS };
        let mut all = BTreeMap::new();
        for_each(text, false, &mut |name, member| {
            input.spend(name.len())?;
            let path = path(name)?;
            let translated = translate(M::deserialize(member).map_err(malformed)?, &path, &mut input)?;
            all.insert(path, translated);
            Ok(())
        })?;
        Ok(all)
    }

    pub fn value(&mut self, text: &RawValue) -> Result<Arc<Value>> {
        let value = json::value_from_text(text, self.spare_bytes)?;
        let spare = self.spare_maps.checked_sub(count_maps(&value));
        self.spare_maps = spare.ok_or_else(|| invalid_parameter("The values have more maps than fit in an item"))?;
        self.spend(value.size()).map(|()| Arc::new(value))
    }

    pub fn values(&mut self, list: &RawValue) -> Result<Vec<Arc<Value>>> {
        let mut values = Vec::new();
        for_each(list.get(), true, &mut |_, text| self.value(text).map(|value| values.push(value)))?;
        Ok(values)
    }

    fn spend(&mut self, bytes: usize) -> Result<()> {
        let spare = self.spare_bytes.checked_sub(MEMBER_BYTES + bytes);
        self.spare_bytes = spare.ok_or_else(|| invalid_parameter("The size of the names and values exceeds 2 MB"))?;
        Ok(())
    }
}

fn count_maps(value: &Value) -> usize {
    match value {
        Value::M(members) => 1 + members.values().map(count_maps).sum::<usize>(),
        Value::L(elements) => elements.iter().map(count_maps).sum(),
        _ => 0,
    }
}

pub(super) fn path(name: &str) -> Result<Path> {
    json::check_name(name).map(|()| Path { attribute: name.into(), steps: Vec::new() })
}

fn malformed(error: serde_json::Error) -> Error {
    Error::Serialization(excerpt(&error.to_string()).into())
}

/// Receives a member and its name, which is empty in a list.
type Each<'a, 'f> = &'f mut dyn FnMut(&str, &'a RawValue) -> Result<()>;

fn for_each<'a>(text: &'a str, is_list: bool, each: Each<'a, '_>) -> Result<()> {
    let mut input = serde_json::Deserializer::from_str(text);
    let mut members = Members { each, is_list, error: None };
    let read = if is_list { input.deserialize_seq(&mut members) } else { input.deserialize_map(&mut members) };
    read.and_then(|()| input.end()).map_err(|error| members.error.unwrap_or_else(|| malformed(error)))
}

struct Members<'a, 'f> {
    each: Each<'a, 'f>,
    is_list: bool,
    /// The error from `each`. It is kept here because serde's error type cannot carry it.
    error: Option<Error>,
}

impl<'a> Members<'a, '_> {
    fn pass<E: de::Error>(&mut self, name: &str, member: &'a RawValue) -> std::result::Result<(), E> {
        self.error = (self.each)(name, member).err();
        if self.error.is_none() { Ok(()) } else { Err(E::custom("")) }
    }
}

impl<'a> Visitor<'a> for &mut Members<'a, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_list { "a list of values" } else { "a map of attributes" })
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut input: A) -> std::result::Result<(), A::Error> {
        while let Some(member) = input.next_element()? {
            self.pass("", member)?;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'a>>(self, mut input: A) -> std::result::Result<(), A::Error> {
        while let Some((name, member)) = input.next_entry::<String, _>()? {
            self.pass(&name, member)?;
        }
        Ok(())
    }
}
