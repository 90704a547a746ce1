//! Buckets, and the leases that let a node assume that a bucket exists without reading it for every put.
//!
//! Reading a bucket grants a lease for [`LEASE_MS`] from that snapshot, so a put validates only its object's row.
//! `DeleteBucket` first *suspends* the granting of leases, and waits for the last one to end. Meanwhile, puts also
//! validate the bucket's row.

use std::time::Duration;

use bytes::Bytes;
use drover_front::trace::{self, Phase};
use drover_front::{Permissions, Session};
use drover_guards::{self as guards, Guard};
use drover_kit::adapter::{Purpose, Txn, starting_at};
use drover_types::{Interval, Timestamp};
use tokio::time::{Instant, sleep};

use super::keys::{self, UploadKeys};
use super::{Bucket, Change, Error, Result, Storage, load, now_ms, records, save, timestamp, uploads};

/// The length of a lease. All nodes must agree on it, so treat it as part of the stored format.
pub(super) const LEASE_MS: u64 = 1000;
const RENEW: Duration = Duration::from_millis(500);
/// A transaction uses a lease only if this much time remains for its commit.
const MARGIN_MS: u64 = 250;
/// How long a deletion suspends leases. The suspension ends by itself, in case the deleting node dies.
const SUSPENSION_MS: u64 = 300_000;

#[derive(Clone)]
pub(super) struct Lease {
    row: Bytes,
    /// The bucket exists from `start` to `end`.
    start: Timestamp,
    end: Timestamp,
    received: Instant,
}

impl Lease {
    pub fn new(name: &str, bucket: &Bucket, start: Timestamp) -> Self {
        let is_suspended = start <= timestamp(bucket.suspended_ms);
        let end = if is_suspended { start } else { timestamp(start.physical().unix_ms() + LEASE_MS) };
        Self { row: keys::bucket(name), start, end, received: Instant::now() }
    }

    /// Ensures that `txn` commits only while the bucket exists, by bounding its commit timestamp or else by validating
    /// the bucket's row. `txn` must have begun after the lease.
    pub async fn protect(&self, txn: &mut Txn) -> Result<()> {
        if timestamp(now_ms(txn) + MARGIN_MS) < self.end {
            return Ok(txn.commit_by(self.end)?);
        }
        txn.get(&self.row).await?.map(drop).ok_or(Error::NoSuchBucket)
    }
}

impl Storage {
    pub async fn create_bucket(&self, user: &Session, name: &str, initial: Change) -> Result<()> {
        // Report an existing bucket before checking the write grant. Tools call `CreateBucket` before they write, even
        // if their user has access to only one folder.
        match self.head_bucket(user, name).await {
            Err(Error::NoSuchBucket) => {}
            found => return found.and(Err(Error::BucketExists)),
        }
        let created = self.run(user, vec![keys::bucket(name)], (name.to_owned(), initial), |txn, (name, initial)| {
            Box::pin(async move {
                create(txn, name).await?;
                initial.apply(txn, name).await
            })
        });
        created.await
    }

    pub async fn delete_bucket(&self, user: &Session, name: &str) -> Result<()> {
        keys::check_bucket(name)?;
        self.check(user, &[], &[keys::objects(name)]).await?;
        let rows = vec![keys::bucket(name)];
        let bucket = self.run(user, rows.clone(), name.to_owned(), |txn, name| Box::pin(suspend(txn, name))).await?;
        user.audit_deletion("delete-bucket", format!("bucket {name}")).await?;
        let since_ms = Box::pin(user.next_timestamp(None)).await?.physical().unix_ms();
        let deletion = Deletion { name: name.to_owned(), bucket, since_ms };
        let mut wait_ms = LEASE_MS;
        while wait_ms > 0 {
            let waiting = trace::span(Phase::Blocked);
            sleep(Duration::from_millis(wait_ms)).await;
            drop(waiting);
            wait_ms = self.run(user, rows.clone(), deletion.clone(), |txn, this| Box::pin(this.finish(txn))).await?;
        }
        Ok(())
    }

    pub async fn head_bucket(&self, user: &Session, name: &str) -> Result<Bucket> {
        self.check_visible(user, name).await?;
        Ok(self.read_bucket(user, name, None).await?.0)
    }

    /// Checks that the user has some grant within the bucket.
    pub async fn check_visible(&self, user: &Session, name: &str) -> Result<()> {
        keys::check_bucket(name)?;
        let caller = user.caller();
        if !self.is_visible(&*caller.current_permissions()?, name)
            && !self.is_visible(&*caller.refreshed_permissions().await?, name)
        {
            self.check(user, &[keys::objects(name)], &[]).await?;
        }
        Ok(())
    }

