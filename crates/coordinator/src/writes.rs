//! Single-key writes and range deletes.

use std::time::Instant;

use bytes::Bytes;
use drover_catalog::Route;
use drover_hlc::Timestamp;
use drover_keys::Interval;
use drover_kv::{Error, Idempotency, Outcome, ReadOp, ReadReply, Reason, Update, Versioned, WriteKind, WriteOp};
use drover_wire::{GroupOp, GroupReply};

use crate::answer::Answer;
use crate::coordinator::{Coordinator, unexpected_response};
use crate::cursor::{Cursor, request_hash};
use crate::retry::Repeat;
use crate::scan::remaining;

impl Coordinator {
    pub(crate) async fn write(
        &self,
        kind: WriteKind,
        idempotency: Option<Idempotency>,
        deadline: Instant,
    ) -> Result<Outcome, Error> {
        self.limits().check_write(&kind)?;
        self.check_ttl(&kind)?;
        let repeat = if idempotency.is_some() { Repeat::Recognised } else { Repeat::Never };
        let compared = match &kind {
            WriteKind::CompareAndSet { key, .. } => Some(key.clone()),
            _ => None,
        };
        let is_recorded = idempotency.is_some();
        let outcome = self.routed_write(kind, idempotency, repeat, deadline).await?;
        match (compared, outcome) {
            // Either the value is empty, or this is a retry served from an idempotency record, which stores no values.
            (Some(key), Outcome::CompareFailed { current: Some(seen) }) if is_recorded && seen.value.is_empty() => {
                let current = Some(self.compared_version(key, seen.commit_ts, deadline).await?);
                Ok(Outcome::CompareFailed { current })
            }
            (_, outcome) => Ok(outcome),
        }
    }

    /// Reads the version committed at `commit_ts`, which a failed comparison recently found to be the latest.
    async fn compared_version(&self, key: Bytes, commit_ts: Timestamp, deadline: Instant) -> Result<Versioned, Error> {
        // Read at `commit_ts`, or read the latest version if that snapshot is too old.
        for read_ts in [Some(commit_ts), None] {
            match self.read(&key, ReadOp::Get { key: key.clone(), read_ts }, deadline).await {
                Ok(ReadReply::Get { version: Some(found), .. }) if found.commit_ts == commit_ts => return Ok(found),
                Ok(ReadReply::Get { .. }) => {}
                Ok(other) => return Err(unexpected_response(&other)),
                Err(error) if error.reason == Reason::SnapshotTooOld => {}
                Err(error) => return Err(error),
            }
        }
        let message = "the comparison failed against a version that no longer exists; nothing was changed, \
                       read the key and compare again";
        Err(Error::definite(Reason::FailedPrecondition, message))
    }

    /// Routes and runs a validated write.
    pub(crate) async fn routed_write(
        &self,
        kind: WriteKind,
        idempotency: Option<Idempotency>,
        repeat: Repeat,
        deadline: Instant,
    ) -> Result<Outcome, Error> {
        let key = kind.record_key().clone();
        let operation = |version, route: &Route| {
            let (kind, idempotency) = (within_route(&kind, route), idempotency.clone());
            GroupOp::Write(WriteOp { kind, observed_version: Some(version), idempotency })
        };
        match self.routed(&key, repeat, deadline, operation).await? {
            GroupReply::Written(outcome) => {
                if let Outcome::Written { commit_ts } | Outcome::RangeDeleted { commit_ts, .. } = &outcome {
                    self.note_issued(*commit_ts);
                }
                Ok(outcome)
            }
            other => Err(unexpected_response(&other)),
        }
    }

    fn check_ttl(&self, kind: &WriteKind) -> Result<(), Error> {
        match kind {
            WriteKind::Put { ttl_ms, .. } => self.check_ttl_ms(*ttl_ms),
            WriteKind::CompareAndSet { update, .. } => self.check_update(update),
            WriteKind::Delete { .. } | WriteKind::DeleteRange { .. } | WriteKind::Settle { .. } | WriteKind::Txn(_) => {
                Ok(())
            }
        }
    }

    pub(crate) fn check_update(&self, update: &Update) -> Result<(), Error> {
        match update {
            Update::Put { ttl_ms, .. } => self.check_ttl_ms(*ttl_ms),
            Update::Delete => Ok(()),
        }
    }

    fn check_ttl_ms(&self, ttl_ms: Option<u64>) -> Result<(), Error> {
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
        interval: &Interval,
        cursor: Option<Bytes>,
        idempotency: Option<Idempotency>,
        deadline: Instant,
    ) -> Result<Answer, Error> {
        self.limits().check_interval(interval)?;
        let hash = request_hash(interval, &[]);
        let start = cursor.map(|token| Cursor::decode(&token, hash)).transpose()?.map(|cursor| cursor.next);
        let Some(rest) = remaining(interval, start, false)? else {
            return Ok(Answer::RangeDeleted { deleted: 0, cursor: None, commit_ts: Timestamp::ZERO });
        };
        let kind = WriteKind::DeleteRange { interval: rest, resume: None };
        match self.write(kind, idempotency, deadline).await? {
            Outcome::RangeDeleted { commit_ts, deleted, resume } => {
                let cursor = resume.map(|next| Cursor { request: hash, read_ts: Timestamp::ZERO, next }.encode());
                Ok(Answer::RangeDeleted { deleted, cursor, commit_ts })
            }
            other => Err(unexpected_response(&other)),
        }
    }
}

/// Clips a write to `route`. A range delete stores its resume key in the recorded outcome, so a retry routed by a
/// different map reports exactly the part that was deleted.
fn within_route(kind: &WriteKind, route: &Route) -> WriteKind {
    match kind {
        WriteKind::DeleteRange { interval, resume } => match route.interval.intersection(interval) {
            Some(part) if part.end() != interval.end() => {
                WriteKind::DeleteRange { resume: part.end().as_key().cloned(), interval: part }
            }
            Some(_) | None => WriteKind::DeleteRange { interval: interval.clone(), resume: resume.clone() },
        },
        WriteKind::Put { .. }
        | WriteKind::Delete { .. }
        | WriteKind::CompareAndSet { .. }
        | WriteKind::Settle { .. }
        | WriteKind::Txn(_) => kind.clone(),
    }
}

#[cfg(test)]
mod tests {
    use drover_keys::{End, GroupId};

    use super::*;

    fn interval(start: &'static str, end: Option<&'static str>) -> Interval {
        Interval::new(start, end.map_or(End::Unbounded, |end| End::Key(end.into()))).unwrap()
    }

    #[test]
    fn a_range_delete_stops_at_the_route_end_and_returns_a_resume_key() {
        let delete = |interval, resume| WriteKind::DeleteRange { interval, resume };
        let route = |interval| Route {
            id: drover_keys::RouteId(1),
            interval,
            group: GroupId(2),
            shard: drover_keys::ShardId(1),
            state: drover_catalog::RouteState::Active,
        };
        let whole = delete(interval("b", Some("y")), None);
        let table = [
            (interval("a", Some("m")), delete(interval("b", Some("m")), Some("m".into()))),
            (interval("a", Some("y")), delete(interval("b", Some("y")), None)),
            (interval("b", None), delete(interval("b", Some("y")), None)),
        ];
        for (covered, expect) in table {
            assert_eq!(within_route(&whole, &route(covered)), expect);
        }
        let unbounded = within_route(&delete(interval("b", None), None), &route(interval("a", Some("m"))));
        assert_eq!(unbounded, delete(interval("b", Some("m")), Some("m".into())));
    }
}
