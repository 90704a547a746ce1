//! `CreateTable`. Unlike other schema changes it does not wait for leases, because none outlives the deletion of an
//! earlier table.

use std::collections::BTreeSet;

use drover_kit::adapter::Job;
use serde_json::json;

use super::describe::description;
use super::{keys, settings, tags, writable};
use crate::dynamodb::database::Database;
use crate::dynamodb::errors::invalid;
use crate::dynamodb::rows;
use crate::dynamodb::table::Table;
use crate::{Call, Echo, Error, Params, Reply, Result};

pub(crate) async fn create_table(db: &Database, call: &Call) -> Result<Reply> {
    let name = writable(db, call, "TableName").await?;
    let table = Table { name: name.into(), generation: rand::random(), ..define(call.params(), call.echo)? };
    let job = Job::from_fn(Vec::new(), vec![rows::definition_key(name)], move |txn| {
        let table = Table { created_ms: txn.now().physical().unix_ms(), ..table.clone() };
        Box::pin(async move {
            let definition_key = rows::definition_key(&table.name);
            match txn.get(&definition_key).await? {
                Some(_) => Ok(None),
                None => txn.put(definition_key, table.encode(), None).map(|()| Some(table)),
            }
        })
    });
    let created = db.store.run_one(&call.session, job).await?.output;
    let table = created.ok_or_else(|| Error::new("ResourceInUseException", format!("Table already exists: {name}")))?;
    Ok(json!({"TableDescription": description(&table, &[], call)}).into())
}

pub(super) fn define(params: Params<'_>, echo: Echo) -> Result<Table> {
    let types = keys::types(params)?;
    let mut table = Table { key: keys::table_key(params, &types)?, ..Table::default() };
    for (parameter, path, is_global) in [
        ("LocalSecondaryIndexes", "localSecondaryIndexes", false),
        ("GlobalSecondaryIndexes", "globalSecondaryIndexes", true),
    ] {
        let Some(indexes) = params.objects(parameter)? else { continue };
        if indexes.is_empty() {
            return Err(invalid(format_args!("List of {parameter} is empty")));
        }
        for (index, number) in indexes.into_iter().zip(1..) {
            keys::add_index(&mut table, index, &format!("{path}.{number}.member"), is_global, &types)?;
        }
    }
    check_all_used(&table, &types)?;
    settings::apply(&mut table, params, true, echo)?;
    tags::add(&mut table, &tags::parse(&params.objects("Tags")?.unwrap_or_default())?)?;
    Ok(table)
}

fn check_all_used(table: &Table, types: &keys::Types<'_>) -> Result<()> {
    let used: BTreeSet<_> = table.key_attributes().into_iter().map(|attribute| attribute.name.as_str()).collect();
    if used.len() == types.len() {
        return Ok(());
    }
    if table.indexes.is_empty() {
        return Err(invalid(
            "Number of attributes in KeySchema does not exactly match number of attributes defined in AttributeDefinitions",
        ));
    }
    let all = keys::list(types.keys().copied());
    let used = keys::list(used);
    Err(invalid(format_args!("Some AttributeDefinitions are not used. AttributeDefinitions: {all}, keys used: {used}")))
}
