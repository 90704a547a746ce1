//! Runs a request: authorizes it, charges its memory, admits it, and times it.

use std::time::{Duration, Instant};

use drover_datadir::disk::DiskUse;
use drover_types::{Error, KeyspaceId, Outcome, Timestamp};
use drover_wire::CommitRequest;
use futures::future::{BoxFuture, Either};

use super::Session;
use super::senders::{FOUND, Question};
use crate::auth::{Footprint, Owner};
use crate::budget::{Charge, Reservation, SMALL_BYTES};
use crate::describe::{Description, Keys, describe};
use crate::front::Execution;
use crate::memory::ITEM_BYTES;
use crate::op::{self, Op};
use crate::trace::{self, Phase};
use crate::{Answer, Received, Request};

/// The memory that a response takes besides its rows.
const RESPONSE_BYTES: usize = 256;

/// The result of a request.
pub struct Reply {
    /// The response.
    pub answer: Answer,
    /// The memory of a response that can be large. Keep it until the response is written to the socket.
    pub charge: Option<Charge>,
}

impl Session {
    /// Like [`Session::run`], for a request whose type names its reply. The reply is charged only until it is returned.
    ///
    /// # Errors
    /// As [`Session::run`].
    pub async fn call<R>(&self, op: Op<Request, R>, timeout: Option<Duration>) -> Result<R, Error> {
        let (request, expected) = op.split();
        expected.check(self.run(request, timeout).await?.answer)
    }

    /// Runs a request within its own timeout and `timeout`, whichever is shorter. A commit runs to completion even if
    /// the future is dropped.
    ///
    /// # Errors
    /// Every error states whether its outcome is definite or unknown.
    pub async fn run(&self, request: Request, timeout: Option<Duration>) -> Result<Reply, Error> {
        self.run_received(request, timeout, None).await
    }

    /// Like [`Session::run`]. The request's bytes are not charged again if they are part of a `received` message.
    ///
    /// # Errors
    /// As [`Session::run`].
    pub fn run_received(
        &self,
        request: Request,
        timeout: Option<Duration>,
        received: Option<Received>,
    ) -> impl Future<Output = Result<Reply, Error>> {
        match matches!(request.inner(), Request::Settle { .. }) {
            true => Either::Left(self.settle(request, timeout, received)),
            false => Either::Right(self.run_by(request, self.caller.owner(), None, timeout, received)),
        }
    }

