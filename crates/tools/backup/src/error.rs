//! The errors of backups and restores.

use drover_client::Reason;

use crate::Id;

pub type Result<T, E = Error> = std::result::Result<T, E>;

/// Substrings that mark an [`Error::Store`] as permanent. The first two are about credentials.
const STORE_REFUSALS: [&str; 9] = [
    "the credentials were rejected",
    "AccessDenied",
    "NoSuchBucket",
    "invalid peer certificate",
    "Permission denied",
    "Read-only file system",
    "refuses hard links",
    "is damaged",
    "a newer release",
];

/// Why an operation stopped.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An argument or environment variable is wrong. Nothing was sent.
    #[error("{0}")]
    Invalid(String),
    /// The state of the repository or the cluster does not allow the operation.
    #[error("{0}")]
    Refused(String),
    /// A request to the cluster failed.
    #[error("{0}")]
    Cluster(#[from] drover_client::Error),
    /// The repository cannot be read or written.
    #[error("{0}")]
    Store(String),
    /// A file of a backup is unusable.
    #[error(transparent)]
    Damaged(#[from] Damage),
    /// The chain that an incremental backup would extend cannot be restored.
    #[error("{0}, so an incremental backup could not be restored; nothing was changed; take a full backup")]
    BrokenChain(Damage),
    /// Keys have appeared or disappeared without a write since the parent of an incremental backup.
    #[error("{0} since the last backup; nothing was changed; take a full backup")]
    KeyspacesChanged(String),
    /// The parent of an incremental backup has other recipients.
    #[error("{0}; nothing was changed; pass the same --recipient, or take a full backup to change the recipients")]
    OtherRecipients(String),
}

/// A file that is missing or differs from what was written.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize, thiserror::Error)]
#[serde(deny_unknown_fields)]
#[error("{file} is damaged: {reason}")]
pub struct Damage {
    /// The path within the repository.
    pub file: String,
    pub reason: String,
}

impl Damage {
    pub(crate) fn new(file: &impl ToString, reason: impl Into<String>) -> Self {
        Self { file: file.to_string(), reason: reason.into() }
    }

    /// Whether the file belongs to this backup.
    pub(crate) fn is_in(&self, backup: &Id) -> bool {
        self.file.starts_with(&format!("data/{backup}/"))
    }
}

impl Error {
    /// Whether an operator probably has to act, as opposed to an outage that may end by itself.
    pub(crate) fn is_refusal(&self) -> bool {
        match self {
            Self::Cluster(error) => !crate::cluster::is_temporary(error) && error.reason != Reason::DiskFull,
            Self::Store(why) => STORE_REFUSALS.iter().any(|part| why.contains(part)),
            _ => true,
        }
    }

    /// Why no incremental backup can succeed although a full one may. Fails with any other error.
    pub(crate) fn ends_chain(self) -> Result<String> {
        match self {
            Self::BrokenChain(damage) => Ok(damage.to_string()),
            Self::KeyspacesChanged(why) | Self::OtherRecipients(why) => Ok(why),
            Self::Cluster(error) if matches!(error.reason, Reason::SnapshotTooOld | Reason::KeyTooLarge) => {
                Ok(error.to_string())
            }
            error => Err(error),
        }
    }

    /// The damage that this reports. Fails with any other error.
    pub(crate) fn into_damage(self) -> Result<Damage> {
        if let Self::Damaged(damage) = self { Ok(damage) } else { Err(self) }
    }

    /// Whether the repository has rejected the credentials.
    pub fn is_denial(&self) -> bool {
        matches!(self, Self::Store(why) if STORE_REFUSALS[..2].iter().any(|part| why.contains(part)))
    }

    /// Describes a store's failure. Drops the body of an S3 response, which may repeat the request's credentials.
    pub(crate) fn store(action: &str, error: &(dyn std::error::Error + 'static)) -> Self {
        let causes = std::iter::successors(error.source(), |cause| cause.source()).map(ToString::to_string);
        let text = causes.fold(error.to_string(), |text, cause| match text.contains(&cause) {
            true => text,
            false => format!("{text}: {cause}"),
        });
        if text.contains("UnknownIssuer") {
            return Self::Store(format!("cannot {action}: {text}; name the server's CA certificate in AWS_CA_BUNDLE"));
        }
        let element = |name: &str| Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0);
        let Some(code) = element("Code") else { return Self::Store(format!("cannot {action}: {text}")) };
        let advice = match code {
            "NoSuchBucket" => "the bucket does not exist; create it first",
            "InvalidAccessKeyId" | "SignatureDoesNotMatch" | "InvalidToken" | "InvalidTokenId" | "ExpiredToken" => {
                "the credentials were rejected; check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, \
                 or the file in AWS_SHARED_CREDENTIALS_FILE"
            }
            _ => element("Message").unwrap_or("the server gave no reason"),
        };
        Self::Store(format!("cannot {action}: {code}: {advice}"))
    }
}

impl From<tokio::task::JoinError> for Error {
    fn from(error: tokio::task::JoinError) -> Self {
        match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            Err(_) => Self::Refused("the process is stopping".to_owned()),
        }
    }
}

/// Returns [`Error::Refused`] with a formatted message.
macro_rules! refuse {
    ($($message:tt)+) => { return Err($crate::Error::Refused(format!($($message)+))) };
}
pub(crate) use refuse;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_s3_response_is_reduced_to_its_code_and_message() {
        let body = "403: <Error><Code>Odd</Code><Message>no</Message><AWSAccessKeyId>MARKER</AWSAccessKeyId></Error>";
        assert_eq!(Error::store("read x", &std::io::Error::other(body)).to_string(), "cannot read x: Odd: no");
    }
}
