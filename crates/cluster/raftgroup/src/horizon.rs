//! Limits how long a client can make the group keep an idempotency record.
//!
//! The leader checks this before it proposes, so apply does not depend on the setting.

use std::time::Instant;

use drover_types::{Error, Reason, Timestamp, WriteOp};

use crate::group::Group;
use crate::read::Scope;

impl Group {
    /// Refuses a write or settle that would create a record with a `not_after` beyond the horizon. One that already
    /// has a record passes, and apply returns the recorded outcome.
    pub(crate) async fn check_horizon(&self, op: &WriteOp, deadline: Instant) -> Result<(), Error> {
        let (Some(horizon), Some(idempotency)) = (self.options.not_after_horizon, &op.idempotency) else {
            return Ok(());
        };
        // The snapshot determines how long a transaction's record is kept.
        if op.kind.is_txn_commit() {
            return Ok(());
        }
        let horizon_ms = u64::try_from(horizon.as_millis()).unwrap_or(u64::MAX);
        let is_within =
            |now: Timestamp| idempotency.not_after.physical() <= now.physical().saturating_add_ms(horizon_ms);
        // The last commit is a lower bound on the time, which spares a busy group the call to the oracle.
        let last_commit = self.fsm.state().max_commit_ts;
        if is_within(last_commit) || is_within(self.timestamps.timestamps(1, deadline).await?) {
            return Ok(());
        }
        // The lookup must be linearizable: a leader with another setting may have accepted an earlier attempt.
        let key = op.kind.record_key();
        self.admit_read(&Scope::Key(key), None, None, deadline).await?;
        let record = idempotency.clone();
        if self.read_keys(key, deadline, move |fsm, key| fsm.has_outcome(key, &record)).await? {
            return Ok(());
        }
        let message = format!(
            "not_after {} is more than {horizon_ms} ms ahead (limits.not_after_horizon_ms), and no outcome is recorded \
             for this idempotency key; this request changed nothing; give new writes an earlier not_after, or raise \
             the setting: the CLI and the Rust client need their timeout plus two minutes",
            idempotency.not_after
        );
        Err(Error::definite(Reason::InvalidArgument, message))
    }
}
