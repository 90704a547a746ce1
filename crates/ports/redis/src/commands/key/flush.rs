//! Empties databases, all in one transaction.
//!
//! It deletes only metadata rows, and the sweeper removes the elements. It validates the ranges that it has scanned, so a
//! key that a client creates meanwhile cannot outlast an older one. The elements that the scan skips need no validation,
//! because every change to them rewrites their metadata row.

use drover_kit::adapter::{Command, Txn, remainder};
use drover_types::Reason;
use futures::future::BoxFuture;

use crate::error::denied;
use crate::notify::{Setting, Timers};
use crate::rows::{self, plain_key};
use crate::view::native;
use crate::{Args, Client, Error, Reply, Result, databases, redeliver};

/// Sixteen pages are validated at once, and must stay within `txn.max_validated_rows`.
const PAGE_ROWS: usize = 1024;

pub(crate) async fn flushdb(client: &mut Client, args: Args<'_>) -> Result<Reply> {
    let index = client.db;
    flush(client, args, index..index + 1).await
}

pub(crate) async fn flushall(client: &mut Client, args: Args<'_>) -> Result<Reply> {
    flush(client, args, 0..databases::COUNT).await
}

async fn flush(client: &mut Client, mut args: Args<'_>, indexes: std::ops::Range<u8>) -> Result<Reply> {
    let _ = args.flag("async") || args.flag("sync");
    args.end()?;
    while !try_flush(client, indexes.clone()).await? {}
    client.flush_cache();
    Ok(Reply::OK)
}

/// Returns `false`, and changes nothing, if one of the databases was created meanwhile.
async fn try_flush(client: &mut Client, indexes: std::ops::Range<u8>) -> Result<bool> {
    let session = client.session()?.clone();
    let mut stores = Vec::new();
    let mut missing = Vec::new();
    for index in indexes.clone() {
        let Some(store) = client.node.databases.existing(index).await? else {
            missing.push(client.node.databases.keyspace_name(index).to_owned());
            continue;
        };
        let attachment = store.attachment();
        let checked =
            attachment.bind(&session).authorize_ranges(attachment.id(), &[], &[rows::with_prefix(b"")], None).await;
        checked.map_err(denied("write", "the prefix", b""))?;
        stores.push(store);
    }
    if !stores.is_empty() {
        let subject = if indexes.len() == 1 { format!("database {}", indexes.start) } else { "all databases".into() };
        session.audit_deletion("flush", subject).await?;
    }
    let timers = client.node.notifications.active(&client.node).await.and_then(Setting::timers);
    drover_kit::adapter::run_exclusive(stores, missing, session, rows::with_prefix(b""), Flush(timers))
        .await
        .map_err(advise)
}

/// A flush cannot be made smaller, as the errors of the limits suggest.
fn advise(error: drover_types::Error) -> Error {
    if error.reason != Reason::BatchTooLarge {
        return error.into();
    }
    let cause = error.message.split("; ").next().unwrap_or_default();
    Error::fatal(format!(
        "too many keys to flush at one instant: {cause}; nothing was changed; delete keys with SCAN and UNLINK first"
    ))
}

/// Deletes all keys of one database, with their timers and their pops in flight.
struct Flush(Option<Timers>);

impl Command<()> for Flush {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_kit::adapter::Result<()>> {
        Box::pin(async move {
            txn.postpone_expiries();
            let mut rest = Some(rows::with_prefix(b""));
            while let Some(range) = rest {
                let (keys, unread) = txn.key_page(range.clone(), false, PAGE_ROWS).await?;
                let names: Vec<_> = keys.iter().filter_map(|key| rows::name_of(key)).collect();
                names.iter().try_for_each(|name| txn.delete(plain_key(name)))?;
                if let Some(timers) = self.0 {
                    timers.cancel(txn, &names).await.map_err(native)?;
                }
                let scanned = unread.as_ref().map_or(Some(range.clone()), |unread| remainder(&range, unread, true));
                if let Some(scanned) = scanned {
                    txn.validate_range(scanned)?;
                }
                rest = rows::remaining_keys(&range, unread.as_ref().map(|unread| unread.start()));
                let passed = rest.as_ref().map_or(Some(range.clone()), |rest| remainder(&range, rest, true));
                if let Some(passed) = passed.filter(|_| !names.is_empty()) {
                    txn.discard(passed);
                }
            }
            redeliver::void_all(txn).await
        })
    }
}
