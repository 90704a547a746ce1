//! `TransactGetItems` and `TransactWriteItems`. The adapter retries conflicts, so neither is ever cancelled for one.

use std::collections::BTreeMap;

use drover_kit::adapter::{Command, Txn};
use futures::future::BoxFuture;
use serde_json::Value as Json;

use super::capacity::{Meter, TRANSACTION_RATE};
use super::change::{Action, CONDITION_FAILED, Change, Failure, Kind};
use super::lookup::{Lookup, Lookups};
use super::request::{check_count, check_distinct};
use super::response::{Response, text};
use super::token::{Token, TokenUse};
use crate::dynamodb::database::Database;
use crate::dynamodb::names::check_length;
use crate::dynamotypes::item_size;
use crate::{Call, Error, Params, Reply, Result};

const MAX_ACTIONS: usize = 100;
const MAX_BYTES: usize = 4 << 20;
const MAX_TOKEN_CHARS: usize = 36;
const DUPLICATES: &str = "Transaction request cannot include multiple operations on one item";

pub(crate) async fn transact_get_items(db: &Database, call: &Call) -> Result<Reply> {
    let entries = entries(call.params())?;
    let meter = Meter::new(call.params())?;
    let mut lookups = Vec::new();
    for entry in entries {
        let get = Params::of(entry, "a member of TransactItems")?.required_object("Get")?;
        lookups.push(Lookup::parse(db, call, get, TRANSACTION_RATE).await?);
    }
    check_distinct(lookups.iter().map(|lookup| &lookup.row), DUPLICATES)?;
    let lookups = Lookups { lookups, meter, max_item_bytes: MAX_BYTES, max_json_bytes: usize::MAX };
    let (items, meter) = &lookups.submit(db, call).await?.output;
    if items.len() < entries.len() {
        return Err(too_large());
    }
    let responses = items.iter().map(|item| BTreeMap::from_iter(item.as_ref().map(|item| ("Item", item))));
    let response = Response::default().with("Responses", Vec::from_iter(responses));
    Ok(response.with_optional("ConsumedCapacity", meter.list(Some("ReadCapacityUnits"))).finish())
}

pub(crate) async fn transact_write_items(db: &Database, call: &Call) -> Result<Reply> {
    let mut changes = Vec::new();
    for (table, action) in parse_actions(call.params())? {
        changes.push(action.resolve(db, call, table).await?);
    }
    let transaction =
        Transaction::new(call.params(), call.session.caller().name().unwrap_or_default(), changes).await?;
    let mut leases = Vec::new();
    let mut reads = Vec::new();
    let mut writes = Vec::new();
    for Change { table, row, action, .. } in &transaction.changes {
        leases.push(table.clone());
        if action.kind == Kind::Check { reads.push(row.clone()) } else { writes.push(row.clone()) }
    }
    writes.extend(transaction.token.as_ref().map(|token| token.row.clone()));
    db.run(call, &leases, reads, writes, transaction).await?.output
}

fn entries(params: Params<'_>) -> Result<&[Json]> {
    let entries = params.list("TransactItems")?.ok_or_else(|| Error::missing("TransactItems"))?;
    check_count(entries.len(), "transactItems", MAX_ACTIONS).map(|()| entries)
}

/// Returns each action with the name of its table.
pub(super) fn parse_actions(params: Params<'_>) -> Result<Vec<(&str, Action)>> {
    const KINDS: [(&str, Kind, &str); 4] = [
        ("ConditionCheck", Kind::Check, "ConditionExpression"),
        ("Put", Kind::Put, "Item"),
        ("Update", Kind::Update, "UpdateExpression"),
        ("Delete", Kind::Delete, "Key"),
    ];
    let mut actions = Vec::new();
    let mut bytes = 0;
    for entry in entries(params)? {
        let entry = Params::of(entry, "a member of TransactItems")?;
        let mut present = KINDS.into_iter().filter(|(name, ..)| entry.get(name).is_some());
        let (Some((name, kind, required)), None) = (present.next(), present.next()) else {
            return Err(Error::validation("TransactItems can only contain one of Check, Put, Update or Delete"));
        };
        let params = entry.required_object(name)?;
        params.get(required).ok_or_else(|| Error::missing(required))?;
        params.refuse(&["Expected"])?;
        let action = Action::parse(kind, params)?;
        // An item that is still unparsed is counted later, when it is applied.
        bytes += action.parts.decoded().map_or(0, |parts| item_size(&parts.item));
        if bytes > MAX_BYTES {
            return Err(too_large());
        }
        actions.push((params.required_string("TableName")?, action));
    }
    Ok(actions)
}

