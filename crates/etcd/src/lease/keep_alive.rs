//! `LeaseKeepAlive`.

use std::pin::pin;
use std::time::Duration;

use drover_etcdtypes::row::{Lease, renewal_key};
use drover_front::trace::{self, Command, RequestResult};
use drover_kv::Expectation;
use futures::{FutureExt, StreamExt};
use tokio::time::{Instant, sleep};

use super::{finish_revocation, read_latest, swap};
use crate::{Call, Error, PROTOCOL, Requests, Responses, Result, pb};

/// The renewals that one stream runs at once. 10,000 ten-second leases need this many if each takes 85 ms.
const CONCURRENT_RENEWALS: usize = 256;
/// The memory that a renewal is charged while it runs or waits for a retry.
const RENEWAL_BYTES: usize = 2 << 10;
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Responds in the order of the requests, and ends after the last response.
pub(crate) fn keep_alive(
    call: Call,
    requests: Requests<pb::LeaseKeepAliveRequest>,
) -> Responses<pb::LeaseKeepAliveResponse> {
    let renewals = requests.map(move |request| {
        let call = call.renewed();
        // Spawn the renewal, so that it finishes and frees its admission slot even if the client stops reading
        // responses.
        let (task, response) = async move { traced(&call, request?.id).await }.remote_handle();
        tokio::spawn(task);
        response
    });
    renewals.buffered(CONCURRENT_RENEWALS).boxed()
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
    let _charge = call.session.memory().receive(RENEWAL_BYTES)?;
    let is_transient = |error: &Error| [Error::TIMED_OUT, Error::NO_LEADER, Error::TOO_MANY_REQUESTS].contains(error);
    loop {
        match try_renew(call, id).await {
            Err(error) if is_transient(&error) && Instant::now() + RETRY_DELAY < call.deadline => {}
            result => return result,
        }
        sleep(RETRY_DELAY).await;
    }
}

pub(super) async fn try_renew(call: &Call, id: i64) -> Result<pb::LeaseKeepAliveResponse> {
    if let Some(row) = read_latest(call, renewal_key(id)).await? {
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
