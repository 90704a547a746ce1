//! Access keys, for S3, DynamoDB and SQS.

use std::fmt;
use std::time::Duration;

use drover_types::Error;
use drover_wire::proto::v1;

use crate::drive::malformed;
use crate::request::millis;
use crate::{Class, Client};

/// An access key that was just issued. The cluster does not show its secret again, and `Debug` leaves it out.
#[derive(Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewAccessKey {
    /// The value of `AWS_ACCESS_KEY_ID`. [`Client::extend_token`] and [`Client::revoke_token`] take it too.
    pub id: String,
    /// The value of `AWS_SECRET_ACCESS_KEY`.
    pub secret: String,
    /// When it expires.
    pub expires_unix_ms: u64,
}

impl fmt::Debug for NewAccessKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewAccessKey").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Client {
    /// Issues an access key that lasts from one second to 366 days, or else until it is revoked.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` if there is no such user, or the node has no cluster key. Unknown if a response was lost.
    pub async fn create_access_key(&self, user: &str, ttl: Option<Duration>) -> Result<NewAccessKey, Error> {
        let ttl_ms = ttl.map_or(0, millis);
        let never_expires = ttl.is_none();
        let call = self.call_any_node(|node, timeout_ms| async move {
            let request = v1::CreateTokenRequest { user: user.to_owned(), ttl_ms, never_expires, timeout_ms };
            node.auth().create_access_key(request).await
        });
        let v1::CreateAccessKeyResponse { secret, info } = call.await?;
        let info = info.ok_or_else(|| malformed(Class::NamedWrite, "an access key without an id"))?;
        Ok(NewAccessKey { id: info.id, secret, expires_unix_ms: info.expires_unix_ms })
    }

    /// Lists the access keys that have not expired, oldest first.
    ///
    /// # Errors
    /// Always definite.
    pub async fn access_keys(&self) -> Result<Vec<v1::TokenInfo>, Error> {
        let call = self.read_any_node(|node, timeout_ms| async move {
            node.auth().list_access_keys(v1::ListTokensRequest { timeout_ms }).await
        });
        Ok(call.await?.tokens)
    }
}
