use std::sync::Arc;
use std::time::Duration;

/// The result of a journal call.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a call failed. Except for [`Error::OutcomeUnknown`], no collection has changed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A name, value or option is invalid, or exceeds a [limit](crate::limits).
    #[error("{0}; nothing was written")]
    Invalid(String),
    /// The journal was opened read-only.
    #[error("the journal is open read-only; nothing was written")]
    ReadOnly,
    /// The journal was closed.
    #[error("the journal is closed")]
    Closed,
    /// The write was cancelled before it was accepted.
    #[error("the write was cancelled; nothing was written")]
    Cancelled,
    /// The deadline passed. The call can be retried.
    #[error("the store did not answer within {0:?}")]
    TimedOut(Duration),
    /// A request to the store failed. The call can be retried.
    #[error("cannot {action}: {cause}")]
    Store {
        /// The request, such as `read app/rollup`.
        action: String,
        /// The store's error.
        cause: Arc<object_store::Error>,
    },
    /// The batch takes effect once or not at all, possibly after later writes. Holds the last attempt's error.
    #[error("{0}; the write may still take effect, so repeat it only if it is idempotent")]
    OutcomeUnknown(Box<Error>),
    /// An object is corrupt, missing or older than one read before.
    #[error("journal object {object} is damaged: {reason}; restore it from a copy")]
    Damaged {
        /// The object's path in the store.
        object: String,
        /// What is wrong with it.
        reason: String,
    },
    /// An object has an unknown format, op or name.
    #[error("journal object {object} is not supported: {reason}; if a newer version wrote it, upgrade this program")]
    Unsupported {
        /// The object's path in the store.
        object: String,
        /// What is unknown.
        reason: String,
    },
    /// A stored key or value does not deserialize as the collection's Rust type.
    #[error("collection {collection:?} holds data of another type: {reason}; read it with the type that wrote it")]
    Type {
        /// The collection's name.
        collection: String,
        /// The deserializer's message.
        reason: String,
    },
    /// Compaction would be unsafe on this store.
    #[error(
        "the store ignores If-Match or If-None-Match, or refuses a correct ETag, so nothing was compacted and reads \
         get slower with every write; use a store with conditional writes"
    )]
    NoConditionalPut,
}

impl Error {
    /// Returns the store's error, if one caused this.
    pub fn store_error(&self) -> Option<&object_store::Error> {
        match self {
            Self::Store { cause, .. } => Some(cause),
            Self::OutcomeUnknown(last) => last.store_error(),
            _ => None,
        }
    }

    pub(crate) fn store(verb: &str, object: impl std::fmt::Display, cause: object_store::Error) -> Self {
        Self::Store { action: format!("{verb} {object}"), cause: Arc::new(cause) }
    }

    pub(crate) fn damaged(object: impl ToString, reason: impl ToString) -> Self {
        Self::Damaged { object: object.to_string(), reason: reason.to_string() }
    }

    pub(crate) fn unsupported(object: impl ToString, reason: impl ToString) -> Self {
        Self::Unsupported { object: object.to_string(), reason: reason.to_string() }
    }
}
