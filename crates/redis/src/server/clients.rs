//! `CLIENT`, which reaches the connections of this node. Those of other users need a role.

use std::collections::BTreeSet;
use std::sync::Arc;

use drover_front::{Operation, Privilege};

use super::{require, unknown_subcommand, unsupported};
use crate::args::{parse_integer, quoted};
use crate::client::{DEFAULT_USER, ReplyMode};
use crate::registry::Entry;
use crate::{Args, Client, Error, Reply, Result};

const MAX_LABEL_BYTES: usize = 1 << 10;
const INTERRUPT: Operation = Operation::new("CLIENT KILL or UNBLOCK for another user", &[Privilege::Operate]);
const HELP: [&str; 11] = [
    "CLIENT <subcommand> [<arg> ...], for the connections of this node. Subcommands are:",
    "GETNAME",
    "GETREDIR",
    "ID",
    "INFO",
    "KILL <ip:port> | [ID <id>] [ADDR <ip:port>] [LADDR <ip:port>] [TYPE <type>] [USER <user>] [SKIPME YES|NO]",
    "LIST [TYPE <type> | ID <id> ...]",
    "REPLY ON|OFF|SKIP",
    "SETINFO LIB-NAME|LIB-VER <value>",
    "SETNAME <name>",
    "UNBLOCK <id> [TIMEOUT|ERROR]",
];

pub(crate) async fn client(client: &mut Client, mut args: Args<'_>) -> Result<Reply> {
    let (given, subcommand, entry) = (args, args.word().ok_or(Error::SYNTAX)?, &client.entry);
    match (subcommand.as_str(), args.len()) {
        ("getname", 0) => {
            Ok(Some(entry.status.lock().name.clone()).filter(|name| !name.is_empty()).map(Reply::bulk).into())
        }
        ("getredir", 0) => Ok(Reply::Integer(-1)),
        ("help", 0) => Ok(Reply::array(HELP.map(Reply::simple))),
        ("id", 0) => Ok(entry.id.into()),
        ("info", 0) => Ok(Reply::Verbatim(entry.to_string().into())),
        ("kill", 1) => kill_address(client, &args[0]).await,
        ("kill", 2..) => kill(client, filtered(client, args)?).await.map(Reply::from),
        ("list", _) => list(client, args),
        ("reply", 1) => set_reply_mode(&mut client.reply_mode, args),
        ("setinfo", 2) => set_info(entry, args),
        ("setname", 1) => {
            entry.status.lock().name = label("Client names", &args[0])?;
            Ok(Reply::OK)
        }
        ("unblock", 1 | 2) => unblock(client, args).await,
        ("getname" | "getredir" | "help" | "id" | "info" | "kill" | "reply" | "setinfo" | "setname" | "unblock", _) => {
            Err(Error::arity(&format!("client|{subcommand}")))
        }
        ("caching" | "no-evict" | "pause" | "tracking" | "trackinginfo" | "unpause", _) => {
            Err(unsupported("CLIENT", &subcommand))
        }
        _ => Err(unknown_subcommand("CLIENT", &given[0])),
    }
}

/// Validates text that becomes a field of `CLIENT LIST`.
pub(super) fn label(what: &str, text: &[u8]) -> Result<String> {
    if text.len() > MAX_LABEL_BYTES {
        return Err(Error::new(format_args!("{what} cannot be longer than {MAX_LABEL_BYTES} bytes.")));
    }
    if !text.iter().all(u8::is_ascii_graphic) {
        return Err(Error::new(format_args!("{what} cannot contain spaces, newlines or special characters.")));
    }
    Ok(String::from_utf8_lossy(text).into_owned())
}

fn set_reply_mode(mode: &mut ReplyMode, mut args: Args<'_>) -> Result<Reply> {
    *mode = match args.word().as_deref() {
        Some("on") => ReplyMode::On,
        Some("skip") if *mode != ReplyMode::Off => ReplyMode::SkipTwo,
        Some("off" | "skip") => ReplyMode::Off,
        _ => return Err(Error::SYNTAX),
    };
    Ok(Reply::OK)
}

fn set_info(entry: &Entry, mut args: Args<'_>) -> Result<Reply> {
    if args.flag("lib-name") {
        entry.status.lock().library = label("lib-name", args.next()?)?;
    } else if args.flag("lib-ver") {
        entry.status.lock().library_version = label("lib-ver", args.next()?)?;
    } else {
        return Err(Error::new(format_args!("Unrecognized option '{}'", quoted(args.next()?))));
    }
    Ok(Reply::OK)
}

