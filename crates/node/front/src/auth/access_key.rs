//! Access keys, whose holders sign requests with a secret that they never send.
//!
//! ```text
//! id     = "DRVK" | 16 hex digits
//! secret = HMAC(cluster key, id)
//! row    = a token whose hash is "drover-accesskey" | the cluster key's id (16 bytes)
//! ```
//!
//! Keys therefore expire, are revoked and are exported as tokens are. Neither passes for the other, since it is infeasible
//! to find a text whose SHA-256 starts with those 128 bits.

use std::net::SocketAddr;
use std::sync::Arc;

use drover_catalog::access::{TokenHash, TokenId};
use drover_tls::{Certificates, ClusterKey};
use drover_types::{Error, Reason};
use tokio::time::Instant;

use super::caller::CONFIRM_TIMEOUT;
use super::policy::{Principal, unproven};
use super::token::Bearer;
use super::{Authority, Credentials};
use crate::{Connection, Session};

/// The start of every access key's id.
pub const PREFIX: &str = "DRVK";
const MARK: &[u8; 16] = b"drover-accesskey";

/// What a token's row stands for, as its hash tells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CredentialKind {
    /// A bearer token, whose text has the hash.
    Token,
    /// An access key.
    AccessKey {
        /// The id of the cluster key from which its secret derives.
        cluster_key: u128,
    },
}

impl CredentialKind {
    /// Decodes the hash of a row.
    pub fn of(hash: &TokenHash) -> Self {
        match hash.0.split_last_chunk() {
            Some((mark, id)) if mark == MARK => Self::AccessKey { cluster_key: u128::from_be_bytes(*id) },
            _ => Self::Token,
        }
    }

    /// Whether it is an access key, of any cluster key.
    pub fn is_access_key(self) -> bool {
        matches!(self, Self::AccessKey { .. })
    }

    fn is_issued_by(self, key: &ClusterKey) -> bool {
        self == Self::AccessKey { cluster_key: key.id() }
    }
}

/// The id of a token or an access key, as users know it.
pub fn public_id(id: TokenId, hash: &TokenHash) -> String {
    format!("{}{id}", if CredentialKind::of(hash).is_access_key() { PREFIX } else { "" })
}

fn row_hash(key: &ClusterKey) -> TokenHash {
    TokenHash([*MARK, key.id().to_be_bytes()].as_flattened().try_into().expect("each half has 16 bytes"))
}

/// An existing access key that a request names. Its id is public, so this proves nothing.
pub struct Claim<'a> {
    connection: &'a Connection,
    bearer: Bearer,
    secret: String,
    remote: Option<SocketAddr>,
}

impl<'a> Claim<'a> {
    pub(crate) async fn new(connection: &'a Connection, credentials: Credentials<'_>, id: &str) -> Result<Self, Error> {
        let authority = connection.authority();
        let remote = credentials.remote;
        let found = match credentials.is_tls || !authority.enforces() {
            true => authority.find_access_key(id).await,
            false => Err(Error::unauthenticated("an access key needs TLS; nothing was changed; connect with TLS")),
        };
        let (bearer, secret) = found.inspect_err(|error| authority.denials.record(error, remote))?;
        Ok(Self { connection, bearer, secret, remote })
    }

    /// Opens a session, unless `verify` finds that the request was not signed with the secret that it gets.
    ///
    /// # Errors
    /// As [`Connection::log_in`].
    pub async fn prove<T>(self, verify: impl FnOnce(&str) -> Option<T>) -> Result<Option<(Session, T)>, Error> {
        let authority = self.connection.authority();
        let failed = |why: &str| self.connection.record_failed_login(self.remote, Some(&self.bearer.user), why);
        let Some(proof) = verify(&self.secret) else {
            let why = format!("the signature is not that of access key {PREFIX}{}", self.bearer.id);
            failed(&why);
            authority.denials.record(&Error::unauthenticated(why), self.remote);
            return Ok(None);
        };
        let caller = authority.verify(Principal::Token(self.bearer.clone()), self.remote).await;
        if let Some(error) = caller.as_ref().err().filter(|error| error.is_unauthenticated()) {
            failed(&error.message);
        }
        Ok(Some((self.connection.admit(caller?, None).await?, proof)))
    }
}

impl Authority {
    /// Takes the cluster key from a node's certificate directory.
    pub fn follow_cluster_key(&self, certificates: Arc<Certificates>) {
        self.certificates.get_or_init(|| certificates);
    }

