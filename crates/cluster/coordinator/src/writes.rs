//! Single-key writes and range deletes.

use std::time::Instant;

use bytes::Bytes;
use drover_catalog::RouteMap;
use drover_guards::{InjectedBug, is_injected};
use drover_types::{
    End, Error, Idempotency, Interval, KeyspaceId, Outcome, Reason, Timestamp, Update, Versioned, WriteKind, WriteOp,
};

use crate::answer::Answer;
use crate::coordinator::Coordinator;
use crate::cursor::{Cursor, request_hash_in};
use crate::dispatch::{Attempts, CallError};
use crate::keyspace::{Layout, Scope, Sender, Target};
use crate::op::{self, RangeDeleted};
use crate::parking::{Interest, ParkState, WakeReason, is_fenced};
use crate::retry::Repeat;
use crate::routing::{Backoff, request_routed};
use crate::scan::remaining;

impl Coordinator {
    pub(crate) async fn write(
        &self,
        sender: Sender,
        keyspace: KeyspaceId,
        kind: WriteKind,
        idempotency: Option<Idempotency>,
        deadline: Instant,
    ) -> Result<Outcome, Error> {
        self.limits().check_write(&kind)?;
        self.check_ttl(&kind)?;
        let compared = match &kind {
            WriteKind::CompareAndSet { key, .. } => Some(key.clone()),
            _ => None,
        };
        let is_recorded = idempotency.is_some();
        let outcome = self.routed_write(Some(sender), Scope::Keyspace(keyspace), kind, idempotency, deadline).await?;
        match (compared, outcome) {
            // Either the value is empty, or this is a retry served from an idempotency record, which stores no values.
            (Some(key), Outcome::CompareFailed { current: Some(seen) }) if is_recorded && seen.value.is_empty() => {
                let current = Some(Box::pin(self.compared_version(keyspace, key, seen.commit_ts, deadline)).await?);
                Ok(Outcome::CompareFailed { current })
            }
            (_, outcome) => Ok(outcome),
        }
    }

    /// Reads the version committed at `commit_ts`, which a failed comparison recently found to be the latest.
    async fn compared_version(
        &self,
        keyspace: KeyspaceId,
        key: Bytes,
        commit_ts: Timestamp,
        deadline: Instant,
    ) -> Result<Versioned, Error> {
        // Read at `commit_ts`, or read the latest version if that snapshot is too old.
        for read_ts in [Some(commit_ts), None] {
            match self.get(keyspace, &key, read_ts, deadline).await.map(|got| got.version) {
                Ok(Some(found)) if found.commit_ts == commit_ts => return Ok(found),
                Ok(_) => {}
                Err(error) if error.reason == Reason::SnapshotTooOld => {}
                Err(error) => return Err(error),
            }
        }
        let message = "the comparison failed against a version that no longer exists; nothing was changed, \
                       read the key and compare again";
        Err(Error::definite(Reason::FailedPrecondition, message))
    }

    /// Runs a validated write, and translates and routes it again after each routing error. A transaction step must be
    /// idempotent, and only a rollback may name a user key. What only settles earlier work has no `sender`.
    pub(crate) async fn routed_write(
        &self,
        sender: Option<Sender>,
        scope: Scope,
        kind: WriteKind,
        idempotency: Option<Idempotency>,
        deadline: Instant,
    ) -> Result<Outcome, Error> {
        self.resume_write(sender, scope, kind, idempotency, &mut Attempts::default(), deadline).await
    }

