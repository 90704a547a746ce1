//! The rules for updates.

use super::{Parser, require_types, wrong_type};
use crate::dynamotypes::Value;
use crate::dynamotypes::error::{Result, invalid};
use crate::dynamotypes::expression::path::Path;
use crate::dynamotypes::expression::update::{Action, Update};

impl Parser<'_> {
    pub fn update(mut self) -> Result<Update> {
        self.in_update = true;
        let (mut sections, mut actions) = (Vec::new(), Vec::new());
        while actions.is_empty() || !self.tokens.at_end() {
            let section = self.tokens.peek().to_ascii_uppercase();
            let rule = match section.as_str() {
                "SET" => Self::set,
                "REMOVE" => Self::remove,
                "ADD" => Self::add,
                "DELETE" => Self::delete,
                _ => return Err(self.tokens.syntax_error()),
            };
            if sections.contains(&section) {
                return Err(invalid(format!(
                    "The \"{section}\" section can only be used once in an update expression;"
                )));
            }
            sections.push(section);
            self.tokens.advance();
            actions.extend(self.separated(",", rule)?);
        }
        Update::new(actions)
    }

    fn set(&mut self) -> Result<(Path, Action)> {
        let path = self.path()?;
        self.tokens.require("=")?;
        Ok((path, self.assigned()?))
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

    fn remove(&mut self) -> Result<(Path, Action)> {
        Ok((self.path()?, Action::Remove))
    }

    fn add(&mut self) -> Result<(Path, Action)> {
        let (path, value) = (self.path()?, self.value()?);
        if !matches!(*value, Value::N(_)) {
            require_set("ADD", &value)?;
        }
        Ok((path, Action::Add(value)))
    }

    fn delete(&mut self) -> Result<(Path, Action)> {
        let (path, value) = (self.path()?, self.value()?);
        require_set("DELETE", &value)?;
        Ok((path, Action::Delete(value)))
    }
}

fn require_set(section: &str, value: &Value) -> Result<()> {
    let found = match value {
        Value::Ss(_) | Value::Ns(_) | Value::Bs(_) => return Ok(()),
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
