//! The fields that management requests have in common.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::RequestId;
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
