//! `LeaseKeepAlive`.

use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

use drover_etcdtypes::row::{Lease, renewal_key};
use drover_front::budget::Charge;
use drover_front::trace::{self, Command, RequestResult};
use drover_types::Expectation;
use futures::{StreamExt, stream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::queue::{Queue, Slot};
use super::{finish_revocation, swap};
use crate::{Call, Error, PROTOCOL, Requests, Responses, Result, pb};

/// The renewals that one stream runs at once. 10,000 ten-second leases need this many if each takes 85 ms.
const CONCURRENT_RENEWALS: usize = 256;
/// The memory that a renewal is charged while it runs or waits for a retry.
const RENEWAL_BYTES: usize = 2 << 10;
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// A stream's queue is charged in blocks of this size. The first is free, so that renewals continue without memory.
const BLOCK_BYTES: usize = 32 << 10;
/// 8 MiB hold 10,000 leases with 40 requests each. A stream with a full queue reads no further requests.
const MAX_BLOCKS: usize = 256;

type Response = Result<pb::LeaseKeepAliveResponse>;

/// Responds to every request in order, and ends after the last response.
pub(crate) fn keep_alive(
    call: Call,
    requests: Requests<pb::LeaseKeepAliveRequest>,
) -> Responses<pb::LeaseKeepAliveResponse> {
    let (charges, running) = Default::default();
    let mut driver = Driver { call, requests: Some(requests), failure: None, queue: Queue::new(), charges, running };
    stream::poll_fn(move |cx| driver.poll_response(cx)).boxed()
}

struct Driver {
    call: Call,
    /// `None` after their end.
    requests: Option<Requests<pb::LeaseKeepAliveRequest>>,
    /// The error that ended the requests. It follows the last response.
    failure: Option<Error>,
    queue: Queue<Response>,
    charges: Vec<Charge>,
    /// Renewals are tasks, so that they finish and free their admission slots even if the client stops reading.
    running: JoinSet<(Slot<Response>, Response)>,
}

impl Driver {
    fn poll_response(&mut self, cx: &mut Context<'_>) -> Poll<Option<Response>> {
        // Read first, so that each renewal serves as many requests as possible.
        while self.has_space()
            && let Some(requests) = &mut self.requests
            && let Poll::Ready(next) = requests.poll_next_unpin(cx)
        {
            match next {
                Some(Ok(request)) => self.queue.push(request.id),
                end => {
                    self.requests = None;
                    self.failure = end.and_then(Result::err);
                }
            }
        }
        loop {
            self.start_renewals();
            let Poll::Ready(Some(finished)) = self.running.poll_join_next(cx) else { break };
            let (slot, response) = finished.map_err(|_| Error::STOPPED)?;
            slot.get_or_init(|| response);
        }
        match self.queue.pop() {
            Some(response) => Poll::Ready(Some(response)),
            None if self.requests.is_none() && self.queue.is_empty() => Poll::Ready(self.failure.take().map(Err)),
            None => Poll::Pending,
        }
    }

    /// Without memory, renewals run one at a time, because an error would end the stream for all of its leases.
    fn start_renewals(&mut self) {
        while self.running.len() < CONCURRENT_RENEWALS && self.queue.has_waiting() {
            let charge = self.call.session.memory().receive(RENEWAL_BYTES).ok();
            if charge.is_none() && !self.running.is_empty() {
                return;
            }
            let call = self.call.renewed();
            let (id, slot) = self.queue.start().expect("a renewal is waiting");
            self.running.spawn(async move {
                let _charge = charge;
                (slot, traced(&call, id).await)
            });
        }
    }

    /// Adjusts the charges to the size of the queue, and returns whether they cover another request.
    fn has_space(&mut self) -> bool {
        let blocks = self.queue.bytes() / BLOCK_BYTES;
        self.charges.truncate(blocks);
        if self.charges.len() < blocks.min(MAX_BLOCKS) {
            self.charges.extend(self.call.session.memory().backlog().try_charge(BLOCK_BYTES));
        }
        self.charges.len() == blocks
    }
}

/// Renews a lease, and records that as a separate command in traces and metrics.
async fn traced(call: &Call, id: i64) -> Result<pb::LeaseKeepAliveResponse> {
    let mut command = Command::start(call.session.memory(), PROTOCOL, "LeaseKeepAlive");
    let result = command.run(pin!(renew(call, id))).await;
    command.finish(result.as_ref().map_or_else(Error::result, |_| RequestResult::Ok));
    result
}

/// Renews a lease. Transient errors are retried until the deadline, because an error would end the stream that keeps
/// all of the client's leases alive. Renewing twice is harmless.
async fn renew(call: &Call, id: i64) -> Result<pb::LeaseKeepAliveResponse> {
    trace::identify(&call.session);
    loop {
        match try_renew(call, id).await {
            Err(error) if error.is_transient() && Instant::now() + RETRY_DELAY < call.deadline => {}
            result => return result,
        }
        sleep(RETRY_DELAY).await;
    }
}

pub(super) async fn try_renew(call: &Call, id: i64) -> Result<pb::LeaseKeepAliveResponse> {
    if let Some(row) = call.reader().get(renewal_key(id)).await? {
        let ttl = Lease::decode(row.value.clone())?.ttl_seconds;
        // Rewrite the same value: the new commit timestamp is the renewal. Comparing the value instead of the version
        // lets concurrent renewals all succeed.
        if let Some(at) = swap(call, renewal_key(id), Expectation::Value(row.value.clone()), Some(row.value)).await? {
            return Ok(pb::LeaseKeepAliveResponse { header: call.at(at).header(), id, ttl });
        }
    }
    finish_revocation(call, id).await?;
    Ok(pb::LeaseKeepAliveResponse { header: call.header().await?, id, ttl: 0 })
}
