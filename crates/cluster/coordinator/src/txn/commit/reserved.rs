//! Lets a commit across groups wait for a reservation of a blind key, where it would otherwise fail with a conflict.
//!
//! Conflicts would make the transaction reserve that key itself. Its reservation would fail the key's other writers, and
//! they would take turns by reservations for as long as the load lasts.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::features;
use drover_types::{Detail, Error, Interval, Reason, Reservation, TxnPrepare, escape};
use futures::future::try_join_all;

use super::CommitAttempt;
use crate::keyspace::Sender;
use crate::txn::plan::Plan;
use crate::txn::reserve::Action;

/// After this many waits a commit reports the conflict, so that a starved transaction still gets to reserve its keys.
pub(super) const MAX_RESERVATION_WAITS: u32 = 8;
/// The time for one call, so that a leader that hangs cannot use up the deadline.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);

/// The blind key of `prepare` that the conflict `error` names. Only a reservation makes such a key conflict.
fn named_blind_key<'a>(prepare: &'a TxnPrepare, error: &Error) -> Option<&'a Bytes> {
    let (Reason::TxnConflict, Some(Detail::Key(position))) = (error.reason, error.detail()) else { return None };
    let named = error.message.get(position.clone())?;
    // A long message is cut short on its way from another node.
    let is_cut = position.end == error.message.len();
    let is_named = |key: &Bytes| if is_cut { escape(key).starts_with(named) } else { escape(key) == named };
    let mut blind = prepare.mutations.iter().zip(&prepare.blind).filter(|(_, is_blind)| **is_blind);
    blind.find_map(|(mutation, _)| is_named(&mutation.key).then_some(&mutation.key))
}

impl CommitAttempt<'_> {
    /// The key whose reservation the commit may wait for, after `prepare` has failed with `error`.
    pub(super) fn reserved_key(&self, prepare: &TxnPrepare, error: &Error) -> Option<Bytes> {
        // The nodes of a port take turns on a busy key by reserving it, and a conflict tells them to join in.
        let is_port = matches!(self.origin.sender, Sender::Protocol { .. });
        let may_wait = !is_port && self.coordinator.cluster_version().has(features::RESERVATION_WAITS);
        may_wait.then(|| named_blind_key(prepare, error)).flatten().cloned()
    }

    /// Waits until the reservation of `key` has ended, its leader has changed or the deadline has passed. The commit must
    /// hold no locks and no turns.
    ///
    /// # Errors
    /// If the transaction may hold a reservation itself, for which the other holder could be waiting.
    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    pub(super) async fn outwait_reservation(&self, plan: &Plan, key: &Bytes) -> Result<(), Error> {
        let outwait = |group, keys| {
            let wanted = Reservation::new(self.txn.id, keys, Duration::ZERO);
            let until = self.deadline.min(Instant::now() + CALL_TIMEOUT);
            self.coordinator.send_reservation(group, Action::Outwait, wanted, plan.version, until)
        };
        // Only the leaders know the holders. Without keys, a call just checks that this transaction is none.
        try_join_all(plan.parts.keys().map(|group| outwait(*group, Vec::new()))).await?;
        let group = self.coordinator.routes().peek().route_of(key).group;
        while Instant::now() < self.deadline {
            let waited = outwait(group, vec![Interval::point(key.clone())]).await;
            if !waited.is_err_and(|error| error.reason == Reason::Locked) {
                break;
            }
        }
        Ok(())
    }
}
