//! The rules for conditions. `NOT` binds more tightly than `AND`, and `AND` more tightly than `OR`.

use std::cmp::Ordering;

use super::{PREDICATES, Parser, require_path, require_types};
use crate::dynamotypes::Value;
use crate::dynamotypes::error::{Result, excerpt, invalid};
use crate::dynamotypes::expression::condition::{Condition, Node, Operator};
use crate::dynamotypes::expression::operand::Operand;
use crate::dynamotypes::value::TYPE_NAMES;

const MAX_CHOICES: usize = 100;
const ORDERED_TYPES: &[&str] = &["S", "N", "B"];

impl Parser<'_> {
    pub fn condition(mut self) -> Result<Condition> {
        let root = self.disjunction()?;
        self.tokens.require_end()?;
        if self.tokens.has_double_parentheses() {
            return Err(invalid("The expression has redundant parentheses;"));
        }
        Ok(Condition { root, attributes: self.attributes, cost: self.cost })
    }

    fn disjunction(&mut self) -> Result<Node> {
        self.separated("OR", Self::conjunction).map(|nodes| join(nodes, Node::Or))
    }

    fn conjunction(&mut self) -> Result<Node> {
        self.separated("AND", Self::factor).map(|nodes| join(nodes, Node::And))
    }

    fn factor(&mut self) -> Result<Node> {
        if self.tokens.accept("NOT") {
            Ok(Node::Not(Box::new(self.nested(Self::factor)?)))
        } else if self.tokens.peek_after_parentheses().is_some_and(|token| !follows_operand(token)) {
            self.tokens.require("(")?;
            let node = self.nested(Self::disjunction)?;
            self.tokens.require(")")?;
            Ok(node)
        } else if let Some(function) = self.tokens.peek_function().filter(|name| PREDICATES.contains(name)) {
            self.predicate(function)
        } else {
            self.comparison()
        }
    }

    fn predicate(&mut self, function: &str) -> Result<Node> {
        if let "attribute_exists" | "attribute_not_exists" = function {
            let [subject] = self.arguments()?;
            let path = require_path(function, subject)?;
            return Ok(if function == "attribute_exists" { Node::Exists(path) } else { Node::NotExists(path) });
        }
        let [left, right] = self.arguments()?;
        let operator = match function {
            "begins_with" => {
                require_types(function, &[&left, &right], &["S", "B"])?;
                Operator::BeginsWith
            }
            "attribute_type" => {
                require_types(function, &[&right], &["S"])?;
                check_type_name(&right)?;
                Operator::HasType
            }
            _ => {
                // Searching a constant is the only work that the size of the item does not bound.
                self.cost += left.constant().map_or(0, Value::size);
                Operator::Contains
            }
        };
        Ok(Node::test(operator, left, right))
    }

    fn comparison(&mut self) -> Result<Node> {
        let left = self.operand()?;
        if self.tokens.accept("BETWEEN") {
            return self.between(left);
        }
        if self.tokens.accept("IN") {
            return self.membership(left);
        }
        let operator = Operator::COMPARATORS.into_iter().find(|operator| self.tokens.accept(operator.name()));
        let operator = operator.ok_or_else(|| self.tokens.syntax_error())?;
        let right = self.operand()?;
        if !matches!(operator, Operator::Equal | Operator::NotEqual) {
            require_types(operator.name(), &[&left, &right], ORDERED_TYPES)?;
        }
        Ok(Node::test(operator, left, right))
    }

    fn between(&mut self, subject: Operand) -> Result<Node> {
        let low = self.operand()?;
        self.tokens.require("AND")?;
        let high = self.operand()?;
        require_types("BETWEEN", &[&subject, &low, &high], ORDERED_TYPES)?;
        if let (Some(low), Some(high)) = (low.constant(), high.constant()) {
            check_bounds(low, high)?;
        }
        if subject.constant().is_none() {
            return Ok(Node::Between(Box::new([subject, low, high])));
        }
        Ok(Node::And(vec![
            Node::test(Operator::AtLeast, subject.clone(), low),
            Node::test(Operator::AtMost, subject, high),
        ]))
    }

    fn membership(&mut self, subject: Operand) -> Result<Node> {
        let listed = self.operand_list()?;
        if listed.len() > MAX_CHOICES {
            let reason = "The IN operator is provided with too many operands";
            return Err(invalid(format!("{reason}; number of operands: {}", listed.len())));
        }
        // Drop duplicate choices. Otherwise every two bytes of the expression could cost a comparison of large values.
        let mut choices = Vec::new();
        for choice in listed {
            if !choices.iter().any(|earlier| choice.repeats(earlier)) {
                choices.push(choice);
            }
        }
        if subject.constant().is_none() {
            return Ok(Node::In(subject, choices));
        }
        Ok(Node::Or(choices.into_iter().map(|choice| Node::test(Operator::Equal, subject.clone(), choice)).collect()))
    }
}

fn join(mut nodes: Vec<Node>, operator: fn(Vec<Node>) -> Node) -> Node {
    if nodes.len() == 1 { nodes.remove(0) } else { operator(nodes) }
}

/// Whether `token` is a comparison operator. After parentheses, that tells `(a) = b` from `(a = b)`.
fn follows_operand(token: &str) -> bool {
    token.starts_with(['=', '<', '>']) || token.eq_ignore_ascii_case("BETWEEN") || token.eq_ignore_ascii_case("IN")
}

fn check_type_name(operand: &Operand) -> Result<()> {
    match operand.constant() {
        Some(Value::S(name)) if !TYPE_NAMES.contains(&name.as_str()) => {
            let name = excerpt(name);
            let valid = TYPE_NAMES.join(",");
            Err(invalid(format!("Invalid attribute type name found; type: {name}, valid types: {{{valid}}}")))
        }
        _ => Ok(()),
    }
}

fn check_bounds(low: &Value, high: &Value) -> Result<()> {
    let requirement = match low.order(high) {
        None => "same data type for lower and upper bounds",
        Some(Ordering::Greater) => "upper bound to be greater than or equal to lower bound",
        Some(_) => return Ok(()),
    };
    let [low, high] = [low, high].map(|bound| excerpt(&serde_json::json!(bound).to_string()).replace('"', ""));
    Err(invalid(format!(
        "The BETWEEN operator requires {requirement}; lower bound operand: AttributeValue: {low}, \
         upper bound operand: AttributeValue: {high}"
    )))
}
