//! The commands that can be part of a transaction. Their counts cover only this node, as in Redis Cluster.

use bytes::Bytes;
use drover_front::Permissions;

use super::message::Message;
use super::registry::{Listeners, Registry};
use super::topic::{Mode, Topic};
use crate::args::quoted;
use crate::error::denied;
use crate::{Args, Db, Error, Reply, Result, glob};

const HELP: [&str; 4] =
    ["PUBSUB CHANNELS [<pattern>]", "PUBSUB NUMPAT", "PUBSUB NUMSUB [<channel> ...]", "PUBSUB HELP"];

pub(crate) async fn publish(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let name = args.next()?;
    let channel = Topic::new(Mode::Channel, name)?;
    db.txn.check(&[], &[channel.rows()]).await.map_err(denied("write", "the channel", name))?;
    Message { channel: channel.name.clone(), payload: args.next()?.clone() }.write(db.txn)?;
    let count = inspect(db, |registry, _| {
        let listeners = registry.matching(&channel.name).flat_map(|(_, listeners)| listeners.values());
        listeners.filter(|listener| !listener.is_leaving).count()
    })?;
    // Matching the patterns takes time, and a transaction may publish many messages.
    tokio::task::consume_budget().await;
    Ok(count.into())
}

pub(crate) async fn pubsub(db: &mut Db<'_>, mut args: Args<'_>) -> Result<Reply> {
    let given = quoted(args.next()?);
    match (given.to_ascii_lowercase().as_str(), args.rest()) {
        ("channels", []) => channels(db, b"*").await,
        ("channels", [pattern]) => channels(db, &Topic::new(Mode::Pattern, pattern)?.name).await,
        ("channels", _) => Err(Error::new(format_args!(
            "unknown subcommand or wrong number of arguments for '{given}'. Try PUBSUB HELP."
        ))),
        ("numsub", names) => {
            let counts = names.iter().map(|name| Ok([Reply::Bulk(name.clone()), subscribers(db, name)?.into()]));
            Ok(Reply::Array(counts.collect::<Result<Vec<_>>>()?.into_flattened()))
        }
        ("numpat", []) => {
            inspect(db, |registry, rights| registry.patterns().filter(|entry| visible(*entry, rights) > 0).count())
                .map(Reply::from)
        }
        ("help", []) => Ok(Reply::array(HELP.map(Reply::simple))),
        (known @ ("numpat" | "help"), _) => Err(Error::arity(&format!("pubsub|{known}"))),
        _ => Err(Error::new(format_args!("unknown subcommand '{given}'. Try PUBSUB HELP."))),
    }
}

async fn channels(db: &Db<'_>, pattern: &[u8]) -> Result<Reply> {
    let names: Vec<_> = inspect(db, |registry, rights| {
        let shown = registry.topics.iter().filter(|entry| entry.0.mode == Mode::Channel && visible(*entry, rights) > 0);
        shown.map(|(topic, _)| topic.name.clone()).collect()
    })?;
    let mut matches = Vec::new();
    for name in names {
        matches.extend(glob::matches(pattern, &name).then_some(name));
        tokio::task::consume_budget().await;
    }
    Ok(Reply::array(matches))
}

fn subscribers(db: &Db<'_>, name: &Bytes) -> Result<usize> {
    let topic = Topic { mode: Mode::Channel, name: name.clone() };
    inspect(db, |registry, rights| registry.topics.get_key_value(&topic).map_or(0, |entry| visible(entry, rights)))
}

/// Counts the subscriptions that a user with `rights` could make too.
fn visible((topic, listeners): (&Topic, &Listeners), rights: &Permissions) -> usize {
    let rows = topic.rows();
    listeners.values().filter(|listener| rights.keys.of(listener.keyspace).read.covers(&rows)).count()
}

/// A unit test has no node, and so no subscribers.
fn inspect<T: Default>(db: &Db<'_>, read: impl FnOnce(&Registry, &Permissions) -> T) -> Result<T> {
    let (Some(node), Some(session)) = (&db.context.node, &db.context.session) else { return Ok(T::default()) };
    let rights = session.caller().permissions()?;
    Ok(read(&node.pubsub.registry.read(), &rights))
}
