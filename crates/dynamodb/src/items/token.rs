//! The client token of a transaction.
//!
//! The transaction reads the token's row and writes it, so at most one attempt commits, on whichever node. The row's value
//! is a format byte and the SHA-256 of `TransactItems`, as compact JSON with sorted members.

use bytes::Bytes;
use drover_adapter::Txn;
use ring::digest::{SHA256, digest};
use serde_json::Value as Json;

const FORMAT: u8 = 1;
const LIFETIME_MS: u64 = 600_000;

pub(super) struct Token {
    pub row: Bytes,
    value: Bytes,
}

/// What has committed with a token.
pub(super) enum Earlier {
    Nothing,
    SameRequest,
    OtherRequest,
}

impl Token {
    pub fn new(row: Bytes, actions: &[Json]) -> Self {
        let json = serde_json::to_vec(actions).expect("a value has only string keys");
        Self { row, value: [&[FORMAT], digest(&SHA256, &json).as_ref()].concat().into() }
    }

    /// Records the token if it is unused.
    pub async fn claim(&self, txn: &mut Txn) -> drover_adapter::Result<Earlier> {
        match txn.get(&self.row).await? {
            None => txn.put_for(self.row.clone(), self.value.clone(), LIFETIME_MS).map(|()| Earlier::Nothing),
            Some(row) if row.value == self.value => Ok(Earlier::SameRequest),
            Some(_) => Ok(Earlier::OtherRequest),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_value_is_stable_and_ignores_the_order_of_members() {
        for action in [r#"{"a":"1","b":"2"}"#, r#"{ "b": "2", "a": "\u0031" }"#] {
            let token = Token::new(Bytes::new(), &[action.parse().unwrap()]);
            assert_eq!(
                format!("{:x}", token.value),
                "01bf25ecbb962fde6043ceac5fd6212e6e84190155862edda5433e68561e02f7c2"
            );
        }
    }
}
