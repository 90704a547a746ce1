//! The numbered databases, each of which is a served keyspace.
//!
//! The port creates database 0, and the first write creates each of the others. Another node may do that at any time, so
//! only the catalog can say that a database is missing.

use std::sync::Arc;

use drover_front::{PerAttachment, ServedKeyspace, Session, pause};
use drover_kit::adapter::Store;
use drover_types::{Interval, KeyspaceId};
use futures::future::join_all;
use tokio::sync::watch;

use crate::{Node, Result, backlog, dispatch, forward, rows};

pub(crate) const COUNT: u8 = drover_types::protocols::REDIS.databases;
/// A placeholder id for checking grants on a database that does not exist yet. Only a grant on all keyspaces covers it.
pub(crate) const NEW_KEYSPACE: KeyspaceId = KeyspaceId(u32::MAX);

pub(crate) struct Databases {
    all: Vec<PerAttachment<Arc<Store>>>,
    changes: watch::Sender<()>,
}

impl Databases {
    /// `first` is the keyspace of database 0.
    pub fn new(first: ServedKeyspace) -> Self {
        let others: Vec<_> = (1..COUNT).map(|index| first.numbered(index)).collect();
        let changes = watch::Sender::new(());
        let all = [first].into_iter().chain(others).map(|keyspace| {
            let changes = changes.clone();
            PerAttachment::new(keyspace, move |attachment| {
                changes.send_replace(());
                Store::new(attachment)
            })
        });
        Self { all: all.collect(), changes }
    }

    /// The stores of all databases that this node knows to be attached.
    pub fn known(&self) -> Vec<(u8, Arc<Store>)> {
        (0..COUNT).filter_map(|index| Some((index, self.database(index).cached()?))).collect()
    }

    pub fn index_of(&self, keyspace: KeyspaceId) -> Option<u8> {
        (0..COUNT).find(|index| self.database(*index).cached().is_some_and(|store| store.attachment().id() == keyspace))
    }

    pub fn keyspace_name(&self, index: u8) -> &str {
        self.database(index).keyspace().name()
    }

    /// Database 0, which is never missing.
    pub async fn first(&self) -> Result<Arc<Store>> {
        Ok(self.database(0).current(None).await?)
    }

    /// Signals each store that [`Databases::known`] gains from now on.
    pub fn changed(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Makes [`Databases::known`] include every database that was attached before the call.
    pub async fn refresh(&self) -> Result<()> {
        pause::retry(|| self.database(0).keyspace().reload(None)).await?;
        self.all.iter().for_each(|database| drop(database.known()));
        Ok(())
    }

    /// Returns `None` if the database was missing at some time during the call. Database 0 never is.
    pub async fn existing(&self, index: u8) -> Result<Option<Arc<Store>>> {
        Ok(match index {
            0 => Some(self.first().await?),
            _ => pause::retry(|| self.database(index).existing(None)).await?,
        })
    }

    /// Returns the database, and creates it if it is missing and the user may write all keyspaces.
    pub async fn create(&self, index: u8, session: &Session) -> Result<Arc<Store>> {
        if let Some(store) = self.existing(index).await? {
            return Ok(store);
        }
        match session.authorize_ranges(NEW_KEYSPACE, &[], &[Interval::all()], None).await {
            Err(error) if error.is_permission_denied() => Err(drover_types::Error::permission_denied(format!(
                "database {index} does not exist, and creating it needs a write grant on all keyspaces; nothing was \
                 changed; ask an administrator to write its first key"
            )))?,
            checked => checked?,
        }
        Ok(pause::retry(|| self.database(index).current(None)).await?)
    }

    /// Creates database 0. While a database is attached, sweeps it and runs other nodes' commands. Never returns.
    pub async fn run(&self, node: &Arc<Node>) {
        let serve = |store: Arc<Store>| async move {
            let backlogs = backlog::report(&node.config, store.attachment());
            let pops = Box::pin(node.redelivery.serve(&store));
            let sweep = rows::sweep(Arc::clone(&store));
            let timers = Box::pin(node.notifications.serve(&store));
            tokio::join!(forward::execute(Arc::clone(node), &store), sweep, backlogs, pops, timers);
        };
        let others = self.all[1..].iter().map(|database| database.follow(serve));
        tokio::join!(self.database(0).maintain(serve), join_all(others), Box::pin(dispatch::keep_credit(node)));
    }

    fn database(&self, index: u8) -> &PerAttachment<Arc<Store>> {
        &self.all[usize::from(index)]
    }
}
