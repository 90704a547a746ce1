//! `COMMAND`, which shows the table to clients.

use bytes::Bytes;

use super::keys::Place;
use super::{Flag, Spec, all, find};
use crate::{Args, Db, Error, Reply, Result, glob};

const HELP: [&str; 4] = ["COUNT", "GETKEYS <full-command>", "INFO [<name> ...]", "LIST [FILTERBY PATTERN <pattern>]"];
/// An upper bound on the memory of one command's description.
const INFO_BYTES: usize = 1024;

pub(super) async fn command(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    match (args.word().as_deref(), args.len()) {
        (None | Some("info"), 0) => Ok(Reply::array(all().iter().map(info))),
        (Some("info"), count) => {
            db.txn.hold(count * INFO_BYTES)?;
            Ok(Reply::array(args.iter().map(|name| find(name).map(info))))
        }
        (Some("count"), 0) => Ok(all().len().into()),
        (Some("getkeys"), 1..) => keys(args.rest()),
        (Some("list"), _) => list(args),
        (Some("help"), 0) => Ok(Reply::array(HELP.map(Reply::simple))),
        (Some(name @ ("count" | "getkeys" | "help")), _) => Err(Error::arity(&format!("command|{name}"))),
        // When `DOCS` fails, redis-cli uses its own help texts.
        (name, _) => Err(Error::new(format!("unknown subcommand '{}'. Try COMMAND HELP.", name.unwrap_or_default()))),
    }
}

fn keys(command: &[Bytes]) -> Result<Reply> {
    let spec = find(&command[0]).ok_or(Error::fixed("ERR Invalid command specified"))?;
    if spec.keys.is_empty() {
        return Err(Error::new("The command has no key arguments"));
    }
    if !spec.accepts(command.len()) {
        return Err(Error::new("Invalid number of arguments specified for command"));
    }
    if spec.keys(command).next().is_none() && !spec.has(Flag::Script) {
        return Err(Error::new("Invalid arguments specified for command"));
    }
    Ok(Reply::array(spec.keys(command).map(|(name, _)| name.clone())))
}

fn list(mut args: Args<'_>) -> Result<Reply> {
    let pattern = match args.flag("filterby") {
        false => "*".to_owned(),
        true if args.flag("pattern") => args.word().ok_or(Error::SYNTAX)?,
        true => return Err(Error::new("Drover supports only FILTERBY PATTERN")),
    };
    args.end()?;
    let names = all().iter().map(|spec| spec.name);
    Ok(Reply::array(names.filter(|name| glob::matches(pattern.as_bytes(), name.as_bytes())).map(Reply::bulk)))
}

fn info(spec: &Spec) -> Reply {
    let fixed: Vec<_> = spec.keys.iter().filter_map(|keys| positions(keys.place)).collect();
    let flags = [
        ("write", spec.is_write()),
        ("readonly", !spec.is_write() && (!spec.keys.is_empty() || spec.has(Flag::Scans))),
        ("noscript", !spec.is_allowed_in_scripts()),
        ("blocking", spec.has(Flag::Blocking)),
        ("no_auth", spec.has(Flag::NoAuth)),
        ("no_multi", spec.has(Flag::NoMulti)),
        ("movablekeys", fixed.len() < spec.keys.len()),
    ];
    let flags = flags.into_iter().filter(|(_, is_set)| *is_set).map(|(name, _)| Reply::simple(name));
    let mut fields = vec![Reply::bulk(spec.name), Reply::Integer(spec.arity.into()), Reply::Set(flags.collect())];
    let span = fixed.into_iter().reduce(|[first, ..], [_, last, step]| [first, last, step]);
    fields.extend(span.unwrap_or_default().map(Reply::Integer));
    // ACL categories, tips, key specifications and subcommands.
    fields.extend(std::iter::repeat_n(Reply::Set(Vec::new()), 4));
    Reply::Array(fields)
}

/// The first key, the last key and the step, unless they depend on the arguments. The last word is at -1.
fn positions(place: Place) -> Option<[i64; 3]> {
    let (first, last) = match place {
        Place::At(at) => (at, at as i64),
        Place::From(at) => (at, -1),
        Place::BeforeTimeout => (1, -2),
        Place::Pairs => (1, -1),
        Place::Counted(_) | Place::Streams | Place::Stored => return None,
    };
    Some([first as i64, last, place.step() as i64])
}

#[cfg(test)]
mod tests {
    #[tokio::test]
    async fn command_describes_the_table() {
        let script = "
            > COMMAND INFO mset nothing
            [[mset, -3, [write], 1, -1, 2, [], [], [], []], nil]
            > COMMAND INFO sunionstore
            [[sunionstore, -3, [write], 1, -1, 1, *
            > COMMAND INFO xread
            [[xread, -4, [readonly, blocking, movablekeys], 0, 0, 0, *
            > COMMAND LIST FILTERBY PATTERN MSET*
            [mset, msetnx]
            > COMMAND GETKEYS EVAL source 2 a b c
            [a, b]
            > COMMAND GETKEYS PING a
            ERR The command has no key arguments
            > COMMAND GETKEYS
            ERR wrong number of arguments for 'command|getkeys' command";
        crate::testing::golden(script).await;
    }
}
