//! `XGROUP`.

use bytes::Bytes;

use super::{Group, Id, Pending, Stream, no_group};
use crate::args::quoted;
use crate::server::bad_arguments;
use crate::{Args, Db, Error, Reply, Result};

const HELP: [&str; 6] = [
    "XGROUP CREATE <key> <group> <id|$> [MKSTREAM] [ENTRIESREAD <count>]",
    "XGROUP SETID <key> <group> <id|$> [ENTRIESREAD <count>]",
    "XGROUP DESTROY <key> <group>",
    "XGROUP CREATECONSUMER <key> <group> <consumer>",
    "XGROUP DELCONSUMER <key> <group> <consumer>",
    "XGROUP HELP",
];
const NO_KEY: Error = Error::fixed(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option \
     to create an empty stream automatically.",
);

pub(crate) async fn xgroup(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let given = quoted(args.next()?);
    match (given.to_ascii_lowercase().as_str(), args.rest()) {
        (known @ ("create" | "setid"), [_, _, _, ..]) => position(db, args, &given, known == "create").await,
        ("destroy", [key, name]) => {
            let (mut stream, Some(group)) = find(db, key, name, false).await? else { return Ok(false.into()) };
            group.destroy(db, &mut stream, name).await?;
            stream.map.touch();
            stream.save(db).await.map(|()| true.into())
        }
        (known @ ("createconsumer" | "delconsumer"), [key, name, consumer]) => {
            let group = find(db, key, name, false).await?.1.ok_or_else(|| no_group(key, name))?;
            let mut pending = Pending::open(db, group).await?;
            let count = match known {
                "delconsumer" => pending.remove_consumer(db, consumer).await?,
                _ if pending.group.consumer(db, consumer).await?.is_some() => 0,
                _ => pending.touch_consumer(db, consumer).await.map(|()| 1)?,
            };
            pending.save(db, key).await.map(|()| count.into())
        }
        ("help", []) => Ok(Reply::array(HELP.map(Reply::simple))),
        (known @ ("create" | "setid" | "destroy" | "createconsumer" | "delconsumer" | "help"), _) => {
            Err(Error::arity(&format!("xgroup|{known}")))
        }
        _ => Err(Error::new(format_args!("unknown subcommand '{given}'. Try XGROUP HELP."))),
    }
}

async fn find(db: &mut Db<'_>, key: &Bytes, name: &[u8], may_create: bool) -> Result<(Stream, Option<Group>)> {
    let mut stream = Stream::open(db, key).await?;
    let group = Group::find(db, &mut stream, name).await?;
    if stream.map.exists() || may_create { Ok((stream, group)) } else { Err(NO_KEY) }
}

/// Sets the last delivered id of a new or an existing group.
async fn position(db: &mut Db<'_>, mut args: Args<'_>, subcommand: &str, is_new: bool) -> Result<Reply> {
    let key = args.next()?;
    let name = args.next()?;
    let id = args.next()?;
    let mut may_create = false;
    let mut read = None;
    while let Some(option) = args.word() {
        match option.as_str() {
            "mkstream" if is_new => may_create = true,
            "entriesread" if !args.is_empty() => match args.integer()? {
                ..-1 => return Err(Error::new("value for ENTRIESREAD must be positive or -1")),
                count => read = count.try_into().ok(),
            },
            _ => return Err(bad_arguments("XGROUP", subcommand)),
        }
    }
    let (mut stream, group) = find(db, key, name, may_create).await?;
    let last = match &id[..] {
        _ if !is_new && group.is_none() => return Err(no_group(key, name)),
        b"$" => stream.last,
        b"-" | b"+" if !is_new => Id::parse_bound(id, false)?,
        id => Id::parse(id)?,
    };
    let group = match group {
        Some(_) if is_new => return Err(Error::fixed("BUSYGROUP Consumer Group name already exists")),
        Some(group) => group,
        None => Group::create(db, &mut stream, name).await?,
    };
    Group { last, read, ..group }.save(db).await?;
    stream.map.touch();
    stream.save(db).await.map(|()| Reply::OK)
}
