//! One node's access to the tables. It authorizes requests, caches each table's definition under a [`Lease`], and runs
//! commands against those definitions.

use std::collections::HashMap;
use std::slice;
use std::sync::Arc;

use bytes::Bytes;
use drover_kit::adapter::{Command, Done, Job, Row, Store, Txn};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::dynamodb::lease::{Lease, read_table};
use crate::dynamodb::schema::PendingTables;
use crate::dynamodb::write::item_of;
use crate::dynamodb::{errors, names, rows};
use crate::dynamotypes::{Item, encode_item};
use crate::{Call, Error, Result};

/// The grants that an operation needs on its table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Access {
    Read,
    Write,
    ReadWrite,
}

/// The cached lease of one table. It is locked during a renewal, so that concurrent requests share one read.
type Slot = Arc<tokio::sync::Mutex<Option<Lease>>>;

pub(crate) struct Database {
    pub store: Arc<Store>,
    pub pending_tables: PendingTables,
    leases: Mutex<HashMap<String, Slot>>,
}

impl Database {
    pub fn new(store: Arc<Store>) -> Self {
        Self { store, pending_tables: PendingTables::default(), leases: Mutex::default() }
    }

    /// Checks the caller's grants on a table, whether or not it exists. Takes a name or an ARN, and returns the name.
    pub async fn authorize<'a>(&self, call: &Call, table: &'a str, access: Access) -> Result<&'a str> {
        let name = names::table_name(table)?;
        drover_front::trace::key(name.as_bytes());
        let rows = [rows::all_of(name)];
        let unless = |only| if access == only { &[][..] } else { &rows[..] };
        let checked = call.session.authorize_ranges(
            self.store.attachment().id(),
            unless(Access::Write),
            unless(Access::Read),
            None,
        );
        checked.await.map_err(|error| Error::from(error).naming(format_args!("table {name}")))?;
        Ok(name)
    }

    /// Authorizes the caller, and looks up a table by its name or ARN. Absence is never cached.
    pub async fn table(&self, call: &Call, table: &str, access: Access) -> Result<Lease> {
        let name = self.authorize(call, table, access).await?;
        let arrived = Instant::now();
        let slot = Arc::clone(self.leases.lock().entry(name.into()).or_default());
        let timeout = self.store.attachment().default_timeout();
        let mut cached = tokio::time::timeout(timeout, slot.lock()).await.map_err(|_| errors::timeout(name))?;
        if !cached.as_ref().is_some_and(|lease| lease.is_fresh(arrived)) {
            *cached = self.read_definition(name).await?;
        }
        cached.clone().ok_or_else(errors::not_found)
    }

    /// Reads the current definition with the node's own rights.
    pub fn read_definition<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Lease>>> {
        Box::pin(async move {
            let requested = Instant::now();
            let name = name.to_owned();
            let job = Job::from_fn(vec![rows::definition_key(&name)], Vec::new(), move |txn| {
                let name = name.clone();
                Box::pin(async move { read_table(txn, &name).await })
            });
            let Done { output, snapshot, .. } = self.store.run_one(&self.store.attachment().background(), job).await?;
            Ok(output.map(|table| Lease::new(table, snapshot, requested)))
        })
    }

    /// Frees the leases that are no longer in use.
    pub fn evict_leases(&self) {
        let is_fresh = |cached: &Option<Lease>| cached.as_ref().is_some_and(|lease| lease.is_fresh(Instant::now()));
        self.leases.lock().retain(|_, slot| slot.try_lock().map_or(true, |cached| is_fresh(&cached)));
    }

    /// Runs a command as in [`Job::new`], or fails with [`errors::stale`] if the schema of a table has changed.
    pub async fn run<T: Send + Sync + 'static>(
        &self,
        call: &Call,
        leases: &[Lease],
        reads: Vec<Bytes>,
        writes: Vec<Bytes>,
        command: impl Command<T>,
    ) -> Result<Done<T>> {
        let job = Job::new(reads, writes, Leased { leases: leases.to_vec(), command: Box::new(command) });
        self.store.run_one(&call.session, job).await?.transpose().ok_or_else(|| {
            self.leases.lock().retain(|name, _| leases.iter().all(|lease| lease.name != *name));
            errors::stale()
        })
    }

    /// Reads one row, normally in one round trip.
    pub async fn get(&self, call: &Call, table: &Lease, row: Bytes) -> Result<Option<Row>> {
        if let Some(end) = table.end() {
            let now = || Box::pin(call.session.latest_timestamp(None));
            let (found, during) = tokio::try_join!(self.store.get(&call.session, row.clone()), now())?;
            // A row that was found is valid even if the table was deleted during the read. An absent one may have been
            // removed by the sweeper after such a deletion, so confirm that the lease outlasted the read.
            let confirmed = if found.is_some() { during } else { now().await? };
            if confirmed <= end {
                return Ok(found);
            }
        }
        let read = self.run(call, slice::from_ref(table), vec![row.clone()], Vec::new(), Get(row));
        Ok(Box::pin(read).await?.output)
    }

    /// Overwrites an item whose keys are valid. Without indexes, that normally takes one request and no read.
    pub async fn put(&self, call: &Call, table: &Lease, row: Bytes, item: Item) -> Result<()> {
        if let Some(end) = table.end().filter(|_| table.indexes.is_empty()) {
            let value = encode_item(&item).into();
            let expiry = table.expiry(&item, table.snapshot);
            if self.store.try_put(&call.session, row.clone(), value, expiry, end).await? {
                return Ok(());
            }
        }
        let put = Put { table: table.clone(), row: row.clone(), item };
        Box::pin(self.run(call, slice::from_ref(table), Vec::new(), vec![row], put)).await.map(drop)
    }
}

/// Runs a command only if its leases are still current.
struct Leased<T> {
    leases: Vec<Lease>,
    command: Box<dyn Command<T>>,
}

impl<T: 'static> Command<Option<T>> for Leased<T> {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_kit::adapter::Result<Option<T>>> {
        Box::pin(async move {
            for lease in &self.leases {
                if !lease.protect(txn).await? {
                    return Ok(None);
                }
            }
            self.command.run(txn).await.map(Some)
        })
    }
}

struct Get(Bytes);

impl Command<Option<Row>> for Get {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_kit::adapter::Result<Option<Row>>> {
        Box::pin(txn.get(&self.0))
    }
}

struct Put {
    table: Lease,
    row: Bytes,
    item: Item,
}

impl Command<()> for Put {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_kit::adapter::Result<()>> {
        Box::pin(async move {
            let old = txn.get(&self.row).await?.as_ref().map(item_of).transpose()?;
            self.table.write_item(txn, &self.row, old.as_ref(), Some(&self.item))
        })
    }
}
