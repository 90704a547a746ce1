//! The names and ARNs of tables and indexes.

use std::fmt::Display;
use std::ops::RangeInclusive;

use crate::Result;
use crate::dynamodb::errors::{broken_bound, constraint};

/// The example account of AWS's documentation. Requests may name any account.
const ACCOUNT: &str = "123456789012";

pub(crate) fn arn(region: &str, table: &str) -> String {
    format!("arn:aws:dynamodb:{region}:{ACCOUNT}:table/{table}")
}

/// Validates a table's name or ARN, and returns the name.
pub(crate) fn table_name(text: &str) -> Result<&str> {
    let in_arn = text.strip_prefix("arn:").and_then(|rest| rest.split_once(":table/"));
    check_name(in_arn.map_or(text, |(_, name)| name), "tableName")
}

/// Validates the name of a table or an index. `path` names the parameter.
pub(crate) fn check_name<'a>(name: &'a str, path: &str) -> Result<&'a str> {
    check_length(&name, name.len(), path, 3..=255)?;
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte)) {
        return Err(constraint(name, path, "satisfy regular expression pattern: [a-zA-Z0-9_.-]+"));
    }
    Ok(name)
}

pub(crate) fn check_length(value: &dyn Display, length: usize, path: &str, range: RangeInclusive<usize>) -> Result<()> {
    let Some(bound) = broken_bound(length, range) else { return Ok(()) };
    // Shorten the value, so that truncating a long message does not remove the rule at its end.
    Err(constraint(format_args!("{value:.300}"), path, format_args!("have length {bound}")))
}
