//! The intervals that ingestions have claimed from one leadership (`docs/internals/design/0060-ingestion.md`).
//!
//! An ingestion gets its timestamps long before its entry exists. Its interval is [pending](crate::pending) meanwhile,
//! so reads wait. Entries that read do not, and one with a higher timestamp would miss the rows if it came first in the
//! log. So any write that touches the interval cancels the claim, and the client of that write never waits for a table
//! file.
//!
//! A claim is *open* until it is cancelled, or until the leader takes it to propose its entry. It is then listed until
//! Raft has queued that entry, and writes wait for this moment instead.

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_types::{Error, Interval, Reason, Timestamp, WriteKind};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::leadership::Leadership;
use crate::pending::{Footprint, Ticket};

/// The most claims of a group. Each pending interval costs every read a comparison.
const MAX_CLAIMS: usize = 64;

/// Identifies a claim within its leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClaimId(u64);

#[derive(Debug)]
struct Listed {
    id: ClaimId,
    interval: Interval,
    /// `None` until the oracle has answered.
    first_ts: Option<Timestamp>,
    /// `None` once the claim is no longer open.
    ticket: Option<Ticket>,
    /// Cancelled when the claim leaves the list.
    unlisted: CancellationToken,
}

#[derive(Debug, Default)]
struct State {
    listed: Vec<Listed>,
    opened: u64,
}

/// The claims of one leadership.
#[derive(Debug, Default)]
pub(crate) struct Claims(Mutex<State>);

/// A claim that has just been opened.
pub(crate) struct Opened {
    pub id: ClaimId,
    /// Cancelled when a read waits for the interval.
    pub awaited: CancellationToken,
    /// Cancelled when the claim needs no more supervision.
    pub unlisted: CancellationToken,
    /// The ingestions that must reach the log first.
    pub ahead: Ahead,
}

/// The claims whose entries are about to be queued.
#[derive(Default)]
#[must_use = "an entry that does not wait may overtake an ingestion"]
pub(crate) struct Ahead(Vec<CancellationToken>);

impl Ahead {
    /// Waits until anything that is proposed follows their entries.
    pub async fn queued(self) {
        for unlisted in self.0 {
            unlisted.cancelled().await;
        }
    }
}

/// A claim whose entry is being proposed. Drop it once that is queued, or never will be.
pub(crate) struct Proposing<'a> {
    claims: &'a Claims,
    id: ClaimId,
}

impl Drop for Proposing<'_> {
    fn drop(&mut self) {
        let mut state = self.claims.0.lock();
        state.listed.extract_if(.., |claim| claim.id == self.id).for_each(|claim| claim.unlisted.cancel());
    }
}

impl Leadership {
    /// Makes `interval` pending. Cancels the claims that overlap it, so that a retry need not wait for a dead
    /// coordinator's.
    pub(crate) fn open_claim(&self, interval: &Interval) -> Result<Opened, Error> {
        let mut state = self.claims.0.lock();
        let ahead = self.cancel(&mut state, |claim| claim.interval.overlaps(interval));
        if state.listed.len() >= MAX_CLAIMS {
            let message = format!("the group has {MAX_CLAIMS} ingestions; nothing was changed, try again later");
            return Err(Error::definite(Reason::Overloaded, message));
        }
        state.opened += 1;
        let id = ClaimId(state.opened);
        let interval = interval.detached();
        let (ticket, awaited) = self.pending.register_awaited(vec![Footprint::Range(interval.clone())]);
        let unlisted = CancellationToken::new();
        state.listed.push(Listed { id, interval, first_ts: None, ticket: Some(ticket), unlisted: unlisted.clone() });
        Ok(Opened { id, awaited, unlisted, ahead })
    }

    /// Publishes a claim's lowest timestamp, so that reads below it proceed.
    pub(crate) fn stamp_claim(&self, id: ClaimId, first_ts: Timestamp) -> Result<(), Error> {
        let mut state = self.claims.0.lock();
        let claim = state.listed.iter_mut().find(|claim| claim.id == id).ok_or_else(cancelled)?;
        self.pending.assign(claim.ticket.as_ref().ok_or_else(cancelled)?, first_ts);
        claim.first_ts = Some(first_ts);
        Ok(())
    }

    /// Ends an open claim so that its entry can be proposed. The caller removes the ticket as for any write.
    pub(crate) fn take_claim(
        &self,
        first_ts: Timestamp,
        interval: &Interval,
    ) -> Result<(Ticket, Proposing<'_>), Error> {
        let mut state = self.claims.0.lock();
        let is_wanted = |claim: &&mut Listed| claim.first_ts == Some(first_ts) && claim.interval == *interval;
        let claim = state.listed.iter_mut().find(is_wanted).ok_or_else(cancelled)?;
        let ticket = claim.ticket.take().ok_or_else(cancelled)?;
        Ok((ticket, Proposing { claims: &self.claims, id: claim.id }))
    }

    /// Cancels a claim if it is open.
    pub(crate) fn cancel_claim(&self, id: ClaimId) {
        drop(self.cancel(&mut self.claims.0.lock(), |claim| claim.id == id));
    }

    /// Like [`Leadership::cancel_claim`], by the claim's lowest timestamp.
    pub(crate) fn release_claim(&self, first_ts: Timestamp) {
        drop(self.cancel(&mut self.claims.0.lock(), |claim| claim.first_ts == Some(first_ts)));
    }