    /// The first `limit` buckets after `after` in which the user has a grant, with their creation times.
    pub async fn list_buckets(
        &self,
        user: &Session,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<(String, u64)>> {
        let rights = user.caller().refreshed_permissions().await?;
        let session = self.bind(user);
        let mut found = Vec::new();
        let range = starting_at(&Interval::prefix(keys::bucket(prefix)), keys::bucket(&format!("{after}\0")));
        let Some(mut scan) = range.map(|range| self.reader(&session).scan(range)) else { return Ok(found) };
        loop {
            for entry in self.reader(&session).page(&mut scan).await?.entries {
                let name = String::from_utf8_lossy(&entry.key[keys::BUCKETS.len()..]);
                if found.len() < limit && self.is_visible(&rights, &name) {
                    found.push((name.into_owned(), records::decode::<Bucket>(&entry.version.value)?.created_ms));
                }
            }
            if scan.cursor.is_none() || found.len() == limit {
                return Ok(found);
            }
        }
    }

    fn is_visible(&self, rights: &Permissions, name: &str) -> bool {
        let grants = rights.keys.of(self.store.attachment().id());
        let objects = keys::objects(name);
        grants.read.clip(&objects).chain(grants.write.clip(&objects)).next().is_some()
    }

    pub(super) async fn lease(&self, user: &Session, name: &str) -> Result<Lease> {
        if let Some(lease) = self.leases.lock().get(name).filter(|lease| lease.received.elapsed() < RENEW) {
            return Ok(lease.clone());
        }
        let (bucket, at) = self.read_bucket(user, name, None).await?;
        let lease = Lease::new(name, &bucket, at);
        let mut leases = self.leases.lock();
        leases.retain(|_, lease| lease.received.elapsed() < RENEW);
        leases.insert(name.to_owned(), lease.clone());
        Ok(lease)
    }

    /// Fails with `NoSuchBucket` unless the bucket existed at `at`. A read that found nothing calls this to choose its
    /// error.
    pub(super) async fn check_existed(&self, user: &Session, name: &str, at: Option<Timestamp>) -> Result<()> {
        let Lease { start, end, .. } = self.lease(user, name).await?;
        if !at.is_some_and(|at| (start..=end).contains(&at)) {
            self.read_bucket(user, name, at).await?;
        }
        Ok(())
    }

    async fn read_bucket(&self, user: &Session, name: &str, at: Option<Timestamp>) -> Result<(Bucket, Timestamp)> {
        let (mut rows, at) = self.reader(&self.bind(user)).at(at).get_many(&[keys::bucket(name)]).await?;
        Ok((records::decode(&rows.pop().flatten().ok_or(Error::NoSuchBucket)?.value)?, at))
    }
}

pub(crate) async fn create(txn: &mut Txn, name: &str) -> Result<()> {
    txn.check(&[], &[keys::objects(name)]).await?;
    if txn.get(&keys::bucket(name)).await?.is_some() {
        return Err(Error::BucketExists);
    }
    let bucket = Bucket { created_ms: now_ms(txn), generation: rand::random(), ..Bucket::default() };
    save(txn, keys::bucket(name), &bucket)
}

pub(super) async fn suspend(txn: &mut Txn, name: &str) -> Result<Bucket> {
    let mut bucket = open_empty(txn, name).await?;
    bucket.suspended_ms = bucket.suspended_ms.max(now_ms(txn) + SUSPENSION_MS);
    save(txn, keys::bucket(name), &bucket)?;
    Ok(bucket)
}

async fn open_empty(txn: &mut Txn, name: &str) -> Result<Bucket> {
    txn.admit_as(Purpose::Frees);
    let bucket = load(txn, &keys::bucket(name)).await?.ok_or(Error::NoSuchBucket)?;
    txn.validate_range(keys::objects(name))?;
    if txn.keys(keys::objects(name), 1).await?.is_empty() { Ok(bucket) } else { Err(Error::BucketNotEmpty) }
}

#[derive(Clone)]
pub(super) struct Deletion {
    pub name: String,
    /// The bucket's row, as the suspension wrote it.
    pub bucket: Bucket,
    /// A time after the suspension's commit.
    pub since_ms: u64,
}

impl Deletion {
    /// Deletes the bucket and aborts its uploads, or returns how many milliseconds a lease may still last.
    pub async fn finish(&self, txn: &mut Txn) -> Result<u64> {
        let wait_ms = (self.since_ms + LEASE_MS).saturating_sub(now_ms(txn));
        if wait_ms > 0 && guards::on(Guard::BucketOutlastsLeases) {
            return Ok(wait_ms);
        }
        txn.commit_by(timestamp(self.bucket.suspended_ms))?;
        if open_empty(txn, &self.name).await?.generation != self.bucket.generation {
            return Err(Error::NoSuchBucket);
        }
        let open = keys::uploads(&keys::objects(&self.name));
        txn.validate_range(open.clone())?;
        for row in txn.keys(open, usize::MAX).await? {
            let (name, id) = keys::split_upload(&row).ok_or_else(records::malformed)?;
            uploads::discard(txn, &UploadKeys::new(&name, id)?)?;
        }
        txn.delete(keys::bucket(&self.name))?;
        Ok(0)
    }
}
