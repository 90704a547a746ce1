//! Why a command failed, and how the client learns of it.

use std::borrow::Cow;
use std::fmt::Display;

use drover_front::trace::{self, RequestResult};
use drover_types::Reason;

use crate::Reply;
use crate::args::quoted;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The code of a failure that had no effect and may pass. redis-py treats only this code as a connection error, and
/// Celery and RQ exit on any other. `TRYAGAIN` is known only to clients of Redis Cluster.
const TEMPORARY: &str = "LOADING";

#[derive(Debug, Clone, PartialEq, derive_more::From)]
pub(crate) enum Error {
    /// An error that Redis has too. The text starts with its code.
    Redis(Cow<'static, str>),
    /// A denial, a limit or a failure of the cluster.
    #[from]
    Cluster(drover_types::Error),
}

impl Error {
    pub const SYNTAX: Self = Self::fixed("ERR syntax error");
    pub const WRONG_TYPE: Self = Self::fixed("WRONGTYPE Operation against a key holding the wrong kind of value");
    pub const NOT_INTEGER: Self = Self::fixed("ERR value is not an integer or out of range");
    pub const NOT_FLOAT: Self = Self::fixed("ERR value is not a valid float");
    pub const NO_SUCH_KEY: Self = Self::fixed("ERR no such key");
    pub const OVERFLOW: Self = Self::fixed("ERR increment or decrement would overflow");
    pub const NOT_IN_TRANSACTION: Self = Self::fixed("ERR Command not allowed inside a transaction");

    /// `line` starts with its code.
    pub const fn fixed(line: &'static str) -> Self {
        Self::Redis(Cow::Borrowed(line))
    }

    /// An error with the code `ERR`.
    pub fn new(message: impl Display) -> Self {
        Self::coded("ERR", message)
    }

    pub fn coded(code: &str, message: impl Display) -> Self {
        Self::Redis(format!("{code} {message}").into())
    }

    pub fn arity(command: &str) -> Self {
        Self::new(format_args!("wrong number of arguments for '{command}' command"))
    }

    /// A refusal that Redis does not have, such as a limit. It is [fatal](Error::is_fatal).
    pub fn fatal(message: impl Into<String>) -> Self {
        Self::Cluster(drover_types::Error::definite(Reason::FailedPrecondition, message))
    }

    /// Whether the enclosing `EXEC` or script must have no effect. Programs do not expect a command to fail where it
    /// succeeds in Redis, so the others must not commit without it.
    pub fn is_fatal(&self) -> bool {
        matches!(self, Self::Cluster(error) if !error.is_permission_denied())
    }

    /// Whether the command may have taken effect. No reply can say so, and the connection must close.
    pub fn is_unknown(&self) -> bool {
        matches!(self, Self::Cluster(error) if error.is_unknown())
    }

    /// Whether the command had no effect, and may succeed later.
    pub fn is_temporary(&self) -> bool {
        match self {
            Self::Redis(line) => line.starts_with(TEMPORARY),
            Self::Cluster(error) => code(error) == TEMPORARY,
        }
    }

    /// Gives a temporary failure a code on which libraries do not send a pipeline again.
    pub fn into_busy(self) -> Self {
        match self {
            Self::Cluster(error) if code(&error) == TEMPORARY => Self::coded("BUSY", &error.message),
            other => other,
        }
    }

    /// Classifies the error as the client's or the server's fault, for the metrics.
    pub fn result(&self) -> RequestResult {
        match self {
            Self::Redis(_) if self.is_temporary() => RequestResult::ServerError,
            Self::Redis(_) => RequestResult::ClientError,
            _ if *self == crate::rows::damaged() => RequestResult::ServerError,
            Self::Cluster(error) => trace::port_result(error),
        }
    }

    /// The reply of a command in a transaction, or the error that rolls its whole job back.
    pub fn into_reply(self) -> Result<Reply, drover_types::Error> {
        match (self.is_fatal(), self) {
            (true, Self::Cluster(error)) => Err(error),
            (_, error) => Ok(error.into()),
        }
    }
}

impl From<Error> for Reply {
    fn from(error: Error) -> Self {
        let line = match error {
            Error::Redis(line) => line.into_owned(),
            Error::Cluster(error) => format!("{} {}", code(&error), error.message),
        };
        Reply::Error(line.into())
    }
}

/// Makes a denial name what the client sent, instead of a range of rows.
pub(crate) fn denied(grant: &str, what: &str, name: &[u8]) -> impl FnOnce(drover_types::Error) -> drover_types::Error {
    move |error| match error.is_permission_denied() {
        false => error,
        true => drover_types::Error::permission_denied(format!(
            "this user has no {grant} grant on {what} '{}'; the command changed nothing; `drover user whoami` shows the \
             user's roles and grants",
            quoted(name)
        )),
    }
}

fn code(error: &drover_types::Error) -> &'static str {
    match error.reason {
        _ if error.is_unknown() => "ERR",
        _ if error.is_permission_denied() => "NOPERM",
        _ if error.is_unauthenticated() => "NOAUTH",
        Reason::DiskFull => "OOM",
        Reason::Timeout
        | Reason::TxnConflict
        | Reason::TxnAborted
        | Reason::TxnTooOld
        | Reason::SnapshotTooOld
        | Reason::IdempotencyExpired
        | Reason::IdempotencySettled => TEMPORARY,
        _ if error.is_transient() => TEMPORARY,
        _ => "ERR",
    }
}
