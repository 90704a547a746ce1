//! Atomic operations: sets their limits, reserves bytes for the value that they copy, and reports their failures.

use std::sync::atomic::Ordering;
use std::time::Instant;

use bytes::Bytes;
use drover_catalog::Version;
use drover_guards::{self as guards, Guard};
use drover_types::atomic::{AtomicOp, Change, Evaluation};
use drover_types::{Detail, Error, Idempotency, KeyspaceId, Outcome, Reason, WriteKind};

use crate::answer::Hold;
use crate::coordinator::{Coordinator, unexpected_response};
use crate::dispatch::Attempts;
use crate::keyspace::{Scope, Sender};

const ATOMICS_SINCE: Version = Version::new(0, 4);
/// An append to a larger value, or a swap of one, takes a second log entry.
const FIRST_RESERVED_BYTES: u32 = 4 << 10;

impl Coordinator {
    /// Runs an atomic operation. A header or version that does not match is an outcome, and other failures are errors.
    pub(crate) async fn atomic(
        &self,
        sender: Sender,
        keyspace: KeyspaceId,
        (key, mut op): (Bytes, Box<AtomicOp>),
        idempotency: Option<Idempotency>,
        deadline: Instant,
        hold: Hold<'_>,
    ) -> Result<Outcome, Error> {
        self.limits().check_key(&key)?;
        self.limits().check_value(&op.value)?;
        self.limits().check_batch(key.len() + op.value.len())?;
        self.check_ttl_ms(op.ttl_ms)?;
        if !self.has_atomics.load(Ordering::Relaxed) && guards::on(Guard::AtomicWaitsForVersion) {
            Box::pin(self.check_atomics(deadline)).await?;
        }
        op.max_value_bytes = self.limits().value_bytes as u64;
        op.reserved_bytes = if op.copies_value() { FIRST_RESERVED_BYTES } else { 0 };
        let (scope, mut attempts) = (Scope::Keyspace(keyspace), Attempts::default());
        loop {
            let (kind, idempotency) = (WriteKind::Atomic { key: key.clone(), op: op.clone() }, idempotency.clone());
            let outcome = self.resume_write(Some(sender), scope, kind, idempotency, &mut attempts, deadline).await?;
            let bytes = match &outcome {
                Outcome::Atomic { evaluation: Evaluation::NeedsBytes(bytes), .. } => *bytes,
                Outcome::Atomic { evaluation, .. } => return failure(&op, evaluation).map_or(Ok(outcome), Err),
                _ => return Err(unexpected_response(&outcome)),
            };
            // A refusal of memory is definite, so it must come before anything may have been written.
            if op.returns_previous() && !attempts.is_unknown() {
                hold(bytes as usize)?;
            }
            // Doubling bounds the attempts while other clients append.
            op.reserved_bytes = bytes.saturating_mul(2);
        }
    }

    async fn check_atomics(&self, deadline: Instant) -> Result<(), Error> {
        if self.read_meta(deadline).await?.and_then(|meta| meta.cluster_version) < Some(ATOMICS_SINCE) {
            let advice = "nothing was changed; use compare-and-set, or finish the upgrade";
            let message = format!("atomic operations need cluster version {ATOMICS_SINCE}; {advice}");
            return Err(Error::definite(Reason::FailedPrecondition, message).with_detail(Detail::AtomicsUnsupported));
        }
        self.has_atomics.store(true, Ordering::Relaxed);
        Ok(())
    }
}

fn failure(op: &AtomicOp, evaluation: &Evaluation) -> Option<Error> {
    let (reason, why) = match (evaluation, &op.change) {
        (Evaluation::Mismatch, Change::Increment(_)) => {
            (Reason::FailedPrecondition, "the value is not a decimal 64-bit integer without whitespace".to_owned())
        }
        (Evaluation::Overflow(count), Change::Increment(by)) => {
            (Reason::FailedPrecondition, format!("adding {by} to {count} overflows 64 bits"))
        }
        (Evaluation::TooLarge { bytes, limit }, _) => {
            (Reason::ValueTooLarge, format!("the value would have {bytes} bytes, the limit is {limit} bytes"))
        }
        _ => return None,
    };
    Some(Error::definite(reason, format!("{why}; nothing was changed")))
}
