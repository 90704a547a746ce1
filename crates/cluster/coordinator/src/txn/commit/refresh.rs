//! The refresh step: validates the read set at the commit timestamp.

use std::collections::BTreeSet;
use std::time::Instant;

use bytes::Bytes;
use drover_fsm::gate::blind;
use drover_types::{Error, ReadSet, Reason, RefreshRequest, Timestamp};

use super::chunks::split_reads;
use super::{CommitAttempt, Ended, RESOLVE_TIMEOUT, lock_conflict};
use crate::dispatch::{Attempts, CallError};
use crate::op;
use crate::retry::Repeat;
use crate::routing::Backoff;
use crate::txn::plan::partition_reads;
use crate::txn::resolve::Resolution;

impl CommitAttempt<'_> {
    /// Checks that the read set is unchanged between the start timestamp and `commit_ts`. The prepares already checked
    /// the locked keys, so those are checked again only if a value has expired (`changes_at`).
    pub(super) async fn refresh(&self, commit_ts: Timestamp, changes_at: Option<Timestamp>) -> Result<(), Ended> {
        let locked = self.request.mutations.iter().map(|mutation| &mutation.key);
        let open = to_refresh(&self.request.reads, &locked.collect(), changes_at, commit_ts);
        for reads in if self.is_chunked { split_reads(&open) } else { vec![open] } {
            self.refresh_reads(reads, commit_ts).await?;
        }
        Ok(())
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    async fn refresh_reads(&self, mut open: ReadSet, commit_ts: Timestamp) -> Result<(), Ended> {
        let mut backoff = Backoff::default();
        let mut attempts = Attempts::default();
        let mut blocked_since = None;
        while !open.is_empty() {
            let routes = self.coordinator.routes().current();
            // The route keys may be outdated, and the newer version would hide that from the groups.
            if !routes.keyspaces().translates_like(&self.origin.keyspaces) {
                return Err(Ended::Again);
            }
            let version = routes.version();
            let parts = partition_reads(&routes, &open);
            drop(routes);
            let calls = parts.into_iter().map(|(group, reads)| async move {
                let request = RefreshRequest {
                    id: self.request.id,
                    start_ts: self.request.start_ts,
                    commit_ts,
                    reads: reads.clone(),
                };
                let op = op::read::refresh(request, self.primary().clone()).routed_by(version);
                let mut tried = Attempts::default();
                let dispatcher = self.coordinator.dispatcher();
                let answer = dispatcher.send_routed(group, op, Repeat::Read, &mut tried, self.step_deadline()).await;
                (reads, tried, answer)
            });
            open = ReadSet::default();
            let mut misrouted = false;
            let mut blocked = None;
            for (reads, tried, answer) in futures::future::join_all(calls).await {
                match answer {
                    Ok(()) => continue,
                    Err(CallError::Failed(error)) => return Err(error.into()),
                    Err(CallError::Misrouted(_) | CallError::Fenced(_)) => misrouted = true,
                    Err(CallError::Blocked(error)) => blocked = Some(error),
                }
                attempts = tried;
                open.keys.extend(reads.keys);
                open.intervals.extend(reads.intervals);
            }
            if let Some(error) = blocked {
                // Compare ages before waiting: this attempt holds locks, and the other one may be waiting for them.
                self.may_wait_for(&error)?;
                let now = Instant::now();
                let waited = now - *blocked_since.get_or_insert(now);
                if self.brief_wait(&error).is_some_and(|limit| waited >= limit) {
                    return Err(Ended::Blocked(error));
                }
                let until = self.deadline.min(Instant::now() + RESOLVE_TIMEOUT);
                match self.coordinator.resolve_blocking_lock(&error, &mut backoff, until).await {
                    Ok(Resolution::Resolved(_)) => {}
                    Ok(Resolution::Pending(_)) => {
                        self.coordinator.back_off(&mut backoff, &attempts, self.deadline).await?
                    }
                    // The group that holds the other transaction's status is unavailable.
                    Err(lookup_error) => return Err(error.lock.as_deref().map_or(lookup_error, lock_conflict).into()),
                }
            } else if misrouted {
                self.coordinator.newer_routes(version, &mut backoff, &attempts, self.deadline).await?;
            }
        }
        Ok(())
    }

    /// Prevents deadlock by wait-die: the older transaction waits and the younger one fails.
    fn may_wait_for(&self, error: &Error) -> Result<(), Ended> {
        let Some(lock) = &error.lock else { return Err(error.clone().into()) };
        if blind::may_wait(self.request.start_ts, self.request.id, lock) {
            return Ok(());
        }
        let before = format!("transaction {}, which began earlier, is about to write ", lock.txn.id);
        let after = ", which this one has read; nothing was changed; run the transaction again";
        Err(Error::naming_key(Reason::TxnConflict, &before, &lock.key, after).into())
    }
}

/// The part of the read set to validate at `commit_ts`. Its locked keys are unchanged: they are not blind, so the
/// prepares found no newer version, and the locks exclude other writers. Only expiry can change them, at `changes_at`
/// at the earliest.
fn to_refresh(
    reads: &ReadSet,
    locked: &BTreeSet<&Bytes>,
    changes_at: Option<Timestamp>,
    commit_ts: Timestamp,
) -> ReadSet {
    let nothing_expires = changes_at.is_none_or(|changes_at| commit_ts < changes_at);
    let is_unchanged = |key: &&Bytes| nothing_expires && locked.contains(key);
    let keys = reads.keys.iter().filter(|key| !is_unchanged(key)).cloned().collect();
    ReadSet { keys, intervals: reads.intervals.clone() }
}

#[cfg(test)]
mod tests {
    use drover_types::Interval;

    use super::*;

    #[test]
    fn locked_keys_are_refreshed_only_if_a_value_may_have_expired() {
        let a: Bytes = "a".into();
        let b: Bytes = "b".into();
        let reads = ReadSet { keys: vec![a.clone(), b.clone()], intervals: vec![Interval::all()] };
        let at = Timestamp::from_raw;
        // The commit timestamp is 5.
        let table = [
            ("nothing is locked", vec![], None, vec![&a, &b]),
            ("one is", vec![&a], None, vec![&b]),
            ("both are", vec![&a, &b], None, vec![]),
            ("one expires later", vec![&a, &b], Some(6), vec![]),
            ("one expires at the commit", vec![&a, &b], Some(5), vec![&a, &b]),
            ("one has expired before", vec![&a, &b], Some(4), vec![&a, &b]),
        ];
        for (case, locked, changes_at, expect) in table {
            let locked = locked.into_iter().collect();
            let rest = to_refresh(&reads, &locked, changes_at.map(at), at(5));
            assert_eq!(rest.keys.iter().collect::<Vec<_>>(), expect, "{case}");
            assert_eq!(rest.intervals, reads.intervals, "{case}: intervals may hold more than what is locked");
        }
    }
}
