//! Keeps the keyspace equal to etcd.
//!
//! A pass reads each page at etcd's current revision, and first applies the changes up to that revision. All keys that it
//! has passed are then as of one revision, although etcd may long have compacted the one at which it began.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_etcdtypes::pb::KeyValue;
use drover_etcdtypes::row::{self, Envelope, Lease};
use futures::{StreamExt, TryStreamExt, stream};

use super::member::{Member, NUL};
use super::target::{PARALLEL, Rows, Target, show_row};
use super::watcher::Watcher;
use crate::error::{Mismatch, Result, input};
use crate::operator::POLL_INTERVAL;
use crate::{Monitor, Phase, show_key};

/// What a transfer has verified.
#[derive(Debug, Clone, Copy)]
pub struct Totals {
    pub keys: u64,
    pub leases: u64,
    /// The source's last revision.
    pub revision: i64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Copy,
    /// A difference or a client's write is a [`Mismatch`].
    Verify,
}

pub struct Mirror<'a> {
    source: &'a Member,
    target: &'a Target,
    monitor: &'a dyn Monitor,
    watcher: Watcher<'a>,
    pub revision: i64,
}

impl<'a> Mirror<'a> {
    /// Makes the keyspace's keys equal to etcd's, whatever it held before.
    pub async fn copy(source: &'a Member, target: &'a Target, monitor: &'a dyn Monitor) -> Result<Self> {
        let revision = source.revision().await?;
        let mut mirror = Self { source, target, monitor, watcher: Watcher::after(source, revision), revision };
        monitor.begin(Phase::CopyingKeys, 0);
        mirror.pass(Mode::Copy).await?;
        Ok(mirror)
    }

    /// Applies etcd's changes until `end`.
    pub async fn follow_until(&mut self, end: &mut (impl Future<Output = io::Result<()>> + Unpin)) -> Result<()> {
        loop {
            match tokio::time::timeout(POLL_INTERVAL, &mut *end).await {
                Ok(ended) => return Ok(ended?),
                Err(_) => self.advance(self.source.revision().await?, Mode::Copy).await?,
            }
        }
    }

    /// Verifies the keys and copies the leases, provided that no client writes to etcd meanwhile, for at least `quiet`.
    pub async fn cut_over(&mut self, quiet: Duration) -> Result<Totals> {
        self.monitor.begin(Phase::VerifyingKeys, 0);
        let last = self.source.revision().await?;
        let start = Instant::now();
        self.advance(last, Mode::Copy).await?;
        self.pass(Mode::Verify).await?;
        self.monitor.begin(Phase::WatchingEtcd, 0);
        while let Some(left) = quiet.checked_sub(start.elapsed()) {
            self.monitor.set_count(left.as_secs());
            tokio::time::sleep(left.min(POLL_INTERVAL)).await;
            self.advance(self.source.revision().await?, Mode::Verify).await?;
        }
        self.copy_leases().await?;
        // This read follows that of the leases, so it also deletes the keys of every lease that was missing there.
        let (keys, revision) = self.source.count().await?;
        self.advance(revision, Mode::Verify).await?;
        if self.target.count(row::all_user_keys()).await? != keys {
            return Err(Mismatch::Differs("the number of keys".to_owned()).into());
        }
        Ok(Totals { keys, leases: self.target.count(row::lease_range()).await?, revision })
    }

    async fn pass(&mut self, mode: Mode) -> Result<()> {
        let mut start = NUL;
        let mut done = 0;
        loop {
            let (page, revision) = self.source.page(&start, 0).await?;
            self.monitor.set_total(done + page.count.unsigned_abs());
            self.advance(revision, mode).await?;
            let end = page.kvs.last().filter(|_| page.more).map_or(NUL, |last| [&last.key[..], &NUL].concat().into());
            let keys = row::stored_range(&start, &end)
                .ok_or_else(|| input("etcd returned keys outside the requested range"))?;
            let rows = page.kvs.iter().map(stored).collect();
            if mode == Mode::Copy {
                self.target.replace(&keys, rows).await?;
            } else if let Some(key) = self.target.first_difference(&keys, rows).await? {
                return Err(Mismatch::Differs(show_row(&key)).into());
            }
            done += page.kvs.len() as u64;
            self.monitor.set_count(done);
            if end == NUL {
                return Ok(());
            }
            start = end;
        }
    }

    /// Applies the changes up to `revision`. The mirror stays usable after a [`Mismatch`].
    async fn advance(&mut self, revision: i64, mode: Mode) -> Result<()> {
        while let Some(changes) = self.watcher.next(revision).await? {
            let mut rows = Rows::new();
            let written = if mode == Mode::Verify { self.find_write(&changes, &mut rows).await? } else { None };
            rows.extend(changes.iter().map(stored));
            self.target.write(rows).await?;
            if let Some(key) = written {
                return Err(Mismatch::Written(show_key(&key)).into());
            }
        }
        self.revision = revision;
        Ok(())
    }

    /// Returns a key that a client has changed. Leases expire without clients; this adds their deletion to `rows`.
    async fn find_write(&self, changes: &[KeyValue], rows: &mut Rows) -> Result<Option<Bytes>> {
        if let Some(put) = changes.iter().find(|kv| kv.version > 0) {
            return Ok(Some(put.key.clone()));
        }
        let leases = stream::iter(changes).map(|kv| self.target.lease_of(row::stored_key(&kv.key)));
        let leases: Vec<_> = leases.buffered(PARALLEL).try_collect().await?;
        let mut ended = BTreeSet::new();
        for (kv, lease) in changes.iter().zip(leases) {
            match lease {
                Some(id) if !ended.insert(id) || self.source.granted_ttl(id).await?.is_none() => {
                    rows.extend([(row::lease_key(id), None), (row::renewal_key(id), None)]);
                }
                _ => return Ok(Some(kv.key.clone())),
            }
        }
        Ok(None)
    }

    /// Each lease starts its TTL again, as after an election in etcd.
    async fn copy_leases(&self) -> Result<()> {
        let leases = self.source.leases(self.monitor).await?;
        let rows = |key: fn(i64) -> Bytes| {
            leases.iter().map(|(id, ttl)| (key(*id), Some(Lease::open(*ttl).encode()))).collect()
        };
        self.target.replace(&row::lease_range(), rows(row::lease_key)).await?;
        self.target.replace(&row::renewal_range(), rows(row::renewal_key)).await
    }
}

fn stored(kv: &KeyValue) -> (Bytes, Option<Bytes>) {
    (row::stored_key(&kv.key), (kv.version > 0).then(|| Envelope::of(kv).encode()))
}
