//! The steps of a transaction besides its reads and its commit, which are requests.

use std::ops::Range;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_coordinator::feeds::Token;
use drover_types::{Attempt, Error, KeyspaceId, Reason, Reservation, Timestamp, TxnId, TxnStatus};

use super::Session;
use super::senders::{FOUND, Question};
use crate::Front;
use crate::auth::{Footprint, Owner};
use crate::describe::Keys;
use crate::served::INTERNAL_ROWS;
use crate::trace::{self, Phase};

impl Session {
    /// Returns a timestamp that is later than every acknowledged write. On a standby, all but the follower get the
    /// snapshot of the last whole backup.
    ///
    /// # Errors
    /// If the credentials are no longer valid, or the oracle is unavailable.
    pub async fn next_timestamp(&self, timeout: Option<Duration>) -> Result<Timestamp, Error> {
        let (front, deadline) = self.authorize(Footprint::Nothing, timeout).await?;
        let _span = trace::span(Phase::Reads);
        self.redact(match self.follower {
            Some(_) => front.coordinator().next_timestamp(deadline).await,
            None => front.coordinator().present(deadline).await,
        })
    }

    /// Reserves at least `count` Unix microseconds. No other caller in the cluster gets them, and they follow those of
    /// every call that has returned.
    ///
    /// # Errors
    /// As [`Session::next_timestamp`].
    pub async fn reserve_microseconds(&self, count: u8) -> Result<Range<u64>, Error> {
        let (front, deadline) = self.authorize(Footprint::Nothing, None).await?;
        let _span = trace::span(Phase::Reads);
        let count = u32::from(count) * Timestamp::PER_MICROSECOND;
        Ok(self.redact(front.coordinator().next_timestamps(count, deadline).await)?.microseconds(count))
    }

    /// Returns the newest issued timestamp, which readers share. It is at or above every acknowledged write, and below
    /// every later one. Unlike [`Session::next_timestamp`], it does not count against the oracle's rate limit.
    ///
    /// # Errors
    /// As [`Session::next_timestamp`].
    pub async fn latest_timestamp(&self, timeout: Option<Duration>) -> Result<Timestamp, Error> {
        let (front, deadline) = self.authorize(Footprint::Nothing, timeout).await?;
        let _span = trace::span(Phase::Reads);
        self.redact(front.coordinator().latest_timestamp(deadline).await)
    }

    /// Rolls back one of the caller's transactions unless it has committed, and returns its final status. `primary` is
    /// the key of its first mutation.
    ///
    /// # Errors
    /// If the caller may not write `primary`, or as any write.
    pub async fn abort_txn(
        &self,
        keyspace: KeyspaceId,
        id: TxnId,
        primary: Bytes,
        start_ts: Timestamp,
        timeout: Option<Duration>,
    ) -> Result<TxnStatus, Error> {
        let (front, deadline) = self.authorize(Footprint::Keys(keyspace, Keys::Write(&primary)), timeout).await?;
        front.check_serving()?;
        let _span = trace::span(Phase::Commit);
        let abort = |id| front.coordinator().abort_txn(keyspace, id, primary.clone(), start_ts, deadline);
        self.ask_about_txn(id, true, deadline, abort).await
    }

    /// Like [`Session::abort_txn`], for a transaction that only acknowledges feeds. `first` is its first token. It needs no
    /// grant, as an acknowledgement does not.
    ///
    /// # Errors
    /// If the token is damaged, or as any write.
    pub async fn abort_feed_acks(
        &self,
        id: TxnId,
        first: Bytes,
        start_ts: Timestamp,
        timeout: Option<Duration>,
    ) -> Result<TxnStatus, Error> {
        let (front, deadline) = self.authorize(Footprint::Nothing, timeout).await?;
        front.check_serving()?;
        let first = Token::parse(&first, front.coordinator().limits().key_bytes)?;
        let _span = trace::span(Phase::Commit);
        let abort = |id| front.coordinator().abort_feed_acks(id, &first, start_ts, deadline);
        self.ask_about_txn(id, true, deadline, abort).await
    }

