//! What tools ask about features that Drover lacks. The replies are those of a Redis that has them turned off, as
//! `CONFIG GET` reports.

use super::unsupported;
use crate::client::DEFAULT_USER;
use crate::{Args, Client, Error, Reply, Result};

const NONE: Reply = Reply::Array(Vec::new());

pub(crate) async fn latency(_: &mut Client, mut args: Args<'_>) -> Result<Reply> {
    match (args.word().ok_or(Error::SYNTAX)?.as_str(), args.len()) {
        ("latest", 0) | ("history", 1) => Ok(NONE),
        ("histogram", _) => Ok(Reply::Map(Vec::new())),
        ("reset", _) => Ok(Reply::Integer(0)),
        (name, _) => other("LATENCY", name, &["HISTOGRAM", "HISTORY", "LATEST", "RESET"]),
    }
}

pub(crate) async fn module(_: &mut Client, mut args: Args<'_>) -> Result<Reply> {
    match (args.word().ok_or(Error::SYNTAX)?.as_str(), args.len()) {
        ("list", 0) => Ok(NONE),
        (name, _) => other("MODULE", name, &["LIST"]),
    }
}

pub(crate) async fn acl(client: &mut Client, mut args: Args<'_>) -> Result<Reply> {
    match (args.word().ok_or(Error::SYNTAX)?.as_str(), args.len()) {
        ("whoami", 0) => Ok(Reply::bulk(client.session()?.caller().name().unwrap_or(DEFAULT_USER).to_owned())),
        (name @ ("whoami" | "help"), _) => other("ACL", name, &["WHOAMI"]),
        (name, _) => Err(Error::new(format_args!(
            "unknown subcommand '{name}'; Drover does not support Redis's ACLs; use `drover user` and `drover role`"
        ))),
    }
}

/// Does nothing, because every node already serves reads. As on a Redis master, writes remain allowed.
pub(crate) async fn readonly(_: &mut Client, _: Args<'_>) -> Result<Reply> {
    Ok(Reply::OK)
}

pub(super) fn other(command: &str, name: &str, known: &[&'static str]) -> Result<Reply> {
    match name {
        "help" => Ok(Reply::array(known.iter().copied().map(Reply::simple))),
        _ if known.iter().any(|known| known.eq_ignore_ascii_case(name)) => {
            Err(Error::arity(&format!("{}|{name}", command.to_ascii_lowercase())))
        }
        _ => Err(unsupported(command, name)),
    }
}
