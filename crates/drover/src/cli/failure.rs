//! Error reporting: text on standard error, and a JSON object for scripts.

use drover_client::{Error, Reason};
use drover_report::json::without_nulls;
use serde_json::{Value, json};

use super::exit::is_usage_error;
use super::interrupt::InterruptedBetweenWrites;
use super::settle::Unsettled;
use super::{Exit, Global, Notation, Output, Settle, notice};

/// The syntax in which to suggest the command that settles an unknown outcome.
#[derive(Debug, Clone, Copy)]
pub enum Syntax<'a> {
    /// A `drover` command with these endpoints, further flags, and flags for a command that takes a key.
    Cli(&'a [String], &'a str, &'a str),
    /// A `drover shell` command in this notation.
    Shell(Notation),
}

impl Syntax<'_> {
    fn command(self, settle: &Settle) -> Option<String> {
        match self {
            Syntax::Cli(endpoints, flags, key_flags) => {
                let key_flags =
                    if matches!(settle, Settle::Write { .. } | Settle::Txn { .. }) { key_flags } else { "" };
                settle.command(endpoints).map(|command| command + flags + key_flags)
            }
            Syntax::Shell(notation) => settle.shell_command(notation),
        }
    }
}

/// Reports an error on standard error and, with `--json`, also as one object on standard output.
///
/// # Errors
/// If standard output is closed.
pub fn report_error(
    global: &Global,
    syntax: Syntax<'_>,
    output: &mut Output,
    error: &anyhow::Error,
    end: Exit,
) -> std::io::Result<()> {
    if global.json {
        print_failure(syntax, output, error, end)?;
    }
    // Earlier output must appear before the error.
    output.flush()?;
    notice(&format!("error: {}", format_error(error)));
    if let Some(settle) = settle_of(error) {
        notice(&settle.advice(syntax.command(settle).as_deref()));
        if let (Settle::Write { .. } | Settle::Txn { .. }, Some(user)) = (settle, global.credentials.user()) {
            notice(&format!("use the same credentials: only user {user} can see the outcome"));
        }
    }
    Ok(())
}

/// Prints a failure as JSON.
///
/// # Errors
/// If standard output is closed.
pub fn print_failure(syntax: Syntax<'_>, output: &mut Output, error: &anyhow::Error, end: Exit) -> std::io::Result<()> {
    output.json(&failure_json(syntax, error, end))?;
    output.flush()
}

/// Formats an error with its causes. Skips any cause that an outer message already includes.
pub fn format_error(error: &anyhow::Error) -> String {
    let last = error.chain().position(|cause| cause.is::<InterruptedBetweenWrites>());
    error.chain().take(last.map_or(usize::MAX, |last| last + 1)).fold(String::new(), |text, cause| {
        match cause.to_string() {
            cause if text.is_empty() => cause,
            cause if text.contains(&cause) => text,
            cause => format!("{text}: {cause}"),
        }
    })
}

fn settle_of(error: &anyhow::Error) -> Option<&Settle> {
    error.chain().find_map(|cause| cause.downcast_ref::<Unsettled>()).map(|unsettled| &unsettled.settle)
}

/// Builds the failure object that docs/reference/cli.md describes.
fn failure_json(syntax: Syntax<'_>, error: &anyhow::Error, end: Exit) -> Value {
    let settle = settle_of(error);
    let mut object = json!({});
    if let Some(error) = error.chain().find_map(|cause| cause.downcast_ref::<Error>()) {
        object = without_nulls(json!({
            "reason": error.name(),
            "detail": error.detail_name(),
            "certainty": if error.is_unknown() { "unknown" } else { "definite" },
            "retry": retry(error, settle),
            "retry_after_ms": error.retry_after_ms,
            "settle": settle.and_then(|settle| settle.json(syntax.command(settle))),
        }));
    } else if error.chain().any(is_usage_error) {
        object = json!({ "certainty": "definite", "retry": "no" });
    }
    object["message"] = format_error(error).into();
    json!({ "error": object, "exit_code": end.code() })
}

/// The `retry` field: whether and when to run the command again.
fn retry(error: &Error, settle: Option<&Settle>) -> &'static str {
    if error.is_unknown() {
        return match settle {
            Some(Settle::Write { .. } | Settle::Txn { .. }) => "settle",
            Some(Settle::Check(_)) | None => "look",
            Some(Settle::Again | Settle::AgainUntil(_)) => "now",
        };
    }
    match error.reason {
        _ if error.is_transient() => "later",
        Reason::Timeout | Reason::DiskFull => "later",
        // Each run reads again and uses a fresh transaction id or idempotency key.
        Reason::TxnConflict
        | Reason::TxnAborted
        | Reason::TxnTooOld
        | Reason::TxnReused
        | Reason::IdempotencySettled
        | Reason::IdempotencyReused => "now",
        _ => "no",
    }
}

#[cfg(test)]
mod tests {
    use anyhow::Context as _;
    use drover_client::{Idempotency, Timestamp, TxnId};

    use super::super::exit::{UsageError, exit_for};
    use super::*;

    #[test]
    fn each_error_cause_appears_once() {
        #[derive(Debug, thiserror::Error)]
        #[error("cannot lock x: {source}")]
        struct NamesItsCause {
            source: std::io::Error,
        }
        let cause = || std::io::Error::other("no space");
        let lost = || Error::unknown(Reason::Unavailable, "gone");
        let table = [
            (anyhow::Error::from(cause()), "no space"),
            (NamesItsCause { source: cause() }.into(), "cannot lock x: no space"),
            (
                Err::<(), _>(NamesItsCause { source: cause() }).context("line 7").unwrap_err(),
                "line 7: cannot lock x: no space",
            ),
            (Settle::Again.add_to(lost()), "UNAVAILABLE: gone"),
        ];
        for (error, expect) in table {
            assert_eq!(format_error(&error), expect);
        }
    }

