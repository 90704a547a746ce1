//! A conditional change of one item, which single writes, batches and transactions share.

use bytes::Bytes;
use drover_kit::adapter::{Row, Txn};

use super::capacity::Meter;
use super::key::{row_of_item, row_of_key};
use super::parts::{LazyParts, Parts};
use super::response::{Text, bytes_of, text};
use crate::dynamodb::database::{Access, Database};
use crate::dynamodb::errors::invalid;
use crate::dynamodb::lease::Lease;
use crate::dynamodb::write::item_of;
use crate::dynamotypes::{Item, Update, item_size};
use crate::{Call, Error, Params, Result};

pub(super) const CONDITION_FAILED: &str = "The conditional request failed";
/// The task yields after an item of at least this size, because evaluating its expressions can take milliseconds.
pub(super) const YIELD_BYTES: usize = 16 << 10;

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Kind {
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

/// A parsed put, update, delete or condition check, before its table is looked up.
pub(super) struct Action {
    pub kind: Kind,
    pub returns: ReturnValues,
    pub parts: LazyParts,
    is_conditional: bool,
}

/// An action that has been validated against its table, with the key of its row.
pub(super) struct Change {
    pub table: Lease,
    pub row: Bytes,
    pub action: Action,
    /// The size of the action's item or key.
    pub item_bytes: usize,
}

pub(super) struct Applied {
    pub attributes: Option<Text>,
    /// The size of the item that was written, if any.
    pub bytes: usize,
}

/// Why the stored item does not allow a change.
pub(super) enum Failure {
    /// The condition is false. Has the item if it exists and the client asked for it.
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
    /// Parses an action of `BatchWriteItem`, which has only an item or a key.
    pub fn unconditional(kind: Kind, params: Params<'_>) -> Result<Self> {
        let parts = LazyParts::unconditional(kind, params)?;
        Ok(Self { kind, returns: ReturnValues::None, parts, is_conditional: false })
    }

    pub fn parse(kind: Kind, params: Params<'_>) -> Result<Self> {
        let expected = params.get("Expected").filter(|expected| expected.as_object().is_none_or(|map| !map.is_empty()));
        let is_conditional = params.get("ConditionExpression").or(expected).is_some();
        Ok(Self { kind, returns: ReturnValues::None, parts: LazyParts::new(kind, params)?, is_conditional })
    }

    /// The grants that the action needs. A condition or an update needs a read grant too, because whether it fails
    /// reveals something about the stored item.
    pub fn access(&self) -> Access {
        match self.kind {
            Kind::Check => Access::Read,
            Kind::Update => Access::ReadWrite,
            _ if self.is_conditional || self.returns != ReturnValues::None => Access::ReadWrite,
            _ => Access::Write,
        }
    }

    /// Authorizes the action, and looks up its table.
    pub async fn resolve(self, db: &Database, call: &Call, table: &str) -> Result<Change> {
        if self.parts.decoded().is_none() {
            tokio::task::yield_now().await;
        }
        Change::new(db.table(call, table, self.access()).await?, self)
    }
}

impl Change {
    pub fn new(table: Lease, action: Action) -> Result<Self> {
        let checked =
            action.parts.with(|parts| Ok::<_, Error>((row_of(&table, action.kind, parts)?, item_size(&parts.item))));
        let (row, item_bytes) = checked??;
        Ok(Self { table, row, action, item_bytes })
    }

    /// Reads the item and changes it. A [`Failure`] has written nothing.
    pub async fn apply(
        &self,
        txn: &mut Txn,
        meter: &mut Meter,
        rate: f64,
    ) -> drover_kit::adapter::Result<Result<Applied, Failure>> {
        let savepoint = txn.savepoint();
        let row = txn.get(&self.row).await?;
        let outcome = self.action.parts.with(|parts| self.apply_to(parts, row.as_ref(), txn, meter, rate));
        let outcome = outcome.expect("`Change::new` has decoded the same parts")?;
        txn.release(savepoint);
        if let Ok(Applied { attributes: item, .. }) | Err(Failure::Condition(item)) = &outcome {
            txn.hold(bytes_of(item.as_ref()))?;
        }
        if self.action.parts.decoded().is_none() || row.is_some_and(|row| row.value.len() >= YIELD_BYTES) {
            tokio::task::yield_now().await;
        }
        Ok(outcome)
    }

    fn apply_to(
        &self,
        parts: &Parts,
        row: Option<&Row>,
        txn: &mut Txn,
        meter: &mut Meter,
        rate: f64,
    ) -> drover_kit::adapter::Result<Result<Applied, Failure>> {
        let stored = row.map(item_of).transpose()?;
        let old = stored.as_ref();
        let action = &self.action;
        if parts.condition.as_ref().is_some_and(|condition| !condition.matches(old.unwrap_or(&Item::new()))) {
            return Ok(Err(Failure::Condition(old.filter(|_| parts.returns_on_failure).map(text))));
        }
        let (updated, attributes) = match self.evaluate(parts, old) {
            Ok(result) => result,
            Err(error) => return Ok(Err(Failure::Invalid(error))),
        };
        let new = match action.kind {
            Kind::Put => Some(&parts.item),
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
    fn evaluate(&self, parts: &Parts, old: Option<&Item>) -> Result<(Option<Item>, Option<Text>)> {
        let Action { kind, returns, .. } = &self.action;
        let Parts { item: key, update, .. } = parts;
        if old.is_none() && update.as_ref().is_some_and(Update::only_removes) {
            return Ok((None, None));
        }
        let before = old.unwrap_or(key);
        let updated = match update {
            Some(update) => Some(update.apply(before)?),
            None => (*kind == Kind::Update).then(|| before.clone()),
        };
        if let Some(updated) = &updated {
            // Compare a new item with an empty one instead of its key, so that index keys within the primary key are
            // checked too.
            self.table.check_index_keys(Some(old.unwrap_or(&Item::new())), updated)?;
        }
        let unless_empty = |item: Item| (!item.is_empty()).then(|| text(&item));
        let attributes = match (returns, update) {
            (ReturnValues::AllOld, _) => old.map(text),
            (ReturnValues::AllNew, _) => updated.as_ref().map(text),
            (ReturnValues::UpdatedOld, Some(update)) => unless_empty(update.updated_old(before)),
            (ReturnValues::UpdatedNew, Some(update)) => unless_empty(update.updated_new(before)?),
            _ => None,
        };
        Ok((updated, attributes))
    }
}

/// Checks an action against its table, and returns the row of its item.
fn row_of(table: &Lease, kind: Kind, parts: &Parts) -> Result<Bytes> {
    let row = match kind {
        Kind::Put => {
            let row = row_of_item(table, &parts.item)?;
            table.check_index_keys(None, &parts.item)?;
            row
        }
        _ => row_of_key(table, &parts.item)?,
    };
    if let Some(update) = &parts.update
        && let Some(key) = table.key.attributes().find(|key| update.modifies(&key.name))
    {
        return Err(invalid(format_args!("Cannot update attribute {}. This attribute is part of the key", key.name)));
    }
    Ok(row)
}
