//! Prevents a misleading answer when an administrator asks for the outcome of another user's request.
//!
//! Idempotency keys and transaction ids are scoped per user, and an outcome query names no user, so the answer is
//! always about the caller's own request. An administrator may mean another user's applied write, which would then look
//! as if it was never sent. So unless the administrator's own request is found, the node repeats the query for every
//! user. If another user's request got further, the id is ambiguous, and the node returns an error with both outcomes.

use std::time::{Duration, Instant};

use drover_types::{Error, Reason};
use futures::future::try_join_all;

use super::Session;
use crate::source::read_access;

/// How many users are asked at a time.
const CONCURRENT_USERS: usize = 16;
/// The highest weight: the request was found, so other users need not be checked.
pub(super) const FOUND: u8 = u8::MAX;

/// How to ask about a request.
pub(super) struct Question<T> {
    /// Whether the query also writes, to keep the request from applying later.
    pub writes: bool,
    /// Returns a weight that ranks how far the request got, and a description for the error message.
    pub weigh: fn(&T) -> (u8, String),
}

impl Session {
    /// Calls `ask` with the owner of the caller's ids and the remaining time. For an administrator, also calls it for
    /// every other user to detect an ambiguous id. Returns the answer about the caller's own request.
    pub(super) async fn ask_senders<T, F: Future<Output = Result<T, Error>>>(
        &self,
        Question { writes, weigh }: Question<T>,
        deadline: Instant,
        ask: impl Fn(Option<String>, Duration) -> F,
    ) -> Result<T, Error> {
        let left = || deadline.saturating_duration_since(Instant::now());
        let own = self.caller.owner().0.map(str::to_owned);
        let answer = ask(own.clone(), left()).await?;
        let (weight, fate) = weigh(&answer);
        if weight == FOUND || !self.caller.speaks_for_all() {
            return Ok(answer);
        }
        let failed = |error: Error| if writes { unfinished(error) } else { error };
        let (access, _) = read_access(self.front()?.coordinator(), u32::MAX, deadline).await.map_err(failed)?;
        let mut others = Vec::from_iter(access.users.into_keys().map(Some).chain([None]));
        others.retain(|owner| *owner != own);
        for batch in others.chunks(CONCURRENT_USERS) {
            let asked = Vec::from_iter(batch.iter().cloned().map(|owner| ask(owner, left())));
            let answers = try_join_all(asked).await.map_err(failed)?;
            let found = batch.iter().zip(answers.iter().map(weigh)).find(|(_, (other, _))| *other > weight);
            if let Some((owner, (_, other_fate))) = found {
                let message = format!(
                    "the id is ambiguous: the request of user {} {other_fate}, and your own {fate}; no data was \
                     changed; if you meant a third user's request, ask as that user",
                    owner.as_deref().unwrap_or("root")
                );
                return Err(Error::definite(Reason::FailedPrecondition, message));
            }
        }
        Ok(answer)
    }
}

/// Reports an unknown outcome, because the request is already settled for some users. A definite error would claim that
/// nothing was changed.
fn unfinished(error: Error) -> Error {
    if error.reason == Reason::IdempotencyExpired {
        return error;
    }
    let message = format!("the request is settled for only some of the users ({}); repeat this call", error.name());
    Error::unknown(Reason::TimeoutIndefinite, message)
}