    fn shown(error: &anyhow::Error) -> Value {
        failure_json(Syntax::Cli(&["n:1".to_owned(), "n:2".to_owned()], "", ""), error, exit_for(error))
    }

    #[test]
    fn an_interruption_between_writes_names_a_timeout_only_in_its_fields() {
        let error = anyhow::Error::from(InterruptedBetweenWrites::default()).context("stopped");
        let expect = json!({
            "error": {
                "reason": "TIMEOUT_INDEFINITE",
                "certainty": "unknown",
                "retry": "now",
                "message": "stopped: interrupted; no write is in flight",
            },
            "exit_code": 3,
        });
        assert_eq!(shown(&error), expect);
    }

    #[test]
    fn failure_json_includes_certainty_and_exit_code() {
        let refused = Error::definite(Reason::Overloaded, "too many").retry_after_ms(30);
        let expect = json!({
            "error": {
                "reason": "OVERLOADED",
                "certainty": "definite",
                "retry": "later",
                "retry_after_ms": 30,
                "message": "line 3: OVERLOADED: too many",
            },
            "exit_code": 4,
        });
        assert_eq!(shown(&anyhow::Error::from(refused).context("line 3")), expect);
        let over_quota = Error::definite(Reason::DiskFull, "full").with_detail(drover_client::Detail::OverQuota);
        assert_eq!(shown(&over_quota.into())["error"]["detail"], "OVER_QUOTA");
        let usage = json!({ "error": { "certainty": "definite", "retry": "no", "message": "not so" }, "exit_code": 2 });
        assert_eq!(shown(&UsageError("not so".to_owned()).into()), usage);
        let local = json!({ "error": { "message": "no space" }, "exit_code": 5 });
        assert_eq!(shown(&std::io::Error::other("no space").into()), local);
    }

    #[test]
    fn an_unknown_outcome_has_advice_in_json_and_text() {
        let lost = || Error::unknown(Reason::Unavailable, "gone");
        let idempotency = Idempotency { key: "\x01\x02".into(), not_after: Timestamp::from_raw(65_537) };
        let txn = Settle::Txn { id: TxnId([7; 16]), primary: "a b".into() };
        let id = "07".repeat(16);
        let table = [
            (
                Settle::Write { key: "k v".into(), idempotency },
                "settle",
                json!({
                    "key_hex": "6b2076",
                    "idempotency_key": "0102",
                    "not_after": "1.1",
                    "command": "drover kv settle --hex 6b2076 --idempotency-key 0102 --not-after 1.1 --endpoints n:1,n:2",
                }),
                Some("settle \"k v\" --idempotency-key 0102 --not-after 1.1".to_owned()),
            ),
            (
                txn,
                "settle",
                json!({
                    "transaction": id,
                    "primary_hex": "612062",
                    "command": format!("drover txn status --hex {id} 612062 --endpoints n:1,n:2"),
                }),
                Some(format!("txn status {id} \"a b\"")),
            ),
            (
                Settle::Check("group list".to_owned()),
                "look",
                json!({ "command": "drover group list --endpoints n:1,n:2" }),
                None,
            ),
            (Settle::Again, "now", Value::Null, None),
            (Settle::AgainUntil(Timestamp::from_raw(65_537)), "now", Value::Null, None),
        ];
        for (settle, retry, object, line) in table {
            assert_eq!(settle.shell_command(Notation::Escaped), line);
            let command = object["command"].as_str();
            assert!(settle.advice(command).contains(command.unwrap_or("run the command again")), "{settle:?}");
            let error = settle.add_to(lost()).context("line 3");
            let failure = shown(&error);
            assert_eq!(failure["error"]["settle"], object, "{failure}");
            assert_eq!((&failure["error"]["retry"], &failure["exit_code"]), (&retry.into(), &3.into()), "{failure}");
        }
        // A definite failure needs no settling.
        let refused = Settle::Again.add_to(Error::definite(Reason::KeyEmpty, "no key"));
        assert_eq!(shown(&refused)["error"]["retry"], "no");
    }

    #[test]
    fn definite_reasons_map_to_retry_advice() {
        let by = |retry: &str| {
            let reasons =
                Reason::ALL.iter().filter(|reason| super::retry(&Error::definite(**reason, ""), None) == retry);
            reasons.map(|reason| reason.as_str()).collect::<Vec<_>>()
        };
        assert_eq!(
            by("now"),
            ["TXN_CONFLICT", "TXN_ABORTED", "TXN_TOO_OLD", "TXN_REUSED", "IDEMPOTENCY_SETTLED", "IDEMPOTENCY_REUSED"]
        );
        assert_eq!(
            by("later"),
            [
                "NOT_LEADER",
                "UNAVAILABLE",
                "ROUTE_MOVED",
                "CUTOVER_PENDING",
                "STALE_ROUTE",
                "ROUTE_FENCED",
                "TIMESTAMP_TOO_LOW",
                "LOCKED",
                "TIMEOUT",
                "OVERLOADED",
                "DISK_FULL",
                "SHUTTING_DOWN",
                "REPLICA_STOPPED"
            ]
        );
    }

    #[test]
    fn a_write_is_settled_in_its_keyspace() {
        let command = |settle| Syntax::Cli(&[], "", " --keyspace app").command(&settle).unwrap();
        let txn = Settle::Txn { id: drover_client::TxnId([0; 16]), primary: "k".into() };
        assert!(command(txn).ends_with(" --keyspace app"));
        assert!(!command(Settle::Check("job list".to_owned())).contains("keyspace"));
    }
}
