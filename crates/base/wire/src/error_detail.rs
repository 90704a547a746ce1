//! Carries an error's [`Detail`] in the metadata of `google.rpc.ErrorInfo`, which `docs/reference/errors.md` describes.
//!
//! There are two exceptions. A denial has its own name in `ErrorInfo.reason`. A key's position matters only between
//! nodes, and is a field of the group's response.

use std::collections::HashMap;

use drover_types::{Detail, Error, GroupId, LostMajority, NodeId};
use tonic_types::ErrorInfo;

use crate::proto::v1;

const DETAIL: &str = "detail";
const MAJORITY_FIELDS: [&str; 4] = ["node", "reached", "replicas", "group"];

/// The details that travel as a name alone.
const NAMED: [Detail; 7] = [
    Detail::RightsUnconfirmed,
    Detail::OverQuota,
    Detail::FeedNotFound,
    Detail::FeedBroken,
    Detail::FeedTakenOver,
    Detail::FeedAcknowledged,
    Detail::FeedOtherOwner,
];

pub(crate) fn encode(error: &Error, metadata: &mut HashMap<String, String>) {
    if let Some(Detail::NoMajority(lost)) = error.detail() {
        let numbers = [lost.node.0, lost.reached, lost.replicas, lost.group.0].map(|number| number.to_string());
        metadata.extend(MAJORITY_FIELDS.map(str::to_owned).into_iter().zip(numbers));
    }
    if let Some(name) = error.detail().and_then(Detail::name) {
        metadata.insert(DETAIL.to_owned(), name.to_owned());
    }
}

/// Returns `None` if there is no detail that this build knows.
pub(crate) fn decode(info: &ErrorInfo) -> Option<Detail> {
    match info.metadata.get(DETAIL).unwrap_or(&info.reason).as_str() {
        "UNAUTHENTICATED" => Some(Detail::Unauthenticated),
        "PERMISSION_DENIED" => Some(Detail::PermissionDenied),
        "NO_MAJORITY" => {
            let [node, reached, replicas, group] = MAJORITY_FIELDS.map(|name| info.metadata.get(name)?.parse().ok());
            Some(Detail::NoMajority(LostMajority::new(NodeId(node?), reached?, replicas?, GroupId(group?))))
        }
        sent => NAMED.into_iter().find(|detail| detail.name() == Some(sent)),
    }
}

pub(crate) fn encode_key(error: &Error) -> Option<v1::ErrorKey> {
    let Detail::Key(key) = error.detail()? else { return None };
    Some(v1::ErrorKey { start: key.start as u64, end: key.end as u64 })
}

/// Adds the key's position to `error`, whose message may have been cut short on the way.
pub(crate) fn decode_key(error: Error, key: Option<v1::ErrorKey>) -> Error {
    match key.map(|key| key.start as usize..error.message.len().min(key.end as usize)) {
        Some(key) if error.message.get(key.clone()).is_some() => error.with_detail(Detail::Key(key)),
        Some(_) | None => error,
    }
}

#[cfg(test)]
mod tests {
    use drover_types::Reason;

    use super::*;
    use crate::{decode_group_response, encode_group_response, error_to_status, status_to_error};

    #[test]
    fn a_detail_arrives_whatever_the_message_says() {
        let lost = Detail::NoMajority(LostMajority::new(NodeId(4), 1, 3, GroupId(2)));
        let others = [lost, Detail::Unauthenticated, Detail::PermissionDenied];
        for detail in NAMED.into_iter().chain(others) {
            let error = Error::definite(Reason::FailedPrecondition, "reworded").with_detail(detail);
            assert_eq!(status_to_error(&error_to_status(&error)), error);
        }
    }

    #[test]
    fn the_key_arrives_in_any_sentence() {
        let error = Error::naming_key(Reason::TxnConflict, "reworded, with ", "aé".as_bytes(), " inside");
        assert_eq!(decode_group_response(encode_group_response(Err(error.clone()))).unwrap_err(), error);
    }

    #[test]
    fn a_position_outside_the_message_is_harmless() {
        for (start, end, expected) in [(2, 9, Some(Detail::Key(2..3))), (1, 3, None), (3, 2, None), (7, 9, None)] {
            let error = decode_key(Error::definite(Reason::Locked, "ék"), Some(v1::ErrorKey { start, end }));
            assert_eq!(error.detail(), expected.as_ref());
        }
    }
}
