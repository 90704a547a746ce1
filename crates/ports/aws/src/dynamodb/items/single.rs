//! The operations on one item.

use drover_kit::adapter::{Command, Txn};
use futures::future::BoxFuture;

use super::capacity::{Meter, read_rate};
use super::change::{Action, Change, Kind, ReturnValues};
use super::lookup::Lookup;
use super::parts::{LazyParts, Parts};
use super::request::numbered;
use super::response::Response;
use crate::dynamodb::database::{Access, Database};
use crate::{Call, Error, Params, Reply, Result};

pub(crate) async fn get_item(db: &Database, call: &Call) -> Result<Reply> {
    let mut meter = Meter::new(call.params())?;
    let lookup = Lookup::parse(db, call, call.params(), read_rate(call.params())?).await?;
    let (item, bytes) = lookup.render(db.get(call, &lookup.table, lookup.row.clone()).await?)?;
    meter.read(&lookup.table, None, bytes, lookup.rate);
    Ok(Response::default().with_optional("Item", item).with_optional("ConsumedCapacity", meter.single()).finish())
}

pub(crate) async fn write_item(db: &Database, call: &Call, kind: Kind) -> Result<Reply> {
    let action = parse(kind, call.params())?;
    let mut meter = Meter::new(call.params())?;
    let change = action.resolve(db, call, call.params().required_string("TableName")?).await?;
    let is_blind = kind == Kind::Put && change.action.access() == Access::Write && change.table.indexes.is_empty();
    if is_blind && let LazyParts::Decoded(Parts { item, .. }) = change.action.parts {
        // Compute the capacity from the new item alone. Some libraries always ask for it, and the old item's size is
        // not worth a read.
        meter.write(&change.table, None, Some(&item), 1.0);
        db.put(call, &change.table, change.row, item).await?;
        return Ok(Response::default().with_optional("ConsumedCapacity", meter.single()).finish());
    }
    let leases = [change.table.clone()];
    let rows = vec![change.row.clone()];
    Box::pin(db.run(call, &leases, Vec::new(), rows, SingleWrite { change, meter })).await?.output
}

pub(super) fn parse(kind: Kind, params: Params<'_>) -> Result<Action> {
    let mut action = Action::parse(kind, params).map_err(numbered)?;
    action.returns = match (params.string("ReturnValues")?, kind) {
        (None | Some("NONE"), _) => ReturnValues::None,
        (Some("ALL_OLD"), _) => ReturnValues::AllOld,
        (Some("ALL_NEW"), Kind::Update) => ReturnValues::AllNew,
        (Some("UPDATED_OLD"), Kind::Update) => ReturnValues::UpdatedOld,
        (Some("UPDATED_NEW"), Kind::Update) => ReturnValues::UpdatedNew,
        _ => return Err(Error::validation("Return values set to invalid value")),
    };
    Ok(action)
}

pub(super) struct SingleWrite {
    pub change: Change,
    pub meter: Meter,
}

impl Command<Result<Reply>> for SingleWrite {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_kit::adapter::Result<Result<Reply>>> {
        Box::pin(async move {
            let mut meter = self.meter.clone();
            Ok(self.change.apply(txn, &mut meter, 1.0).await?.map_err(Error::from).map(|applied| {
                Response::default()
                    .with_optional("Attributes", applied.attributes)
                    .with_optional("ConsumedCapacity", meter.single())
                    .finish()
            }))
        })
    }
}
