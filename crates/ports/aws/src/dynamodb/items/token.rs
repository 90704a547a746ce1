//! The `ClientRequestToken` that makes `TransactWriteItems` idempotent.
//!
//! The transaction reads the token's row and writes it, so at most one attempt commits, on whichever node. The row's value
//! is a format byte and the SHA-256 of `TransactItems`, as compact JSON with sorted members.

use bytes::Bytes;
use drover_kit::adapter::Txn;
use ring::digest::{Context, SHA256};
use serde_json::Value as Json;

use super::bulky::canonical;
use super::change::YIELD_BYTES;

const FORMAT: u8 = 1;
const LIFETIME_MS: u64 = 600_000;

pub(super) struct Token {
    pub row: Bytes,
    value: Bytes,
}

/// Which request, if any, has already committed with a token.
pub(super) enum TokenUse {
    Unused,
    SameRequest,
    OtherRequest,
}

impl Token {
    /// Computes the digest of `actions`, which must not be empty.
    pub async fn new(row: Bytes, actions: &[Json]) -> crate::Result<Self> {
        let mut digest = Context::new(&SHA256);
        for (index, action) in actions.iter().enumerate() {
            let json = canonical(action)?;
            digest.update(if index == 0 { b"[" } else { b"," });
            digest.update(&json);
            if json.len() >= YIELD_BYTES {
                tokio::task::yield_now().await;
            }
        }
        digest.update(b"]");
        Ok(Self { row, value: [&[FORMAT], digest.finish().as_ref()].concat().into() })
    }

    /// Records the token if it is unused.
    pub async fn claim(&self, txn: &mut Txn) -> drover_kit::adapter::Result<TokenUse> {
        match txn.get(&self.row).await? {
            None => txn.put_for(self.row.clone(), self.value.clone(), LIFETIME_MS).map(|()| TokenUse::Unused),
            Some(row) if row.value == self.value => Ok(TokenUse::SameRequest),
            Some(_) => Ok(TokenUse::OtherRequest),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_value_is_stable_and_ignores_the_order_of_members() {
        for action in [r#"{"a":"1","b":"2"}"#, r#"{ "b": "2", "a": "\u0031" }"#] {
            let token = futures::executor::block_on(Token::new(Bytes::new(), &[action.parse().unwrap()])).unwrap();
            assert_eq!(
                format!("{:x}", token.value),
                "01bf25ecbb962fde6043ceac5fd6212e6e84190155862edda5433e68561e02f7c2"
            );
        }
    }
}
