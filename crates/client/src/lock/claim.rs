//! The requests of one holder: it creates, renews and deletes the lock's key, each by compare-and-set.

use std::time::Duration;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::{Error, Expectation, Interval, Reason, Timestamp, Update, Versioned, WriteKind};
use parking_lot::Mutex;

use super::LockOptions;
use super::record::Record;
use crate::drive::malformed;
use crate::{Class, Client, CompareAndSet, Settled, Watch, WatchQuery, WriteAnswer, WriteOptions};

#[derive(Debug)]
pub(super) struct Claim {
    pub(super) client: Client,
    pub(super) name: Bytes,
    record: Record,
    ttl: Duration,
    /// The commit timestamp of this holder's last known write.
    version: Mutex<Timestamp>,
}

fn put(record: &Record, ttl: Duration) -> Update {
    Update::Put { value: record.encode(), ttl_ms: Some(u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX)) }
}

impl Claim {
    /// Creates the key, or returns `None` if it exists.
    pub(super) async fn create(client: Client, name: Bytes, options: &LockOptions) -> Result<Option<Self>, Error> {
        let record = Record { owner: rand::random(), token: 0, value: options.value.clone() };
        let ttl = options.ttl;
        let idempotency = client.new_idempotency();
        let kind =
            WriteKind::CompareAndSet { key: name.clone(), expect: Expectation::Absent, update: put(&record, ttl) };
        let options = WriteOptions { idempotency: Some(idempotency.clone()), ..WriteOptions::default() };
        let commit_ts = match client.write(kind, options).await {
            Ok(WriteAnswer::Compared(CompareAndSet::Written { commit_ts })) => commit_ts,
            Ok(WriteAnswer::Compared(CompareAndSet::Failed { .. })) => return Ok(None),
            Ok(_) => return Err(malformed(Class::NamedWrite, "an unexpected response to a compare-and-set")),
            Err(error) if error.is_unknown() => match client.settle(name.clone(), &idempotency).await {
                Ok(Settled::Applied { commit_ts }) => commit_ts,
                Ok(Settled::CompareFailed) => return Ok(None),
                Ok(Settled::Never) => {
                    let message = "the request for the lock got no response; nothing was changed; try again";
                    return Err(Error::definite(Reason::Timeout, message));
                }
                Err(cause) => {
                    let message = format!("the lock may be blocked for one TTL; try again; last error: {cause}");
                    return Err(Error::unknown(Reason::TimeoutIndefinite, message).caused_by(&cause));
                }
            },
            Err(error) => return Err(error),
        };
        let record = Record { token: commit_ts.raw(), ..record };
        Ok(Some(Self { client, name, record, ttl, version: Mutex::new(commit_ts) }))
    }

    pub(super) fn token(&self) -> u64 {
        self.record.token
    }

    /// Whether this holder wrote the version. The token excludes a copy of its first write, as from a restore.
    pub(super) fn owns(&self, version: Option<&Versioned>) -> bool {
        version.and_then(Record::of).is_some_and(|found| found == self.record || !guards::on(Guard::LockOwnerChecked))
    }

    /// Restarts the TTL. Returns whether the key was still this holder's.
    pub(super) async fn renew(&self) -> Result<bool, Error> {
        self.write(put(&self.record, self.ttl), self.ttl).await
    }

    /// Returns whether the key was still this holder's.
    pub(super) async fn delete(&self, timeout: Duration) -> Result<bool, Error> {
        self.write(Update::Delete, timeout).await
    }

    async fn write(&self, update: Update, timeout: Duration) -> Result<bool, Error> {
        let client = self.client.with_deadline(self.client.deadline().min(timeout));
        loop {
            let expect = Expectation::Version(*self.version.lock());
            let compared = client.compare_and_set(self.name.clone(), expect, update.clone()).await?;
            if let CompareAndSet::Written { commit_ts } = compared {
                *self.version.lock() = commit_ts;
                return Ok(true);
            }
            // An earlier renewal may have applied without a response. A retried comparison does not return the value.
            match client.get(self.name.clone()).await? {
                Some(current) if self.owns(Some(&current)) => *self.version.lock() = current.commit_ts,
                _ => return Ok(false),
            }
        }
    }

    /// Waits until another client writes or deletes the key.
    pub(super) async fn replaced(&self) -> Result<(), Error> {
        let query = WatchQuery::new(Interval::point(self.name.clone())).after(*self.version.lock());
        let mut watch = Watch::new(self.client.clone(), query);
        while watch.next().await?.events.iter().all(|event| self.owns(event.version.as_ref())) {}
        Ok(())
    }
}
