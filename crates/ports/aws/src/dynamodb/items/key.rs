//! Checks the keys in a request against a table, and finds their rows.

use bytes::Bytes;

use crate::dynamodb::errors::invalid;
use crate::dynamodb::table::{KeyAttribute, Table};
use crate::dynamodb::write::check_key_sizes;
use crate::dynamotypes::{Item, Value};
use crate::{Error, Result};

pub(super) const MISMATCH: &str = "The provided key element does not match the schema";

/// The row of a `key`, which must have no other attributes.
pub(super) fn row_of_key(table: &Table, key: &Item) -> Result<Bytes> {
    let fits = |part: &KeyAttribute| key.get(&part.name).is_some_and(|value| value.type_name() == part.type_name);
    if key.len() != table.key.attributes().count() || !table.key.attributes().all(fits) {
        return Err(Error::validation(MISMATCH));
    }
    row_of_item(table, key)
}

pub(super) fn row_of_item(table: &Table, item: &Item) -> Result<Bytes> {
    for KeyAttribute { name, type_name } in table.key.attributes() {
        let value = item.get(name).ok_or_else(|| invalid(format_args!("Missing the key {name} in the item")))?;
        let actual = value.type_name();
        if actual != type_name {
            return Err(invalid(format_args!("Type mismatch for key {name} expected: {type_name} actual: {actual}")));
        }
        check_not_empty(name, value)?;
    }
    let bytes = |part: &[KeyAttribute]| part.iter().map(|attribute| item[&attribute.name].size()).sum();
    check_key_sizes(bytes(&table.key.partition), bytes(&table.key.sort))?;
    Ok(table.row(None, item).expect("the key is valid"))
}

pub(super) fn check_not_empty(name: &str, value: &Value) -> Result<()> {
    let kind = match value {
        Value::S(text) if text.is_empty() => "string",
        Value::B(bytes) if bytes.is_empty() => "binary",
        _ => return Ok(()),
    };
    Err(Error::validation(format!(
        "One or more parameter values are not valid. The AttributeValue for a key attribute cannot contain an empty \
         {kind} value. Key: {name}"
    )))
}
