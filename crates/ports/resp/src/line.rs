//! The lines and integers that commands and replies consist of.

/// Bytes that are not RESP, or exceed a limit. The rest of the stream cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Protocol error: {0}")]
pub struct ProtocolError(pub(crate) String);

impl From<&str> for ProtocolError {
    fn from(cause: &str) -> Self {
        Self(cause.to_owned())
    }
}

/// Takes a line from `input` if it is complete. Fails with `too_long` if it does not end within `limit` bytes.
pub(crate) fn take_line<'a>(
    input: &mut &'a [u8],
    limit: usize,
    too_long: &str,
) -> Result<Option<&'a [u8]>, ProtocolError> {
    let Some(end) = memchr::memchr(b'\n', &input[..input.len().min(limit)]) else {
        return if input.len() < limit { Ok(None) } else { Err(too_long.into()) };
    };
    let line = &input[..end];
    *input = &input[end + 1..];
    Ok(Some(line.strip_suffix(b"\r").unwrap_or(line)))
}

pub(crate) fn number<T: std::str::FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}
