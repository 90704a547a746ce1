//! Runs a client request within the memory budget.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use drover_coordinator::Answer;
use drover_kv::{Error, Outcome, WriteKind};
use drover_wire::{Request, encode_changes_query};
use parking_lot::Mutex;

use super::Front;
use crate::budget::{Budget, Charge, Pool, Reservation, SMALL_BYTES, signature};

/// The memory that a response takes besides its rows.
const RESPONSE_BYTES: usize = 256;
/// The memory that each key of a request takes once it is decoded and routed, besides its bytes.
const KEY_BYTES: usize = 256;

/// The memory of one request message: a unary call, or a batch of a session's calls.
pub struct CallMemory {
    budget: Arc<Budget>,
    responses: Arc<Pool>,
    request: OnceLock<Charge>,
    /// Passes the charge of a unary response from its service to the connection.
    response: Mutex<Option<Charge>>,
}

impl CallMemory {
    /// Creates the memory of a message on the connection that owns `responses`.
    pub fn new(budget: Arc<Budget>, responses: Arc<Pool>) -> Arc<Self> {
        Arc::new(Self { budget, responses, request: OnceLock::new(), response: Mutex::default() })
    }

    /// Keeps the charge of the first message. Generated services do not hold on to later ones.
    pub fn set_request(&self, charge: Charge) {
        self.request.get_or_init(|| charge);
    }

    pub(super) fn set_response(&self, charge: Option<Charge>) {
        *self.response.lock() = charge;
    }

    /// Takes the charge of a unary response.
    pub fn take_response(&self) -> Option<Charge> {
        self.response.lock().take()
    }

    /// Charges an acknowledgement or an error.
    pub(super) fn force_response(&self, bytes: usize) -> Charge {
        self.responses.force(RESPONSE_BYTES + bytes)
    }

    /// Runs `request`, and charges its response if that can be large.
    pub(super) async fn run(
        self: &Arc<Self>,
        front: &Front,
        request: Request,
        deadline: Instant,
    ) -> Result<(Answer, Option<Charge>), Error> {
        let keys = self.charge_keys(&request)?;
        let Some(signature) = response_signature(&request) else {
            return Ok((front.attempt(request, deadline, &|_| Ok(()), (Arc::clone(self), keys)).await?, None));
        };
        let reservation = Reservation::new(&self.responses, signature);
        loop {
            reservation.ready(deadline).await?;
            let hold = |bytes| if bytes > SMALL_BYTES { reservation.hold(RESPONSE_BYTES + bytes) } else { Ok(()) };
            let answer = match front.attempt(request.clone(), deadline, &hold, ()).await {
                Err(_) if reservation.must_repeat() => continue,
                result => result?,
            };
            let bytes = RESPONSE_BYTES + answer.memory_bytes();
            let charge =
                if changed_nothing(&answer) { reservation.finish(bytes) } else { Some(reservation.force(bytes)) };
            if charge.is_some() {
                return Ok((answer, charge));
            }
        }
    }

    /// Charges a request of many short keys, which takes far more memory than its message.
    fn charge_keys(&self, request: &Request) -> Result<Option<Charge>, Error> {
        let keys = match request.inner() {
            Request::BatchGet { keys, .. } => keys.len(),
            Request::Commit(commit) => commit.mutations.len() + commit.reads.keys.len() + commit.reads.intervals.len(),
            _ => 1,
        };
        let (bytes, pool) = (keys * KEY_BYTES, &self.budget.requests);
        let message = self.request.get().filter(|_| bytes > SMALL_BYTES);
        message.map(|message| pool.try_charge_more(message, bytes).ok_or_else(|| pool.refuse())).transpose()
    }
}

/// The [`signature`] of a request whose response can be large.
fn response_signature(request: &Request) -> Option<u64> {
    match request {
        Request::Get { key, .. } => Some(signature(key)),
        Request::BatchGet { keys, .. } => Some(signature(keys)),
        Request::Scan(scan) => {
            let shape = (scan.reverse, scan.keys_only, scan.count_only, scan.limits.rows, scan.limits.bytes);
            Some(signature((scan.interval.start(), scan.interval.end().as_key(), &scan.cursor, shape)))
        }
        Request::Changes { query, .. } => Some(signature(encode_changes_query(query))),
        Request::Write { kind: WriteKind::CompareAndSet { key, .. }, .. } => Some(signature((key, "compare"))),
        Request::InKeyspace { keyspace, request } => Some(signature((keyspace, response_signature(request)?))),
        Request::Write { .. }
        | Request::DeleteRange { .. }
        | Request::LatestCommitTs { .. }
        | Request::Settle { .. }
        | Request::Commit(_) => None,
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
    use drover_hlc::Timestamp;

    use super::*;

    #[test]
    fn a_comparison_is_repeated_only_if_it_failed() {
        assert!(changed_nothing(&Answer::Written(Outcome::CompareFailed { current: None })));
        assert!(!changed_nothing(&Answer::Written(Outcome::Written { commit_ts: Timestamp::MAX })));
    }
}
