//! Fuzz entry points and seed inputs for this crate's private decoders. Not part of the API.

/// Whether the bytes are an `authorization` header with a well-formed token.
///
/// # Panics
/// If the token's user is not the one that the header ends with.
pub fn token_header(bytes: &[u8]) -> bool {
    let Some(bearer) = crate::auth::token::parse_header(bytes) else { return false };
    assert!(bytes.trim_ascii().ends_with(format!("_{}", bearer.user).as_bytes()));
    true
}

/// Seeds for [`token_header`].
pub fn token_headers() -> Vec<Vec<u8>> {
    vec![format!("Bearer drover_{:016x}_{:064x}_ada", 1, 2).into_bytes()]
}

/// Whether a node with the default limits accepts the request.
pub fn is_valid_watch(request: crate::WatchRequest) -> bool {
    request.validate(&Default::default()).is_ok()
}
