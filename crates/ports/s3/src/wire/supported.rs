//! Refuses the headers that Drover would not honour. That includes unknown `x-amz-*` headers, which might ask for a
//! protection such as encryption.

use super::ACCOUNT;
use super::checksum::Algorithm;
use super::head::{RequestHead, check_version};
use super::metadata::USER_PREFIX;
use crate::error::{Error, Result};

/// `takes_conditions` says whether a write evaluates `If-Match` and `If-None-Match`.
pub(crate) fn check(head: &RequestHead, takes_conditions: bool) -> Result<()> {
    if head.header("authorization").is_some_and(|value| value.starts_with("AWS ")) {
        return Err(Error::unsupported("Signature Version 2, except in presigned URLs; use Version 4"));
    }
    for name in head.parts.headers.keys().map(|name| name.as_str()).filter(|name| is_interpreted(name)) {
        let value = head.header(name).filter(|_| head.parts.headers.get_all(name).iter().count() == 1);
        let value = value.ok_or_else(|| Error::argument(format!("the header {name} must have one value in UTF-8")))?;
        if name.ends_with("expected-bucket-owner") && value != ACCOUNT {
            return Err(Error::refused(403, "AccessDenied", format!("all buckets belong to the account {ACCOUNT}")));
        }
        let is_supported = match name.strip_prefix("x-amz-") {
            Some(rest) => value.is_empty() || is_honoured(rest, value) || Algorithm::of_header(name).is_some(),
            None if matches!(name, "if-match" | "if-none-match") => head.is_read() || takes_conditions,
            None => head.is_read() || name == "content-md5",
        };
        if !is_supported {
            // Do not quote the value, which may be an encryption key.
            return Err(Error::unsupported(format_args!("this use of the header {name}")));
        }
    }
    check_version(head.parameter("versionId"))
}

fn is_interpreted(name: &str) -> bool {
    (name.starts_with("x-amz-") && !name.starts_with(USER_PREFIX))
        || name.starts_with("if-")
        || matches!(name, "content-md5" | "content-range")
}

fn is_honoured(name: &str, value: &str) -> bool {
    match name {
        "acl" => matches!(value, "private" | "bucket-owner-full-control"),
        "storage-class" => value == "STANDARD",
        "object-ownership" => value == "BucketOwnerEnforced",
        "transition-default-minimum-object-size" => super::lifecycle::MINIMUM_SIZES.contains(&value),
        "bucket-namespace" => value == "global",
        "bucket-object-lock-enabled" => value.eq_ignore_ascii_case("false"),
        "algorithm" | "credential" | "date" | "expires" | "security-token" | "signature" | "signedheaders" => true,
        "content-sha256" | "decoded-content-length" | "trailer" | "mp-object-size" => true,
        "checksum-algorithm" | "checksum-mode" | "checksum-type" | "sdk-checksum-algorithm" => true,
        "copy-source" | "copy-source-range" | "copy-source-if-match" | "copy-source-if-none-match" => true,
        "copy-source-if-modified-since" | "copy-source-if-unmodified-since" => true,
        "metadata-directive" | "tagging" | "tagging-directive" => true,
        "expected-bucket-owner" | "source-expected-bucket-owner" => true,
        // These are safe to ignore: they carry information or give a permission, and demand nothing.
        "api-version" | "cf-id" | "te" | "user-agent" => true,
        "bypass-governance-retention" | "optional-object-attributes" | "request-payer" => true,
        _ => false,
    }
}
