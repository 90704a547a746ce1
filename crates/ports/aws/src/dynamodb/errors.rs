//! The errors that several operations share, in AWS's words.

use std::fmt::Display;

use drover_types::Reason;

use crate::Error;

pub(crate) fn invalid(detail: impl Display) -> Error {
    Error::validation(format!("One or more parameter values were invalid: {detail}"))
}

/// A parameter breaks a `rule` of the API's model, such as `have length less than or equal to 2`.
pub(crate) fn constraint(value: impl Display, path: &str, rule: impl Display) -> Error {
    Error::validation(format!(
        "1 validation error detected: Value '{value}' at '{path}' failed to satisfy constraint: Member must {rule}"
    ))
}

/// An operation on items found no table.
pub(crate) fn not_found() -> Error {
    Error::new("ResourceNotFoundException", "Requested resource not found")
}

/// An operation on a table did not find it.
pub(crate) fn table_not_found(name: &str) -> Error {
    Error::new("ResourceNotFoundException", format!("Requested resource not found: Table: {name} not found"))
}

/// The error for an operation that was planned against an outdated table definition. It had no effect, and the service
/// plans it again.
pub(crate) fn stale() -> Error {
    Error::new("ServiceUnavailable", "the table's definition is changing; nothing was changed; try again")
        .with_status(503)
}

pub(crate) fn timeout(table: &str) -> Error {
    let message =
        format!("the definition of table {table} is contended or unavailable; nothing was changed; try again");
    drover_types::Error::definite(Reason::Timeout, message).into()
}

pub(crate) fn corrupt(what: &str) -> drover_types::Error {
    let message = format!("a stored {what} is damaged or has a newer format; nothing was changed");
    drover_types::Error::definite(Reason::Internal, message)
}

/// Converts an error about a value or an expression.
pub(crate) fn of_types(error: crate::dynamotypes::Error) -> Error {
    match error {
        crate::dynamotypes::Error::Validation(message) => Error::validation(message),
        crate::dynamotypes::Error::Serialization(message) => Error::serialization(message),
        _ => corrupt("item").into(),
    }
}
