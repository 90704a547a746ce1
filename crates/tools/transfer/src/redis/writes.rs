//! Notices every write to Drover's Redis databases, through native watches of their keyspaces.
//!
//! A comparison would miss a write to a key that it has passed, and a job that is pushed and popped again.

use std::collections::BTreeMap;
use std::time::Duration;

use drover_client::{Client, Error, Interval, Reason, ScanQuery, Timestamp, Watch, WatchEvent, WatchQuery};
use drover_types::protocols::REDIS;
use futures::TryStreamExt;

use super::inventory::DATABASES;
use super::reply::{Result, refusal};
use super::report::Finding;
use crate::retry::{is_outage, retry};
use crate::show_key;

/// The metadata row of a stream's consumer groups extends its parent's key by this mark and two integers.
const NESTED_MARK: &[u8] = b"\0nested\0";
const NESTED_BYTES: usize = NESTED_MARK.len() + 2 * size_of::<u64>();
/// These rows name the lists with pops that `redis.redeliver` may undo. One outlasts its pops by up to 10 s.
const POPS_PREFIX: &str = "\0\0p";
/// The stored form of a postponed expiry (`docs/internals/design/0039-postponed-expiries.md`).
const POSTPONED_MS: u64 = 600_000;
const POSTPONED: u16 = 0xde1a;
const RESTORED: u16 = 1;

pub struct Writes {
    cluster: Client,
    /// The keyspace of database 0.
    first: String,
    watches: BTreeMap<String, Watch>,
}

impl Writes {
    /// Fails temporarily while a popped element may return, because no command shows it.
    pub async fn watch(cluster: Client, first: String) -> Result<Self> {
        let mut writes = Self { cluster, first, watches: BTreeMap::new() };
        for name in writes.keyspaces().await? {
            let query = WatchQuery::new(REDIS.rows(&Interval::all())).previous();
            let client = writes.cluster.keyspace(&name).await?;
            let start = writes.watches.entry(name).or_insert(client.watch(query).await?).start_ts();
            let pops = client.scan(ScanQuery::new(Interval::prefix(POPS_PREFIX)).at(start).limit(1)).into_stream();
            if let Some(list) = Box::pin(pops).try_next().await?.map(|row| show_key(&row.version.value)) {
                let why = format!("a popped job may yet return to {list}; wait, or end its worker with CLIENT KILL");
                return Err(Error::definite(Reason::Unavailable, why));
            }
        }
        Ok(writes)
    }

    /// Describes a write, if any was acknowledged before this call. Cancelling the call loses none.
    pub async fn find(&mut self, timeout: Duration) -> Result<Option<Finding>> {
        let late =
            || Error::definite(Reason::Timeout, "the watch of Drover's writes made no progress within --timeout");
        retry(is_outage, async || tokio::time::timeout(timeout, self.catch_up()).await.map_err(|_| late())?).await
    }

    async fn catch_up(&mut self) -> Result<Option<Finding>> {
        let finding = |key, name: &str| Finding { db: None, key, what: format!("a client wrote to keyspace {name}") };
        let now = self.cluster.now().await?;
        if let Some(new) = self.keyspaces().await?.iter().find(|name| !self.watches.contains_key(*name)) {
            return Ok(Some(finding(None, new)));
        }
        for (name, watch) in &mut self.watches {
            watch.request_progress();
            loop {
                let batch = watch.next().await?;
                if let Some(key) = batch.events.iter().find_map(written_key) {
                    return Ok(Some(finding(Some(key.into()), name)));
                }
                if batch.resolved_ts >= now {
                    break;
                }
            }
        }
        Ok(None)
    }

    /// Fails for a detached database, whose keys the port does not show.
    async fn keyspaces(&self) -> Result<Vec<String>> {
        let mut names = Vec::new();
        for keyspace in self.cluster.keyspaces(false).await?.keyspaces {
            let name = keyspace.name;
            let is_database = name == self.first || DATABASES.skip(1).any(|db| name == format!("{}-{db}", self.first));
            match keyspace.served.filter(|one| one.protocol == REDIS.name && is_database) {
                Some(served) if served.attached => names.push(name),
                Some(_) => return Err(refusal(format!("keyspace {name} is detached; attach or drop it"))),
                None => {}
            }
        }
        Ok(names)
    }
}

/// The key that a client has changed. Every change puts a metadata row, or deletes that of a key which has not expired.
/// The node does neither when it sweeps dead rows and builds indexes.
fn written_key(event: &WatchEvent) -> Option<Vec<u8>> {
    let (name, rest) = REDIS.decode(&event.key)?;
    let is_metadata =
        rest.chunks(NESTED_BYTES).all(|level| level.len() == NESTED_BYTES && level.starts_with(NESTED_MARK));
    let is_write = if event.version.is_some() { is_metadata } else { rest.is_empty() && event.previous.is_some() };
    (is_write && !is_postponement(event)).then_some(name)
}

/// Whether the node only postponed or restored an expiry, or deleted the row after it. The export's own `HSCAN` causes
/// that if its key is about to expire, because it writes a cursor.
fn is_postponement(event: &WatchEvent) -> bool {
    let original =
        |at: Timestamp| at.physical().saturating_sub_ms(if at.logical() == POSTPONED { POSTPONED_MS } else { 0 });
    let Some((old, expiry)) = event.previous.as_ref().and_then(|old| Some((old, original(old.expire_at?)))) else {
        return false;
    };
    let is_marked = |at: Timestamp| matches!(at.logical(), POSTPONED | RESTORED) && original(at) == expiry;
    match &event.version {
        Some(new) => new.value == old.value && new.expire_at.is_some_and(is_marked),
        None => expiry <= event.timestamp.physical(),
    }
}
