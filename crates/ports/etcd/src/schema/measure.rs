//! Bounds a request's decoded size before it is decoded. An empty operation is two bytes on the wire, but a hundred
//! times that in memory.

use super::{Encoded, Kind, Schema, next_field};
use crate::{Error, Result};

/// The deepest nesting of messages. It allows 32 nested Txns, each of which takes two levels.
pub(crate) const MAX_DEPTH: usize = 64;
/// Maximum nested messages and list items. A full Txn has 81,920 at the highest `etcd.max_txn_ops`.
pub(crate) const MAX_ELEMENTS: usize = 96 << 10;
/// The memory of one element, with the spare capacity of its list.
const ELEMENT_BYTES: usize = 512;

const _: () = assert!(2 * size_of::<crate::pb::RequestOp>() <= ELEMENT_BYTES);

impl Schema {
    /// The memory that the decoded `message` takes besides its keys and values.
    pub fn measure(&self, message: &[u8]) -> Result<usize> {
        let mut elements = 0;
        self.count(message, 0, &mut elements).map(|()| elements * ELEMENT_BYTES)
    }

    fn count(&self, mut message: &[u8], depth: usize, elements: &mut usize) -> Result<()> {
        while let Some((number, value)) = next_field(&mut message)? {
            let Some(field) = self.field(number) else { continue };
            match (&field.kind, value) {
                (Kind::Message(_), _) if depth == MAX_DEPTH || *elements >= MAX_ELEMENTS => {
                    return Err(Error::TOO_MANY_OPS);
                }
                (Kind::Message(schema), Encoded::Bytes(nested)) => {
                    *elements += 1;
                    schema.get().count(nested, depth + 1, elements)?;
                }
                (Kind::Enum(_), Encoded::Bytes(packed)) => *elements += packed.len(),
                _ => *elements += usize::from(field.is_repeated),
            }
            if *elements > MAX_ELEMENTS {
                return Err(Error::TOO_LARGE);
            }
        }
        Ok(())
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
        assert_eq!(measure(txn(txn(PutRequest::default(), 64), 64)), Ok(41_280 * ELEMENT_BYTES));
        assert_eq!(measure(txn(RequestOp::default(), MAX_ELEMENTS / 2)), Err(Error::TOO_MANY_OPS));
        let filters = WatchCreateRequest { filters: vec![0; MAX_ELEMENTS + 1], ..Default::default() };
        assert_eq!(Schema::named("WatchCreateRequest").measure(&filters.encode_to_vec()), Err(Error::TOO_LARGE));
    }
}