    fn cluster_key(&self) -> Option<Arc<ClusterKey>> {
        self.certificates.get()?.cluster_key()
    }

    /// The fingerprint of the cluster key. It is empty without a key, and `None` without certificates.
    pub fn cluster_key_id(&self) -> Option<String> {
        Some(self.certificates.get()?.cluster_key().map(|key| format!("{:032x}", key.id())).unwrap_or_default())
    }

    /// Generates an access key for `user`, and returns its secret too.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` without a cluster key.
    pub fn generate_access_key(&self, user: &str) -> Result<(Bearer, String), Error> {
        let why = match self.certificates.get() {
            Some(_) => "has no cluster.key; nothing was changed; copy another node's, or run `drover cert cluster-key`",
            None => {
                "has no TLS, so it cannot verify an access key, and takes a placeholder such as \"any\"; nothing was \
                 changed; to try access keys, start it with --certs-dir and --tls-stage accept, which also admits \
                 plaintext clients"
            }
        };
        let key = self.cluster_key();
        let key = key.ok_or_else(|| Error::definite(Reason::FailedPrecondition, format!("this node {why}")))?;
        let id = TokenId(rand::random());
        let hash = row_hash(&key);
        Ok((Bearer { id, user: user.to_owned(), hash }, key.secret(&public_id(id, &hash))))
    }

    /// Warns of unexpired access keys that this node cannot verify.
    pub fn access_key_warning(&self) -> Option<String> {
        let own = self.cluster_key();
        let policy = self.policy.borrow();
        let policy = policy.as_ref()?;
        let now = policy.cluster_time(Instant::now());
        let mut keys = policy
            .access
            .tokens
            .values()
            .filter(|row| CredentialKind::of(&row.hash).is_access_key() && row.expires > now);
        let first = keys.find(|row| own.as_ref().is_none_or(|key| !CredentialKind::of(&row.hash).is_issued_by(key)))?;
        Some(format!(
            "access key {PREFIX}{} of user {} is refused, like any other whose cluster.key the node lacks; copy that \
             file to the node, or replace and revoke those keys",
            first.id, first.user
        ))
    }

    /// The row and the secret of an access key, which may have expired.
    async fn find_access_key(&self, text: &str) -> Result<(Bearer, String), Error> {
        // The errors leave `text` out, because it may be a misplaced secret.
        let refusal = |why| Error::unauthenticated(format!("{why}; nothing was changed; see `drover access-key list`"));
        if super::token::is_intended(text.as_bytes()) {
            return Err(refusal("the access key's id is a Drover token, which cannot sign a request".to_owned()));
        }
        let id = text.strip_prefix(PREFIX).and_then(TokenId::parse);
        let id = id.ok_or_else(|| refusal(format!("an access key's id is {PREFIX} and 16 hexadecimal digits")))?;
        let find = || {
            let policy = self.policy.borrow();
            let row =
                policy.as_ref()?.access.tokens.get(&id).filter(|row| CredentialKind::of(&row.hash).is_access_key())?;
            Some(Bearer { id, user: row.user.clone(), hash: row.hash })
        };
        let bearer = match find() {
            Some(bearer) => bearer,
            // The key may be new, and clients do not retry a denial.
            None => {
                let _waiting = self.unread_calls.try_acquire().map_err(|_| unproven())?;
                if !Box::pin(self.refresh(Instant::now() + CONFIRM_TIMEOUT)).await {
                    return Err(unproven());
                }
                find().ok_or_else(|| refusal(format!("access key {PREFIX}{id} is unknown, revoked or expired")))?
            }
        };
        let id = public_id(id, &bearer.hash);
        match self.cluster_key().filter(|key| CredentialKind::of(&bearer.hash).is_issued_by(key)) {
            Some(key) => Ok((bearer, key.secret(&id))),
            None => Err(Error::unauthenticated(format!(
                "this node lacks the cluster.key that issued access key {id}; nothing was changed; run `drover health`"
            ))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_marked_hash_names_a_cluster_key() {
        let marked = TokenHash(*b"drover-accesskey\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\x02");
        assert_eq!(CredentialKind::of(&marked), CredentialKind::AccessKey { cluster_key: 0x102 });
        assert_eq!(CredentialKind::of(&TokenHash([7; 32])), CredentialKind::Token);
    }
}
