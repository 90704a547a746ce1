//! The errors that several operations share, in AWS's words.

use std::fmt::Display;
use std::ops::RangeInclusive;

use drover_types::Reason;

use crate::{Error, dynamotypes};

pub(crate) fn invalid(detail: impl Display) -> Error {
    Error::validation(format!("One or more parameter values were invalid: {detail}"))
}

/// A parameter breaks a `rule` of the API's model, such as `have length less than or equal to 2`.
pub(crate) fn constraint(value: impl Display, path: &str, rule: impl Display) -> Error {
    Error::validation(format!(
        "1 validation error detected: Value '{value}' at '{path}' failed to satisfy constraint: Member must {rule}"
    ))
}

/// The rule that `value` breaks if it is outside `range`, such as `less than or equal to 2`.
pub(crate) fn broken_bound<T: Ord + Display>(value: T, range: RangeInclusive<T>) -> Option<String> {
    match range.into_inner() {
        (min, _) if value < min => Some(format!("greater than or equal to {min}")),
        (_, max) => (value > max).then(|| format!("less than or equal to {max}")),
    }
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

impl From<dynamotypes::Error> for Error {
    fn from(error: dynamotypes::Error) -> Self {
        match error {
            dynamotypes::Error::Validation(message) => Self::validation(message),
            dynamotypes::Error::Serialization(message) => Self::serialization(message),
            dynamotypes::Error::Corrupt => corrupt("item").into(),
        }
    }
}
