//! Empties databases, a page of keys in each transaction.
//!
//! Only metadata rows are deleted, and the sweeper removes the elements. With a range delete, a client could recreate a
//! collection just after its metadata row was deleted, and then lose the new elements.

use std::sync::Arc;

use drover_adapter::node::{self, Job, Store, Txn};
use drover_front::Session;
use drover_keys::{End, Interval};

use crate::error::denied;
use crate::notify::{Setting, Timers};
use crate::rows::{self, plain_key};
use crate::view::native;
use crate::{Args, Client, Context, Db, Error, Reply, Result, databases, redeliver};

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
    let (session, mut stores) = (client.session()?.clone(), Vec::new());
    // Check the grants on all databases first, so that a denial deletes nothing.
    for index in indexes.clone() {
        let Some(store) = client.node.databases.existing(index).await? else { continue };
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
    for store in stores {
        empty(&store, &session, timers).await.map_err(|mut error| {
            let cause = error.message.split("; ").next().unwrap_or_default();
            error.message = format!("{cause}; some keys may have been deleted; flush again");
            // `LOADING` would say that the command had no effect.
            let (partial, error) = (Error::fatal(error.message.clone()), Error::from(error));
            if error.is_temporary() { partial } else { error }
        })?;
    }
    client.flush_cache();
    Ok(Reply::OK)
}

async fn empty(store: &Arc<Store>, session: &Session, timers: Option<Timers>) -> node::Result<()> {
    // This comes first, so that no element returns to a list that the flush has passed.
    redeliver::void_all(store).await?;
    let mut rest = Some(rows::with_prefix(b""));
    while let Some(range) = rest {
        let job = Job::from_fn(Vec::new(), Vec::new(), move |txn| Box::pin(delete_page(txn, range.clone(), timers)));
        rest = store.run_one(session, job).await?.output;
    }
    // Clients may have popped from a list before the flush reached it.
    redeliver::void_all(store).await
}

/// Deletes one page of keys, and returns the rest of the range.
async fn delete_page(txn: &mut Txn, range: Interval, timers: Option<Timers>) -> node::Result<Option<Interval>> {
    let rows = PAGE_ROWS.min(txn.limits().txn_mutations);
    let (names, rest) = Db::new(txn, &Context::default()).names(range.clone(), rows).await?;
    names.iter().try_for_each(|name| txn.delete(plain_key(name)))?;
    if let Some(timers) = timers {
        timers.cancel(txn, &names).await.map_err(native)?;
    }
    if !names.is_empty() {
        let end = rest.as_ref().map_or(End::Unbounded, |rest| End::Key(rest.start().clone()));
        txn.discard(Interval::new(range.start().clone(), end).expect("the page has a row"));
    }
    Ok(rest)
}
