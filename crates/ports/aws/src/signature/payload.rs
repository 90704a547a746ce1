//! The `x-amz-content-sha256` header, which says how the body of an S3 request is signed.

use std::borrow::Cow;

use hyper::http::request::Parts;

use super::{Refusal, SignatureError, parse_digest};
use crate::query::form::parameter;

pub(super) const HEADER: &str = "x-amz-content-sha256";
pub(super) const UNSIGNED: &str = "UNSIGNED-PAYLOAD";

/// The meaning of `x-amz-content-sha256`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Payload {
    /// A plain body with any contents.
    Unsigned,
    /// A plain body with this SHA-256. Any other gets `XAmzContentSHA256Mismatch`.
    Sha256([u8; 32]),
    /// An `aws-chunked` body.
    Chunked {
        /// Whether each chunk has a signature, and the trailer too.
        is_signed: bool,
        /// Whether headers follow the last chunk.
        has_trailer: bool,
    },
}

pub(super) fn declared(head: &Parts) -> Option<Cow<'_, str>> {
    let header = head.headers.get(HEADER).map(|value| String::from_utf8_lossy(value.as_bytes()));
    parameter(&head.uri, "X-Amz-Content-Sha256").map(Cow::from).or(header)
}

impl Payload {
    pub(super) fn parse(text: &str) -> Result<Self, SignatureError> {
        Ok(match text {
            UNSIGNED => Self::Unsigned,
            "STREAMING-UNSIGNED-PAYLOAD-TRAILER" => Self::Chunked { is_signed: false, has_trailer: true },
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD" => Self::Chunked { is_signed: true, has_trailer: false },
            "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER" => Self::Chunked { is_signed: true, has_trailer: true },
            _ => Self::Sha256(parse_digest(text.as_bytes()).ok_or_else(|| {
                let why = "x-amz-content-sha256 must be a SHA-256, UNSIGNED-PAYLOAD or a streaming mode of Version 4";
                Refusal::InvalidArgument.because(why)
            })?),
        })
    }
}
