//! Errors, with DynamoDB's messages.

/// Why a value or an expression was refused. The same input always fails in the same way.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request breaks a rule of DynamoDB: its `ValidationException`.
    #[error("{0}")]
    Validation(String),
    /// A JSON value has the wrong type: DynamoDB's `SerializationException`.
    #[error("{0}")]
    Serialization(String),
    /// Stored bytes are not an item.
    #[error("a stored item is damaged, or was written by a newer version")]
    Corrupt,
}

pub(crate) type Result<T> = std::result::Result<T, Error>;

pub(crate) fn invalid(message: impl Into<String>) -> Error {
    Error::Validation(message.into())
}

pub(crate) fn invalid_parameter(reason: &str) -> Error {
    invalid(format!("One or more parameter values were invalid: {reason}"))
}

/// Truncates a client's text for quoting in an error message.
pub(crate) fn excerpt(text: &str) -> &str {
    &text[..text.floor_char_boundary(256)]
}