fn list(client: &Client, mut args: Args<'_>) -> Result<Reply> {
    let (mut entries, caller) = (client.node.clients.open(), client.session()?.caller());
    if args.len() == 2 && args.flag("type") {
        let has_type = type_filter(args.next()?)?;
        entries.retain(|entry| has_type(entry));
    } else if args.len() >= 2 && args.flag("id") {
        let ids: Option<BTreeSet<i64>> = args.iter().map(|id| parse_integer(id)).collect();
        let ids = ids.ok_or(Error::fixed("ERR Invalid client ID"))?;
        entries.retain(|entry| ids.contains(&entry.id));
    } else {
        args.end()?;
    }
    if !caller.permissions()?.is_monitor() {
        entries.retain(|entry| entry.status.lock().user.as_deref() == caller.name());
    }
    Ok(Reply::Verbatim(entries.iter().map(ToString::to_string).collect::<String>().into()))
}

fn type_filter(name: &[u8]) -> Result<fn(&Entry) -> bool> {
    match quoted(name).to_ascii_lowercase().as_str() {
        "normal" => Ok(|entry| !entry.is_subscriber()),
        "pubsub" => Ok(Entry::is_subscriber),
        "master" | "replica" | "slave" => Ok(|_| false),
        _ => Err(Error::new(format_args!("Unknown client type '{}'", quoted(name)))),
    }
}

/// The connections that match all filters of `CLIENT KILL`.
fn filtered(client: &Client, mut args: Args<'_>) -> Result<Vec<Arc<Entry>>> {
    let (mut id, mut remote, mut local, mut user, mut has_type, mut skips_own) = (None, None, None, None, None, true);
    while let Some(filter) = args.word() {
        match filter.as_str() {
            "id" => id = Some(args.at_least(1, "client-id should be greater than 0")? as i64),
            "addr" => remote = Some(args.next()?),
            "laddr" => local = Some(args.next()?),
            "user" => user = Some(args.next()?),
            "type" => has_type = Some(type_filter(args.next()?)?),
            "skipme" if args.flag("yes") => skips_own = true,
            "skipme" if args.flag("no") => skips_own = false,
            _ => return Err(Error::SYNTAX),
        }
    }
    let mut entries = client.node.clients.open();
    entries.retain(|entry| {
        id.is_none_or(|id| id == entry.id)
            && remote.is_none_or(|remote| *remote == entry.remote)
            && local.is_none_or(|local| *local == entry.local)
            && user.is_none_or(|user| user == entry.status.lock().user.as_deref().unwrap_or(DEFAULT_USER))
            && has_type.is_none_or(|has_type| has_type(entry))
            && !(skips_own && entry.id == client.entry.id)
    });
    Ok(entries)
}

async fn kill_address(client: &Client, address: &[u8]) -> Result<Reply> {
    let mut entries = client.node.clients.open();
    entries.retain(|entry| entry.remote.as_bytes() == address);
    if kill(client, entries).await? > 0 { Ok(Reply::OK) } else { Err(Error::new("No such client")) }
}

async fn kill(client: &Client, entries: Vec<Arc<Entry>>) -> Result<usize> {
    authorize(client, &entries).await?;
    entries.iter().for_each(|entry| entry.killed.cancel());
    Ok(entries.len())
}

async fn unblock(client: &Client, mut args: Args<'_>) -> Result<Reply> {
    let id = args.integer()?;
    let reply = match args.word().as_deref() {
        None | Some("timeout") => None,
        Some("error") => Some(Error::fixed("UNBLOCKED client unblocked via CLIENT UNBLOCK").into()),
        Some(_) => return Err(Error::new("CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
    };
    let entry = client.node.clients.open().into_iter().find(|entry| entry.id == id);
    authorize(client, entry.as_slice()).await?;
    let unblock = entry.and_then(|entry| entry.status.lock().unblock.take());
    Ok(unblock.is_some_and(|unblock| unblock.send(reply).is_ok()).into())
}

async fn authorize(client: &Client, entries: &[Arc<Entry>]) -> Result<()> {
    let user = client.session()?.caller().name();
    let are_own = entries.iter().all(|entry| entry.status.lock().user.as_deref() == user);
    if are_own { Ok(()) } else { require(client, INTERRUPT).await }
}
