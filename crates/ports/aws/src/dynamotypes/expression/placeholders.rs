//! `ExpressionAttributeNames` and `ExpressionAttributeValues`, which the expressions of a request share.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value as Json};

use super::parser::{Parser, is_placeholder};
use super::{Condition, KeyCondition, Projection, Update};
use crate::dynamotypes::error::{Result, excerpt, invalid};
use crate::dynamotypes::{Value, json};

const MAX_KEY_BYTES: usize = 255;

/// Parses the expressions of one request, and records which placeholders they use. Call [`Self::finish`] after the last.
///
/// Parsing fails for bad syntax, a reserved word, an undefined placeholder, a value of the wrong type for its operator,
/// overlapping paths, and an expression that is over 4 KB or too deeply nested.
#[derive(Debug)]
pub struct Placeholders {
    pub(super) names: Bindings<str>,
    pub(super) values: Bindings<Value>,
    any_expression: bool,
}

impl Placeholders {
    /// Reads both parameters. Fails if one is empty or too large, or has an invalid key or value.
    pub fn new(names: Option<&Json>, values: Option<&Json>) -> Result<Self> {
        Self::read(names, members(values)?, Value::from_json)
    }

    /// Like [`Placeholders::new`], with the values as JSON text.
    pub fn with_text(names: Option<&Json>, values: &str) -> Result<Self> {
        Self::read(names, Some(json::map_from_text(values, json::MAX_VALUES_BYTES)?), Ok)
    }

    fn read<V>(
        names: Option<&Json>,
        values: Option<impl IntoIterator<Item = (impl Into<String>, V)>>,
        value: fn(V) -> Result<Value>,
    ) -> Result<Self> {
        let mut total_bytes = 0;
        let names = Bindings::read("ExpressionAttributeNames", '#', members(names)?, &mut total_bytes, |json| {
            let name = json::string(json)?;
            json::check_name(name)?;
            Ok((name.len(), Arc::from(name)))
        })?;
        let values = Bindings::read("ExpressionAttributeValues", ':', values, &mut total_bytes, |given| {
            value(given).map(|value| (value.size(), Arc::new(value)))
        })?;
        Ok(Self { names, values, any_expression: false })
    }

    /// Parses a `ConditionExpression`.
    pub fn condition(&mut self, text: &str) -> Result<Condition> {
        self.parse("Condition", text, |parser| parser.condition())
    }

    /// Parses a `FilterExpression`.
    pub fn filter(&mut self, text: &str) -> Result<Condition> {
        self.parse("Filter", text, |parser| parser.condition())
    }

    /// Parses a `KeyConditionExpression`.
    pub fn key_condition(&mut self, text: &str) -> Result<KeyCondition> {
        self.parse("KeyCondition", text, |parser| KeyCondition::new(&parser.condition()?.root))
    }

    /// Parses an `UpdateExpression`.
    pub fn update(&mut self, text: &str) -> Result<Update> {
        self.parse("Update", text, |parser| parser.update())
    }

    /// Parses a `ProjectionExpression`.
    pub fn projection(&mut self, text: &str) -> Result<Projection> {
        self.parse("Projection", text, |parser| parser.projection())
    }

    /// Fails if there is a placeholder that no expression used.
    pub fn finish(&self) -> Result<()> {
        self.names.check_used(self.any_expression)?;
        self.values.check_used(self.any_expression)
    }

    fn parse<T>(&mut self, kind: &str, text: &str, rule: fn(Parser) -> Result<T>) -> Result<T> {
        self.any_expression = true;
        Parser::new(text, self).and_then(rule).map_err(|reason| invalid(format!("Invalid {kind}Expression: {reason}")))
    }
}

fn members(parameter: Option<&Json>) -> Result<Option<&Map<String, Json>>> {
    parameter.filter(|json| !json.is_null()).map(json::object).transpose()
}

/// The placeholders of one parameter.
#[derive(Debug)]
pub(super) struct Bindings<T: ?Sized> {
    parameter: &'static str,
    by_key: BTreeMap<String, Binding<T>>,
}

#[derive(Debug)]
struct Binding<T: ?Sized> {
    target: Arc<T>,
    used: bool,
}

impl<T: ?Sized> Bindings<T> {
    fn read<V>(
        parameter: &'static str,
        sigil: char,
        entries: Option<impl IntoIterator<Item = (impl Into<String>, V)>>,
        total_bytes: &mut usize,
        size_and_target: impl Fn(V) -> Result<(usize, Arc<T>)>,
    ) -> Result<Self> {
        let mut by_key = BTreeMap::new();
        let Some(entries) = entries else { return Ok(Self { parameter, by_key }) };
        let refuse = |reason: &str| Err(invalid(format!("{parameter} {reason}")));
        for (key, given) in entries {
            let key: String = key.into();
            if key.len() > MAX_KEY_BYTES {
                return refuse(&format!("contains invalid key: The key is too long; size of key: {}", key.len()));
            }
            if !is_placeholder(&key, sigil) {
                return refuse(&format!("contains invalid key: Syntax error; key: \"{key}\""));
            }
            let (size, target) = size_and_target(given)?;
            *total_bytes += key.len() + size;
            if *total_bytes > json::MAX_VALUES_BYTES {
                return refuse("exceeds max size");
            }
            by_key.insert(key, Binding { target, used: false });
        }
        if by_key.is_empty() { refuse("must not be empty") } else { Ok(Self { parameter, by_key }) }
    }

    pub fn resolve(&mut self, key: &str) -> Option<Arc<T>> {
        let binding = self.by_key.get_mut(key)?;
        binding.used = true;
        Some(binding.target.clone())
    }

    fn check_used(&self, any_expression: bool) -> Result<()> {
        let unused: Vec<&str> =
            self.by_key.iter().filter(|(_, binding)| !binding.used).map(|(key, _)| &**key).collect();
        if unused.is_empty() {
            return Ok(());
        }
        let parameter = self.parameter;
        let keys = unused.join(", ");
        Err(invalid(if any_expression {
            format!("Value provided in {parameter} unused in expressions: keys: {{{}}}", excerpt(&keys))
        } else {
            format!("{parameter} can only be specified when using expressions")
        }))
    }
}
