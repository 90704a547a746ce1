//! Signature Version 4, in the `Authorization` header or in a presigned URL.
//!
//! # Model
//!
//! ```text
//! head ── Signed::parse ── Connection::claim ── Signed::verify ── Session, ChunkVerifier
//!         (pure)           the access key       (pure)
//! ```
//!
//! An S3 request declares its [`Payload`] in a header, so [`authenticate`] needs no body. The signature of a DynamoDB
//! or SQS request covers the body itself, so it stays `Pending` until that is read.
//!
//! # Invariants
//!
//! - A signature covers the service, the method, the path, the query, the host and the `x-amz-*` headers. Any region is valid.
//! - `+` is a space in the query, and itself in the path. A port must decode them alike.
//! - A request that names a Drover access key never falls back on the connection's certificate.
//! - A presigned URL expires on every node, whatever authenticates it, and never carries a token.
//! - Signatures are compared in constant time. No error has a secret or a signature.

mod canonical;
mod chunks;
mod error;
mod payload;
mod signed;
#[cfg(test)]
mod tests;

use std::time::SystemTime;

pub use chunks::ChunkVerifier;
use drover_front::access_key::Claim;
use drover_front::{Connection, Session};
use drover_kit::socket::ConnectionInfo;
pub use error::{Refusal, SignatureError};
use hyper::http::request::Parts;
pub use payload::Payload;
use ring::digest::{SHA256, digest};
pub(crate) use signed::Signed;

use crate::head::{has_token_in_url, session_token};
use crate::query::form::parameter;

const S3: &str = "s3";

/// An S3 request whose URL and headers have been authenticated.
pub struct Authenticated {
    /// The caller's session.
    pub session: Session,
    /// What `x-amz-content-sha256` declares about the body. The port must check the body against it.
    pub payload: Payload,
    /// The verifier for a body with signed chunks. `None` unless the caller used an access key with Version 4, since
    /// there is no signing key to verify them with.
    pub chunks: Option<ChunkVerifier>,
}

/// A presigned URL of Signature Version 2 that has not expired. Only the S3 port knows the text that it signs.
pub trait Version2: Sync {
    /// The access key that it names.
    fn key_id(&self) -> &str;

    /// Whether the holder of `secret` signed it.
    fn is_signed_with(&self, secret: &str) -> bool;
}

/// Authenticates an S3 request by its access key, or else by its connection's certificate. A node that does not enforce
/// authentication also admits a placeholder for the key. `head` must be as it arrived, unless `link` has its signature.
///
/// # Errors
/// A [`Refusal`], or the error of a node that cannot decide or has too many clients.
pub async fn authenticate(
    head: &Parts,
    link: Option<&dyn Version2>,
    slot: &Connection,
    info: &ConnectionInfo,
) -> Result<Authenticated, SignatureError> {
    let declared = payload::declared(head);
    let payload = declared.as_deref().map_or(Ok(Payload::Unsigned), Payload::parse)?;
    check_link(head, slot, info).await?;
    if session_token(head, info.enforces).is_some() {
        let why = "S3 takes no session token, since a presigned URL would reveal it; unset AWS_SESSION_TOKEN, and use a \
                   key from `drover access-key create`";
        return Err(Refusal::InvalidToken.because(why).audited(slot, info));
    }
    if !is_verified(head, info) {
        let session = slot.log_in(info.credentials()).await.map_err(|error| Refusal::AccessDenied.of(error))?;
        return Ok(Authenticated { session, payload, chunks: None });
    }
    if let Some(link) = link {
        return Ok(Authenticated { session: verify_link(link, slot, info).await?, payload, chunks: None });
    }
    let pending = Pending::start(head, S3, slot, info).await?;
    let declared = declared.as_deref().or(pending.signed.is_presigned().then_some(payload::UNSIGNED));
    let declared = declared.ok_or_else(|| Refusal::InvalidRequest.because("x-amz-content-sha256 is missing"))?;
    let (session, chunks) = pending.finish(declared).await?;
    let chunks = matches!(payload, Payload::Chunked { is_signed: true, .. }).then_some(chunks);
    Ok(Authenticated { session, payload, chunks })
}

