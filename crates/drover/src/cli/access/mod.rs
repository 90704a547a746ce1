//! `drover user`, `drover role`, `drover token` and `drover access-key`.
//!
//! Each noun has its own file, and this one has the output that they share. The nodes authorize every change. If its
//! outcome is unknown, the command names the listing that shows whether it applied.

pub mod key;
pub mod role;
pub mod token;
pub mod user;

use drover_client::{Error, Grant};
use serde_json::{Map, Value, json};

use super::{Exit, Global, Notation, Output, Settle, change};

/// The user, role, token or access key that a command changes.
struct Subject<'a> {
    /// Its subcommand, such as `access-key`.
    noun: &'static str,
    name: &'a str,
}

/// Runs a change to `subject`, and prints the outcome that it returns.
async fn apply(
    global: &Global,
    output: &mut Output,
    subject: Subject<'_>,
    call: impl Future<Output = Result<&'static str, Error>>,
) -> anyhow::Result<Exit> {
    let Subject { noun, name } = subject;
    let outcome = change(Settle::Check(format!("{noun} list")), call).await?;
    let text = format!("{noun} {name}: {outcome}");
    global.print(output, &text, json!({ noun.replace('-', "_"): name, "outcome": outcome }))?;
    Ok(Exit::Done)
}

fn changed(changed: bool) -> &'static str {
    if changed { "changed" } else { "unchanged" }
}

fn format_list(items: &[String]) -> String {
    if items.is_empty() { "-".to_owned() } else { items.join(", ") }
}

fn format_grants(notation: Notation, grants: &[Grant]) -> String {
    let format = |grant: &Grant| match grant.prefix() {
        Some(prefix) if prefix.is_empty() => format!("{} all keys", grant.name()),
        Some(prefix) => format!("{} \"{}\"", grant.name(), notation.format(prefix)),
        None => grant.name().to_owned(),
    };
    let with_keyspace = |grant: &Grant| match grant.keyspace() {
        Some(Grant::ALL_KEYSPACES) => format!("{} in all keyspaces", format(grant)),
        Some(keyspace) => format!("{} in {keyspace}", format(grant)),
        None if grant.prefix().is_some() => format!("{} in default", format(grant)),
        None => format(grant),
    };
    format_list(&grants.iter().map(with_keyspace).collect::<Vec<_>>())
}

fn grants_json(notation: Notation, grants: &[Grant]) -> Vec<Value> {
    let object = |grant: &Grant| {
        let mut object = Map::from_iter([("grant".to_owned(), grant.name().into())]);
        if let Some(prefix) = grant.prefix() {
            notation.add_json(&mut object, "prefix", prefix);
        }
        object.extend(grant.keyspace().map(|name| ("keyspace".to_owned(), name.into())));
        object.into()
    };
    grants.iter().map(object).collect()
}