    /// Extends the locks of one of the caller's transactions.
    ///
    /// # Errors
    /// As [`Session::abort_txn`].
    pub async fn extend_txn(
        &self,
        keyspace: KeyspaceId,
        id: TxnId,
        primary: Bytes,
        timeout: Option<Duration>,
    ) -> Result<TxnStatus, Error> {
        let (front, deadline) = self.authorize(Footprint::Keys(keyspace, Keys::Write(&primary)), timeout).await?;
        front.check_serving()?;
        let _span = trace::span(Phase::Commit);
        let extend = |id| front.coordinator().extend_txn(keyspace, id, primary.clone(), deadline);
        self.ask_about_txn(id, true, deadline, extend).await
    }

    /// Returns the status of one of the caller's transactions.
    ///
    /// # Errors
    /// If the caller may not write `primary`, or as any read.
    pub async fn read_txn_status(
        &self,
        keyspace: KeyspaceId,
        id: TxnId,
        primary: Bytes,
        timeout: Option<Duration>,
    ) -> Result<TxnStatus, Error> {
        let (front, deadline) = self.authorize(Footprint::Keys(keyspace, Keys::Write(&primary)), timeout).await?;
        if primary.is_empty() {
            let message = "the key of the first mutation is missing: the outcome is recorded there";
            return Err(Error::definite(Reason::KeyEmpty, message));
        }
        let _span = trace::span(Phase::Reads);
        let read = |id| front.coordinator().read_txn_status(keyspace, id, &primary, deadline);
        self.ask_about_txn(id, false, deadline, read).await
    }

    /// Calls `ask` with the stored id of a transaction. For an administrator, also with those of other users.
    async fn ask_about_txn<F: Future<Output = Result<TxnStatus, Error>>>(
        &self,
        id: TxnId,
        writes: bool,
        deadline: Instant,
        ask: impl Fn(TxnId) -> F,
    ) -> Result<TxnStatus, Error> {
        let weigh = |status: &TxnStatus| match status {
            TxnStatus::Nothing => (0, "has no record".to_owned()),
            // An abort also leaves this under the ids of users that sent nothing.
            TxnStatus::RolledBack { through } if *through == Attempt::MAX => (1, "never commits".to_owned()),
            TxnStatus::RolledBack { .. } => (2, "was rolled back".to_owned()),
            TxnStatus::Prepared { .. } => (FOUND, "holds locks".to_owned()),
            TxnStatus::Committed { commit_ts, .. } => (FOUND, format!("committed at {commit_ts}")),
        };
        let ask = |owner: Option<String>, _| ask(Owner(owner.as_deref()).txn_id(id));
        self.redact(self.ask_senders(Question { writes, weigh }, deadline, ask).await)
    }

    /// Holds off the writers of those ranges that the caller may write, and returns whether all were reserved. It
    /// leaves half of `timeout` for running the transaction.
    ///
    /// # Errors
    /// If the caller may write none of the ranges, or the node does not admit the request.
    pub async fn reserve_ranges(
        &self,
        keyspace: KeyspaceId,
        wanted: Reservation,
        timeout: Option<Duration>,
    ) -> Result<bool, Error> {
        let front = self.front()?;
        let deadline = Instant::now() + (front.allowed(0, timeout) / 2).min(Reservation::MAX_LEASE * 2);
        front.check_serving()?;
        let _permit = front.permit()?;
        self.caller.authorize(Footprint::Reservation(keyspace, wanted.intervals()), deadline).await?;
        // A reader must not be able to hold off writers.
        let permissions = self.caller.current_permissions()?;
        let mut ranges = wanted.intervals().to_vec();
        let is_internal = |range: &_| self.caller.binding().is_some() && INTERNAL_ROWS.covers(range);
        ranges.retain(|range| is_internal(range) || permissions.keys.of(keyspace).write.covers(range));
        let is_whole = ranges.len() == wanted.intervals().len();
        let allowed = Reservation::new(self.stored(wanted.id()), ranges, wanted.lease());
        let _span = trace::span(Phase::Queue);
        Ok(self.redact(front.coordinator().reserve_ranges(keyspace, allowed, deadline).await)? && is_whole)
    }

    async fn authorize(&self, footprint: Footprint<'_>, timeout: Option<Duration>) -> Result<(&Front, Instant), Error> {
        let front = self.front()?;
        let deadline = front.deadline(0, timeout);
        self.caller.authorize(footprint, deadline).await?;
        Ok((front, deadline))
    }

    fn stored(&self, id: TxnId) -> TxnId {
        self.caller.owner().txn_id(id)
    }

    fn redact<T>(&self, result: Result<T, Error>) -> Result<T, Error> {
        result.map_err(|error| self.caller.redact(error))
    }
}