    /// Cancels the open claims that `writes` read or write. Call it once they have their timestamps: a later claim then
    /// gets higher ones.
    pub(crate) fn cancel_claims_of<'a>(&self, writes: impl Iterator<Item = &'a WriteKind> + Clone) -> Ahead {
        let mut state = self.claims.0.lock();
        if state.listed.is_empty() || !guards::on(Guard::WriteCancelsClaim) {
            return Ahead::default();
        }
        self.cancel(&mut state, |claim| writes.clone().any(|kind| touches(kind, &claim.interval)))
    }

    /// Cancels the open claims that overlap `interval`, and waits until the entries of the others are applied.
    pub(crate) async fn end_ingestions(&self, interval: &Interval) {
        drop(self.cancel(&mut self.claims.0.lock(), |claim| claim.interval.overlaps(interval)));
        for write in self.pending.blocking(interval, None) {
            if write.is_ingestion() {
                write.resolved(None).await;
            }
        }
    }

    /// Cancels the open claims that match, and returns the others that do.
    fn cancel(&self, state: &mut State, is_match: impl Fn(&Listed) -> bool) -> Ahead {
        let mut ahead = Vec::new();
        state.listed.retain_mut(|claim| {
            if !is_match(claim) {
                return true;
            }
            let Some(ticket) = claim.ticket.take() else {
                ahead.push(claim.unlisted.clone());
                return true;
            };
            self.pending.remove(ticket);
            claim.unlisted.cancel();
            false
        });
        Ahead(ahead)
    }
}

/// Whether a write reads or writes a key of `interval`.
fn touches(kind: &WriteKind, interval: &Interval) -> bool {
    let has_key = |key: &Bytes| interval.contains(key);
    match kind {
        WriteKind::Txn(step) => {
            step.keys().any(has_key)
                || step.reads().is_some_and(|reads| {
                    reads.keys.iter().any(has_key) || reads.intervals.iter().any(|read| read.overlaps(interval))
                })
        }
        WriteKind::DeleteRange { interval: deleted, .. } => deleted.overlaps(interval),
        WriteKind::Put { key, .. }
        | WriteKind::Delete { key }
        | WriteKind::CompareAndSet { key, .. }
        | WriteKind::Atomic { key, .. } => has_key(key),
        WriteKind::Settle { .. } => false,
    }
}

fn cancelled() -> Error {
    let message = "another request, a timeout or an election has cancelled the ingestion; nothing was changed";
    Error::definite(Reason::TxnAborted, message)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt;
    use openraft::impls::leader_id_std::LeaderId;

    use super::*;

    const FIRST: u64 = 10;

    fn claimed(prefix: &'static str) -> (Arc<Leadership>, Opened) {
        let leadership = Leadership::begin(LeaderId { term: 1, voted_for: 1 }, None);
        let opened = leadership.open_claim(&Interval::prefix(prefix)).unwrap();
        leadership.stamp_claim(opened.id, Timestamp::from_raw(FIRST)).unwrap();
        (leadership, opened)
    }

    fn delete(key: &'static str) -> [WriteKind; 1] {
        [WriteKind::Delete { key: key.into() }]
    }

    #[test]
    fn a_write_waits_for_an_entry_that_is_being_proposed_and_leaves_it_pending() {
        let (leadership, _) = claimed("a");
        let (ticket, proposing) = leadership.take_claim(Timestamp::from_raw(FIRST), &Interval::prefix("a")).unwrap();
        assert!(leadership.take_claim(Timestamp::from_raw(FIRST), &Interval::prefix("a")).is_err());
        assert!(leadership.cancel_claims_of(delete("b").iter()).queued().now_or_never().is_some());
        let mut behind = leadership.cancel_claims_of(delete("ab").iter()).queued().boxed();
        assert!((&mut behind).now_or_never().is_none());
        drop(proposing);
        assert!(behind.now_or_never().is_some());
        assert_eq!(leadership.pending.len(), 1);
        leadership.pending.remove(ticket);
    }

    #[test]
    fn a_range_delete_waits_until_an_ingestion_that_is_queued_has_applied() {
        let (leadership, _) = claimed("a");
        let (ticket, proposing) = leadership.take_claim(Timestamp::from_raw(FIRST), &Interval::prefix("a")).unwrap();
        drop(proposing);
        let _ordinary = leadership.pending.register(vec![Footprint::Key("b".into())]);
        let all = Interval::all();
        let mut ended = leadership.end_ingestions(&all).boxed();
        assert!((&mut ended).now_or_never().is_none());
        leadership.pending.remove(ticket);
        assert!(ended.now_or_never().is_some());
    }

    #[test]
    fn a_later_claim_cancels_one_that_it_overlaps() {
        let (leadership, first) = claimed("a");
        let apart = leadership.open_claim(&Interval::prefix("b")).unwrap();
        assert!(!first.unlisted.is_cancelled());
        leadership.open_claim(&Interval::prefix("ab")).unwrap();
        assert!(first.unlisted.is_cancelled() && !apart.unlisted.is_cancelled());
        assert!(leadership.take_claim(Timestamp::from_raw(FIRST), &Interval::prefix("a")).is_err());
        assert_eq!(leadership.pending.len(), 2);
    }
}
