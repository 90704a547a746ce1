//! Lets a write that has met a lock wait briefly on the leader, ahead of the next prepares of that key.
//!
//! A node with a backlog sends the next prepare of a key together with the resolution of the last, so a coordinator that
//! polls would never find the key free. This only delays proposals; apply decides as usual.

use std::time::{Duration, Instant};

use drover_fsm::gate::blind;
use drover_types::{Error, LockInfo, Outcome, Reason, TxnPrepare, TxnWrite, WriteKind, WriteOp};
use futures::FutureExt;
use tokio::time::timeout_at;

use crate::Group;

/// The longest wait. After it, the coordinator checks whether the holder is still alive. It also ends a deadlock in
/// which a transaction is queued behind one that waits for it.
const MAX_WAIT: Duration = Duration::from_millis(30);
const LOCK_POLL: Duration = Duration::from_millis(1);

fn prepare_of(op: &WriteOp) -> Option<&TxnPrepare> {
    let WriteKind::Txn(step) = &op.kind else { return None };
    if let TxnWrite::Prepare(prepare) = step.as_ref() { Some(prepare) } else { None }
}

/// Whether `prepare` may wait for `lock`. Waiting helps only for a blind key, and it must not deadlock, because the
/// transaction may hold locks in other groups.
fn may_wait(prepare: &TxnPrepare, lock: &LockInfo) -> bool {
    let index = prepare.mutations.iter().position(|mutation| mutation.key == lock.key);
    index.is_some_and(|index| prepare.is_blind(index)) && blind::may_wait(prepare.start_ts, prepare.txn.id, lock)
}

impl Group {
    /// Whether `op` may meet a lock, or a write that waits for one.
    pub(crate) fn may_contend(&self, op: &WriteOp) -> bool {
        let is_ending = matches!(&op.kind, WriteKind::Txn(step) if step.ends_a_transaction());
        prepare_of(op).is_some() || (!is_ending && self.fsm.state().locks > 0)
    }

    /// Proposes `op`, and once more if a lock refuses it and goes away soon.
    pub(crate) async fn write_in_turn(&self, op: WriteOp, deadline: Instant) -> Result<Outcome, Error> {
        let leadership = self.require_leader()?;
        let prepare = prepare_of(&op);
        let observed = op.observed_version;
        // Leave time to respond, or the coordinator would have to treat the outcome as unknown.
        let until = || (Instant::now() + MAX_WAIT.min(deadline.saturating_duration_since(Instant::now()) / 4)).into();
        let locked = prepare.iter().flat_map(|prepare| &prepare.mutations).map(|mutation| &mutation.key);
        if let Some(key) = leadership.lock_waits.first_busy(locked) {
            drop(timeout_at(until(), leadership.lock_waits.turn(key)).await);
        }
        let result = self.write_when_active(op.clone(), deadline).await;
        let lock = result.as_ref().err().and_then(|error| error.lock.as_deref());
        let Some(lock) = lock.filter(|lock| prepare.is_none_or(|prepare| may_wait(prepare, lock))) else {
            return result;
        };
        let unlocked = async {
            let turn = leadership.lock_waits.turn(&lock.key).await;
            let check = || self.read_keys(&lock.key, deadline, move |fsm, key| fsm.key_unlocked(key, observed));
            while check().await.is_err_and(|error| error.reason == Reason::Locked) {
                tokio::time::sleep(LOCK_POLL).await;
            }
            turn
        };
        let Ok(turn) = timeout_at(until(), unlocked).await else { return result };
        // The first poll queues the write at the proposer. Those that waited behind it can then share its entry.
        let mut write = std::pin::pin!(self.write_when_active(op.clone(), deadline));
        if let Some(result) = write.as_mut().now_or_never() {
            return result;
        }
        drop(turn);
        write.await
    }
}