    /// Like [`Coordinator::routed_write`], after earlier `attempts` of the same write.
    pub(crate) async fn resume_write(
        &self,
        sender: Option<Sender>,
        scope: Scope,
        kind: WriteKind,
        idempotency: Option<Idempotency>,
        attempts: &mut Attempts,
        deadline: Instant,
    ) -> Result<Outcome, Error> {
        // Resend after a lost response only if apply can detect the duplicate. Otherwise the second copy could
        // overwrite another client's later write.
        let is_recognised = idempotency.is_some() || matches!(kind, WriteKind::Txn(_));
        let repeat = if is_recognised { Repeat::Recognised } else { Repeat::Never };
        let mut backoff = Backoff::default();
        let mut park_state = ParkState::default();
        let parks = new_write_bytes(&kind);
        let mut wake_reason = WakeReason::RoutesChanged;
        loop {
            // Translate the key, choose the group and take the version from one map. A newer version on a key from an
            // older map would pass the group's check for stale routes.
            let routes = self.routes().current();
            let version = routes.version();
            let target = match (self.target(&routes, sender, scope, &kind, idempotency.as_ref(), deadline).await, parks)
            {
                (Ok(target), _) => target,
                (Err(CallError::Failed(error)), _) => return Err(attempts.failed_before_sending(error)),
                (Err(CallError::Fenced(error)), Some(bytes)) => {
                    attempts.note(error);
                    self.park_for_switch(&routes, bytes, &mut park_state, attempts, deadline).await?;
                    continue;
                }
                (Err(error), _) => {
                    self.before_retry(error, version, &mut backoff, attempts, deadline).await?;
                    continue;
                }
            };
            let key = target.mapping.route_key(&target.key);
            let route = routes.route_of(&key);
            let interest = || Interest::new([&key[..]], &routes);
            // If the map shows a fence, park without asking the source. After a wakeup that no route change caused,
            // send the write anyway: the source may have lifted a fence that the map still shows.
            if let Some(bytes) = parks.filter(|_| is_fenced(route) && wake_reason == WakeReason::RoutesChanged) {
                attempts.note_parked();
                wake_reason = self.park(interest(), bytes, &mut park_state, attempts, deadline).await?;
                continue;
            }
            request_routed().await;
            let op = op::group::write(WriteOp {
                kind: target.stored(&routes, &kind, &key),
                observed_version: (!is_injected(InjectedBug::NoVersion)).then_some(version),
                idempotency: idempotency.clone(),
            });
            match (self.dispatcher().send_routed(route.group, op, repeat, attempts, deadline).await, parks) {
                (Ok(outcome), _) => {
                    // Record the timestamp before responding, so that a read at it needs no call to the oracle to
                    // validate it.
                    if let Outcome::Written { commit_ts }
                    | Outcome::Atomic { commit_ts: Some(commit_ts), .. }
                    | Outcome::RangeDeleted { commit_ts, .. } = &outcome
                    {
                        self.note_issued(*commit_ts);
                    }
                    return Ok(target.user_outcome(&kind, outcome));
                }
                (Err(CallError::Fenced(_)), Some(bytes)) => {
                    wake_reason = self.park(interest(), bytes, &mut park_state, attempts, deadline).await?;
                }
                (Err(error), _) => self.before_retry(error, version, &mut backoff, attempts, deadline).await?,
            }
        }
    }

    /// Decides where an attempt under `routes` goes. [`CallError::Fenced`] means that the keyspace is paused.
    async fn target(
        &self,
        routes: &RouteMap,
        sender: Option<Sender>,
        scope: Scope,
        kind: &WriteKind,
        idempotency: Option<&Idempotency>,
        deadline: Instant,
    ) -> Result<Target, CallError> {
        let (mut target, location) = Target::new(&Layout::of(routes, scope)?, kind, idempotency)?;
        if let (Some(sender), Scope::Keyspace(keyspace)) = (sender, scope) {
            sender.check(routes, keyspace)?;
        }
        if location.fallback().is_some() || !target.earlier.is_empty() {
            let mut attempts = Attempts::default();
            let mut reader = self.reader(routes, &mut attempts, deadline);
            match Box::pin(reader.prepare_write(&location, &mut target, kind, idempotency)).await {
                // A move has fenced the backfill, and ends with a change of routes.
                Err(CallError::Fenced(error)) => return Err(CallError::Misrouted(error)),
                prepared => prepared?,
            }
        }
        Ok(target)
    }

    fn check_ttl(&self, kind: &WriteKind) -> Result<(), Error> {
        match kind {
            WriteKind::Put { ttl_ms, .. } | WriteKind::CompareAndSet { update: Update::Put { ttl_ms, .. }, .. } => {
                self.check_ttl_ms(*ttl_ms)
            }
            WriteKind::Atomic { op, .. } => self.check_ttl_ms(op.ttl_ms),
            WriteKind::CompareAndSet { update: Update::Delete, .. } | WriteKind::Delete { .. } => Ok(()),
            WriteKind::DeleteRange { .. } | WriteKind::Settle { .. } | WriteKind::Txn(_) => Ok(()),
        }
    }

    pub(crate) fn check_ttl_ms(&self, ttl_ms: Option<u64>) -> Result<(), Error> {
        match ttl_ms {
            Some(ms) if ms > self.options().max_ttl_ms => {
                let limit = self.options().max_ttl_ms;
                let message =
                    format!("a time to live of {ms} ms is above the limit of {limit} ms; nothing was changed");
                Err(Error::definite(Reason::InvalidArgument, message))
            }
            _ => Ok(()),
        }
    }

