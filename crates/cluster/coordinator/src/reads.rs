//! Reads of single keys and of batches of keys.

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;
use drover_catalog::RouteMap;
use drover_types::{Error, GroupId, KeyspaceId, Limits, Timestamp, Versioned};
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use crate::answer::Hold;
use crate::coordinator::Coordinator;
use crate::dispatch::{Attempts, CallError};
use crate::keyspace::{Layout, StoredSize, merge};
use crate::op::{self, Got};
use crate::retry::Repeat;
use crate::routing::{Backoff, Reader, request_routed};

impl Reader<'_> {
    /// Reads the value of a key at a snapshot, or its latest.
    pub(crate) fn get(
        &mut self,
        route_key: &Bytes,
        read_ts: Option<Timestamp>,
    ) -> impl Future<Output = Result<Got, CallError>> {
        self.read(route_key, op::read::get(route_key.clone(), read_ts))
    }

    pub(crate) fn latest_commit_ts(
        &mut self,
        route_key: &Bytes,
    ) -> impl Future<Output = Result<Option<Timestamp>, CallError>> {
        self.read(route_key, op::read::latest_commit_ts(route_key.clone()))
    }
}

/// A key of a batch that has no result yet.
#[derive(Clone, Copy)]
struct Open {
    index: usize,
    /// The key is being copied, and the primary has no version of it.
    missed_primary: bool,
}

/// Open keys and their route keys, by group and by whether they are read from the primary of a copy.
type Parts = BTreeMap<(GroupId, bool), (Vec<Open>, Vec<Bytes>)>;

