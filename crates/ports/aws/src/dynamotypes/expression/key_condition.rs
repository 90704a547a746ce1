//! Key conditions: the conditions that select one interval of one partition.

use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::Arc;

use drover_types::Interval;

use super::condition::{Node, Operator};
use super::operand::Operand;
use crate::dynamotypes::Value;
use crate::dynamotypes::error::{Error, Result, invalid};

/// A parsed `KeyConditionExpression`.
#[derive(Debug, Clone)]
pub struct KeyCondition {
    tests: Vec<(Arc<str>, KeyTest)>,
}

/// A key condition that fits a key schema.
#[derive(Debug, Clone)]
pub struct KeyQuery {
    /// The value of each attribute of the partition key.
    pub partition: Vec<Value>,
    /// Tests of the leading attributes of the sort key. All but the last are equalities.
    pub sort: Vec<KeyTest>,
}

/// A test of one key attribute.
#[derive(Debug, Clone)]
pub enum KeyTest {
    /// `=`
    Equal(Arc<Value>),
    /// `begins_with`
    Prefix(Arc<Value>),
    /// `<`, `<=`, `>`, `>=` or `BETWEEN`
    Range(Bound<Arc<Value>>, Bound<Arc<Value>>),
}

impl KeyCondition {
    pub(super) fn new(root: &Node) -> Result<Self> {
        let mut condition = Self { tests: Vec::new() };
        condition.add(root)?;
        Ok(condition)
    }

    /// Matches the tests to the attribute names of a key schema, or fails. The caller checks the types of the values.
    pub fn resolve(&self, partition: &[&str], sort: &[&str]) -> Result<KeyQuery> {
        let required = |name: &&str| {
            self.test_of(name).ok_or_else(|| invalid(format!("Query condition missed key schema element: {name}")))
        };
        let mut query = KeyQuery { partition: Vec::new(), sort: Vec::new() };
        for name in partition {
            let KeyTest::Equal(value) = required(name)? else { return Err(unsupported()) };
            query.partition.push(Value::clone(value));
        }
        let remaining = self.tests.len().saturating_sub(partition.len());
        for name in sort.get(..remaining).ok_or_else(unsupported)? {
            if !matches!(query.sort.last(), None | Some(KeyTest::Equal(_))) {
                return Err(unsupported());
            }
            query.sort.push(required(name)?.clone());
        }
        Ok(query)
    }

    fn test_of(&self, attribute: &str) -> Option<&KeyTest> {
        self.tests.iter().find(|(name, _)| **name == *attribute).map(|(_, test)| test)
    }

    fn add(&mut self, node: &Node) -> Result<()> {
        let (subject, test) = match node {
            Node::And(nodes) => return nodes.iter().try_for_each(|node| self.add(node)),
            Node::Test(operator, operands) => comparison(*operator, operands)?,
            Node::Between(operands) => {
                let [subject, low, high] = &**operands;
                (subject, KeyTest::Range(Included(constant(low)?), Included(constant(high)?)))
            }
            Node::Constant(_) => return Err(invalid_condition("No key attribute specified")),
            Node::Or(_) => return Err(invalid_operator("OR")),
            Node::Not(_) => return Err(invalid_operator("NOT")),
            Node::In(..) => return Err(invalid_operator("IN")),
            Node::Exists(_) => return Err(invalid_operator("attribute_exists")),
            Node::NotExists(_) => return Err(invalid_operator("attribute_not_exists")),
        };
        let Operand::Path(path) = subject else {
            return Err(invalid("KeyConditionExpressions cannot contain nested operations"));
        };
        if !path.steps.is_empty() {
            return Err(invalid("KeyConditionExpressions cannot have conditions on nested attributes"));
        }
        if self.test_of(&path.attribute).is_some() {
            return Err(invalid("KeyConditionExpressions must only contain one condition per key"));
        }
        self.tests.push((path.attribute.clone(), test));
        Ok(())
    }
}

