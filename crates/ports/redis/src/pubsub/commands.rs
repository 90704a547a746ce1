//! `PUBLISH`, `SPUBLISH` and `PUBSUB`, which can run in a transaction. They count the subscribers of all nodes.

use std::collections::BTreeSet;

use bytes::Bytes;
use drover_front::Permissions;

use super::counts::{Counts, Key};
use super::message::{self, Message};
use super::mirrors;
use super::topic::{Mode, SWITCH_CHANNEL, Topic};
use crate::args::quoted;
use crate::error::denied;
use crate::{Args, Db, Error, Reply, Result, glob, server};

const HELP: [&str; 6] = [
    "PUBSUB CHANNELS [<pattern>]",
    "PUBSUB NUMPAT",
    "PUBSUB NUMSUB [<channel> ...]",
    "PUBSUB SHARDCHANNELS [<pattern>]",
    "PUBSUB SHARDNUMSUB [<channel> ...]",
    "PUBSUB HELP",
];

pub(crate) async fn publish(db: &mut Db<'_>, mut args: Args<'_>, mode: Mode) -> Result<Reply> {
    // A forged failover message could redirect other users' Sentinel clients, with their tokens, to any address.
    if mode == Mode::Channel && args[0] == SWITCH_CHANNEL {
        return Err(Error::fatal("only nodes publish on +switch-master; nothing was changed; use SENTINEL FAILOVER"));
    }
    let name = args.next()?;
    let channel = Topic::new(mode, name)?;
    db.txn.check(&[], &[channel.rows()]).await.map_err(denied("write", "the channel", name))?;
    message::write(db.txn, Message { mode, channel: channel.name.clone(), payload: args.next()?.clone() }.encode())?;
    let mut count = 0;
    inspect(db, |counts, _| count += counts.receivers(mode, &channel.name)).await?;
    // Matching the patterns takes time, and a transaction may publish many messages.
    tokio::task::consume_budget().await;
    Ok(count.into())
}

pub(crate) async fn pubsub(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let given = quoted(args.next()?);
    let subcommand = given.to_ascii_lowercase();
    let mode = if subcommand.starts_with("shard") { Mode::Shard } else { Mode::Channel };
    match (subcommand.as_str(), args.rest()) {
        ("channels" | "shardchannels", []) => channels(db, mode, b"*").await,
        ("channels" | "shardchannels", [pattern]) => {
            channels(db, mode, &Topic::new(Mode::Pattern, pattern)?.name).await
        }
        ("channels" | "shardchannels", _) => Err(server::bad_arguments("PUBSUB", &given)),
        ("numsub" | "shardnumsub", names) => subscribers(db, mode, names).await,
        ("numpat", []) => Ok(topics(db, Mode::Pattern).await?.len().into()),
        ("help", []) => Ok(Reply::array(HELP.map(Reply::simple))),
        (known @ ("numpat" | "help"), _) => Err(Error::arity(&format!("pubsub|{known}"))),
        _ => Err(Error::new(format_args!("unknown subcommand '{given}'. Try PUBSUB HELP."))),
    }
}

async fn channels(db: &Db<'_>, mode: Mode, pattern: &[u8]) -> Result<Reply> {
    let mut matches = Vec::new();
    for name in topics(db, mode).await? {
        matches.extend(glob::matches(pattern, &name).then_some(name));
        tokio::task::consume_budget().await;
    }
    Ok(Reply::array(matches))
}

async fn topics(db: &Db<'_>, mode: Mode) -> Result<BTreeSet<Bytes>> {
    let mut names = BTreeSet::new();
    let collect = |counts: &Counts, rights: &Permissions| {
        let shown = counts.of_mode(mode).filter(|(key, _)| is_visible(key, rights));
        names.extend(shown.map(|((topic, _), _)| topic.name.clone()));
    };
    inspect(db, collect).await?;
    Ok(names)
}

async fn subscribers(db: &Db<'_>, mode: Mode, names: &[Bytes]) -> Result<Reply> {
    let mut totals = vec![0; names.len()];
    let add = |counts: &Counts, rights: &Permissions| {
        for (name, total) in names.iter().zip(&mut totals) {
            let shown = counts.of_channel(mode, name).filter(|(key, _)| is_visible(key, rights));
            *total += shown.map(|(_, count)| i64::from(*count)).sum::<i64>();
        }
    };
    inspect(db, add).await?;
    Ok(Reply::array(
        names.iter().zip(totals).flat_map(|(name, total)| [Reply::Bulk(name.clone()), Reply::Integer(total)]),
    ))
}

/// Whether a user with `rights` could make these subscriptions too.
fn is_visible((topic, keyspace): &Key, rights: &Permissions) -> bool {
    rights.keys.of(*keyspace).read.covers(&topic.rows())
}

/// Visits the counts of each node. A unit test has no node, and so no subscribers.
async fn inspect(db: &Db<'_>, mut visit: impl FnMut(&Counts, &Permissions)) -> Result<()> {
    let (Some(node), Some(session)) = (&db.context.node, &db.context.session) else { return Ok(()) };
    let rights = session.caller().current_permissions()?;
    mirrors::for_each(node, |counts| visit(counts, &rights)).await;
    Ok(())
}
