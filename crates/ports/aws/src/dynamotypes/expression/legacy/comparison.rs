//! The test of one attribute.

use std::cmp::Ordering;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::value::RawValue;

use super::input::Input;
use super::unknown;
use crate::dynamotypes::Value;
use crate::dynamotypes::error::{Result, excerpt, invalid, invalid_parameter};
use crate::dynamotypes::expression::condition::{Node, Operator};
use crate::dynamotypes::expression::operand::Operand;
use crate::dynamotypes::expression::path::Path;

const OPERATORS: &str = "EQ, NE, LT, LE, GT, GE, BETWEEN, IN, NULL, NOT_NULL, CONTAINS, NOT_CONTAINS, BEGINS_WITH";

/// A `Condition` or an `ExpectedAttributeValue` of the legacy API. Only the latter has `value` and `exists`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Comparison<'a> {
    comparison_operator: Option<String>,
    #[serde(borrow)]
    attribute_value_list: Option<&'a RawValue>,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    exists: Option<bool>,
}

impl Comparison<'_> {
    pub fn translate(self, path: &Path, input: &mut Input) -> Result<Node> {
        let refuse = |why| Err(invalid_parameter(&format!("{why} for Attribute: {}", excerpt(&path.attribute))));
        let operator = match (self.comparison_operator.as_deref(), self.exists, self.value, self.attribute_value_list) {
            (_, _, Some(_), Some(_)) => return refuse("Value and AttributeValueList cannot be used together"),
            (Some(_), Some(_), ..) => return refuse("Exists and ComparisonOperator cannot be used together"),
            (Some(operator), ..) => operator,
            (None, _, _, Some(_)) => return refuse("AttributeValueList can only be used with a ComparisonOperator"),
            (None, Some(false), Some(_), _) => return refuse("Value cannot be used when Exists is false"),
            (None, Some(false), None, _) => "NULL",
            (None, _, Some(_), _) => "EQ",
            (None, Some(true), None, _) => return refuse("Value must be provided when Exists is true"),
            (None, None, None, _) => return refuse("Value must be provided when Exists is null"),
        };
        let values = match (self.value, self.attribute_value_list) {
            (Some(value), _) => vec![input.value(value)?],
            (None, Some(list)) => input.values(list)?,
            (None, None) => Vec::new(),
        };
        let node = node(operator, path, &values)?;
        check_values(operator, &values).map(|()| node)
    }
}

fn node(operator: &str, path: &Path, values: &[Arc<Value>]) -> Result<Node> {
    let subject = Operand::Path(path.clone());
    let constant = |value: &Arc<Value>| Operand::Constant(value.clone());
    let test = |operator, value| Node::test(operator, subject.clone(), constant(value));
    Ok(match (operator, values) {
        ("EQ", [value]) => test(Operator::Equal, value),
        ("NE", [value]) => test(Operator::NotEqual, value),
        ("LT", [value]) => test(Operator::Less, value),
        ("LE", [value]) => test(Operator::AtMost, value),
        ("GT", [value]) => test(Operator::Greater, value),
        ("GE", [value]) => test(Operator::AtLeast, value),
        ("BEGINS_WITH", [value]) => test(Operator::BeginsWith, value),
        ("CONTAINS", [value]) => test(Operator::Contains, value),
        // Unlike `NOT contains(...)`, this is false for a missing attribute.
        ("NOT_CONTAINS", [value]) => {
            Node::And(vec![Node::Exists(path.clone()), Node::Not(Box::new(test(Operator::Contains, value)))])
        }
        ("NULL", []) => Node::NotExists(path.clone()),
        ("NOT_NULL", []) => Node::Exists(path.clone()),
        ("BETWEEN", [low, high]) => Node::Between(Box::new([subject, constant(low), constant(high)])),
        ("IN", [_, ..]) => Node::In(subject, values.iter().map(constant).collect()),
        _ if OPERATORS.split(", ").any(|known| known == operator) => {
            let why = format!("Invalid number of argument(s) for the {operator} ComparisonOperator");
            return Err(invalid_parameter(&why));
        }
        _ => return Err(unknown(operator, "comparisonOperator", OPERATORS)),
    })
}

fn check_values(operator: &str, values: &[Arc<Value>]) -> Result<()> {
    for found in values.iter().map(|value| value.type_name()) {
        let is_valid = match found {
            "S" | "B" => true,
            "N" => operator != "BEGINS_WITH",
            _ => matches!(operator, "EQ" | "NE"),
        };
        if !is_valid {
            let why = format!("ComparisonOperator {operator} is not valid for {found} AttributeValue type");
            return Err(invalid_parameter(&why));
        }
        if found != values[0].type_name() {
            return Err(invalid_parameter("AttributeValues inside AttributeValueList must be of same type"));
        }
    }
    match (operator, values) {
        ("BETWEEN", [low, high]) if low.order(high) == Some(Ordering::Greater) => Err(invalid(
            "The BETWEEN condition was provided a range where the lower bound is greater than the upper bound",
        )),
        _ => Ok(()),
    }
}
