//! Updates. Every operand and every list index refers to the item as it was before the update.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::operand::{Budget, Operand, Undefined};
use super::path::{Path, Slot};
use super::projection::{assemble, check_disjoint};
use crate::dynamotypes::error::{Error, Result, invalid};
use crate::dynamotypes::value::{MAX_NESTING, TOO_DEEP};
use crate::dynamotypes::{Item, Number, Value, item_size};

/// A parsed `UpdateExpression`.
#[derive(Debug, Clone)]
pub struct Update {
    /// The paths are disjoint and ascending.
    actions: Vec<(Path, Action)>,
    /// Whether it came from `AttributeUpdates`.
    is_legacy: bool,
}

#[derive(Debug, Clone)]
pub(super) enum Action {
    Set(Operand),
    SetSum(Operand, Operand),
    SetDifference(Operand, Operand),
    Remove,
    Add(Arc<Value>),
    Delete(Arc<Value>),
}

/// The new value at a path, or `None` to remove it.
type Change<'a> = (&'a Path, Option<Cow<'a, Value>>);

impl Update {
    pub(super) fn new(mut actions: Vec<(Path, Action)>) -> Result<Self> {
        check_disjoint(actions.iter().map(|(path, _)| path).collect())?;
        actions.sort_by(|(a, _), (b, _)| a.cmp(b));
        Ok(Self { actions, is_legacy: false })
    }

    /// Each path is a top-level attribute.
    pub(super) fn legacy(actions: BTreeMap<Path, Action>) -> Self {
        Self { actions: actions.into_iter().collect(), is_legacy: true }
    }

    /// Returns the updated item. For an item that does not exist, `old` is its key.
    ///
    /// Fails if an operand or the parent of a path is missing or has the wrong type, or if the result exceeds a limit.
    pub fn apply(&self, old: &Item) -> Result<Item> {
        let changes = self.changes(old)?;
        let mut new = old.clone();
        // Check all paths before changing anything, so that none can lead into an element that this update appends.
        for (path, _) in &changes {
            slot(path, &mut new)?;
        }
        let mut removals = Vec::new();
        for (path, value) in changes {
            match value {
                Some(value) => slot(path, &mut new)?.set(value.into_owned()),
                None if path.get(old).is_some() => removals.push(path),
                None => {}
            }
        }
        // A removal shifts the elements after it, so the last one goes first.
        for path in removals.into_iter().rev() {
            slot(path, &mut new)?.remove();
        }
        Budget::new().spend(item_size(&new))?;
        Ok(new)
    }

    /// Whether the update writes this top-level attribute, or anything in it.
    pub fn modifies(&self, attribute: &str) -> bool {
        self.actions.iter().any(|(path, _)| *path.attribute == *attribute)
    }

    /// Whether all actions are `REMOVE` or `DELETE`. Such an update does not create an item.
    pub fn only_removes(&self) -> bool {
        self.actions.iter().all(|(_, action)| matches!(action, Action::Remove | Action::Delete(_)))
    }

    /// `UPDATED_OLD`: the values of `old` that the update replaces or removes.
    pub fn updated_old(&self, old: &Item) -> Item {
        assemble(self.actions.iter().filter_map(|(path, _)| Some((path, path.get(old)?))).collect())
    }

    /// `UPDATED_NEW`: the values that the update writes to `old`. Fails only if [`Self::apply`] does.
    pub fn updated_new(&self, old: &Item) -> Result<Item> {
        Ok(assemble(self.changes(old)?.iter().filter_map(|(path, value)| Some((*path, value.as_deref()?))).collect()))
    }

    fn changes<'a>(&'a self, old: &'a Item) -> Result<Vec<Change<'a>>> {
        // The paths are disjoint, so all the new values have to fit in the item together.
        let mut budget = Budget::new();
        let mut changes = Vec::with_capacity(self.actions.len());
        for (path, action) in &self.actions {
            let value = action.evaluate(path, old).map_err(|error| {
                let is_mismatch = self.is_legacy && error == Error::from(Undefined::WrongType);
                if is_mismatch { invalid("Type mismatch for attribute to update") } else { error }
            })?;
            if let Some(value) = &value {
                budget.spend(path.name_bytes() + value.size())?;
                if 1 + path.steps.len() + value.nesting() > MAX_NESTING {
                    return Err(invalid(TOO_DEEP));
                }
            }
            changes.push((path, value));
        }
        Ok(changes)
    }
}

impl Action {
    fn evaluate<'a>(&'a self, path: &Path, old: &'a Item) -> Result<Option<Cow<'a, Value>>> {
        let computed = |number| Some(Cow::Owned(Value::N(number)));
        Ok(match (self, path.get(old)) {
            (Self::Set(operand), _) => Some(operand.evaluate(old)?),
            (Self::SetSum(left, right), _) => computed(number(left, old)?.plus(number(right, old)?)?),
            (Self::SetDifference(left, right), _) => computed(number(left, old)?.minus(number(right, old)?)?),
            (Self::Add(value), None) => Some(Cow::Borrowed(&**value)),
            (Self::Add(value), Some(current)) => Some(Cow::Owned(add(current, value)?)),
            (Self::Delete(members), Some(current)) => delete(current, members)?.map(Cow::Owned),
            (Self::Delete(_), None) | (Self::Remove, _) => None,
        })
    }
}

fn slot<'a>(path: &'a Path, item: &'a mut Item) -> Result<Slot<'a>> {
    path.slot(item).ok_or_else(|| invalid("The document path provided in the update expression is invalid for update"))
}

fn number(operand: &Operand, item: &Item) -> Result<Number> {
    match *operand.evaluate(item)? {
        Value::N(number) => Ok(number),
        _ => Err(Undefined::WrongType.into()),
    }
}

fn add(current: &Value, value: &Value) -> Result<Value> {
    match (current, value) {
        (Value::N(number), Value::N(increment)) => number.plus(*increment).map(Value::N),
        (Value::Ss(set), Value::Ss(members)) => Ok(Value::Ss(set | members)),
        (Value::Ns(set), Value::Ns(members)) => Ok(Value::Ns(set | members)),
        (Value::Bs(set), Value::Bs(members)) => Ok(Value::Bs(set | members)),
        // Only `AttributeUpdates` can add a list.
        (Value::L(list), Value::L(more)) => Ok(Value::L([&list[..], &more[..]].concat())),
        _ => Err(Undefined::WrongType.into()),
    }
}

/// A set disappears with its last member.
fn delete(current: &Value, members: &Value) -> Result<Option<Value>> {
    fn without<T: Ord + Clone>(set: &BTreeSet<T>, members: &BTreeSet<T>) -> Option<BTreeSet<T>> {
        let rest = set - members;
        (!rest.is_empty()).then_some(rest)
    }
    match (current, members) {
        (Value::Ss(set), Value::Ss(members)) => Ok(without(set, members).map(Value::Ss)),
        (Value::Ns(set), Value::Ns(members)) => Ok(without(set, members).map(Value::Ns)),
        (Value::Bs(set), Value::Bs(members)) => Ok(without(set, members).map(Value::Bs)),
        _ => Err(Undefined::WrongType.into()),
    }
}
