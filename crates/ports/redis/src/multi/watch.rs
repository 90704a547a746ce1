//! The keys that must not change before `EXEC`.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use drover_front::pause;
use drover_kit::adapter::{Store, Txn};
use drover_types::{Interval, Timestamp};

use super::Multi;
use crate::error::denied;
use crate::forward::Watch;
use crate::rows::{meta_key, meta_keys};
use crate::{Args, Client, Error, Reply, Result};

#[derive(Clone, Default)]
pub(super) struct Watches {
    /// Each metadata row, and the time at which it was first watched.
    meta_rows: BTreeMap<Bytes, Timestamp>,
    /// A bit for each database that has a watched key.
    databases: u16,
    /// The store in which the first key was watched. If it is detached, a restore may have replaced its rows, and all
    /// keys count as changed.
    store: Option<Arc<Store>>,
    /// Whether a `WATCH` failed. `EXEC` must then fail too, because a pipelining client has not seen the error.
    is_broken: bool,
}

impl Watches {
    pub fn meta_rows(&self) -> impl Iterator<Item = &Bytes> {
        self.meta_rows.keys()
    }

    /// Checks that a transaction in database `index` can validate the keys.
    pub fn check_database(&self, index: u8) -> Result<()> {
        match self.databases & !(1 << index) {
            0 => Ok(()),
            _ => Err(Error::new("Drover does not support watching keys of another database")),
        }
    }

    pub fn to_messages(&self) -> Vec<Watch> {
        self.meta_rows
            .iter()
            .map(|(meta_row, since)| Watch { meta_row: meta_row.clone(), since: since.raw() })
            .collect()
    }

    pub fn from_messages(watches: Vec<Watch>) -> Self {
        let meta_rows =
            watches.into_iter().map(|Watch { meta_row, since }| (meta_row, Timestamp::from_raw(since))).collect();
        Self { meta_rows, ..Self::default() }
    }

    /// Whether the keys count as changed, whatever their rows say.
    pub fn are_void(&self) -> bool {
        self.is_broken || self.store.as_ref().is_some_and(|store| store.attachment().has_ended())
    }

    /// Whether a key was written, deleted or expired since it was watched.
    pub async fn have_changed(&self, txn: &mut Txn) -> Result<bool> {
        if self.are_void() {
            return Ok(true);
        }
        for (meta_row, since) in &self.meta_rows {
            let savepoint = txn.savepoint();
            let has_changed = txn.changed_since(meta_row, *since).await;
            txn.release(savepoint);
            if has_changed? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

pub(crate) async fn watch(client: &mut Client, args: Args<'_>) -> Result<Reply> {
    if client.multi.queued().is_some() {
        return Err(Error::new("WATCH inside MULTI is not allowed"));
    }
    add(client, &args).await.map(|()| Reply::OK).inspect_err(|_| {
        client.multi = Multi { watches: Watches { is_broken: true, ..Watches::default() }, ..Multi::default() };
    })
}

pub(crate) async fn unwatch(client: &mut Client, _: Args<'_>) -> Result<Reply> {
    client.multi = Multi::default();
    Ok(Reply::OK)
}

async fn add(client: &mut Client, names: &[Bytes]) -> Result<()> {
    let mut meta_rows: Vec<_> = names.iter().flat_map(|name| meta_keys(name)).collect();
    meta_rows.retain(|meta_row| !client.multi.watches.meta_rows.contains_key(meta_row));
    let session = client.session()?.clone();
    client.multi.hold(session.memory(), &meta_rows)?;
    // A write with a lower timestamp may still be in flight, but the client's next read waits for it.
    let since = pause::retry(|| session.next_timestamp(None)).await?;
    let store = client.node.databases.existing(client.db).await?;
    if let Some(store) = &store {
        for name in names {
            let meta_row = [Interval::point(meta_key(name))];
            session
                .authorize_ranges(store.attachment().id(), &meta_row, &[], None)
                .await
                .map_err(denied("read", "the key", name))?;
        }
    }
    let watches = &mut client.multi.watches;
    watches.meta_rows.extend(meta_rows.into_iter().map(|meta_row| (meta_row, since)));
    watches.databases |= 1 << client.db;
    watches.store = watches.store.take().or(store);
    Ok(())
}
