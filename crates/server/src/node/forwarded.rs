//! Serves an operation that another node forwarded, within the memory budget.

use std::time::{Duration, Instant};

use drover_front::budget::{Budget, Charge, Reservation, SMALL_BYTES, signature};
use drover_transport::NodeService;
use drover_types::Error;
use drover_wire::proto::storage::v1::operation::Kind;
use drover_wire::proto::v1::{self, group_request, group_response};
use prost::Message;

/// Runs `request` on `service`, and returns its response with the charge. Small messages always pass: links limit their
/// number, and they include the steps that keep transactions and moves alive.
///
/// # Errors
/// A definite `OVERLOADED`, which the sender retries.
pub async fn serve(
    service: &impl NodeService,
    budget: &Budget,
    request: v1::GroupRequest,
) -> Result<(v1::GroupResponse, Charge), Error> {
    let requests = &budget.peer_requests;
    let responses = &budget.peer_responses;
    let _request = match request.encoded_len() {
        bytes @ ..=SMALL_BYTES => requests.force(bytes),
        bytes => requests.try_charge(bytes).ok_or_else(|| requests.refuse())?,
    };
    let Some(signature) = response_signature(&request) else {
        let response = service.group_call(request).await;
        let charge = responses.force(response.encoded_len());
        return Ok((response, charge));
    };
    let arrived = Instant::now();
    let reservation = Reservation::new(responses, signature);
    loop {
        // Leave half of the time for the transfer, or a full queue would send only responses that arrive too late.
        reservation.ready(arrived + Duration::from_millis(u64::from(request.timeout_ms / 2))).await?;
        let waited_ms = u32::try_from(arrived.elapsed().as_millis()).unwrap_or(u32::MAX);
        let timeout_ms = request.timeout_ms.saturating_sub(waited_ms);
        let response = service.group_call(v1::GroupRequest { timeout_ms, ..request.clone() }).await;
        let bytes = response.encoded_len();
        let charge = match response.body {
            Some(group_response::Body::Error(_)) => Some(responses.force(bytes)),
            // This includes every comparison that succeeded, which must not run again.
            _ if bytes <= SMALL_BYTES => Some(reservation.force(bytes)),
            _ => reservation.finish(bytes),
        };
        if let Some(charge) = charge {
            return Ok((response, charge));
        }
    }
}

/// The [`signature`] of an operation whose response can hold values.
fn response_signature(request: &v1::GroupRequest) -> Option<u64> {
    match request.body.as_ref()? {
        group_request::Body::Get(get) => Some(signature(&get.key)),
        group_request::Body::WatchRead(read) => Some(signature(&read.spans)),
        group_request::Body::BatchGet(get) | group_request::Body::PrimaryGet(get) => Some(signature(&get.keys)),
        group_request::Body::Scan(scan) | group_request::Body::PrimaryScan(scan) => {
            Some(signature(v1::GroupScan { read_ts: 0, ..scan.clone() }))
        }
        group_request::Body::Changes(query) | group_request::Body::Export(query) => Some(signature(query)),
        group_request::Body::Write(write) => match write.operation.as_ref()?.kind.as_ref()? {
            Kind::CompareAndSet(compare) => Some(signature((&compare.key, "compare"))),
            _ => None,
        },
        _ => None,
    }
}
