//! `CLIENT`, which reaches the connections of all nodes. Those of other users need a role.

use std::collections::{BTreeMap, BTreeSet};

use drover_front::{Operation, Privilege};
use drover_types::{NodeId, Reason};
use futures::future::{join_all, try_join_all};
use prost::Message;

use super::{require, unknown_subcommand, unsupported};
use crate::args::{parse_integer, quoted};
use crate::client::{DEFAULT_USER, ReplyMode};
use crate::peers::{self, Ids, Question, Unblock};
use crate::registry::{Entry, Listed, Listing, may_have};
use crate::{Args, Client, Error, Node, Reply, Result, tracking};

/// Connections, each with its node.
type Found = Vec<(NodeId, Listed)>;

const MAX_LABEL_BYTES: usize = 1 << 10;
const INTERRUPT: Operation = Operation::new("CLIENT KILL or UNBLOCK for another user", &[Privilege::Operate]);
const HELP: [&str; 14] = [
    "CLIENT <subcommand> [<arg> ...]. Subcommands are:",
    "CACHING YES|NO",
    "GETNAME",
    "GETREDIR",
    "ID",
    "INFO",
    "KILL <ip:port> | [ID <id>] [ADDR <ip:port>] [LADDR <ip:port>] [TYPE <type>] [USER <user>] [SKIPME YES|NO]",
    "LIST [TYPE <type> | ID <id> ...]",
    "REPLY ON|OFF|SKIP",
    "SETINFO LIB-NAME|LIB-VER <value>",
    "SETNAME <name>",
    "TRACKING ON|OFF [REDIRECT <id>] [BCAST] [PREFIX <prefix> ...] [OPTIN] [OPTOUT] [NOLOOP]",
    "TRACKINGINFO",
    "UNBLOCK <id> [TIMEOUT|ERROR]",
];

