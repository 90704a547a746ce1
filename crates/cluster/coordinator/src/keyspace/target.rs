//! Translates one write into route keys, and its outcome back.

use bytes::Bytes;
use drover_catalog::RouteMap;
use drover_types::{End, Error, Idempotency, Interval, KeyMapping, Outcome, Reason, TxnRollback, TxnWrite, WriteKind};

use super::{Layout, Location, within_one_route};

/// Where one attempt of a write goes.
pub(crate) struct Target {
    pub mapping: KeyMapping,
    /// The user key under which the outcome is recorded.
    pub key: Bytes,
    /// The user key at which a range delete must stop.
    pub end: End,
    /// Other mappings under which an earlier attempt may have been recorded.
    pub earlier: Vec<KeyMapping>,
}

impl Target {
    pub(crate) fn new<'a>(
        layout: &Layout<'a>,
        kind: &WriteKind,
        idempotency: Option<&Idempotency>,
    ) -> Result<(Self, Location<'a>), Error> {
        let key = layout.lower_bound(kind.record_key()).clone();
        let location = layout.locate(&key);
        let mut target = Self { mapping: location.mapping.clone(), key, end: End::Unbounded, earlier: Vec::new() };
        if let Some(idempotency) = idempotency {
            target.earlier = layout.dropped(&target.key, idempotency.not_after);
            target.earlier.extend(location.pinned_write(idempotency));
        }
        match kind {
            WriteKind::Put { .. }
            | WriteKind::Delete { .. }
            | WriteKind::CompareAndSet { .. }
            | WriteKind::Atomic { .. } => location.check()?,
            WriteKind::DeleteRange { interval, .. } => {
                location.check()?;
                let empty = || Error::definite(Reason::RangeReversed, "the range is empty; nothing was changed");
                target.end = layout.first_span(interval, false).ok_or_else(empty)?.keys.end().clone();
            }
            WriteKind::Settle { .. } => location.check_settle()?,
            WriteKind::Txn(step) => {
                location.check_settle()?;
                if let TxnWrite::Rollback(TxnRollback { start_ts, .. }) = **step {
                    // Its outcome may be recorded in a keyspace that was dropped, or in another cluster.
                    layout.check_start(start_ts, |freed| freed.contains(&target.key))?;
                    if let Some(former) = location.pinned_txn(start_ts) {
                        target.mapping = former;
                    }
                }
            }
        }
        Ok((target, location))
    }

    /// The user keys that a range delete may cover.
    pub(super) fn keys(&self) -> Interval {
        Interval::new(self.key.clone(), self.end.clone()).expect("a span holds its first key")
    }

    /// The write in route keys. `route_key` is that of [`Target::key`].
    pub(crate) fn stored(&self, routes: &RouteMap, kind: &WriteKind, route_key: &Bytes) -> WriteKind {
        let mut kind = kind.clone();
        match &mut kind {
            WriteKind::Put { key, .. }
            | WriteKind::Delete { key }
            | WriteKind::CompareAndSet { key, .. }
            | WriteKind::Atomic { key, .. }
            | WriteKind::Settle { key } => key.clone_from(route_key),
            // The resume key is part of the recorded outcome, so a retry under a different map reports exactly the part
            // that was deleted.
            WriteKind::DeleteRange { interval, resume } => {
                let part = within_one_route(routes, &self.mapping, &self.keys(), false);
                let is_last = part.end() == interval.end();
                *interval = self.mapping.route_interval(&part);
                if !is_last {
                    *resume = interval.end().as_key().cloned();
                }
            }
            WriteKind::Txn(step) => {
                if let TxnWrite::Rollback(rollback) = &mut **step {
                    rollback.primary.clone_from(route_key);
                }
            }
        }
        kind
    }

    /// The outcome in user keys.
    pub(crate) fn user_outcome(&self, kind: &WriteKind, mut outcome: Outcome) -> Outcome {
        if let WriteKind::DeleteRange { .. } | WriteKind::Settle { .. } = kind
            && let Outcome::RangeDeleted { resume, .. } = &mut outcome
        {
            *resume = resume.take().and_then(|next| self.mapping.user_end(&End::Key(next)).as_key().cloned());
        }
        outcome
    }
}
