//! Buckets, objects and uploads as rows (`docs/internals/design/0036-s3.md`). It knows no HTTP, and hashes no data.
//!
//! # Rows
//!
//! | key | value |
//! |---|---|
//! | `bucket/key` | an [`Object`], with up to 64 KiB of data or a list of blobs |
//! | `00 00 b` bucket | a [`Bucket`], with its settings |
//! | `00 00 u` memcomparable `bucket/key`, upload id | an [`Upload`] |
//! | `00 00 d` blob id, index | a chunk of 512 KiB |
//! | `00 00 d` area, `p`, number | a [`Part`] |
//! | `00 00 m` prefix | a GC marker: nothing owns the rows under `00 00 d` and that prefix |
//!
//! A *blob* is the immutable data of one put or part, stored as chunks. An *area* is a random prefix of 16 bytes that
//! all blob ids of one object or upload share, so that one GC marker can delete them all. A put's blob id is just its
//! area. To *publish* a blob is to commit the object or part that refers to it.
//!
//! # Invariants
//!
//! - A chunk never changes, and belongs to an object, an upload or a GC marker. It changes owner in one transaction.
//! - A dead marker never becomes pending again, and the sweeper deletes only data under a dead one. Even there it
//!   spares the chunks that an object uses, because a recovery can bring back an old marker or object.
//! - Grants do not cover the internal `00 00` rows. So each call checks the grant on `bucket/key`, and reaches data
//!   only through that object's or upload's row.

pub(crate) mod buckets;
mod error;
pub(crate) mod garbage;
pub(crate) mod keys;
mod lifecycle;
mod listing;
pub(crate) mod objects;
pub(crate) mod reader;
pub(crate) mod records;
mod settings;
#[cfg(test)]
mod tests;
mod turns;
mod uploads;
mod writer;

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use drover_front::{Reader, Session};
use drover_kit::adapter::{Command, Job, Store, Txn};
use drover_types::{Interval, Timestamp};
pub(crate) use error::{Error, Result};
use futures::future::BoxFuture;
pub(crate) use keys::Path;
pub(crate) use listing::{Listing, Query};
pub(crate) use objects::Conditions;
use parking_lot::Mutex;
pub(crate) use reader::ObjectReader;
use records::Bucket;
pub(crate) use records::{Checksum, Digests, Metadata, Object, Part, Upload};
pub(crate) use settings::Change;
use turns::Turns;
pub(crate) use uploads::{Completion, MAX_PARTS};
pub(crate) use writer::Writer;

/// The size of each chunk but a blob's last. It is part of the stored format.
pub(crate) const CHUNK_BYTES: usize = 512 << 10;

/// One node's access to the S3 keyspace, for as long as that stays attached to the port.
#[derive(Clone)]
pub(crate) struct Storage {
    store: Arc<Store>,
    leases: Arc<Mutex<HashMap<String, buckets::Lease>>>,
    pub uploads: Arc<Turns>,
    pub downloads: Arc<Turns>,
}

impl Storage {
    pub fn new(store: Arc<Store>) -> Self {
        // Downloads get half of the space for large requests, which leaves the rest for storing chunks. Uploads get as
        // much of the backlog pool.
        let bytes = store.attachment().background().memory().request_capacity() / 2;
        Self { store, leases: Arc::default(), uploads: Turns::new(bytes), downloads: Turns::new(bytes) }
    }

    /// Runs `function` in a transaction that prefetches `rows`. It queues behind this node's other writers of the first
    /// row.
    pub fn run<'a, A: Send + Sync + 'static, T: Send + Sync + 'static>(
        &'a self,
        user: &'a Session,
        rows: Vec<Bytes>,
        arguments: A,
        function: Function<A, T>,
    ) -> BoxFuture<'a, Result<T>> {
        Box::pin(async move { self.store.run_one(user, job(rows, arguments, function)).await?.output })
    }

    fn bind(&self, user: &Session) -> Session {
        self.store.attachment().bind(user)
    }

    fn reader<'a>(&self, bound: &'a Session) -> Reader<'a> {
        bound.reader(self.store.attachment().id(), None)
    }

    async fn check(&self, user: &Session, reads: &[Interval], writes: &[Interval]) -> Result<()> {
        Ok(user.authorize_ranges(self.store.attachment().id(), reads, writes, None).await?)
    }
}

type Function<A, T> = for<'a> fn(&'a mut Txn, &'a A) -> BoxFuture<'a, Result<T>>;

fn job<A: Send + Sync + 'static, T: 'static>(
    mut rows: Vec<Bytes>,
    arguments: A,
    run: Function<A, T>,
) -> Job<Result<T>> {
    Job::new(rows.split_off(1), rows, Call(arguments, run))
}

struct Call<A, T>(A, Function<A, T>);

impl<A: Send + Sync + 'static, T: 'static> Command<Result<T>> for Call<A, T> {
    /// A cluster error fails the job at once. Any other depends on the rows that were read, so it becomes the job's
    /// output, which is returned only after the commit.
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_kit::adapter::Result<Result<T>>> {
        Box::pin(async move {
            let savepoint = txn.savepoint();
            let result = self.1(txn, &self.0).await;
            match &result {
                Ok(_) => txn.release(savepoint),
                Err(Error::Cluster(error)) => return Err(error.clone()),
                Err(_) => txn.rollback(savepoint),
            }
            Ok(result)
        })
    }
}

/// Reads a record, which the commit validates.
pub(crate) async fn load<T: prost::Message + Default>(txn: &mut Txn, key: &Bytes) -> Result<Option<T>> {
    Ok(txn.get(key).await?.map(|row| records::decode(&row.value)).transpose()?)
}

fn save(txn: &mut Txn, key: Bytes, record: &impl prost::Message) -> Result<()> {
    Ok(txn.put(key, records::encode(record), None)?)
}

fn now_ms(txn: &Txn) -> u64 {
    txn.now().physical().unix_ms()
}

fn timestamp(ms: u64) -> Timestamp {
    Timestamp::new(Timestamp::default().physical().saturating_add_ms(ms), 0)
}