    /// Runs one batch of a range delete.
    pub(crate) async fn delete_range(
        &self,
        sender: Sender,
        keyspace: KeyspaceId,
        interval: &Interval,
        cursor: Option<Bytes>,
        idempotency: Option<Idempotency>,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        self.limits().check_interval(interval)?;
        let hash = request_hash_in(keyspace, interval, &[]);
        let start = cursor.map(|token| Cursor::decode(&token, hash)).transpose()?.map(|cursor| cursor.next);
        let token = |next| Cursor { request: hash, read_ts: Timestamp::ZERO, next }.encode();
        let Some(rest) = remaining(interval, start, false)? else {
            return Ok(Answer::RangeDeleted { deleted: 0, cursor: None, commit_ts: Timestamp::ZERO });
        };
        self.check_position(keyspace, rest.start())?;
        let routes = self.routes_for(keyspace, deadline).await?;
        // Skipping is a batch of its own, because `Settle` finds a batch's record by the key at which it starts.
        if let Some(end) = skipped(&Layout::new(&routes, keyspace)?, interval, &rest)? {
            let cursor = end.as_key().filter(|next| rest.contains(next)).cloned().map(token);
            return Ok(Answer::RangeDeleted { deleted: 0, cursor, commit_ts: self.next_timestamp(deadline).await? });
        }
        let (kind, expected) = op::write::delete_range(rest).split();
        let outcome = self.routed_write(Some(sender), Scope::Keyspace(keyspace), kind, idempotency, deadline).await?;
        let RangeDeleted { deleted, next, commit_ts } = expected.check_outcome(outcome)?;
        Ok(Answer::RangeDeleted { deleted, cursor: next.map(token), commit_ts })
    }

    /// Checks the length of a key at which a range resumes. A forwarded key may exceed the limit by its prefix.
    pub(crate) fn check_position(&self, keyspace: KeyspaceId, key: &Bytes) -> Result<(), Error> {
        let routes = self.routes().current();
        let adopted = routes.keyspaces().of_legacy_key(key).filter(|_| keyspace == KeyspaceId::DEFAULT);
        let prefix_bytes = adopted.and_then(|adopted| adopted.prefix.as_ref()).map_or(0, Bytes::len);
        self.limits().check_write(&WriteKind::Settle { key: key.slice(prefix_bytes..) })
    }
}

/// The end of the keys at the start of `rest` that a delete of `interval` leaves alone, if there are any.
fn skipped(layout: &Layout<'_>, interval: &Interval, rest: &Interval) -> Result<Option<End>, Error> {
    layout.check_interval(interval)?;
    Ok(match layout.first_span(rest, false) {
        Some(span) => span.location.is_refused().then(|| span.keys.end().clone()),
        None => Some(End::Unbounded),
    })
}

/// The payload size of a write that a fence blocks, or `None` for any other. A fence waits for the steps that end
/// transactions, so those are sent regardless of the map.
fn new_write_bytes(kind: &WriteKind) -> Option<usize> {
    match kind {
        WriteKind::Txn(step) if step.ends_a_transaction() => None,
        kind => Some(kind.payload_bytes()),
    }
}

#[cfg(test)]
mod tests {
    use drover_types::{
        KeyRole, RollbackCause, TxnFinish, TxnHeartbeat, TxnId, TxnPrepare, TxnRef, TxnRollback, TxnWrite,
    };

    use super::*;

    #[test]
    fn steps_that_end_a_transaction_are_never_parked() {
        let txn = TxnRef { id: TxnId([1; 16]), attempt: drover_types::Attempt::default() };
        let start_ts = Timestamp::from_raw(1);
        let primary = Bytes::from("k");
        let cause = RollbackCause::Asked;
        let rollback = TxnRollback { txn, start_ts, primary: primary.clone(), cause, role: KeyRole::Primary };
        let prepare = TxnPrepare {
            txn,
            start_ts,
            primary: primary.clone(),
            fingerprint: 0,
            ttl_ms: 1,
            supersedes: false,
            mutations: Vec::new(),
            blind: Vec::new(),
        };
        let step = |step| WriteKind::Txn(Box::new(step));
        let table = [
            (WriteKind::Put { key: "k".into(), value: "value".into(), ttl_ms: None }, Some(6)),
            (WriteKind::DeleteRange { interval: Interval::point("k"), resume: None }, Some(3)),
            (WriteKind::Settle { key: "k".into() }, Some(1)),
            (step(TxnWrite::Prepare(prepare)), Some(1)),
            (step(TxnWrite::Rollback(rollback)), None),
            (step(TxnWrite::Heartbeat(TxnHeartbeat { txn, primary: primary.clone(), ttl_ms: 1 })), None),
            (step(TxnWrite::Finish(TxnFinish { txn, primary })), None),
        ];
        for (kind, expect) in table {
            assert_eq!(new_write_bytes(&kind), expect, "{kind:?}");
        }
    }
}