pub(crate) async fn client(client: &mut Client, mut args: Args<'_>) -> Result<Reply> {
    let given = args;
    let subcommand = args.word().ok_or(Error::SYNTAX)?;
    let entry = &client.entry;
    match (subcommand.as_str(), args.len()) {
        ("getname", 0) => {
            Ok(Some(entry.status.lock().name.clone()).filter(|name| !name.is_empty()).map(Reply::bulk).into())
        }
        ("getredir", 0) => Ok(Reply::Integer(client.tracking.target().unwrap_or(-1))),
        ("help", 0) => Ok(Reply::array(HELP.map(Reply::simple))),
        ("id", 0) => Ok(entry.id.into()),
        ("info", 0) => Ok(Reply::Verbatim(entry.to_string().into())),
        ("kill", 1) => kill_address(client, &args[0]).await,
        ("kill", 2..) => kill(client, filtered(client, args).await?).await.map(Reply::from),
        ("list", _) => list(client, args).await,
        ("reply", 1) => set_reply_mode(&mut client.reply_mode, args),
        ("setinfo", 2) => set_info(entry, args),
        ("setname", 1) => {
            entry.status.lock().name = label("Client names", &args[0])?;
            Ok(Reply::OK)
        }
        ("caching", 1) => tracking::caching(&mut client.tracking, args),
        ("tracking", 1..) => tracking::tracking(client, args).await,
        ("trackinginfo", 0) => Ok(tracking::info(&client.tracking)),
        ("unblock", 1 | 2) => unblock(client, args).await,
        ("getname" | "getredir" | "help" | "id" | "info" | "kill" | "reply" | "setinfo" | "setname" | "unblock", _)
        | ("caching" | "tracking" | "trackinginfo", _) => Err(Error::arity(&format!("client|{subcommand}"))),
        // Drover has no `maxmemory-clients`, no access times and no pause.
        ("no-evict" | "no-touch", 1) if args.flag("on") || args.flag("off") => Ok(Reply::OK),
        ("no-evict" | "no-touch", _) => Err(Error::SYNTAX),
        ("unpause", 0) => Ok(Reply::OK),
        ("pause", _) => Err(unsupported("CLIENT", &subcommand)),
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

/// The connections that have one of `ids`, or all if `ids` is empty. A node that does not respond counts as down.
async fn find(node: &Node, ids: &[i64]) -> Result<Found> {
    let mut nodes = BTreeSet::from_iter(node.host.peers().into_iter().chain([node.config.node.id]));
    nodes.retain(|to| ids.is_empty() || ids.iter().any(|id| may_have(*to, *id)));
    let ask = |to: &NodeId| peers::ask::<Listing>(node, *to, Question::Clients(Ids { ids: ids.to_vec() }));
    let mut found = Vec::new();
    for (to, answer) in nodes.iter().zip(join_all(nodes.iter().map(ask)).await) {
        match answer {
            Err(error) if error.is_transient() || error.is_unknown() || error.reason == Reason::Timeout => {}
            answer => found.extend(answer?.unwrap_or_default().clients.into_iter().map(|listed| (*to, listed))),
        }
    }
    Ok(found)
}

/// Finds the connection with this id. Fails if it is ambiguous, which can happen only between nodes whose own ids are
/// thousands apart.
pub(crate) async fn find_one(node: &Node, id: i64) -> Result<Found> {
    match find(node, &[id]).await? {
        found if found.len() > 1 => Err(Error::new("several nodes have this client id; nothing was changed; use ADDR")),
        found => Ok(found),
    }
}

async fn list(client: &Client, mut args: Args<'_>) -> Result<Reply> {
    let mut ids = Vec::new();
    let mut has_type = None;
    let caller = client.session()?.caller();
    if args.len() == 2 && args.flag("type") {
        has_type = Some(type_filter(args.next()?)?);
    } else if args.len() >= 2 && args.flag("id") {
        let distinct: Option<BTreeSet<i64>> = args.iter().map(|id| parse_integer(id)).collect();
        ids.extend(distinct.ok_or(Error::fixed("ERR Invalid client ID"))?);
    } else {
        args.end()?;
    }
    let sees_all = caller.current_permissions()?.is_monitor();
    let shown = find(&client.node, &ids).await?.into_iter().filter(|(_, listed)| {
        has_type.is_none_or(|has_type| has_type(listed)) && (sees_all || listed.user.as_deref() == caller.name())
    });
    Ok(Reply::Verbatim(shown.map(|(_, listed)| listed.line).collect::<String>().into()))
}

fn type_filter(name: &[u8]) -> Result<fn(&Listed) -> bool> {
    match quoted(name).to_ascii_lowercase().as_str() {
        "normal" => Ok(|listed| !listed.is_subscriber),
        "pubsub" => Ok(|listed| listed.is_subscriber),
        "master" | "replica" | "slave" => Ok(|_| false),
        _ => Err(Error::new(format_args!("Unknown client type '{}'", quoted(name)))),
    }
}

/// The connections that match all filters of `CLIENT KILL`.
async fn filtered(client: &Client, mut args: Args<'_>) -> Result<Found> {
    let mut id = None;
    let mut remote = None;
    let mut local = None;
    let mut user = None;
    let mut has_type = None;
    let mut skips_own = true;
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
    let mut found = match id {
        Some(id) => find_one(&client.node, id).await?,
        None => find(&client.node, &[]).await?,
    };
    found.retain(|(_, listed)| {
        remote.is_none_or(|remote| *remote == listed.remote)
            && local.is_none_or(|local| *local == listed.local)
            && user.is_none_or(|user| user == listed.user.as_deref().unwrap_or(DEFAULT_USER))
            && has_type.is_none_or(|has_type| has_type(listed))
            && !(skips_own && listed.id == client.entry.id)
    });
    Ok(found)
}

async fn kill_address(client: &Client, address: &[u8]) -> Result<Reply> {
    let mut found = find(&client.node, &[]).await?;
    found.retain(|(_, listed)| listed.remote.as_bytes() == address);
    if kill(client, found).await? > 0 { Ok(Reply::OK) } else { Err(Error::new("No such client")) }
}

async fn kill(client: &Client, found: Found) -> Result<usize> {
    authorize(client, &found).await?;
    let mut by_node = BTreeMap::<NodeId, Ids>::new();
    found.iter().for_each(|(to, listed)| by_node.entry(*to).or_default().ids.push(listed.id));
    let kills = by_node.into_iter().map(|(to, ids)| interrupt::<u64>(&client.node, to, Question::Kill(ids)));
    Ok(try_join_all(kills).await?.into_iter().sum::<u64>() as usize)
}

async fn unblock(client: &Client, mut args: Args<'_>) -> Result<Reply> {
    let id = args.integer()?;
    let with_error = match args.word().as_deref() {
        None | Some("timeout") => false,
        Some("error") => true,
        Some(_) => return Err(Error::new("CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
    };
    let found = find_one(&client.node, id).await?;
    authorize(client, &found).await?;
    let Some((to, _)) = found.first() else { return Ok(false.into()) };
    interrupt::<bool>(&client.node, *to, Question::Unblock(Unblock { id, with_error })).await.map(Reply::from)
}

async fn interrupt<A: Message + Default>(node: &Node, to: NodeId, question: Question) -> Result<A> {
    peers::ask(node, to, question).await.map(Option::unwrap_or_default).map_err(|_| {
        Error::new(format_args!(
            "node {to} did not respond, so the command may have reached only some clients; repeat it"
        ))
    })
}

async fn authorize(client: &Client, found: &Found) -> Result<()> {
    let user = client.session()?.caller().name();
    let are_own = found.iter().all(|(_, listed)| listed.user.as_deref() == user);
    if are_own { Ok(()) } else { require(client, INTERRUPT).await }
}
