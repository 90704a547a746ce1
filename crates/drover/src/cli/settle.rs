//! Advice on settling an operation with an unknown outcome.

use bytes::Bytes;
use drover_client::{Client, Error, Idempotency, Timestamp, TxnId};
use serde_json::{Value, json};

use super::compat::time_of;
use super::shell::words::word;
use super::{Global, Notation, Output};

/// What to do about an unknown outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Settle {
    /// Settle the write to `key` by its idempotency key, which also prevents it from applying later.
    Write { key: Bytes, idempotency: Idempotency },
    /// Look up the transaction by its id and primary key (the key of its first write).
    Txn { id: TxnId, primary: Bytes },
    /// Run this `drover` command to check whether the change took effect.
    Check(String),
    /// Run the command again, which is safe.
    Again,
    /// Run the command again. Until this time, the earlier requests may still apply and overwrite newer writes.
    AgainUntil(Timestamp),
}

/// An error with an unknown outcome, and what to do about it.
#[derive(Debug, thiserror::Error)]
#[error("{error}")]
pub struct Unsettled {
    #[source]
    pub error: Error,
    pub settle: Settle,
}

impl Settle {
    /// Advice for a bulk operation, whose many idempotency keys are not retained.
    pub fn for_bulk(client: &Client) -> Self {
        Settle::AgainUntil(client.new_idempotency().not_after)
    }

    /// Attaches this advice to an error if its outcome is unknown.
    pub fn add_to(self, error: Error) -> anyhow::Error {
        if error.is_unknown() { Unsettled { error, settle: self }.into() } else { error.into() }
    }

    /// The `drover` command that reveals the outcome. Keys are hexadecimal, so they need no quoting.
    pub fn command(&self, endpoints: &[String]) -> Option<String> {
        let words = match self {
            Settle::Write { key, idempotency } => {
                format!("kv settle --hex {} {}", hex::encode(key), idempotency_flags(idempotency))
            }
            Settle::Txn { id, primary } => format!("txn status --hex {id} {}", hex::encode(primary)),
            Settle::Check(words) => words.clone(),
            Settle::Again | Settle::AgainUntil(_) => return None,
        };
        Some(format!("drover {words} --endpoints {}", endpoints.join(",")))
    }

    /// The `drover shell` command that reveals the outcome.
    pub fn shell_command(&self, notation: Notation) -> Option<String> {
        match self {
            Settle::Write { key, idempotency } => {
                Some(format!("settle {} {}", word(notation, key), idempotency_flags(idempotency)))
            }
            Settle::Txn { id, primary } => Some(format!("txn status {id} {}", word(notation, primary))),
            Settle::Check(_) | Settle::Again | Settle::AgainUntil(_) => None,
        }
    }

    /// The command and its individual arguments as JSON.
    pub fn json(&self, command: Option<String>) -> Option<Value> {
        let command = command?;
        Some(match self {
            Settle::Write { key, idempotency } => json!({
                "command": command,
                "key_hex": hex::encode(key),
                "idempotency_key": hex::encode(&idempotency.key),
                "not_after": idempotency.not_after.to_string(),
            }),
            Settle::Txn { id, primary } => {
                json!({ "command": command, "transaction": id.to_string(), "primary_hex": hex::encode(primary) })
            }
            Settle::Check(_) => json!({ "command": command }),
            Settle::Again | Settle::AgainUntil(_) => return None,
        })
    }

    /// The advice as text. `command` is in the caller's syntax.
    pub fn advice(&self, command: Option<&str>) -> String {
        match (self, command) {
            (Settle::Write { .. } | Settle::Txn { .. }, Some(command)) => format!("to check the outcome: {command}"),
            (Settle::Check(_), Some(command)) => {
                format!("to check the outcome: {command}; retry if the change is missing")
            }
            (Settle::AgainUntil(until), _) => format!(
                "run the command again; the earlier requests may still apply until {}, even over newer writes",
                time_of(*until)
            ),
            (Settle::Again, _) | (_, None) => "run the command again; it is safe to repeat".to_owned(),
        }
    }
}

/// Prints a verdict on a write or transaction. Each user has its own ids, so one that `is_negative` names the user that
/// it speaks for. The verdict of `root` covers all users.
pub fn print_verdict(
    global: &Global,
    output: &mut Output,
    is_negative: bool,
    mut object: Value,
    text: &str,
) -> std::io::Result<()> {
    match (global.credentials.user().filter(|_| is_negative), global.json) {
        (None, true) => output.json(&object),
        (None | Some("root"), false) => output.line(text),
        (Some(user), true) => {
            object["user"] = user.into();
            output.json(&object)
        }
        (Some(user), false) => {
            output.line(&format!("if user {user} sent it, {text}"))?;
            output.line("if another user sent it, it may have happened: ask again as that user, or as an administrator")
        }
    }
}

/// The `settle` flags that identify a write.
fn idempotency_flags(idempotency: &Idempotency) -> String {
    format!("--idempotency-key {} --not-after {}", hex::encode(&idempotency.key), idempotency.not_after)
}
