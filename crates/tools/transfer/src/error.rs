//! What can go wrong, by who has to act.

use drover_client::Reason;

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Why a transfer stopped. Print it together with its sources.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An argument is wrong, and nothing was changed. It is never wrapped in [`Error::Context`].
    #[error("{0}")]
    Invalid(String),
    /// A request to either side failed, or that side's state does not allow the transfer.
    #[error("{0}")]
    Request(#[from] drover_client::Error),
    /// A file or a response does not have the contents that the transfer needs.
    #[error("{0}")]
    Input(String),
    /// An operation on this machine failed, such as reading a file or a certificate.
    #[error(transparent)]
    Local(Box<dyn std::error::Error + Send + Sync>),
    /// The two sides differ.
    #[error(transparent)]
    Mismatch(#[from] Mismatch),
    /// etcd no longer has the changes that an import needs. The import handles this by comparing all keys again.
    #[error("etcd compacted changes before the import had read them")]
    Compacted,
    /// Says where another error happened, or what it left behind.
    #[error("{context}")]
    Context { context: String, source: Box<Error> },
}

/// Why the verification of an etcd import or export failed.
#[derive(Debug, thiserror::Error)]
pub enum Mismatch {
    #[error("etcd still has a writer, which changed the key {0} during the cut-over; stop all its clients")]
    Written(String),
    #[error("{0} differs from etcd; stop whatever else writes to the keyspace")]
    Differs(String),
    #[error("Drover still has a writer, which changed {0}; stop all its etcd clients")]
    DroverWritten(String),
    #[error("{0} differs from Drover; stop whatever else writes to etcd")]
    ExportDiffers(String),
}

impl Error {
    /// The error below all [`Error::Context`] layers.
    pub fn root(&self) -> &Self {
        match self {
            Self::Context { source, .. } => source.root(),
            error => error,
        }
    }

    pub(crate) fn context(self, context: impl Into<String>) -> Self {
        Self::Context { context: context.into(), source: Box::new(self) }
    }
}

impl From<std::io::Error> for Error {
    fn from(error: std::io::Error) -> Self {
        local(error)
    }
}

impl From<drover_tls::FileError> for Error {
    fn from(error: drover_tls::FileError) -> Self {
        local(error)
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        Self::Input(error.to_string())
    }
}

pub(crate) fn local(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::Local(Box::new(error))
}

pub(crate) fn input(why: impl Into<String>) -> Error {
    Error::Input(why.into())
}

/// The error for a wrong argument that was noticed before the first request.
pub(crate) fn invalid(why: &str) -> Error {
    Error::Invalid(format!("{why}; nothing was sent"))
}

/// The error for a side whose state does not allow the transfer.
pub(crate) fn refusal(why: String) -> Error {
    drover_client::Error::definite(Reason::FailedPrecondition, why).into()
}

/// Wraps the error of a result in [`Error::Context`].
pub(crate) trait Context<T>: Sized {
    fn with_context(self, context: impl FnOnce() -> String) -> Result<T>;

    fn context(self, context: &str) -> Result<T> {
        self.with_context(|| context.to_owned())
    }
}

impl<T, E: Into<Error>> Context<T> for Result<T, E> {
    fn with_context(self, context: impl FnOnce() -> String) -> Result<T> {
        self.map_err(|error| Error::context(error.into(), context()))
    }
}

/// Returns [`Error::Input`] with a formatted message, unless the condition holds.
macro_rules! ensure {
    ($condition:expr, $($message:tt)+) => {
        if !$condition {
            return Err($crate::Error::Input(format!($($message)+)));
        }
    };
}
pub(crate) use ensure;
