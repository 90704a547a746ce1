//! Limits and charges the list items of a request before it is decoded, since they can take a hundred times their
//! encoded size.

use std::sync::Arc;

use drover_front::Received;
use drover_kit::socket::Flow;
use drover_kit::socket::protobuf::{CountError, Shape};
use drover_types::{Error, Limits, Reason};

use crate::services::unread;

/// The items that a request may have whatever the limits on transactions are. It covers the management services.
const BASE_ITEMS: usize = 1 << 16;

/// The limit on the list items of a connection's requests.
#[derive(Clone)]
pub(super) struct ListLimit {
    pub flow: Arc<Flow>,
    pub max_items: usize,
}

/// The most list items in one request. It fits a transaction of up to twice the limits, so the error for such a request
/// can name the limit and the excess.
pub(super) fn max_items(limits: &Limits) -> usize {
    2 * (limits.txn_mutations + limits.txn_reads) + BASE_ITEMS
}

impl ListLimit {
    /// Adds the memory of the items in `request` to the `charge` of its message.
    ///
    /// # Errors
    /// The request must then not be decoded. All errors are definite.
    pub(super) fn admit(&self, shape: Shape<'_>, request: &[u8], charge: Received) -> Result<Received, Error> {
        let items = shape.count_items(request, self.max_items).map_err(|error| refusal(error, self.max_items))?;
        self.flow.memory().receive_items(charge, items)
    }
}

pub(super) fn refusal(error: CountError, max_items: usize) -> Error {
    match error {
        CountError::Malformed(cause) => unread::malformed_error(cause),
        CountError::TooMany => {
            let message = format!(
                "the request has more than {max_items} keys, mutations or other list items, and was not decoded; \
                 nothing was changed; send fewer at a time (txn.max_reads, txn.max_mutations)"
            );
            Error::definite(Reason::BatchTooLarge, message)
        }
    }
}
