//! The requests that an SDK may repeat after an unknown outcome.
//!
//! A program takes the status 400 for its own mistake, and a worker's loop usually ends on it. Where a repetition does
//! no harm, `OutcomeUnknownException` therefore has the status 500, which on AWS also leaves the outcome open.

use crate::Error;

/// Whether it is harmless if the operation takes effect twice, or although its last attempt fails. The messages of a
/// lost receive return after their visibility timeout, and a receipt covers one delivery.
///
/// A transaction with a token does not qualify. An SDK reports only its last attempt's error, which would hide that the
/// first may have committed.
pub(crate) fn is_harmless(operation: &str) -> bool {
    matches!(operation.trim_end_matches("Batch"), "ReceiveMessage" | "DeleteMessage" | "ChangeMessageVisibility")
}

/// Makes SDKs retry an unknown outcome. Any other error is returned unchanged.
pub(crate) fn allow(error: Error) -> Error {
    if error.cause().is_some_and(drover_types::Error::is_unknown) { error.with_status(500) } else { error }
}

#[cfg(test)]
mod tests {
    use drover_types::Reason;

    use super::*;
    use crate::Dialect::Sqs;

    #[test]
    fn an_outcome_that_sdks_retry_is_still_unknown() {
        let error = allow(drover_types::Error::unknown(Reason::TimeoutIndefinite, "").into());
        assert_eq!((error.status(Sqs), error.name(Sqs)), (500, "OutcomeUnknownException"));
        assert_eq!(allow(drover_types::Error::definite(Reason::DiskFull, "").into()).status(Sqs), 400);
    }
}
