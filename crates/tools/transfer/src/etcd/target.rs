//! Claims, writes and attaches the keyspace of an import.
//!
//! The import row names the source and the run. Every transaction reads it, so a new run stops an earlier one, including
//! its delayed commits.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_client::{AttachOptions, Client, Error, Interval, Reason, ScanQuery, ServedOptions, Transaction};
use drover_etcdtypes::row::{self, Envelope, IMPORT_KEY};
use drover_records::chunks;
use drover_types::Step;
use futures::{StreamExt, TryStreamExt, stream};

use super::member::PAGE_BYTES;
use crate::error::{Result, input, refusal};
use crate::retry::is_outage;
use crate::show_key;

/// The number of requests in flight.
pub const PARALLEL: usize = 8;
const PROTOCOL: &str = drover_types::protocols::ETCD.name;

/// Stored keys and their values. `None` deletes the key.
pub type Rows = BTreeMap<Bytes, Option<Bytes>>;

pub struct Target {
    client: Client,
    actor: String,
    /// This run's value of the import row.
    claim: Bytes,
}

impl Target {
    /// Takes a keyspace that is new, empty, or left by an unfinished import of the same etcd cluster.
    pub async fn claim(cluster: &Client, name: &str, source_id: u64, step: Step, actor: String) -> Result<Self> {
        let source = format!("{source_id:x} ");
        if let Some(found) = cluster.keyspaces(false).await?.keyspaces.into_iter().find(|one| one.name == name) {
            let Some(served) = found.served.filter(|served| served.protocol == PROTOCOL) else {
                let advice = "nothing was changed; choose another --keyspace";
                return Err(refusal(format!("keyspace {name} exists and does not serve etcd; {advice}")));
            };
            let client = cluster.keyspace(name).await?;
            check_free(&client, &source, served.importing).await?;
            retry(async || cluster.detach_keyspace(name, &actor).await).await?;
            // A client may have written just before the detach.
            if served.attached
                && let Err(error) = check_free(&client, &source, false).await
            {
                retry(async || cluster.attach_keyspace(name, AttachOptions::default(), &actor).await).await?;
                return Err(error);
            }
        }
        let options = ServedOptions::new(PROTOCOL).step(step.get());
        retry(async || cluster.create_served_keyspace(name, options.clone(), &actor).await).await?;
        let client = cluster.keyspace(name).await?;
        let claim = Bytes::from(format!("{source}{:x}", rand::random::<u64>()));
        retry(async || client.put(IMPORT_KEY, claim.clone()).await).await?;
        // The clock of ended leases may remain. Without it, each imported lease starts its full TTL.
        retry(async || client.delete(row::CLOCK_KEY).await).await?;
        Ok(Self { client, actor, claim })
    }

    /// Opens the keyspace to etcd's clients, and returns its first revision, which is above `last`.
    pub async fn attach(&self, last: i64) -> Result<i64> {
        retry(async || self.begin().await).await?;
        let name = self.client.keyspace_name();
        let attached = retry(async || {
            // After a lost response, a plain attach only waits for the first one.
            let is_importing = self.client.keyspace_status(name, false).await?.served.is_some_and(|one| one.importing);
            let options = AttachOptions::default();
            let options = if is_importing { options.revisions_above(last) } else { options };
            self.client.attach_keyspace(name, options, &self.actor).await
        });
        let base = attached.await?.served.and_then(|served| served.revisions).map(|revisions| revisions.base);
        base.filter(|base| *base > last)
            .ok_or_else(|| input("another command attached the keyspace too early; detach and drop it"))
    }

    pub async fn count(&self, keys: Interval) -> Result<u64, Error> {
        retry(async || self.client.count(keys.clone(), None).await).await
    }

    pub async fn lease_of(&self, key: Bytes) -> Result<Option<i64>, Error> {
        let found = retry(async || self.client.get(key.clone()).await).await?;
        Ok(lease(&key, found.map(|version| version.value)))
    }

    /// Leaves exactly `rows` in `keys`.
    pub async fn replace(&self, keys: &Interval, mut rows: Rows) -> Result<()> {
        let mut scan = self.client.scan(ScanQuery::new(keys.clone()).page(0, PAGE_BYTES as u64));
        // The end of the range derives from the last key, and is too long if that is.
        let last = rows.keys().next_back().cloned().unwrap_or_default();
        while let Some(page) = retry(async || scan.next_page().await).await.map_err(|error| explain(&last, error))? {
            let changes = page.entries.into_iter().filter_map(|found| {
                let wanted = rows.remove(&found.key).flatten();
                (wanted != Some(found.version.value)).then_some((found.key, wanted))
            });
            self.write(changes.collect()).await?;
        }
        self.write(rows).await
    }

