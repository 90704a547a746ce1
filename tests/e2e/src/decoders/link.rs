//! Decoders for link frames, which carry all group traffic between nodes.

use drover_transport::fuzzing as transport;
use drover_wire::proto::v1;
use drover_wire::{decode_group_request, decode_group_response, encode_group_request, encode_group_response};
use prost::Message;

use super::{golden, message};

/// Whether the bytes are a frame whose messages all decode.
pub(super) fn frame(bytes: &[u8]) -> bool {
    let Ok(frame) = v1::LinkFrame::decode(bytes) else { return false };
    frame.messages.into_iter().filter_map(|message| message.body).all(body)
}

fn body(body: v1::link_message::Body) -> bool {
    use v1::link_message::Body;
    match body {
        Body::GroupRequest(request) => {
            message::<v1::GroupRequest, _, _>(&request.encode_to_vec(), decode_group_request, encode_group_request)
        }
        // A malformed response decodes to an error, so every response is accepted.
        Body::GroupResponse(mut response) => {
            drop(drover_wire::take_newer_routes(&mut response));
            let decoded = decode_group_response(response);
            let again = encode_group_response(decoded.clone());
            if decoded.is_ok() {
                assert_eq!(decode_group_response(again), decoded);
            }
            true
        }
        Body::TimestampResponse(response) => {
            if let Some(v1::timestamp_response::Body::Error(status)) = response.body {
                drop(drover_wire::status_bytes_to_error(&status));
            }
            true
        }
        Body::TimestampRequest(_)
        | Body::VotePoll(_)
        | Body::VotePollResponse(_)
        | Body::AppendOpen(_)
        | Body::AppendRequest(_)
        | Body::AppendResponse(_)
        | Body::AppendClose(_)
        | Body::RaftRequest(_)
        | Body::RaftResponse(_) => transport::raft_body(&body),
    }
}

/// Returns one frame for each kind of message.
pub(super) fn frames() -> Vec<Vec<u8>> {
    use v1::link_message::Body;
    let requests = golden::messages("GroupRequest").map(Body::GroupRequest);
    let bodies = requests.chain(golden::messages("GroupResponse").map(Body::GroupResponse));
    let frames = bodies.map(|body| v1::LinkFrame { messages: vec![v1::LinkMessage { id: 1, body: Some(body) }] });
    golden::accepted(frames.chain(golden::messages("LinkFrame")), frame)
}
