//! Translates DynamoDB's legacy parameters, such as `Expected` and `AttributeUpdates`, to the syntax trees that
//! expressions use.
//!
//! A name is always a top-level attribute, even if it has dots or is a reserved word. Parameters with values arrive as
//! JSON text, because they can be as large as an item. Each function fails if its parameter is invalid or too large.

mod comparison;
mod input;

use serde::Deserialize;
use serde_json::value::RawValue;

use self::comparison::Comparison;
use self::input::{Input, path};
use super::condition::{Node, Operator};
use super::operand::Operand;
use super::update::Action;
use super::{Condition, KeyCondition, Projection, Update};
use crate::dynamotypes::Value;
use crate::dynamotypes::error::{Error, Result, excerpt, invalid, invalid_parameter};

/// `ConditionalOperator`: how the tests of a condition combine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Join {
    /// All must hold.
    And,
    /// One must hold.
    Or,
}

/// Translates `AttributesToGet`.
pub fn projection(names: &[&str]) -> Result<Projection> {
    let mut paths = names.iter().map(|name| path(name)).collect::<Result<Vec<_>>>()?;
    paths.sort();
    if let Some(pair) = paths.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(invalid_parameter(&format!("Duplicate value in attribute name: {}", excerpt(&pair[0].attribute))));
    }
    Projection::new(paths)
}

/// Translates `Expected`, `QueryFilter` or `ScanFilter`. An empty one is no condition.
pub fn condition(text: &str, join: Join) -> Result<Option<Condition>> {
    let tests = Input::attributes(text, Comparison::translate)?;
    let attributes = Vec::from_iter(tests.keys().map(|path| path.attribute.clone()));
    let nodes = Vec::from_iter(tests.into_values());
    let cost = nodes.iter().map(|node| if let Node::In(_, choices) = node { 1 + choices.len() } else { 2 }).sum();
    let root = if join == Join::And { Node::And(nodes) } else { Node::Or(nodes) };
    Ok((!attributes.is_empty()).then_some(Condition { root, attributes, cost }))
}

/// Translates `KeyConditions`.
pub fn key_condition(text: &str) -> Result<KeyCondition> {
    /// The most that a global index can have: four in the partition key, and four in the sort key.
    const MAX_KEY_ATTRIBUTES: usize = 8;
    let nodes = Vec::from_iter(Input::attributes(text, Comparison::translate)?.into_values());
    if nodes.len() > MAX_KEY_ATTRIBUTES {
        return Err(invalid("KeyConditions has more conditions than a key has attributes"));
    }
    let is_interval = |node: &Node| match node {
        Node::Test(operator, _) => !matches!(operator, Operator::NotEqual | Operator::Contains),
        other => matches!(other, Node::Between(_)),
    };
    if !nodes.iter().all(is_interval) {
        return Err(invalid("Attempted conditional constraint is not an indexable operation"));
    }
    KeyCondition::new(&Node::And(nodes))
}

/// Translates `AttributeUpdates`. An empty one is no update.
pub fn update(text: &str) -> Result<Option<Update>> {
    let actions = Input::attributes(text, |update: AttributeUpdate, _, input| update.translate(input))?;
    Ok((!actions.is_empty()).then(|| Update::legacy(actions)))
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct AttributeUpdate<'a> {
    action: Option<String>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
}

impl AttributeUpdate<'_> {
    fn translate(self, input: &mut Input) -> Result<Action> {
        let action = self.action.as_deref().unwrap_or("PUT");
        let is_set = |value: &Value| matches!(value, Value::Ss(_) | Value::Ns(_) | Value::Bs(_));
        match (action, self.value.map(|value| input.value(value)).transpose()?) {
            ("PUT", Some(value)) => Ok(Action::Set(Operand::Constant(value))),
            ("ADD", Some(value)) if is_set(&value) || matches!(*value, Value::N(_) | Value::L(_)) => {
                Ok(Action::Add(value))
            }
            ("DELETE", Some(value)) if is_set(&value) => Ok(Action::Delete(value)),
            ("DELETE", None) => Ok(Action::Remove),
            ("ADD" | "DELETE", Some(value)) => {
                Err(invalid_parameter(&format!("{action} action is not supported for the type {}", value.type_name())))
            }
            ("PUT" | "ADD", None) => {
                Err(invalid_parameter("Only DELETE action is allowed when no attribute value is specified"))
            }
            _ => Err(unknown(action, "action", "ADD, PUT, DELETE")),
        }
    }
}

fn unknown(value: &str, member: &str, options: &str) -> Error {
    invalid(format!(
        "1 validation error detected: Value '{}' at '{member}' failed to satisfy constraint: Member must satisfy enum \
         value set: [{options}]",
        excerpt(value)
    ))
}
