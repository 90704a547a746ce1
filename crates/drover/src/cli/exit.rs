//! Exit codes, and how errors map to them.

use std::io;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use drover_types::{Error, escape_controls};

/// Shown at the end of `drover --help`. A test checks that docs/reference/cli.md matches.
pub const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  negative result: key not found, comparison or verification failed, replicas differ,
     move would be refused, job abandoned, transaction not found, settled write not applied,
     cluster degraded, lock not acquired
  2  usage error, such as an invalid argument, empty key or invalid endpoint; nothing was sent
  3  the outcome is unknown: no response arrived, or Ctrl-C or SIGTERM interrupted the operation;
     it may have happened or may still happen
  4  the cluster refused or cannot be reached; the operation did not happen
  5  local failure: a file cannot be read or written, or the input is malformed
  6  the watched job failed and stays stopped until it is retried or abandoned
  7  the lock or leadership was lost
  130, 143  Ctrl-C or SIGTERM (128 plus the signal number) with no change in flight";

/// The outcome of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// The command succeeded.
    Done,
    /// The command completed with a negative result.
    No,
    /// A usage error that the argument parser cannot detect.
    Usage,
    /// The outcome is unknown.
    Unknown,
    /// The request definitely failed.
    Refused,
    /// An operation on this machine failed.
    Local,
    /// The watched job failed and needs an operator.
    JobFailed,
    /// The lock was lost while it was needed.
    LockLost,
    /// The program that ran under a lock ended with this code.
    Command(u8),
}

impl Exit {
    /// Every outcome with a fixed code.
    pub const ALL: [Exit; 8] =
        [Exit::Done, Exit::No, Exit::Usage, Exit::Unknown, Exit::Refused, Exit::Local, Exit::JobFailed, Exit::LockLost];

    /// Fails if a success could not be printed. A closed pipe counts as success, so it must not replace a failure.
    pub fn after_printing(self, printed: io::Result<()>) -> io::Result<Exit> {
        if self == Exit::Done { printed.map(|()| self) } else { Ok(self) }
    }

    /// The exit code.
    pub fn code(self) -> u8 {
        match self {
            Exit::Done => 0,
            Exit::No => 1,
            Exit::Usage => 2,
            Exit::Unknown => 3,
            Exit::Refused => 4,
            Exit::Local => 5,
            Exit::JobFailed => 6,
            Exit::LockLost => 7,
            Exit::Command(code) => code,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(end: Exit) -> ExitCode {
        ExitCode::from(end.code())
    }
}

/// Invalid or conflicting arguments.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UsageError(pub String);

/// Whether one error of a chain is about the arguments.
pub fn is_usage_error(cause: &(dyn std::error::Error + 'static)) -> bool {
    cause.is::<UsageError>() || matches!(cause.downcast_ref(), Some(drover_transfer::Error::Invalid(_)))
}

/// The loss of a lock.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct LockLost(#[source] pub Error);

/// Escapes the control characters in the arguments that a clap error quotes, and hides the credentials in URLs.
pub fn escape_arguments(mut error: clap::Error) -> clap::Error {
    for kind in [ContextKind::InvalidArg, ContextKind::InvalidValue, ContextKind::InvalidSubcommand] {
        if let Some(ContextValue::String(text)) = error.get(kind)
            && let escaped = escape_controls(&hide_credentials(text), &[]).into_owned()
            && escaped != *text
        {
            error.insert(kind, ContextValue::String(escaped));
            // A tip may repeat the argument.
            error.remove(ContextKind::Suggested);
        }
    }
    error
}

fn hide_credentials(text: &str) -> String {
    let parts = text.split_once("://").and_then(|(scheme, rest)| Some((scheme, rest.rsplit_once('@')?.1)));
    parts.map_or_else(|| text.to_owned(), |(scheme, host)| format!("{scheme}://***@{host}"))
}

/// Converts a clap error. Strips its `error: ` prefix, which the caller adds again.
pub fn usage_error(error: &clap::Error) -> UsageError {
    let text = error.render().to_string();
    let text = text.strip_prefix("error: ").unwrap_or(&text);
    // The hint to try --help does not belong in JSON output or in the shell.
    let text = text.split("\n\nFor more information").next().unwrap_or(text);
    UsageError(text.trim_end().to_owned())
}

/// Classifies an error. A broken pipe counts as success: the reader of standard output needs no more data.
pub fn exit_for(error: &anyhow::Error) -> Exit {
    for cause in error.chain() {
        if let Some(error) = cause.downcast_ref::<Error>() {
            return if error.is_unknown() { Exit::Unknown } else { Exit::Refused };
        }
        if cause.is::<LockLost>() {
            return Exit::LockLost;
        }
        if is_usage_error(cause) {
            return Exit::Usage;
        }
        if cause.downcast_ref::<io::Error>().is_some_and(|error| error.kind() == io::ErrorKind::BrokenPipe) {
            return Exit::Done;
        }
    }
    Exit::Local
}

#[cfg(test)]
mod tests {
    use anyhow::Context;
    use drover_types::Reason;

    use super::*;

    #[test]
    fn errors_keep_their_exit_code_under_context() {
        let context = |error: anyhow::Error| Err::<(), _>(error).context("line 7").unwrap_err();
        let table: Vec<(anyhow::Error, u8)> = vec![
            (Error::unknown(Reason::TimeoutIndefinite, "x").into(), 3),
            (Error::unknown(Reason::Unavailable, "x").into(), 3),
            (Error::definite(Reason::Timeout, "x").into(), 4),
            (Error::definite(Reason::KeyEmpty, "x").into(), 4),
            (UsageError("x".into()).into(), 2),
            (io::Error::from(io::ErrorKind::BrokenPipe).into(), 0),
            (io::Error::from(io::ErrorKind::NotFound).into(), 5),
            (anyhow::anyhow!("x"), 5),
            (drover_transfer::Error::Invalid("x".into()).into(), 2),
            (drover_transfer::Error::from(Error::unknown(Reason::Unavailable, "x")).into(), 3),
            (
                drover_transfer::Error::Context {
                    context: "x".into(),
                    source: Box::new(Error::definite(Reason::Timeout, "y").into()),
                }
                .into(),
                4,
            ),
            (drover_transfer::Error::Input("x".into()).into(), 5),
        ];
        for (error, code) in table {
            let text = format!("{error:?}");
            assert_eq!(exit_for(&error).code(), code, "{text}");
            assert_eq!(exit_for(&context(error)).code(), code, "{text} with context");
        }
    }

    #[test]
    fn released_exit_codes_are_unchanged() {
        use Exit::*;
        let codes = [Done, No, Usage, Unknown, Refused, Local, JobFailed, LockLost].map(|exit| exit.code());
        assert_eq!(codes, [0, 1, 2, 3, 4, 5, 6, 7]);
    }

    #[test]
    fn help_and_docs_agree_on_exit_codes() {
        let page = include_str!("../../../../docs/reference/cli.md");
        let help = EXIT_CODES.split_whitespace().collect::<Vec<_>>().join(" ");
        for code in Exit::ALL.map(|end| end.code().to_string()).into_iter().chain(["130, 143".to_owned()]) {
            let listed = page.lines().find_map(|line| line.strip_prefix(&format!("| {code} | "))).unwrap();
            let meaning = listed.split(" | ").next().unwrap();
            assert!(help.contains(&format!(" {code} {meaning}")), "{code} {meaning}: {help}");
        }
    }
}
