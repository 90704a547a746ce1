//! Runs the reads of a stream's requests concurrently, so that they share round trips, and returns the results in order.
//!
//! Only the first request in the queue retries, or keeps a large result. Any other gives up, and runs again in its turn.

use std::collections::VecDeque;

use tokio_util::task::AbortOnDropHandle;

use super::outage::OnOutage;
use super::request::prepare;
use super::watches::{Input, Source};
use crate::pb::watch_request::RequestUnion;
use crate::{Call, Error, Result};

const MAX_REQUESTS: usize = 256;
/// No pool is charged for the queue, so it holds at most one request and one event that are larger than this.
const SMALL_BYTES: usize = 1 << 10;

/// Returns `None` if it gave up. As a task, it finishes even if the client stalls.
type Task = AbortOnDropHandle<Option<Result<Input>>>;

/// A request that could not be read stays in the queue as its error, and ends the stream in its turn.
#[derive(Default)]
pub(super) struct Pipeline(VecDeque<Result<(Box<RequestUnion>, Task)>>);

impl Pipeline {
    pub(super) fn has_capacity(&self) -> bool {
        self.0.len() < MAX_REQUESTS
            && self.0.back().is_none_or(|last| matches!(last, Ok((request, _)) if request.encoded_len() <= SMALL_BYTES))
    }

    pub(super) fn push(&mut self, call: &Call, request: Result<RequestUnion>, on_outage: OnOutage) {
        let is_first = self.0.is_empty();
        self.0.push_back(request.map(|request| (Box::new(request.clone()), spawn(call, request, on_outage, is_first))));
    }

    /// Returns `None` at once if the queue is empty. Loses nothing if it is cancelled.
    pub(super) async fn next(&mut self, call: &Call, on_outage: OnOutage) -> Option<Result<Input>> {
        while let Ok((request, task)) = self.0.front_mut()? {
            if let Some(input) = (&mut *task).await.unwrap_or(Some(Err(Error::STOPPED))) {
                self.0.pop_front();
                return Some(input);
            }
            *task = spawn(call, RequestUnion::clone(request), on_outage, true);
        }
        self.0.pop_front()?.err().map(Err)
    }
}

fn spawn(call: &Call, request: RequestUnion, on_outage: OnOutage, is_first: bool) -> Task {
    let call = call.renewed();
    AbortOnDropHandle::new(tokio::spawn(async move {
        loop {
            match prepare(call.renewed(), request.clone()).await {
                Ok(input) => return (is_first || is_small(&input)).then_some(Ok(input)),
                Err(_) if !is_first => return None,
                Err(error) => {
                    if let Err(error) = on_outage.back_off(error).await {
                        return Some(Err(error));
                    }
                }
            }
        }
    }))
}

fn is_small(input: &Input) -> bool {
    let Input::Create { source: Source::Unchanged { events, .. }, .. } = input else { return true };
    events.iter().map(prost::Message::encoded_len).sum::<usize>() <= SMALL_BYTES
}