/// Whether an S3 request is authenticated by its signature.
pub fn is_verified(head: &Parts, info: &ConnectionInfo) -> bool {
    names_access_key(head) || (info.enforces && info.subject.is_none())
}

/// Refuses a presigned URL that reveals a token, or is outside its time. Its key may be a placeholder.
pub(crate) async fn check_link(head: &Parts, slot: &Connection, info: &ConnectionInfo) -> Result<(), SignatureError> {
    if has_token_in_url(head, info.enforces) {
        let why = "a URL takes no session token, since it would give the token to every holder; revoke the token, and \
                   presign with an access key";
        return Err(Refusal::InvalidToken.because(why).audited(slot, info));
    }
    let Some(expires) = parameter(&head.uri, "X-Amz-Expires") else { return Ok(()) };
    let now = slot.cluster_time().await.map_err(SignatureError::Cluster)?;
    signed::check_link_time(head, &expires, now).map_err(|error| error.audited(slot, info))
}

async fn verify_link(link: &dyn Version2, slot: &Connection, info: &ConnectionInfo) -> Result<Session, SignatureError> {
    let invalid = |error| Refusal::InvalidAccessKeyId.of(error);
    let claim = slot.claim(info.credentials(), link.key_id()).await.map_err(invalid)?;
    let proven = claim.prove(|secret| link.is_signed_with(secret).then_some(())).await.map_err(invalid)?;
    let why = "the signature does not match; check the secret, and that the URL was signed with the request's \
               Content-Type, x-amz-* headers and parameters";
    proven.map(|(session, ())| session).ok_or_else(|| Refusal::SignatureDoesNotMatch.because(why))
}

/// Whether the request names a Drover access key. Clients that authenticate with a token or a certificate still sign,
/// but with a dummy key. A token in the place of the key's id is no dummy: it counts, so that it is refused.
pub(crate) fn names_access_key(head: &Parts) -> bool {
    signed::claimed_id(head).is_some_and(|id| {
        id.starts_with(drover_front::access_key::PREFIX) || drover_front::token::is_intended(id.as_bytes())
    })
}

/// A request whose time is valid and whose access key exists, but whose signature is not verified yet.
pub(crate) struct Pending<'a> {
    signed: Signed<'a>,
    claim: Claim<'a>,
}

impl<'a> Pending<'a> {
    pub async fn start(
        head: &'a Parts,
        service: &'static str,
        slot: &'a Connection,
        info: &ConnectionInfo,
    ) -> Result<Self, SignatureError> {
        let signed = Signed::parse(head, service).map_err(|error| error.audited(slot, info))?;
        let timely = match signed.check_time(slot.cluster_time().await.map_err(SignatureError::Cluster)?) {
            // Cluster time stays ahead for a while after all clocks were wrong. That must not lock out every client.
            Err(_) if !signed.is_presigned() => signed.check_time(SystemTime::now()),
            timely => timely,
        };
        timely.map_err(|error| error.audited(slot, info))?;
        let claim = slot.claim(info.credentials(), &signed.key_id).await;
        Ok(Self { signed, claim: claim.map_err(|error| Refusal::InvalidAccessKeyId.of(error))? })
    }

    /// Verifies the signature. `payload` is the hashed payload, the last line of the canonical request.
    pub async fn finish(self, payload: &str) -> Result<(Session, ChunkVerifier), SignatureError> {
        let proven = self.claim.prove(|secret| self.signed.verify(secret, payload)).await;
        proven.map_err(|error| Refusal::InvalidAccessKeyId.of(error))?.ok_or_else(|| {
            let why = "the signature does not match; check the secret, and that no proxy changes Host or the URL";
            Refusal::SignatureDoesNotMatch.because(why)
        })
    }
}

pub(crate) fn sha256_hex(bytes: &[u8]) -> String {
    hex::encode(digest(&SHA256, bytes).as_ref())
}

fn parse_digest(text: &[u8]) -> Option<[u8; 32]> {
    hex::FromHex::from_hex(text).ok()
}
