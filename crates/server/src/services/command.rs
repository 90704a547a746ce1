//! The fields that management requests have in common, and the reply to their catalog commands.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::{CatalogReply, RequestId};
use drover_types::{Error, Reason};

/// Timeout for calls that specify none.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn deadline(timeout_ms: u32) -> Instant {
    let timeout = if timeout_ms == 0 { DEFAULT_TIMEOUT } else { Duration::from_millis(u64::from(timeout_ms)) };
    Instant::now() + timeout
}

pub(crate) fn invalid(why: impl std::fmt::Display) -> Error {
    Error::definite(Reason::InvalidArgument, format!("{why}; nothing was changed"))
}

pub(super) fn request_id(bytes: &Bytes) -> Result<RequestId, Error> {
    let id: [u8; 16] = bytes.as_ref().try_into().map_err(|_| {
        let message = format!("request_id has {} bytes; send 16, the same in every attempt", bytes.len());
        Error::definite(Reason::InvalidArgument, message)
    })?;
    Ok(RequestId(id))
}

/// The caller's name for the audit log.
pub(super) fn actor(named: String) -> String {
    if named.is_empty() { "unnamed".to_owned() } else { named }
}

/// Whether a command that returns nothing else has changed the catalog.
pub(super) fn has_changed(reply: CatalogReply) -> Result<bool, Error> {
    match reply {
        CatalogReply::Done { changed } => Ok(changed),
        other => Err(unexpected_reply(&other)),
    }
}

pub(super) fn unexpected_reply(reply: &CatalogReply) -> Error {
    tracing::error!(?reply, "unexpected reply from the catalog");
    Error::unknown(Reason::Internal, "unexpected reply from the catalog; the request may have been applied")
}
