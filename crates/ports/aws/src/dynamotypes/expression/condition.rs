//! Conditions and filters. Evaluation cannot fail: a test of a missing or mistyped operand is false, except for `<>`.

use std::cmp::Ordering;
use std::sync::Arc;

use super::operand::Operand;
use super::path::Path;
use crate::dynamotypes::{Item, Value};

/// A parsed `ConditionExpression` or `FilterExpression`.
#[derive(Debug, Clone)]
pub struct Condition {
    pub(super) root: Node,
    /// The top-level attribute of each path.
    pub(super) attributes: Vec<Arc<str>>,
    pub(super) cost: usize,
}

impl Condition {
    /// Evaluates the condition. An item that does not exist is an empty one.
    pub fn matches(&self, item: &Item) -> bool {
        self.root.matches(item)
    }

    /// The top-level attributes at which the paths start.
    pub fn attributes(&self) -> impl Iterator<Item = &str> {
        self.attributes.iter().map(|name| &name[..])
    }

    /// Bounds the work of an evaluation, as a multiple of the size of the item. It is usually the number of operands.
    pub fn cost(&self) -> usize {
        self.cost
    }
}

#[derive(Debug, Clone)]
pub(super) enum Node {
    Constant(bool),
    Or(Vec<Node>),
    And(Vec<Node>),
    Not(Box<Node>),
    Exists(Path),
    NotExists(Path),
    Test(Operator, Box<[Operand; 2]>),
    Between(Box<[Operand; 3]>),
    In(Operand, Vec<Operand>),
}

impl Node {
    /// A test between two constants is evaluated here, and not for each item.
    pub fn test(operator: Operator, left: Operand, right: Operand) -> Self {
        match (left.constant(), right.constant()) {
            (Some(left), Some(right)) => Self::Constant(operator.holds(left, right)),
            _ => Self::Test(operator, Box::new([left, right])),
        }
    }

    fn matches(&self, item: &Item) -> bool {
        let test =
            |operator: Operator, left: &Operand, right: &Operand| match (left.evaluate(item), right.evaluate(item)) {
                (Ok(left), Ok(right)) => operator.holds(&left, &right),
                _ => operator == Operator::NotEqual,
            };
        match self {
            Self::Constant(result) => *result,
            Self::Or(nodes) => nodes.iter().any(|node| node.matches(item)),
            Self::And(nodes) => nodes.iter().all(|node| node.matches(item)),
            Self::Not(node) => !node.matches(item),
            Self::Exists(path) => path.get(item).is_some(),
            Self::NotExists(path) => path.get(item).is_none(),
            Self::Test(operator, operands) => test(*operator, &operands[0], &operands[1]),
            Self::Between(operands) => {
                let [subject, low, high] = &**operands;
                test(Operator::AtLeast, subject, low) && test(Operator::AtMost, subject, high)
            }
            Self::In(subject, choices) => subject.evaluate(item).is_ok_and(|subject| {
                choices.iter().any(|choice| choice.evaluate(item).is_ok_and(|choice| choice == subject))
            }),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    Less,
    AtMost,
    Greater,
    AtLeast,
    BeginsWith,
    Contains,
    HasType,
}

impl Operator {
    pub const COMPARATORS: [Self; 6] =
        [Self::Equal, Self::NotEqual, Self::Less, Self::AtMost, Self::Greater, Self::AtLeast];

    pub fn name(self) -> &'static str {
        match self {
            Self::Equal => "=",
            Self::NotEqual => "<>",
            Self::Less => "<",
            Self::AtMost => "<=",
            Self::Greater => ">",
            Self::AtLeast => ">=",
            Self::BeginsWith => "begins_with",
            Self::Contains => "contains",
            Self::HasType => "attribute_type",
        }
    }

    fn holds(self, left: &Value, right: &Value) -> bool {
        match (self, left, right) {
            (Self::Equal, ..) => left == right,
            (Self::NotEqual, ..) => left != right,
            (Self::Less, ..) => left.order(right).is_some_and(Ordering::is_lt),
            (Self::AtMost, ..) => left.order(right).is_some_and(Ordering::is_le),
            (Self::Greater, ..) => left.order(right).is_some_and(Ordering::is_gt),
            (Self::AtLeast, ..) => left.order(right).is_some_and(Ordering::is_ge),
            (Self::BeginsWith, Value::S(text), Value::S(prefix)) => text.starts_with(prefix),
            (Self::BeginsWith, Value::B(bytes), Value::B(prefix)) => bytes.starts_with(prefix),
            (Self::Contains, Value::S(text), Value::S(part)) => contains(text.as_bytes(), part.as_bytes()),
            (Self::Contains, Value::B(bytes), Value::B(part)) => contains(bytes, part),
            (Self::Contains, Value::Ss(set), Value::S(member)) => set.contains(member),
            (Self::Contains, Value::Ns(set), Value::N(member)) => set.contains(member),
            (Self::Contains, Value::Bs(set), Value::B(member)) => set.contains(member),
            (Self::Contains, Value::L(list), _) => list.contains(right),
            (Self::HasType, _, Value::S(name)) => left.type_name() == name,
            (Self::BeginsWith | Self::Contains | Self::HasType, ..) => false,
        }
    }
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    // Check the lengths first, because the search would preprocess all of `part` even for a small item.
    part.len() <= bytes.len() && memchr::memmem::find(bytes, part).is_some()
}
