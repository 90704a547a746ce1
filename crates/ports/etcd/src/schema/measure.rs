//! Bounds a request's decoded size before it is decoded. An empty operation is two bytes on the wire, but a hundred
//! times that in memory.

use drover_kit::socket::protobuf::CountError;

use super::{Schema, malformed};
use crate::{Error, Result};

/// Maximum list items at all levels. A full Txn has 49,152 at the highest `etcd.max_txn_ops`.
pub(crate) const MAX_ELEMENTS: usize = 96 << 10;
/// The memory of one item, with the spare capacity of its list.
const ELEMENT_BYTES: usize = 512;

const _: () = assert!(2 * size_of::<crate::pb::RequestOp>() <= ELEMENT_BYTES);

impl Schema {
    /// The memory that the decoded `message` takes besides its keys and values. The count's limit on depth allows 32
    /// nested Txns, each of which takes two levels.
    pub fn measure(&self, message: &[u8]) -> Result<usize> {
        match self.shape.count_items(message, MAX_ELEMENTS) {
            Ok(items) => Ok(items * ELEMENT_BYTES),
            Err(CountError::TooMany) if self.name == "TxnRequest" => Err(Error::TOO_MANY_OPS),
            Err(CountError::TooMany) => Err(Error::TOO_LARGE),
            Err(CountError::Malformed(cause)) => Err(malformed(cause)),
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::pb::{Compare, PutRequest, RequestOp, TxnRequest, WatchCreateRequest};

    fn txn(op: impl Into<RequestOp>, count: usize) -> TxnRequest {
        let ops = vec![op.into(); count];
        TxnRequest { compare: vec![Compare::default(); count], success: ops.clone(), failure: ops }
    }

    #[test]
    fn the_widest_txn_of_txns_passes_and_longer_lists_do_not() {
        let measure = |txn: TxnRequest| Schema::named("TxnRequest").measure(&txn.encode_to_vec());
        assert_eq!(measure(txn(txn(PutRequest::default(), 64), 64)), Ok(24_768 * ELEMENT_BYTES));
        assert_eq!(measure(txn(RequestOp::default(), MAX_ELEMENTS / 2)), Err(Error::TOO_MANY_OPS));
        let filters = WatchCreateRequest { filters: vec![0; MAX_ELEMENTS + 1], ..Default::default() };
        assert_eq!(Schema::named("WatchCreateRequest").measure(&filters.encode_to_vec()), Err(Error::TOO_LARGE));
    }
}
