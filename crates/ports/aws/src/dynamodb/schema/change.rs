//! Edits a definition once no lease on it remains.

use std::sync::Arc;
use std::time::Duration;

use drover_front::Session;
use drover_kit::adapter::{Command, Job, Purpose, Txn};
use drover_types::Timestamp;
use futures::future::BoxFuture;

use super::Effect;
use super::task::Task;
use crate::dynamodb::database::Database;
use crate::dynamodb::lease::{self, LEASE_MS, read_table};
use crate::dynamodb::table::Table;
use crate::dynamodb::{errors, rows};
use crate::{Error, Result};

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
    /// What the audit log has recorded of this change.
    pub audited: Option<String>,
}

pub(super) enum Attempt {
    Applied(Box<Table>, Effect),
    Suspended(u64),
    /// Nothing was changed, because the audit log needs this description first.
    Unaudited(String),
    Refused(Error),
}

impl Change {
    pub fn new(name: &str, edit: impl Fn(&mut Table) -> Result<Effect> + Send + Sync + 'static) -> Self {
        Self { name: name.into(), edit: Arc::new(edit), waited: None, audited: None }
    }

    pub fn drive<'a>(&'a mut self, db: &'a Database, session: &'a Session) -> BoxFuture<'a, Result<(Table, Effect)>> {
        Box::pin(async move {
            for _ in 0..MAX_ATTEMPTS {
                let job = Job::new(Vec::new(), vec![rows::definition_key(&self.name)], self.clone());
                match db.store.run_one(session, job).await?.output {
                    Attempt::Applied(table, effect) => return Ok((*table, effect)),
                    Attempt::Refused(error) => return Err(error),
                    Attempt::Unaudited(what) => {
                        session.audit_setting("update-table", format!("table {}: {what}", self.name)).await?;
                        self.audited = Some(what);
                        continue;
                    }
                    Attempt::Suspended(id) if self.waited.is_some_and(|(waited, _)| waited == id) => {}
                    Attempt::Suspended(id) => self.waited = Some((id, session.next_timestamp(None).await?)),
                }
                tokio::time::sleep(WAIT).await;
            }
            Err(errors::timeout(&self.name))
        })
    }

    async fn attempt(&self, txn: &mut Txn) -> drover_kit::adapter::Result<Attempt> {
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
        if let Some(what) = changed_safeguards(&current, &table).filter(|what| self.audited.as_ref() != Some(what)) {
            return Ok(Attempt::Unaudited(what));
        }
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
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_kit::adapter::Result<Attempt>> {
        Box::pin(self.attempt(txn))
    }
}

/// Describes the changes to the settings that protect a table's items or delete them.
fn changed_safeguards(old: &Table, new: &Table) -> Option<String> {
    let before = &old.protections;
    let after = &new.protections;
    let settings = [
        ("deletion protection", old.is_protected != new.is_protected, new.is_protected),
        ("time to live", old.ttl.attribute != new.ttl.attribute, new.ttl.attribute.is_some()),
        ("policy", before.policy != after.policy, after.policy.is_some()),
        ("encryption", before.kms_key != after.kms_key, after.kms_key.is_some()),
        ("point-in-time recovery", before.recovery_days != after.recovery_days, after.recovery_days.is_some()),
    ];
    let changed = settings.into_iter().filter(|(_, has_changed, _)| *has_changed);
    let changed = changed.map(|(name, _, is_on)| format!("{name} {}", if is_on { "set" } else { "removed" }));
    changed.reduce(|all, one| format!("{all}, {one}"))
}

async fn suspend(txn: &mut Txn, mut table: Table) -> drover_kit::adapter::Result<Attempt> {
    let id = table.suspension.unwrap_or_else(rand::random);
    if table.suspension.replace(id).is_none() {
        store(txn, &table).await?;
    }
    Ok(Attempt::Suspended(id))
}

/// Writes a definition, and creates or deletes its task row according to whether work remains.
async fn store(txn: &mut Txn, table: &Table) -> drover_kit::adapter::Result<()> {
    txn.put(rows::definition_key(&table.name), table.encode(), None)?;
    match (table.suspension.is_some() || table.needs_backfill(), Task::read(txn, &table.name).await?) {
        (true, None) => Task::write(txn, &table.name, &[]).map(drop),
        (false, Some(_)) => txn.delete(rows::task(&table.name)),
        (true, Some(_)) | (false, None) => Ok(()),
    }
}
