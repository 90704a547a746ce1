//! The rules for updates.

use std::sync::Arc;

use super::{Parser, require_types, wrong_type};
use crate::dynamotypes::Value;
use crate::dynamotypes::error::{Result, invalid};
use crate::dynamotypes::expression::update::{Action, Update};

impl Parser<'_> {
    pub fn update(mut self) -> Result<Update> {
        self.in_update = true;
        let mut sections = Vec::new();
        let mut actions = Vec::new();
        while actions.is_empty() || !self.tokens.at_end() {
            let section = self.tokens.peek().to_ascii_uppercase();
            if !["SET", "REMOVE", "ADD", "DELETE"].contains(&section.as_str()) {
                return Err(self.tokens.syntax_error());
            }
            if sections.contains(&section) {
                return Err(invalid(format!(
                    "The \"{section}\" section can only be used once in an update expression;"
                )));
            }
            self.tokens.advance();
            actions.extend(self.separated(",", |parser| Ok((parser.path()?, parser.action(&section)?)))?);
            sections.push(section);
        }
        Update::new(actions)
    }

    /// Reads what follows a path in `section`.
    fn action(&mut self, section: &str) -> Result<Action> {
        match section {
            "SET" => self.tokens.require("=").and_then(|()| self.assigned()),
            "REMOVE" => Ok(Action::Remove),
            "ADD" => match self.value()? {
                value if matches!(*value, Value::N(_)) => Ok(Action::Add(value)),
                value => require_set(section, value).map(Action::Add),
            },
            _ => require_set(section, self.value()?).map(Action::Delete),
        }
    }

    fn assigned(&mut self) -> Result<Action> {
        if self.tokens.peek_after_parentheses().is_some_and(|token| !matches!(token, "+" | "-")) {
            self.tokens.require("(")?;
            let action = self.nested(Self::assigned)?;
            self.tokens.require(")")?;
            return Ok(action);
        }
        let left = self.operand()?;
        let operator = self.tokens.peek();
        let action = match operator {
            "+" => Action::SetSum,
            "-" => Action::SetDifference,
            _ => return Ok(Action::Set(left)),
        };
        self.tokens.advance();
        let right = self.operand()?;
        require_types(operator, &[&left, &right], &["N"])?;
        Ok(action(left, right))
    }
}

fn require_set(section: &str, value: Arc<Value>) -> Result<Arc<Value>> {
    let found = match *value {
        Value::Ss(_) | Value::Ns(_) | Value::Bs(_) => return Ok(value),
        Value::S(_) => "STRING",
        Value::N(_) => "NUMBER",
        Value::B(_) => "BINARY",
        Value::Bool(_) => "BOOLEAN",
        Value::Null => "NULL",
        Value::L(_) => "LIST",
        Value::M(_) => "MAP",
    };
    Err(wrong_type(&format!("operator: {section}"), found))
}