pub(super) struct Transaction {
    changes: Vec<Change>,
    token: Option<Token>,
    meter: Meter,
}

impl Transaction {
    pub async fn new(params: Params<'_>, user: &str, changes: Vec<Change>) -> Result<Self> {
        check_distinct(changes.iter().map(|change| &change.row), DUPLICATES)?;
        let token = params.string("ClientRequestToken")?;
        let entries = entries(params)?;
        if let Some(token) = token {
            check_length(&token, token.chars().count(), "clientRequestToken", 1..=MAX_TOKEN_CHARS)?;
        }
        // Store the token in the first table that is written, where the user has a write grant. A transaction with only
        // condition checks needs no token.
        let written = changes.iter().find(|change| change.action.kind != Kind::Check);
        let token = match token.zip(written) {
            Some((token, change)) => Some(Token::new(change.table.token_row(user, token), entries).await?),
            None => None,
        };
        Ok(Self { changes, token, meter: Meter::new(params)? })
    }

    /// Evaluates every action, even after a failure, because each gets its own cancellation reason.
    async fn apply(&self, txn: &mut Txn) -> drover_kit::adapter::Result<Result<Reply>> {
        let mut meter = self.meter.clone();
        let mut failures = Vec::new();
        let mut bytes = 0;
        for change in &self.changes {
            let outcome = change.apply(txn, &mut meter, TRANSACTION_RATE).await?;
            bytes += outcome.as_ref().map_or(0, |applied| applied.bytes);
            if bytes > MAX_BYTES {
                return Ok(Err(too_large()));
            }
            failures.push(outcome.err());
        }
        if failures.iter().any(Option::is_some) {
            return Ok(Err(cancellation(failures)));
        }
        Ok(Ok(Response::default().with_optional("ConsumedCapacity", meter.list(Some("WriteCapacityUnits"))).finish()))
    }

    /// The reply to a transaction that has already committed with this token. DynamoDB reports its capacity as reads.
    fn repeat(&self) -> Reply {
        let mut meter = self.meter.clone();
        for Change { table, item_bytes, .. } in &self.changes {
            meter.read(table, None, *item_bytes, TRANSACTION_RATE);
        }
        Response::default().with_optional("ConsumedCapacity", meter.list(Some("ReadCapacityUnits"))).finish()
    }
}

impl Command<Result<Reply>> for Transaction {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_kit::adapter::Result<Result<Reply>>> {
        Box::pin(async move {
            let savepoint = txn.savepoint();
            let earlier = match &self.token {
                Some(token) => token.claim(txn).await?,
                None => TokenUse::Unused,
            };
            let outcome = match earlier {
                TokenUse::Unused => self.apply(txn).await?,
                TokenUse::SameRequest => Ok(self.repeat()),
                TokenUse::OtherRequest => Err(Error::new(
                    "IdempotentParameterMismatchException",
                    "A different transaction used this ClientRequestToken in the last ten minutes; nothing was changed",
                )),
            };
            match &outcome {
                Ok(_) => txn.release(savepoint),
                Err(error) => {
                    txn.rollback(savepoint);
                    txn.hold(error.members().len())?;
                }
            }
            Ok(outcome)
        })
    }
}

fn cancellation(failures: Vec<Option<Failure>>) -> Error {
    let describe = |failure| {
        let (code, message, item) = match failure {
            None => ("None", None, None),
            Some(Failure::Condition(item)) => ("ConditionalCheckFailed", Some(text(&CONDITION_FAILED)), item),
            Some(Failure::Invalid(error)) => ("ValidationError", Some(text(&error.message())), None),
        };
        let members = [("Code", Some(text(&code))), ("Message", message), ("Item", item)];
        (code, BTreeMap::from_iter(members.into_iter().filter_map(|(name, value)| Some((name, value?)))))
    };
    let (codes, reasons): (Vec<_>, Vec<_>) = failures.into_iter().map(describe).unzip();
    let message =
        format!("Transaction cancelled, please refer cancellation reasons for specific reasons [{}]", codes.join(", "));
    Error::new("TransactionCanceledException", message).with("CancellationReasons", &reasons)
}

fn too_large() -> Error {
    Error::validation("Transaction request cannot be larger than 4 MB")
}
