//! The operations on tables. Changing a table needs a write grant on it, and seeing it needs either grant.

mod account;
mod create;
mod describe;
mod keys;
mod list;
mod pricing;
mod protections;
mod settings;
mod size;
mod tags;
#[cfg(test)]
mod tests;
mod ttl;
mod update;

pub(crate) use account::{describe_endpoints, describe_limits};
pub(crate) use create::create_table;
pub(crate) use describe::describe_table;
pub(crate) use list::list_tables;
pub(crate) use protections::{
    delete_resource_policy, describe_continuous_backups, get_resource_policy, put_resource_policy,
    update_continuous_backups,
};
pub(crate) use tags::{list_tags_of_resource, tag_resource, untag_resource};
pub(crate) use ttl::{describe_time_to_live, update_time_to_live};
pub(crate) use update::{delete_table, update_table};

use crate::dynamodb::database::{Access, Database};
use crate::dynamodb::lease::Lease;
use crate::dynamodb::{errors, names, rows};
use crate::{Call, Result};

/// The name of the table in `parameter`, which the caller may change.
async fn writable<'a>(db: &Database, call: &'a Call, parameter: &str) -> Result<&'a str> {
    db.authorize(call, call.params().required_string(parameter)?, Access::Write).await
}

/// The current definition of the table in `parameter`, which the caller may see.
async fn visible(db: &Database, call: &Call, parameter: &str) -> Result<Lease> {
    let name = names::table_name(call.params().required_string(parameter)?)?;
    let rights = call.session.caller().current_permissions();
    let may_write =
        rights.is_ok_and(|rights| rights.keys.of(db.store.attachment().id()).write.covers(&rows::all_of(name)));
    db.authorize(call, name, if may_write { Access::Write } else { Access::Read }).await?;
    db.read_definition(name).await?.ok_or_else(|| errors::table_not_found(name))
}
