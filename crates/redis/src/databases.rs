//! The numbered databases, each of which is a served keyspace.
//!
//! The port creates database 0, and the first write creates each of the others. Another node may do that at any time, so
//! only the catalog can say that a database is missing.

use std::sync::Arc;
use std::time::Duration;

use drover_adapter::Store;
use drover_front::{Attachment, ServedKeyspace, Session};
use drover_keys::{Interval, KeyspaceId};
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{Result, rows};

pub(crate) const COUNT: u8 = 16;
/// The time between attempts to create database 0.
const CREATE_INTERVAL: Duration = Duration::from_millis(500);
/// Stands for a keyspace that does not exist yet, which only the grants on all keyspaces cover.
pub(crate) const NEW_KEYSPACE: KeyspaceId = KeyspaceId(u32::MAX);

pub(crate) struct Databases {
    all: Vec<Database>,
    changes: watch::Sender<()>,
}

struct Database {
    keyspace: ServedKeyspace,
    /// Each attachment has its own store, so that nothing in memory outlives a restore.
    store: Mutex<Option<Arc<Store>>>,
}

impl Databases {
    /// `first` is the keyspace of database 0.
    pub fn new(first: ServedKeyspace) -> Self {
        let others: Vec<_> = (1..COUNT).map(|index| first.numbered(index)).collect();
        let all = [first].into_iter().chain(others).map(|keyspace| Database { keyspace, store: Mutex::default() });
        Self { all: all.collect(), changes: watch::Sender::new(()) }
    }

    fn cached(&self, index: u8) -> Option<Arc<Store>> {
        let store = self.all[usize::from(index)].store.lock().clone();
        store.filter(|store| !store.attachment().has_ended())
    }

    /// The stores of all databases that this node knows to be attached.
    pub fn known(&self) -> Vec<(u8, Arc<Store>)> {
        (0..COUNT).filter_map(|index| Some((index, self.cached(index)?))).collect()
    }

    /// Signals each store that [`Databases::known`] gains from now on.
    pub fn changed(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Makes [`Databases::known`] include every database that was attached before the call.
    pub async fn refresh(&self) -> Result<()> {
        self.keyspace(0).refresh(None).await?;
        for index in 0..COUNT {
            if let Some(attachment) = self.keyspace(index).known() {
                self.keep(index, attachment);
            }
        }
        Ok(())
    }

    /// Returns `None` if the database was missing at some time during the call. Database 0 never is.
    pub async fn existing(&self, index: u8) -> Result<Option<Arc<Store>>> {
        let attachment = match (self.cached(index), index) {
            (Some(store), _) => return Ok(Some(store)),
            (None, 0) => Some(self.keyspace(0).attachment(None).await?),
            (None, _) => self.keyspace(index).existing(None).await?,
        };
        Ok(attachment.map(|attachment| self.keep(index, attachment)))
    }

    /// Returns the database, and creates it if it is missing and the user may write all keyspaces.
    pub async fn create(&self, index: u8, session: &Session) -> Result<Arc<Store>> {
        if let Some(store) = self.existing(index).await? {
            return Ok(store);
        }
        match session.check(NEW_KEYSPACE, &[], &[Interval::all()], None).await {
            Err(error) if error.is_permission_denied() => Err(drover_kv::Error::permission_denied(format!(
                "database {index} does not exist, and creating it needs a write grant on all keyspaces; nothing was \
                 changed; ask an administrator to write its first key"
            )))?,
            checked => checked?,
        }
        Ok(self.keep(index, self.keyspace(index).attachment(None).await?))
    }

    /// Creates database 0, and sweeps each database while it is attached. Never returns.
    pub async fn run(&self) {
        tokio::join!(self.maintain_first(), join_all((0..COUNT).map(|index| self.sweep(index))));
    }

    async fn maintain_first(&self) {
        loop {
            match self.keyspace(0).attachment(None).await {
                Ok(attachment) => attachment.ended().await,
                Err(error) => tracing::debug!(%error, "the Redis keyspace is not served"),
            }
            tokio::time::sleep(CREATE_INTERVAL).await;
        }
    }

    async fn sweep(&self, index: u8) {
        loop {
            let store = self.keep(index, self.keyspace(index).attached().await);
            tokio::select! {
                () = store.attachment().ended() => {}
                () = rows::sweep(Arc::clone(&store)) => {}
            }
        }
    }

    fn keyspace(&self, index: u8) -> &ServedKeyspace {
        &self.all[usize::from(index)].keyspace
    }

    /// Makes concurrent callers share one store.
    fn keep(&self, index: u8, attachment: Attachment) -> Arc<Store> {
        let mut kept = self.all[usize::from(index)].store.lock();
        kept.take_if(|store| store.attachment().has_ended());
        Arc::clone(kept.get_or_insert_with(|| {
            self.changes.send_replace(());
            Store::new(attachment)
        }))
    }
}
