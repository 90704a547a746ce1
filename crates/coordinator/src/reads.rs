//! Reads of single keys and of batches of keys.

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;
use drover_catalog::Route;
use drover_hlc::Timestamp;
use drover_keys::GroupId;
use drover_kv::{Error, ReadOp, ReadReply, Versioned};
use drover_wire::{GroupOp, GroupReply};
use futures::StreamExt;
use futures::stream::FuturesUnordered;

use crate::answer::Hold;
use crate::coordinator::{Coordinator, unexpected_response};
use crate::dispatch::{Attempts, CallError};
use crate::retry::Repeat;
use crate::routing::Backoff;

impl Coordinator {
    pub(crate) async fn read(&self, key: &Bytes, op: ReadOp, deadline: Instant) -> Result<ReadReply, Error> {
        let op = match op {
            // A latest read that hits a lock retries at a fresh snapshot, so that later locks cannot block it.
            ReadOp::Get { key: latest, read_ts: None } => match self.read_latest(&latest, deadline).await? {
                Some(answer) => return Ok(answer),
                None => ReadOp::Get { key: latest, read_ts: Some(self.fresh(deadline).await?) },
            },
            op => op,
        };
        let operation = |version, _: &Route| GroupOp::Read { op: op.clone(), observed_version: Some(version) };
        match self.routed(key, Repeat::Read, deadline, operation).await? {
            GroupReply::Read(answer) => Ok(answer),
            other => Err(unexpected_response(&other)),
        }
    }

    /// Reads the latest value of a key. If a lock blocks the read, resolves it or backs off, and returns `None`.
    async fn read_latest(&self, key: &Bytes, deadline: Instant) -> Result<Option<ReadReply>, Error> {
        let (mut attempts, mut backoff) = (Attempts::default(), Backoff::default());
        loop {
            let (group, version) = {
                let routes = self.routes().current();
                (routes.route_of(key).group, routes.version())
            };
            let op = ReadOp::Get { key: key.clone(), read_ts: None };
            let op = GroupOp::Read { op, observed_version: Some(version) };
            match self.dispatcher().call_routed(group, op, Repeat::Read, &mut attempts, deadline).await {
                Ok(GroupReply::Read(answer)) => return Ok(Some(answer)),
                Ok(other) => return Err(unexpected_response(&other)),
                Err(CallError::Failed(error)) => return Err(error),
                Err(CallError::Misrouted(_) | CallError::Fenced(_)) => {
                    self.newer_routes(version, &mut backoff, &attempts, deadline).await?
                }
                Err(CallError::Blocked(error)) => {
                    self.unblock(&error, &mut backoff, &attempts, deadline).await?;
                    return Ok(None);
                }
            }
        }
    }

    /// Reads keys at one snapshot, with one concurrent request per group.
    pub(crate) async fn batch_get(
        &self,
        keys: Vec<Bytes>,
        read_ts: Timestamp,
        deadline: Instant,
        hold: Hold<'_>,
    ) -> Result<Vec<Option<Versioned>>, Error> {
        self.limits().check_read_keys(&keys)?;
        let (mut versions, mut bytes) = (vec![None; keys.len()], 0);
        let mut backoff = Backoff::default();
        let mut attempts: BTreeMap<GroupId, Attempts> = BTreeMap::new();
        let mut open: Vec<usize> = (0..keys.len()).collect();
        while !open.is_empty() {
            let mut by_group: BTreeMap<GroupId, Vec<usize>> = BTreeMap::new();
            let routed_by = {
                let routes = self.routes().current();
                for index in open.drain(..) {
                    by_group.entry(routes.route_of(&keys[index]).group).or_default().push(index);
                }
                routes.version()
            };
            let calls = by_group.into_iter().map(|(group, indexes)| {
                let keys = indexes.iter().map(|index| keys[*index].clone()).collect();
                let op = ReadOp::BatchGet { keys, read_ts };
                let mut tried = attempts.remove(&group).unwrap_or_default();
                async move {
                    let op = GroupOp::Read { op, observed_version: Some(routed_by) };
                    let answer = self.dispatcher().call_routed(group, op, Repeat::Read, &mut tried, deadline).await;
                    (group, indexes, tried, answer)
                }
            });
            let (mut misrouted, mut blocked) = (None, None);
            let mut calls: FuturesUnordered<_> = calls.collect();
            while let Some((group, indexes, tried, answer)) = calls.next().await {
                match answer {
                    Ok(GroupReply::Read(ReadReply::BatchGet { versions: found })) if found.len() == indexes.len() => {
                        bytes += found.iter().flatten().map(|version| version.value.len()).sum::<usize>();
                        self.limits().check_response(bytes)?;
                        hold(bytes + size_of_val(&versions[..]))?;
                        for (index, version) in indexes.into_iter().zip(found) {
                            versions[index] = version;
                        }
                    }
                    Ok(other) => return Err(unexpected_response(&other)),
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
            if let Some((group, error)) = blocked {
                self.unblock(&error, &mut backoff, &attempts[&group], deadline).await?;
            } else if let Some(group) = misrouted {
                self.newer_routes(routed_by, &mut backoff, &attempts[&group], deadline).await?;
            }
        }
        Ok(versions)
    }
}
