//! Atomic operations: sets their limits, reserves bytes for the value that they copy, and reports their failures.

use std::time::Instant;

use bytes::Bytes;
use drover_types::atomic::{AtomicOp, Change, CounterError, Evaluation};
use drover_types::{Error, Idempotency, KeyspaceId, Outcome, Reason};

use crate::answer::Hold;
use crate::coordinator::Coordinator;
use crate::dispatch::Attempts;
use crate::keyspace::{Scope, Sender};
use crate::op;

/// An append to a larger value, or a swap of one, takes a second log entry.
const FIRST_RESERVED_BYTES: u32 = 4 << 10;

/// An atomic operation on a user key.
pub(crate) struct AtomicWrite {
    pub key: Bytes,
    pub op: Box<AtomicOp>,
    pub idempotency: Option<Idempotency>,
}

impl Coordinator {
    /// Runs an atomic operation. A header or version that does not match is an outcome, and other failures are errors.
    pub(crate) async fn atomic(
        &self,
        sender: Sender,
        keyspace: KeyspaceId,
        write: AtomicWrite,
        deadline: Instant,
        hold: Hold<'_>,
    ) -> Result<Outcome, Error> {
        let AtomicWrite { key, mut op, idempotency } = write;
        self.limits().check_key(&key)?;
        self.limits().check_value(&op.value)?;
        self.limits().check_batch(key.len() + op.value.len())?;
        self.check_ttl_ms(op.ttl_ms)?;
        op.max_value_bytes = self.limits().value_bytes as u64;
        op.reserved_bytes = if op.copies_value() { FIRST_RESERVED_BYTES } else { 0 };
        let scope = Scope::Keyspace(keyspace);
        let mut attempts = Attempts::default();
        loop {
            let (kind, expected) = op::write::atomic(key.clone(), op.clone()).split();
            let idempotency = idempotency.clone();
            let outcome = self.resume_write(Some(sender), scope, kind, idempotency, &mut attempts, deadline).await?;
            let (commit_ts, evaluation) = expected.check_outcome(outcome)?;
            let Evaluation::NeedsBytes(bytes) = evaluation else {
                return failure(&op, &evaluation).map_or(Ok(Outcome::Atomic { commit_ts, evaluation }), Err);
            };
            // A refusal of memory is definite, so it must come before anything may have been written.
            if op.returns_previous() && !attempts.is_unknown() {
                hold(bytes as usize)?;
            }
            // Doubling bounds the attempts while other clients append.
            op.reserved_bytes = bytes.saturating_mul(2);
        }
    }
}

fn failure(op: &AtomicOp, evaluation: &Evaluation) -> Option<Error> {
    let (reason, why) = match (evaluation, &op.change) {
        (Evaluation::Mismatch, Change::Increment(_)) => {
            (Reason::FailedPrecondition, CounterError::NotACounter.to_string())
        }
        (Evaluation::Overflow(count), Change::Increment(by)) => {
            (Reason::FailedPrecondition, CounterError::Overflow { count: *count, by: *by }.to_string())
        }
        (Evaluation::TooLarge { bytes, limit }, _) => {
            (Reason::ValueTooLarge, format!("the value would have {bytes} bytes, the limit is {limit} bytes"))
        }
        _ => return None,
    };
    Some(Error::definite(reason, format!("{why}; nothing was changed")))
}
