//! A conditional change of one item, which single writes, batches and transactions share.

use bytes::Bytes;
use drover_adapter::{Row, Txn};
use drover_aws::{Call, Error, Params, Result};
use drover_dynamotypes::{Condition, Item, Placeholders, Update, item_size};

use super::capacity::Meter;
use super::key::{row_of_item, row_of_key};
use super::request::{self, Expressions, choice};
use super::response::{Text, bytes_of, text};
use crate::database::{Access, Database};
use crate::errors::{invalid, of_types};
use crate::lease::Lease;
use crate::write::item_of;

pub(super) const CONDITION_FAILED: &str = "The conditional request failed";
/// Other tasks get a turn after an item of this size, whose expressions can take milliseconds.
const YIELD_BYTES: usize = 16 << 10;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Put,
    Update,
    Delete,
    Check,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum ReturnValues {
    None,
    AllOld,
    AllNew,
    UpdatedOld,
    UpdatedNew,
}

/// What the client asked for, before the table is known.
pub(super) struct Action {
    pub kind: Kind,
    /// The whole item of a put, and otherwise the key.
    pub item: Item,
    pub returns: ReturnValues,
    update: Option<Update>,
    condition: Option<Condition>,
    returns_on_failure: bool,
}

/// An action that fits its table.
pub(super) struct Change {
    pub table: Lease,
    pub row: Bytes,
    pub action: Action,
}

pub(super) struct Applied {
    pub attributes: Option<Text>,
    /// The size of the item that was written, if any.
    pub bytes: usize,
}

/// Why the stored item does not allow a change.
pub(super) enum Failure {
    /// Has the item if it exists and the client asked for it.
    Condition(Option<Text>),
    Invalid(Error),
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        let failed = || Self::new("ConditionalCheckFailedException", CONDITION_FAILED);
        match failure {
            Failure::Condition(None) => failed(),
            Failure::Condition(Some(item)) => failed().with("Item", &item),
            Failure::Invalid(error) => error,
        }
    }
}

impl Action {
    /// Reads only the item or the key.
    pub fn unconditional(kind: Kind, params: Params<'_>) -> Result<Self> {
        let item = request::item(params, if kind == Kind::Put { "Item" } else { "Key" })?;
        Ok(Self { kind, item, returns: ReturnValues::None, update: None, condition: None, returns_on_failure: false })
    }

    pub fn parse(kind: Kind, params: Params<'_>) -> Result<Self> {
        let (mut action, mut expressions) = (Self::unconditional(kind, params)?, Expressions::of(params)?);
        if kind == Kind::Update {
            action.update = expressions.parse("UpdateExpression", Placeholders::update)?;
        }
        action.condition = expressions.parse("ConditionExpression", Placeholders::condition)?;
        let options = [("ALL_OLD", true), ("NONE", false)];
        action.returns_on_failure = choice(params, "ReturnValuesOnConditionCheckFailure", &options)? == Some(true);
        expressions.finish().map(|()| action)
    }

    /// Whether a condition or an update fails reveals the stored item, as return values do.
    pub fn access(&self) -> Access {
        match self.kind {
            Kind::Check => Access::Read,
            Kind::Update => Access::ReadWrite,
            _ if self.condition.is_some() || self.returns != ReturnValues::None => Access::ReadWrite,
            _ => Access::Write,
        }
    }

    /// Authorizes the action, and looks up its table.
    pub async fn resolve(self, db: &Database, call: &Call, table: &str) -> Result<Change> {
        Change::new(db.table(call, table, self.access()).await?, self)
    }
}

impl Change {
    pub fn new(table: Lease, action: Action) -> Result<Self> {
        let row = match action.kind {
            Kind::Put => {
                let row = row_of_item(&table, &action.item)?;
                table.check_index_keys(None, &action.item)?;
                row
            }
            _ => row_of_key(&table, &action.item)?,
        };
        if let Some(update) = &action.update
            && let Some(key) = table.key.attributes().find(|key| update.modifies(&key.name))
        {
            return Err(invalid(format_args!(
                "Cannot update attribute {}. This attribute is part of the key",
                key.name
            )));
        }
        Ok(Self { table, row, action })
    }

    /// Reads the item and changes it. A [`Failure`] has written nothing.
    pub async fn apply(
        &self,
        txn: &mut Txn,
        meter: &mut Meter,
        rate: f64,
    ) -> drover_adapter::Result<Result<Applied, Failure>> {
        let savepoint = txn.savepoint();
        let row = txn.get(&self.row).await?;
        let outcome = self.apply_to(row.as_ref(), txn, meter, rate)?;
        txn.release(savepoint);
        if let Ok(Applied { attributes: item, .. }) | Err(Failure::Condition(item)) = &outcome {
            txn.hold(bytes_of(item.as_ref()))?;
        }
        if row.is_some_and(|row| row.value.len() >= YIELD_BYTES) {
            tokio::task::yield_now().await;
        }
        Ok(outcome)
    }

    fn apply_to(
        &self,
        row: Option<&Row>,
        txn: &mut Txn,
        meter: &mut Meter,
        rate: f64,
    ) -> drover_adapter::Result<Result<Applied, Failure>> {
        let stored = row.map(item_of).transpose()?;
        let (old, action) = (stored.as_ref(), &self.action);
        if action.condition.as_ref().is_some_and(|condition| !condition.matches(old.unwrap_or(&Item::new()))) {
            return Ok(Err(Failure::Condition(old.filter(|_| action.returns_on_failure).map(text))));
        }
        let (updated, attributes) = match self.evaluate(old) {
            Ok(result) => result,
            Err(error) => return Ok(Err(Failure::Invalid(error))),
        };
        let new = match action.kind {
            Kind::Put => Some(&action.item),
            Kind::Update => updated.as_ref(),
            Kind::Delete => None,
            Kind::Check => old,
        };
        meter.write(&self.table, old, new, rate);
        if action.kind == Kind::Check || old.or(new).is_none() {
            return Ok(Ok(Applied { attributes, bytes: 0 }));
        }
        self.table.write_item(txn, &self.row, old, new)?;
        Ok(Ok(Applied { attributes, bytes: new.map_or(0, item_size) }))
    }

    /// Returns the result of an update, and the return values of any action.
    fn evaluate(&self, old: Option<&Item>) -> Result<(Option<Item>, Option<Text>)> {
        let Action { kind, item: key, returns, update, .. } = &self.action;
        if old.is_none() && update.as_ref().is_some_and(Update::only_removes) {
            return Ok((None, None));
        }
        let before = old.unwrap_or(key);
        let updated = match update {
            Some(update) => Some(update.apply(before).map_err(of_types)?),
            None => (*kind == Kind::Update).then(|| before.clone()),
        };
        if let Some(updated) = &updated {
            // An update that creates the item also creates the index keys that are part of its primary key.
            self.table.check_index_keys(Some(old.unwrap_or(&Item::new())), updated)?;
        }
        let unless_empty = |item: Item| (!item.is_empty()).then(|| text(&item));
        let attributes = match (returns, update) {
            (ReturnValues::AllOld, _) => old.map(text),
            (ReturnValues::AllNew, _) => updated.as_ref().map(text),
            (ReturnValues::UpdatedOld, Some(update)) => unless_empty(update.updated_old(before)),
            (ReturnValues::UpdatedNew, Some(update)) => unless_empty(update.updated_new(before).map_err(of_types)?),
            _ => None,
        };
        Ok((updated, attributes))
    }
}
