//! A recursive descent parser. This file has the rules that all expressions share: paths, operands and calls.

mod condition;
mod tokens;
mod update;

use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};

pub(super) use tokens::is_placeholder;
use tokens::{Tokens, is_identifier};

use super::operand::{Operand, length};
use super::path::{Path, Step};
use super::{Placeholders, Projection};
use crate::dynamotypes::Value;
use crate::dynamotypes::error::{Error, Result, invalid};
use crate::dynamotypes::value::MAX_NESTING;

const MAX_EXPRESSION_BYTES: usize = 4096;
/// Bounds recursion. SDKs parenthesize each `AND` and `OR`, so a long chain of tests is as deep as it is long.
const MAX_DEPTH: usize = 256;

const PREDICATES: [&str; 5] = ["attribute_exists", "attribute_not_exists", "attribute_type", "begins_with", "contains"];

/// DynamoDB's reserved words, which a path can name only through a placeholder. The list is that of AWS's developer
/// guide, as distributed with moto (Apache-2.0).
static RESERVED: LazyLock<BTreeSet<&str>> = LazyLock::new(|| include_str!("reserved.txt").split_whitespace().collect());

pub(super) struct Parser<'a> {
    tokens: Tokens<'a>,
    placeholders: &'a mut Placeholders,
    /// Updates and conditions have different functions.
    in_update: bool,
    depth: usize,
    /// The top-level attribute of each path so far.
    attributes: Vec<Arc<str>>,
    /// See [`super::Condition::cost`].
    cost: usize,
}

impl<'a> Parser<'a> {
    pub fn new(text: &'a str, placeholders: &'a mut Placeholders) -> Result<Self> {
        let tokens = match text.len() {
            0 => Err(invalid("The expression can not be empty;")),
            1..=MAX_EXPRESSION_BYTES => Ok(Tokens::new(text)),
            size => {
                Err(invalid(format!("Expression size has exceeded the maximum allowed size; expression size: {size}")))
            }
        }?;
        Ok(Self { tokens, placeholders, in_update: false, depth: 0, attributes: Vec::new(), cost: 0 })
    }

    pub fn projection(mut self) -> Result<Projection> {
        let paths = self.separated(",", Self::path)?;
        self.tokens.require_end()?;
        Projection::new(paths)
    }

    fn separated<T>(&mut self, separator: &str, rule: impl Fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut all = vec![rule(self)?];
        while self.tokens.accept(separator) {
            all.push(rule(self)?);
        }
        Ok(all)
    }

    /// Every recursive rule goes through here.
    fn nested<T>(&mut self, rule: fn(&mut Self) -> Result<T>) -> Result<T> {
        if self.depth == MAX_DEPTH {
            return Err(invalid(format!("The expression has more than {MAX_DEPTH} nesting levels;")));
        }
        self.depth += 1;
        let parsed = rule(self);
        self.depth -= 1;
        parsed
    }

    fn path(&mut self) -> Result<Path> {
        let mut path = Path { attribute: self.name()?, steps: Vec::new() };
        loop {
            if self.tokens.accept(".") {
                path.steps.push(Step::Name(self.name()?));
            } else if self.tokens.accept("[") {
                path.steps.push(Step::Index(self.tokens.peek().parse().map_err(|_| self.tokens.syntax_error())?));
                self.tokens.advance();
                self.tokens.require("]")?;
            } else {
                break;
            }
        }
        let levels = 1 + path.steps.len();
        if levels > MAX_NESTING {
            return Err(invalid(format!("The document path has too many nesting levels; nesting levels: {levels}")));
        }
        self.attributes.push(path.attribute.clone());
        Ok(path)
    }

    fn name(&mut self) -> Result<Arc<str>> {
        const UNDEFINED: &str = "An expression attribute name used in the document path is not defined";
        let token = self.tokens.peek();
        let name = if is_placeholder(token, '#') {
            self.placeholders
                .names
                .resolve(token)
                .ok_or_else(|| invalid(format!("{UNDEFINED}; attribute name: {token}")))?
        } else if !is_identifier(token) {
            return Err(self.tokens.syntax_error());
        } else if RESERVED.contains(token.to_ascii_uppercase().as_str()) {
            return Err(invalid(format!("Attribute name is a reserved keyword; reserved keyword: {token}")));
        } else {
            token.into()
        };
        self.tokens.advance();
        Ok(name)
    }

