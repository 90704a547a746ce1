//! The fuzz entry point for the port's own decoding.

use drover_wire::proto::v1;
use drover_wire::proto::v1::session_call::Call;
use prost::Message;

use super::session_calls::next_call;
use crate::access::shape_of;

/// Decodes a message of a session call by call, as the port does.
///
/// # Panics
/// If the result differs from that of decoding it as a whole, or the count of its list items is too low.
pub fn session_message(bytes: &[u8]) -> Option<v1::SessionRequest> {
    let mut rest = bytes;
    let calls = std::iter::from_fn(|| next_call(&mut rest).transpose());
    let calls: Option<Vec<_>> = calls.map(|call| v1::SessionCall::decode(call.ok()?).ok()).collect();
    let counted = shape_of(".drover.v1.SessionRequest").count_items(bytes, usize::MAX);
    let whole = v1::SessionRequest::decode(bytes).ok()?;
    assert_eq!(calls.as_ref(), Some(&whole.calls));
    let items = whole.calls.iter().map(|call| match &call.call {
        Some(Call::BatchGet(get)) => 1 + get.keys.len(),
        Some(Call::Commit(commit)) => 1 + commit.mutations.len() + commit.read_keys.len() + commit.read_ranges.len(),
        _ => 1,
    });
    assert!(counted.expect("the message is valid") >= items.sum::<usize>());
    Some(whole)
}
