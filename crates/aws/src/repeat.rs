//! The requests that an SDK may repeat after an unknown outcome.
//!
//! A program takes the status 400 for its own mistake, and a worker's loop usually ends on it. Where a repetition does
//! no harm, `OutcomeUnknownException` therefore has the status 500, which on AWS also leaves the outcome open.

use serde_json::{Map, Value};

use crate::Error;

/// Whether it is harmless if the request takes effect twice.
pub(crate) fn is_harmless(operation: &str, body: &Map<String, Value>) -> bool {
    match operation {
        // The messages of a lost receive return after their visibility timeout, and a receipt covers one delivery.
        "ReceiveMessage"
        | "DeleteMessage"
        | "DeleteMessageBatch"
        | "ChangeMessageVisibility"
        | "ChangeMessageVisibilityBatch" => true,
        "TransactWriteItems" => body.get("ClientRequestToken").is_some_and(Value::is_string),
        _ => false,
    }
}

/// Makes SDKs retry an unknown outcome. Any other error is returned unchanged.
pub(crate) fn allow(error: Error) -> Error {
    if error.cause().is_some_and(drover_kv::node::Error::is_unknown) { error.with_status(500) } else { error }
}

#[cfg(test)]
mod tests {
    use drover_kv::Reason;

    use super::*;
    use crate::Dialect::Sqs;

    #[test]
    fn an_outcome_that_sdks_retry_is_still_unknown() {
        let error = allow(drover_kv::node::Error::unknown(Reason::TimeoutIndefinite, "").into());
        assert_eq!((error.status(Sqs), error.name(Sqs)), (500, "OutcomeUnknownException"));
        assert_eq!(allow(drover_kv::node::Error::definite(Reason::DiskFull, "").into()).status(Sqs), 400);
    }

    #[test]
    fn only_a_token_makes_a_transaction_safe_to_repeat() {
        let with = |token| Map::from_iter([("ClientRequestToken".to_owned(), token)]);
        assert!(is_harmless("TransactWriteItems", &with(Value::from("t"))));
        assert!(!is_harmless("TransactWriteItems", &with(Value::Null)));
        assert!(!is_harmless("UpdateItem", &with(Value::from("t"))));
    }
}