    fn value(&mut self) -> Result<Arc<Value>> {
        const UNDEFINED: &str = "An expression attribute value used in expression is not defined";
        let token = self.tokens.peek();
        if !is_placeholder(token, ':') {
            return Err(self.tokens.syntax_error());
        }
        self.tokens.advance();
        self.placeholders.values.resolve(token).ok_or_else(|| invalid(format!("{UNDEFINED}; attribute value: {token}")))
    }

    fn operand(&mut self) -> Result<Operand> {
        self.cost += 1;
        if let Some(function) = self.tokens.peek_function() {
            self.call(function)
        } else if self.tokens.accept("(") {
            let operand = self.nested(Self::operand)?;
            self.tokens.require(")")?;
            Ok(operand)
        } else if self.tokens.peek().starts_with(':') {
            self.value().map(Operand::Constant)
        } else {
            self.path().map(Operand::Path)
        }
    }

    fn call(&mut self, function: &str) -> Result<Operand> {
        let refuse = |reason| Err(invalid(format!("{reason}; function: {function}")));
        match (function, self.in_update) {
            ("size", false) => match self.arguments()? {
                [Operand::Constant(value)] => {
                    let size = length(&value).ok_or_else(|| wrong_type(function, value.type_name()))?;
                    Ok(Operand::Constant(Arc::new(size)))
                }
                [subject] => require_path(function, subject).map(Operand::Size),
            },
            ("if_not_exists", true) => {
                let [subject, default] = self.arguments()?;
                Ok(Operand::IfNotExists(require_path(function, subject)?, Box::new(default)))
            }
            ("list_append", true) => {
                let [left, right] = self.arguments()?;
                require_types(function, &[&left, &right], &["L"])?;
                Ok(Operand::ListAppend(Box::new([left, right])))
            }
            ("if_not_exists" | "list_append", false) => refuse("The function is not allowed in a condition expression"),
            _ if function != "size" && !PREDICATES.contains(&function) => refuse("Invalid function name"),
            (_, true) => refuse("The function is not allowed in an update expression"),
            (_, false) => refuse("The function is not allowed to be used this way in an expression"),
        }
    }

    /// Consumes the name of a function and its `N` arguments.
    fn arguments<const N: usize>(&mut self) -> Result<[Operand; N]> {
        let function = self.tokens.peek();
        self.tokens.advance();
        self.nested(Self::operand_list)?.try_into().map_err(|operands: Vec<_>| {
            invalid(format!(
                "Incorrect number of operands for operator or function; operator or function: {function}, \
                 number of operands: {}",
                operands.len()
            ))
        })
    }

    fn operand_list(&mut self) -> Result<Vec<Operand>> {
        self.tokens.require("(")?;
        let operands = self.separated(",", Self::operand)?;
        self.tokens.require(")")?;
        Ok(operands)
    }
}

fn require_path(function: &str, operand: Operand) -> Result<Path> {
    match operand {
        Operand::Path(path) => Ok(path),
        _ => Err(invalid(format!("Operator or function requires a document path; operator or function: {function}"))),
    }
}

/// Checks the operands whose types are known without an item.
fn require_types(operator: &str, operands: &[&Operand], allowed: &[&str]) -> Result<()> {
    for operand in operands {
        let found = match operand {
            Operand::Constant(value) => value.type_name(),
            Operand::Size(_) => "N",
            Operand::ListAppend(_) => "L",
            Operand::Path(_) | Operand::IfNotExists(..) => continue,
        };
        if !allowed.contains(&found) {
            return Err(wrong_type(operator, found));
        }
    }
    Ok(())
}

fn wrong_type(operator: &str, found: &str) -> Error {
    invalid(format!(
        "Incorrect operand type for operator or function; operator or function: {operator}, operand type: {found}"
    ))
}