    fn settle(
        &self,
        request: Request,
        timeout: Option<Duration>,
        received: Option<Received>,
    ) -> BoxFuture<'_, Result<Reply, Error>> {
        Box::pin(async move {
            let weigh = |reply: &Reply| match &reply.answer {
                Answer::Settled(Outcome::Settled) => (0, "never applies".to_owned()),
                Answer::Settled(
                    Outcome::Written { commit_ts }
                    | Outcome::RangeDeleted { commit_ts, .. }
                    | Outcome::Atomic { commit_ts: Some(commit_ts), .. },
                ) => (FOUND, format!("applied at {commit_ts}")),
                _ => (FOUND, "ran and wrote nothing".to_owned()),
            };
            let deadline = self.front()?.deadline_of(&request, timeout);
            let ask = |owner: Option<String>, left| {
                let request = request.clone();
                let received = received.clone();
                async move { self.run_by(request, Owner(owner.as_deref()), None, Some(left), received).await }
            };
            self.ask_senders(Question { writes: true, weigh }, deadline, ask).await
        })
    }

    /// Executes a commit that takes no timestamp above `not_after`, if given. A resent commit needs the same value.
    ///
    /// # Errors
    /// As [`Session::run`], and `TXN_CONFLICT` if it is too late.
    pub async fn commit(
        &self,
        keyspace: KeyspaceId,
        commit: CommitRequest,
        not_after: Option<Timestamp>,
        timeout: Option<Duration>,
    ) -> Result<Timestamp, Error> {
        let (request, expected) = op::request::commit(commit).in_keyspace(keyspace).split();
        expected.check(self.run_by(request, self.caller.owner(), not_after, timeout, None).await?.answer)
    }

    async fn run_by(
        &self,
        mut request: Request,
        owner: Owner<'_>,
        commit_by: Option<Timestamp>,
        timeout: Option<Duration>,
        received: Option<Received>,
    ) -> Result<Reply, Error> {
        let front = self.front()?;
        let deadline = front.deadline_of(&request, timeout);
        let renewal = super::quota::renewal(&request);
        // Audit only the first batch of a native client's range delete. A protocol deletes a range only to free the
        // rows of an object that is already gone.
        let starts_range_delete =
            matches!(request.inner(), Request::DeleteRange { cursor: None, .. }) && self.caller.binding().is_none();
        let Description { name, keyspace, keys, value_bytes, disk, response, id } = describe(&mut request)?;
        trace::request(name, keyspace, keys.first());
        let received = received.map_or_else(|| self.memory.receive(ITEM_BYTES + keys.bytes() + value_bytes), Ok)?;
        // Authorize first. The quota check may read the key, and its result would reveal the size of the value.
        self.caller.authorize(Footprint::Keys(keyspace, keys), deadline).await?;
        // Scope the transaction id or idempotency key to the user before a group sees it. Otherwise one user could
        // replay or abort another's request by reusing its id.
        let renamed = id.and_then(|id| owner.claim(id, front.coordinator().limits().idempotency_key_bytes));
        let is_renewal = match renewal.filter(|_| self.check_native_quota(keyspace, keys).is_err()) {
            Some(renewal) => Box::pin(self.keeps_size(keyspace, renewal, deadline))
                .await
                .map_err(|error| self.caller.redact(error))?,
            None => false,
        };

        let _span = trace::span(if disk == DiskUse::Negligible { Phase::Reads } else { Phase::Commit });
        let timer = front.metrics().requests.start(name);
        // Audit a range delete after admission and before it runs. A crash then cannot leave a deletion without its
        // event.
        let admitted = match (self.admit_to_groups(keyspace, keys, disk, is_renewal), keys) {
            (Ok(disk), Keys::ReadWriteRange(range)) if starts_range_delete => {
                let timeout = deadline.saturating_duration_since(Instant::now());
                self.audit_range("delete-range", keyspace, range, Some(timeout)).await.map(|()| disk)
            }
            (admitted, _) => admitted,
        };
        let charged = admitted.and_then(|disk| Ok((disk, self.memory.receive_items(received, keys.count())?)));
        let result = match (charged, response) {
            (Err(error), _) => Err(error),
            (Ok((disk, _received)), Some(signature)) => self.run_reserved(request, disk, deadline, signature).await,
            (Ok((disk, received)), None) => {
                let execution = Execution { request, commit_by, disk_use: disk, deadline };
                let answer = front.attempt(self.sender(), execution, &|_| Ok(()), received).await;
                answer.map(|answer| Reply { answer, charge: None })
            }
        };
        match &result {
            Ok(Reply { answer: Answer::Written(Outcome::CompareFailed { .. }), .. }) => trace::conflict(),
            Err(error) if drover_txn::is_conflict(error.reason) => trace::conflict(),
            _ => {}
        }
        timer.finish(result.as_ref().map(|_| ()).map_err(|error| error.reason));
        result.map_err(|error| match renamed {
            Some(renamed) => self.caller.redact(renamed.restore(error)),
            None => self.caller.redact(error),
        })
    }

    /// Runs a request whose response can be large. If that does not fit, drops it, waits for memory and runs again.
    async fn run_reserved(
        &self,
        request: Request,
        disk: DiskUse,
        deadline: Instant,
        signature: u64,
    ) -> Result<Reply, Error> {
        let reservation = Reservation::new(self.memory.responses(), signature);
        loop {
            reservation.ready(deadline).await?;
            let hold = |bytes| if bytes > SMALL_BYTES { reservation.hold(RESPONSE_BYTES + bytes) } else { Ok(()) };
            let execution = Execution { request: request.clone(), commit_by: None, disk_use: disk, deadline };
            let answer = self.front()?.attempt(self.sender(), execution, &hold, ()).await;
            let answer = match answer {
                Err(_) if reservation.must_repeat() => continue,
                result => result?,
            };
            let bytes = RESPONSE_BYTES + answer.memory_bytes();
            // A response that reports a write is kept even if it exceeds the budget, because running the request again
            // would repeat the write.
            let charge =
                if changed_nothing(&answer) { reservation.finish(bytes) } else { Some(reservation.force(bytes)) };
            if charge.is_some() {
                return Ok(Reply { answer, charge });
            }
        }
    }
}

/// Whether it is safe to drop a response, and then to repeat or refuse its request.
fn changed_nothing(answer: &Answer) -> bool {
    matches!(
        answer,
        Answer::Get { .. }
            | Answer::BatchGet { .. }
            | Answer::Scan { .. }
            | Answer::Changes(_)
            | Answer::Written(Outcome::CompareFailed { .. })
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_comparison_is_repeated_only_if_it_failed() {
        assert!(changed_nothing(&Answer::Written(Outcome::CompareFailed { current: None })));
        assert!(!changed_nothing(&Answer::Written(Outcome::Written { commit_ts: Timestamp::MAX })));
    }
}
