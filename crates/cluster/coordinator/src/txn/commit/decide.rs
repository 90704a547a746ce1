//! The decide step: writes the commit record in the primary's group. This entry is the commit point.

use bytes::Bytes;
use drover_fsm::TxnCrash;
use drover_guards::Moment;
use drover_raftgroup::reached;
use drover_types::{CatalogVersion, Error, Timestamp, TxnDecide, WriteKind, WriteOp};
use drover_wire::GroupOp;

use super::CommitAttempt;
use crate::dispatch::{Attempts, CallError};
use crate::op;
use crate::retry::Repeat;
use crate::routing::Backoff;
use crate::txn::plan::partition_keys;

impl CommitAttempt<'_> {
    /// Writes the decision. Returns the commit timestamp and the keys whose locks remain to be resolved. `prepared_by`
    /// is the version of the map that routed the prepares.
    pub(super) async fn decide(
        &self,
        commit_ts: Timestamp,
        prepared_by: CatalogVersion,
    ) -> Result<(Timestamp, Vec<Bytes>), Error> {
        let mut backoff = Backoff::default();
        let mut attempts = Attempts::default();
        loop {
            let routes = self.coordinator.routes().current();
            let version = routes.version();
            let group = routes.route_of(self.primary()).group;
            let mut keys = vec![self.primary().clone()];
            let remote = if self.is_chunked {
                self.spans()
            } else {
                let mut parts = partition_keys(&routes, &self.secondaries());
                keys.extend(parts.remove(&group).unwrap_or_default());
                parts.into_values().flatten().collect()
            };
            drop(routes);
            let decide = TxnDecide {
                txn: self.txn,
                start_ts: self.request.start_ts,
                commit_ts,
                fingerprint: self.fingerprint,
                keys,
                remote: remote.clone(),
            };
            let step = op::write::decide(decide);
            let crash = TxnCrash::of_step(step.untyped());
            reached(crash.point(Moment::Unsent)).await;
            let op = step.wrap(|step| {
                let kind = WriteKind::Txn(Box::new(step));
                GroupOp::Write(WriteOp { kind, observed_version: Some(version), idempotency: None })
            });
            let dispatcher = self.coordinator.dispatcher();
            match dispatcher.send_routed(group, op, Repeat::Recognised, &mut attempts, self.step_deadline()).await {
                Ok(commit_ts) => {
                    reached(crash.point(Moment::Answered)).await;
                    // This may be the result of an earlier decision under an older map. Keys that it left locked in
                    // other groups may now share the primary's group, and so be missing from `remote`.
                    let left = if version == prepared_by || self.is_chunked { remote } else { self.secondaries() };
                    return Ok((commit_ts, left));
                }
                Err(CallError::Failed(error) | CallError::Blocked(error)) => return Err(error),
                // The attempt may hold locks, so it restarts. If the decision may have been logged, keep retrying
                // instead.
                Err(CallError::Fenced(error)) if !attempts.is_unknown() => return Err(error),
                Err(CallError::Misrouted(_) | CallError::Fenced(_)) => {
                    self.coordinator.newer_routes(version, &mut backoff, &attempts, self.deadline).await?;
                }
            }
        }
    }
}