impl Coordinator {
    /// Reads the value of a key at a snapshot, or its latest.
    pub(crate) async fn get(
        &self,
        keyspace: KeyspaceId,
        key: &Bytes,
        mut read_ts: Option<Timestamp>,
        deadline: Instant,
    ) -> Result<Got, Error> {
        let mut attempts = Attempts::default();
        let mut backoff = Backoff::default();
        loop {
            let routes = self.routes().current();
            let is_latest = read_ts.is_none();
            if !is_latest {
                request_routed().await;
            }
            let mut reader = self.reader(&routes, &mut attempts, deadline);
            let reply = match Layout::new(&routes, keyspace).and_then(|layout| route_keys(&layout, key, read_ts)) {
                Ok((key, None)) => reader.get(&key, read_ts).await,
                Ok((key, Some(fallback))) => Box::pin(reader.dual_get(&key, &fallback, read_ts)).await,
                Err(error) => Err(error.into()),
            };
            let error = match reply {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            let is_blocked = matches!(error, CallError::Blocked(_));
            self.before_retry(error, routes.version(), &mut backoff, &mut attempts, deadline).await?;
            // A latest read that hits a lock retries at a fresh snapshot, so that later locks cannot block it.
            if is_blocked && is_latest {
                read_ts = Some(self.next_timestamp(deadline).await?);
            }
        }
    }

    /// Reads the commit timestamp of a key's newest version, including deletions.
    pub(crate) async fn latest_commit_ts(
        &self,
        keyspace: KeyspaceId,
        key: &Bytes,
        deadline: Instant,
    ) -> Result<Option<Timestamp>, Error> {
        let mut attempts = Attempts::default();
        let mut backoff = Backoff::default();
        loop {
            let routes = self.routes().current();
            request_routed().await;
            let mut reader = self.reader(&routes, &mut attempts, deadline);
            let reply = match Layout::new(&routes, keyspace).and_then(|layout| route_keys(&layout, key, None)) {
                Ok((key, None)) => reader.latest_commit_ts(&key).await,
                Ok((key, Some(fallback))) => Box::pin(reader.dual_latest_commit_ts(&key, &fallback)).await,
                Err(error) => Err(error.into()),
            };
            match reply {
                Ok(latest) => return Ok(latest),
                Err(error) => self.before_retry(error, routes.version(), &mut backoff, &mut attempts, deadline).await?,
            }
        }
    }

    /// Reads keys at one snapshot, with one concurrent request per group.
    pub(crate) async fn batch_get(
        &self,
        keyspace: KeyspaceId,
        keys: Vec<Bytes>,
        read_ts: Timestamp,
        deadline: Instant,
        hold: Hold<'_>,
    ) -> Result<Vec<Option<Versioned>>, Error> {
        self.limits().check_read_keys(&keys)?;
        let mut versions = vec![None; keys.len()];
        let mut bytes = 0;
        let mut backoff = Backoff::default();
        let mut attempts: BTreeMap<GroupId, Attempts> = BTreeMap::new();
        let mut open: Vec<Open> = (0..keys.len()).map(|index| Open { index, missed_primary: false }).collect();
        while !open.is_empty() {
            let routes = self.routes().current();
            let routed_by = routes.version();
            let parts = match partition(&routes, keyspace, &keys, &open, read_ts, self.limits()) {
                Ok(parts) => parts,
                Err(error) => {
                    self.before_retry(error.into(), routed_by, &mut backoff, &mut Attempts::default(), deadline)
                        .await?;
                    continue;
                }
            };
            open.clear();
            let calls = parts.into_iter().map(|((group, is_primary), (indexes, keys))| {
                let op =
                    if is_primary { op::read::primary_get(keys, read_ts) } else { op::read::batch_get(keys, read_ts) };
                let mut tried = attempts.remove(&group).unwrap_or_default();
                async move {
                    let op = op.routed_by(routed_by);
                    let answer = self.dispatcher().send_routed(group, op, Repeat::Read, &mut tried, deadline).await;
                    (group, is_primary, indexes, tried, answer)
                }
            });
            let mut misrouted = None;
            let mut blocked = None;
            let mut calls: FuturesUnordered<_> = calls.collect();
            while let Some((group, is_primary, indexes, tried, answer)) = calls.next().await {
                match answer {
                    Ok(found) => {
                        bytes += found.iter().flatten().map(|version| version.value.len()).sum::<usize>();
                        self.limits().check_response(bytes)?;
                        hold(bytes + size_of_val(&versions[..]))?;
                        for (Open { index, .. }, version) in indexes.into_iter().zip(found) {
                            match version {
                                None if is_primary => open.push(Open { index, missed_primary: true }),
                                version => versions[index] = version.filter(|found| merge::is_live(found, read_ts)),
                            }
                        }
                    }
                    Err(CallError::Failed(error)) => return Err(error),
                    Err(CallError::Misrouted(_) | CallError::Fenced(_)) => {
                        open.extend(indexes);
                        attempts.insert(group, tried);
                        misrouted = Some(group);
                    }
                    Err(CallError::Blocked(error)) => {
                        open.extend(indexes);
                        attempts.insert(group, tried);
                        blocked = Some((group, error));
                    }
                }
            }
            // Wait only once every group has responded. The next round then sends just the keys that are still open, at
            // the same snapshot, so the results of all rounds fit together.
            if let Some((group, error)) = blocked {
                self.unblock(&error, &mut backoff, &attempts[&group], deadline).await?;
            } else if let Some(group) = misrouted {
                self.newer_routes(routed_by, &mut backoff, &attempts[&group], deadline).await?;
            }
        }
        Ok(versions)
    }
}

/// The route key of `key`, and its route key in the fallback during a copy.
fn route_keys(layout: &Layout<'_>, key: &Bytes, read_ts: Option<Timestamp>) -> Result<(Bytes, Option<Bytes>), Error> {
    let location = layout.locate(key);
    match read_ts {
        Some(read_ts) => {
            location.check_snapshot(read_ts)?;
            layout.check_freed(read_ts, |freed| freed.contains(key))?;
        }
        None => location.check()?,
    }
    Ok((location.mapping.route_key(key), location.fallback().map(|fallback| fallback.route_key(key))))
}

fn partition(
    routes: &RouteMap,
    keyspace: KeyspaceId,
    keys: &[Bytes],
    open: &[Open],
    read_ts: Timestamp,
    limits: &Limits,
) -> Result<Parts, Error> {
    let layout = Layout::new(routes, keyspace)?;
    let mut size = StoredSize::new(limits);
    let mut parts = Parts::new();
    for open in open {
        let (route_key, is_primary) = match route_keys(&layout, &keys[open.index], Some(read_ts))? {
            (_, Some(fallback)) if open.missed_primary => (fallback, false),
            (route_key, fallback) => (route_key, fallback.is_some()),
        };
        size.add(route_key.len())?;
        let (indexes, route_keys) = parts.entry((routes.route_of(&route_key).group, is_primary)).or_default();
        indexes.push(*open);
        route_keys.push(route_key);
    }
    Ok(parts)
}
