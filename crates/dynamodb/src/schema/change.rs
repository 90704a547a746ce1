//! Edits a definition once no lease on it remains.

use std::sync::Arc;
use std::time::Duration;

use drover_adapter::Purpose;
use drover_adapter::node::{Command, Job, Txn};
use drover_aws::{Error, Result};
use drover_front::Session;
use drover_hlc::Timestamp;
use futures::future::BoxFuture;

use super::Effect;
use super::task::Task;
use crate::database::Database;
use crate::lease::{self, LEASE_MS, read_table};
use crate::table::Table;
use crate::{errors, rows};

/// Limits the waits of one change. It must wait again whenever a concurrent change ends the suspension.
const MAX_ATTEMPTS: usize = 10;
/// Slightly longer than a lease, because cluster time may lag.
const WAIT: Duration = Duration::from_millis(LEASE_MS + 20);

type Edit = dyn Fn(&mut Table) -> Result<Effect> + Send + Sync;

#[derive(Clone)]
pub(super) struct Change {
    pub name: String,
    pub edit: Arc<Edit>,
    /// The id of the suspension that this change is waiting out, and a timestamp after all leases were granted.
    pub waited: Option<(u64, Timestamp)>,
}

pub(super) enum Attempt {
    Applied(Box<Table>, Effect),
    Suspended(u64),
    Refused(Error),
}

impl Change {
    pub fn drive<'a>(&'a mut self, db: &'a Database, session: &'a Session) -> BoxFuture<'a, Result<(Table, Effect)>> {
        Box::pin(async move {
            for _ in 0..MAX_ATTEMPTS {
                let job = Job::new(Vec::new(), vec![rows::definition_key(&self.name)], self.clone());
                match db.store.run_one(session, job).await?.output {
                    Attempt::Applied(table, effect) => return Ok((*table, effect)),
                    Attempt::Refused(error) => return Err(error),
                    Attempt::Suspended(id) if self.waited.is_some_and(|(waited, _)| waited == id) => {}
                    Attempt::Suspended(id) => self.waited = Some((id, session.next_timestamp(None).await?)),
                }
                tokio::time::sleep(WAIT).await;
            }
            Err(errors::timeout(&self.name))
        })
    }

    async fn attempt(&self, txn: &mut Txn) -> drover_adapter::node::Result<Attempt> {
        // Allow this write on a nearly full disk: a definition is small, and deleting a table or an index frees space.
        txn.admit_as(Purpose::Finishes);
        let Some(current) = read_table(txn, &self.name).await? else {
            return Ok(Attempt::Refused(errors::table_not_found(&self.name)));
        };
        let mut table = current.clone();
        let effect = match (self.edit)(&mut table) {
            Ok(effect) => effect,
            Err(error) => return Ok(Attempt::Refused(error)),
        };
        let has_waited = |(id, since)| current.suspension == Some(id) && lease::end_of(since) < txn.now();
        match effect {
            Effect::Settings => store(txn, &table).await?,
            _ if !self.waited.is_some_and(has_waited) => return suspend(txn, current).await,
            Effect::Schema => {
                table.version += 1;
                // Stay suspended if a backfill follows, so that a short one can complete without another wait.
                table.suspension = table.suspension.filter(|_| table.needs_backfill());
                txn.delete(rows::task(&self.name))?;
                store(txn, &table).await?;
                txn.discard(rows::all_of(&self.name));
            }
            Effect::Deletion => {
                txn.delete(rows::definition_key(&self.name))?;
                txn.delete(rows::task(&self.name))?;
                txn.discard(rows::all_of(&self.name));
            }
        }
        Ok(Attempt::Applied(Box::new(table), effect))
    }
}

impl Command<Attempt> for Change {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_adapter::node::Result<Attempt>> {
        Box::pin(self.attempt(txn))
    }
}

async fn suspend(txn: &mut Txn, mut table: Table) -> drover_adapter::node::Result<Attempt> {
    let id = table.suspension.unwrap_or_else(rand::random);
    if table.suspension.replace(id).is_none() {
        store(txn, &table).await?;
    }
    Ok(Attempt::Suspended(id))
}

/// Writes a definition, and creates or deletes its task row according to whether work remains.
async fn store(txn: &mut Txn, table: &Table) -> drover_adapter::node::Result<()> {
    txn.put(rows::definition_key(&table.name), table.encode(), None)?;
    match (table.suspension.is_some() || table.needs_backfill(), Task::read(txn, &table.name).await?) {
        (true, None) => Task::write(txn, &table.name, &[]).map(drop),
        (false, Some(_)) => txn.delete(rows::task(&table.name)),
        (true, Some(_)) | (false, None) => Ok(()),
    }
}
