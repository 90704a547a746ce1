//! Answers an administrator's question about a request that any user may have sent.
//!
//! Each user has its own idempotency keys and transaction ids, and a question names no sender. Under the administrator's
//! own id, another user's applied write would look as if it had never been sent. So unless that id finds the request,
//! the question is repeated under the id of every user.

use std::time::{Duration, Instant};

use drover_kv::Reason;
use drover_kv::node::Error;
use futures::future::try_join_all;

use super::Session;
use crate::source::read_access;

/// How many users are asked at a time.
const CONCURRENT_USERS: usize = 16;
/// The weight of an answer that ends the search.
pub(super) const FOUND: u8 = u8::MAX;

/// How to ask about a request.
pub(super) struct Question<T> {
    /// Whether asking also prevents the request.
    pub writes: bool,
    /// Of the users' answers, the heaviest counts.
    pub weight: fn(&T) -> u8,
}

impl Session {
    /// Calls `ask` with the owner of the caller's ids and the time that is left, and for an administrator with the other
    /// owners too.
    pub(super) async fn ask_senders<T, F: Future<Output = Result<T, Error>>>(
        &self,
        Question { writes, weight }: Question<T>,
        deadline: Instant,
        ask: impl Fn(Option<String>, Duration) -> F,
    ) -> Result<T, Error> {
        let left = || deadline.saturating_duration_since(Instant::now());
        let own = self.caller.owner().0.map(str::to_owned);
        let mut best = ask(own.clone(), left()).await?;
        if weight(&best) == FOUND || !self.caller.speaks_for_all() {
            return Ok(best);
        }
        let failed = |error: Error| if writes { unfinished(error) } else { error };
        let (access, _) = read_access(self.front()?.coordinator(), u32::MAX, deadline).await.map_err(failed)?;
        let mut others = Vec::from_iter(access.users.into_keys().map(Some).chain([None]));
        others.retain(|owner| *owner != own);
        while !others.is_empty() && weight(&best) != FOUND {
            let batch = others.split_off(others.len().saturating_sub(CONCURRENT_USERS));
            let asked = Vec::from_iter(batch.into_iter().map(|owner| ask(owner, left())));
            for answer in try_join_all(asked).await.map_err(failed)? {
                if weight(&answer) > weight(&best) {
                    best = answer;
                }
            }
        }
        Ok(best)
    }
}

/// A definite error would claim that nothing was changed.
fn unfinished(error: Error) -> Error {
    if error.reason == Reason::IdempotencyExpired {
        return error;
    }
    let message = format!("the request is settled for only some of the users ({}); repeat this call", error.name());
    Error::unknown(Reason::TimeoutIndefinite, message)
}
