//! `UpdateTable` and `DeleteTable`.

use serde_json::json;

use super::describe::description;
use super::{keys, pricing, settings, size, writable};
use crate::dynamodb::database::Database;
use crate::dynamodb::errors::{invalid, table_not_found};
use crate::dynamodb::schema::{Effect, alter};
use crate::dynamodb::table::Table;
use crate::{Call, Echo, Error, Params, Reply, Result};

/// An update needs one of these, or of [`pricing::PARAMETERS`].
const CHANGES: [&str; 6] = [
    "ProvisionedThroughput",
    "BillingMode",
    "GlobalSecondaryIndexUpdates",
    "DeletionProtectionEnabled",
    "StreamSpecification",
    "SSESpecification",
];
/// The request is copied and validated several times, so its size is limited.
const MAX_REQUEST_BYTES: usize = 128 << 10;
/// Enough to replace every global index.
const MAX_INDEX_UPDATES: usize = 40;

pub(crate) async fn update_table(db: &Database, call: &Call) -> Result<Reply> {
    let name = writable(db, call, "TableName").await?;
    if serde_json::to_writer(vec![0u8; MAX_REQUEST_BYTES].as_mut_slice(), &call.body).is_err() {
        return Err(Error::validation(format!("An UpdateTable request can have at most {MAX_REQUEST_BYTES} bytes")));
    }
    let body = call.body.clone();
    let echo = call.echo;
    let table = alter(db, call, name, move |table| update(table, Params::new(&body), echo)).await?;
    let sizes = size::measure(db, call, &table, None).await;
    Ok(json!({"TableDescription": description(&table, &sizes, call)}).into())
}

pub(crate) async fn delete_table(db: &Database, call: &Call) -> Result<Reply> {
    let delete = |table: &Table| match table.is_protected {
        true => Err(Error::validation(
            "Resource cannot be deleted as it is currently protected against deletion. Disable deletion protection first.",
        )),
        false => Ok(Effect::Deletion),
    };
    let name = writable(db, call, "TableName").await?;
    // Check first, so that a refused request leaves no audit event.
    let current = db.read_definition(name).await?.ok_or_else(|| table_not_found(name))?;
    delete(&current)?;
    call.session.audit_deletion("delete-table", format!("table {name}")).await?;
    let table = alter(db, call, name, move |table| delete(table)).await?;
    let mut description = description(&table, &[], call);
    description["TableStatus"] = "DELETING".into();
    Ok(json!({"TableDescription": description}).into())
}

pub(super) fn update(table: &mut Table, params: Params<'_>, echo: Echo) -> Result<Effect> {
    settings::apply(table, params, table.capacity.is_some(), echo)?;
    if CHANGES.iter().chain(&pricing::PARAMETERS).all(|name| params.get(name).is_none()) {
        return Err(Error::validation(format!("At least one of {} is required", CHANGES.join(", "))));
    }
    let updates = params.objects("GlobalSecondaryIndexUpdates")?.unwrap_or_default();
    if updates.len() > MAX_INDEX_UPDATES {
        return Err(invalid(format_args!("GlobalSecondaryIndexUpdates can have at most {MAX_INDEX_UPDATES} members")));
    }
    let mut effect = Effect::Settings;
    for (update, number) in updates.into_iter().zip(1..) {
        match (update.object("Create")?, update.object("Update")?, update.object("Delete")?) {
            (Some(create), None, None) => {
                if table.index(create.required_string("IndexName")?).is_some() {
                    return Err(Error::validation("Attempting to create an index which already exists"));
                }
                let path = format!("globalSecondaryIndexUpdates.{number}.member.create");
                keys::add_index(table, create, &path, true, &keys::types(params)?)?.is_backfilling = true;
                effect = Effect::Schema;
            }
            (None, Some(update), None) => {
                let place = global_index(table, update)?;
                table.indexes[place].capacity = settings::capacity(update)?.or(table.indexes[place].capacity);
                table.indexes[place].pricing.update(update);
            }
            (None, None, Some(delete)) => {
                table.indexes.remove(global_index(table, delete)?);
                effect = Effect::Schema;
            }
            _ => return Err(invalid("A GlobalSecondaryIndexUpdate needs exactly one of Create, Update and Delete")),
        }
    }
    Ok(effect)
}

fn global_index(table: &Table, params: Params<'_>) -> Result<usize> {
    let name = params.required_string("IndexName")?;
    table.indexes.iter().position(|index| index.is_global && index.name == name).ok_or_else(|| {
        let message = format!("Requested resource not found: Index {name} for table {}", table.name);
        Error::new("ResourceNotFoundException", message)
    })
}