impl KeyTest {
    /// The values that the attribute is compared with.
    pub fn values(&self) -> impl Iterator<Item = &Value> {
        let values = match self {
            Self::Equal(value) | Self::Prefix(value) => [Some(value), None],
            Self::Range(low, high) => [low, high].map(|bound| match bound {
                Included(value) | Excluded(value) => Some(value),
                Unbounded => None,
            }),
        };
        values.into_iter().flatten().map(|value| &**value)
    }
}

impl KeyQuery {
    /// The inclusive start and exclusive end of the matching rows, whose keys are `prefix`, each encoded attribute of
    /// the sort key, and then anything. `prefix` must have a byte other than `0xFF`. Fails if a value cannot be a key.
    pub fn bounds(&self, prefix: &[u8]) -> Result<(Vec<u8>, Vec<u8>)> {
        let mut prefix = prefix.to_vec();
        for test in &self.sort {
            match test {
                KeyTest::Equal(value) => value.encode_key(&mut prefix)?,
                KeyTest::Prefix(value) => value.encode_key_prefix(&mut prefix)?,
                KeyTest::Range(low, high) => {
                    let start = extend(&prefix, low)?;
                    let end = extend(&prefix, high)?;
                    return Ok((
                        if matches!(low, Excluded(_)) { successor(start) } else { start },
                        if matches!(high, Excluded(_)) { end } else { successor(end) },
                    ));
                }
            }
        }
        Ok((prefix.clone(), successor(prefix)))
    }
}

fn extend(prefix: &[u8], bound: &Bound<Arc<Value>>) -> Result<Vec<u8>> {
    let mut key = prefix.to_vec();
    if let Included(value) | Excluded(value) = bound {
        value.encode_key(&mut key)?;
    }
    Ok(key)
}

/// The first key after all that start with `prefix`.
fn successor(prefix: Vec<u8>) -> Vec<u8> {
    Interval::prefix(prefix).end().as_key().expect("the prefix has a byte other than 0xFF").to_vec()
}

fn comparison(operator: Operator, [left, right]: &[Operand; 2]) -> Result<(&Operand, KeyTest)> {
    let mirrored = left.constant().is_some();
    let (subject, value) = if mirrored { (right, constant(left)?) } else { (left, constant(right)?) };
    let test = match (operator, mirrored) {
        (Operator::Equal, _) => KeyTest::Equal(value),
        (Operator::Less, false) | (Operator::Greater, true) => KeyTest::Range(Unbounded, Excluded(value)),
        (Operator::AtMost, false) | (Operator::AtLeast, true) => KeyTest::Range(Unbounded, Included(value)),
        (Operator::Greater, false) | (Operator::Less, true) => KeyTest::Range(Excluded(value), Unbounded),
        (Operator::AtLeast, false) | (Operator::AtMost, true) => KeyTest::Range(Included(value), Unbounded),
        (Operator::BeginsWith, false) => KeyTest::Prefix(value),
        (Operator::BeginsWith, true) => {
            return Err(invalid_condition("begins_with operator must have the key attribute as its first operand"));
        }
        (Operator::NotEqual | Operator::Contains | Operator::HasType, _) => {
            return Err(invalid_operator(operator.name()));
        }
    };
    Ok((subject, test))
}

fn constant(operand: &Operand) -> Result<Arc<Value>> {
    match operand {
        Operand::Constant(value) => Ok(value.clone()),
        _ => Err(invalid_condition("Multiple attribute names used in one condition")),
    }
}

fn unsupported() -> Error {
    invalid("Query key condition not supported")
}

fn invalid_condition(reason: &str) -> Error {
    invalid(format!("Invalid condition in KeyConditionExpression: {reason}"))
}

fn invalid_operator(name: &str) -> Error {
    invalid(format!("Invalid operator used in KeyConditionExpression: {name}"))
}