    /// Returns a stored key in which `keys` differs from `rows`.
    pub async fn first_difference(&self, keys: &Interval, mut rows: Rows) -> Result<Option<Bytes>> {
        let mut scan = self.client.scan(ScanQuery::new(keys.clone()).page(0, PAGE_BYTES as u64));
        while let Some(page) = retry(async || scan.next_page().await).await? {
            for found in page.entries {
                if rows.remove(&found.key).flatten() != Some(found.version.value) {
                    return Ok(Some(found.key));
                }
            }
        }
        Ok(rows.into_keys().next())
    }

    /// Writes rows in several transactions, each key together with the index rows of its leases.
    pub async fn write(&self, rows: Rows) -> Result<()> {
        let batches = chunks(Vec::from_iter(rows), |(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len));
        Ok(stream::iter(batches).map(|batch| self.write_batch(batch)).buffer_unordered(PARALLEL).try_collect().await?)
    }

    /// Halves a batch that exceeds a limit, until it fits or the row at fault is alone.
    async fn write_batch(&self, batch: Vec<(Bytes, Option<Bytes>)>) -> Result<(), Error> {
        let mut rest = &batch[..];
        let mut limit = batch.len();
        while !rest.is_empty() {
            let (now, later) = rest.split_at(limit.min(rest.len()));
            match retry(async || self.commit(now).await).await {
                Ok(()) => rest = later,
                Err(error) if exceeded_limit(&error).is_some() && now.len() > 1 => limit = now.len() / 2,
                Err(error) => return Err(explain(&now[0].0, error)),
            }
        }
        Ok(())
    }

    /// An attempt with an unknown outcome cannot commit after its retry, because it has read the keys that both write.
    async fn commit(&self, rows: &[(Bytes, Option<Bytes>)]) -> Result<(), Error> {
        let txn = self.begin().await?;
        let before = txn.batch_get(rows.iter().map(|(key, _)| key.clone())).await?;
        for ((key, value), before) in rows.iter().cloned().zip(before) {
            if let Some(id) = lease(&key, before) {
                txn.delete(row::index_key(id, &key));
            }
            if let Some(id) = lease(&key, value.clone()) {
                txn.put(row::index_key(id, &key), Bytes::new());
            }
            match value {
                Some(value) => txn.put(key, value),
                None => txn.delete(key),
            }
        }
        txn.commit().await.map(drop)
    }

    async fn begin(&self) -> Result<Transaction, Error> {
        let txn = self.client.begin();
        match txn.get(IMPORT_KEY).await?.as_ref() == Some(&self.claim) {
            true => Ok(txn),
            false => Err(Error::definite(Reason::FailedPrecondition, "a later import has taken over the keyspace")),
        }
    }
}

async fn check_free(client: &Client, source: &str, is_importing: bool) -> Result<()> {
    // The import row, and what the nodes write by themselves, are no data.
    let rows = client.scan(ScanQuery::new(Interval::all()).keys_only()).into_stream();
    if !rows.try_any(|row| std::future::ready(drover_types::protocols::ETCD.is_data(&row.key))).await? {
        return Ok(());
    }
    let is_same_source = client.get(IMPORT_KEY).await?.is_some_and(|row| row.value.starts_with(source.as_bytes()));
    let why = match (is_importing, is_same_source) {
        (true, true) => return Ok(()),
        (true, false) => "has an unfinished restore, or an unfinished import of another etcd",
        (false, true) => "has a complete import of this etcd",
        (false, false) => "is not empty",
    };
    let name = client.keyspace_name();
    Err(refusal(format!(
        "keyspace {name} {why}; nothing was changed; choose another --keyspace, or delete this one with `drover keyspace \
         detach {name}` and `drover keyspace drop {name} --yes`"
    )))
}

async fn retry<T>(request: impl AsyncFnMut() -> Result<T, Error>) -> Result<T, Error> {
    let is_temporary = |error: &Error| {
        use Reason::{TxnAborted, TxnConflict, TxnTooOld};
        is_outage(error) || error.is_unknown() || matches!(error.reason, TxnConflict | TxnAborted | TxnTooOld)
    };
    crate::retry::retry(is_temporary, request).await
}

/// The lease that a user's row is attached to.
fn lease(key: &Bytes, value: Option<Bytes>) -> Option<i64> {
    row::user_key(key).and(Envelope::decode(value?).ok()).map(|envelope| envelope.lease).filter(|id| *id != 0)
}

pub fn show_row(stored: &Bytes) -> String {
    format!("the key {}", show_key(row::user_key(stored).as_ref().unwrap_or(stored)))
}

fn exceeded_limit(error: &Error) -> Option<&'static str> {
    match error.reason {
        Reason::KeyTooLarge => Some("limits.key_bytes"),
        Reason::ValueTooLarge => Some("limits.value_bytes"),
        Reason::BatchTooLarge => Some("limits.batch_bytes"),
        _ => None,
    }
}

/// Names the key that exceeds a limit.
fn explain(stored: &Bytes, error: Error) -> Error {
    let Some(setting) = exceeded_limit(&error) else { return error };
    let row = show_row(stored);
    error
        .reworded(|why| format!("cannot store {row}: {why}; raise {setting} on all nodes, or delete the key from etcd"))
}
