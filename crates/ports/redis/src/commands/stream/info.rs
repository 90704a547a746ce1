//! `XINFO`.

use super::groups::{self, Directory};
use super::trim::BLOCK_ENTRIES;
use super::{Id, Stream};
use crate::args::quoted;
use crate::rows::Span;
use crate::server::bad_arguments;
use crate::{Args, Db, Error, Reply, Result};

/// The entries that `FULL` shows by default.
const FULL_COUNT: usize = 10;
const HELP: [&str; 4] =
    ["XINFO STREAM <key> [FULL [COUNT <count>]]", "XINFO GROUPS <key>", "XINFO CONSUMERS <key> <group>", "XINFO HELP"];

pub(crate) async fn xinfo(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let given = quoted(args.next()?);
    match (given.to_ascii_lowercase().as_str(), args.len()) {
        ("stream", 1..) => {
            let stream = existing(db, &mut args).await?;
            describe(db, stream, full_count(args, &given)?).await
        }
        ("groups", 1) => {
            let mut stream = existing(db, &mut args).await?;
            groups::describe_groups(db, &mut stream, None).await
        }
        ("consumers", 2) => {
            let key = &args.rest()[0];
            let mut stream = existing(db, &mut args).await?;
            groups::describe_consumers(db, &mut stream, key, args.next()?).await
        }
        ("help", 0) => Ok(Reply::array(HELP.map(Reply::simple))),
        (known @ ("stream" | "groups" | "consumers" | "help"), _) => Err(Error::arity(&format!("xinfo|{known}"))),
        _ => Err(Error::new(format_args!("unknown subcommand '{given}'. Try XINFO HELP."))),
    }
}

async fn existing(db: &mut Db<'_>, args: &mut Args<'_>) -> Result<Stream> {
    Some(Stream::open(db, args.next()?).await?).filter(|stream| stream.map.exists()).ok_or(Error::NO_SUCH_KEY)
}

fn full_count(mut args: Args<'_>, subcommand: &str) -> Result<Option<usize>> {
    match args.len() {
        0 => Ok(None),
        1 if args.flag("full") => Ok(Some(FULL_COUNT)),
        3 if args.flag("full") && args.flag("count") => match args.integer()? {
            0 => Ok(Some(usize::MAX)),
            count => Ok(Some(count.try_into().unwrap_or(FULL_COUNT))),
        },
        _ => Err(bad_arguments("XINFO", subcommand)),
    }
}

async fn describe(db: &mut Db<'_>, mut stream: Stream, full_count: Option<usize>) -> Result<Reply> {
    // There is no radix tree, but some clients read the fields by position.
    let all = Span::all();
    let blocks = stream.map.len().div_ceil(BLOCK_ENTRIES);
    let mut fields: Vec<(&str, Reply)> = vec![
        ("length", stream.map.len().into()),
        ("radix-tree-keys", blocks.into()),
        ("radix-tree-nodes", (blocks + 1).into()),
        ("last-generated-id", stream.last.into()),
        ("max-deleted-entry-id", stream.max_deleted.into()),
        ("entries-added", stream.added.into()),
        ("recorded-first-entry-id", stream.edge(db, false).await?.unwrap_or(Id::MIN).into()),
    ];
    match full_count {
        Some(count) => fields.extend([
            ("entries", Reply::Array(stream.entries(db, &all, false, count).await?)),
            ("groups", groups::describe_groups(db, &mut stream, full_count).await?),
        ]),
        None => fields.extend([
            ("groups", Directory::open(db, &mut stream.map).await?.len().into()),
            ("first-entry", stream.entries(db, &all, false, 1).await?.pop().into()),
            ("last-entry", stream.entries(db, &all, true, 1).await?.pop().into()),
        ]),
    }
    Ok(super::fields(fields))
}
