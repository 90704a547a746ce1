//! Conditional headers (RFC 9110, section 13).

use chrono::DateTime;
use prost::Message;
use ring::digest::{Context, SHA256};

use super::head::{COPY_SOURCE, RequestHead};
use crate::error::{Error, Result};
use crate::store::{Conditions, Metadata, Object};

/// The shortest invocation id that is trusted to be unique: the digits of a UUID. A shorter one, such as a counter,
/// could collide with another client's.
const MIN_ID_BYTES: usize = 32;

pub(crate) fn unquote(etag: &str) -> String {
    etag.trim().trim_matches('"').to_owned()
}

/// The conditions of a write, which its transaction evaluates.
pub(crate) fn of_write(head: &RequestHead) -> Result<Conditions> {
    etags(head, "")
}

/// The conditions of a put or a copy, with a digest by which its retries are recognized. AWS's SDKs send the same
/// random invocation id in all attempts of a call.
pub(crate) fn of_put(head: &RequestHead, user: Option<&str>, metadata: &Metadata) -> Result<Conditions> {
    let conditions = of_write(head)?;
    let Some(id) = head.header("amz-sdk-invocation-id").filter(|id| id.len() >= MIN_ID_BYTES) else {
        return Ok(conditions);
    };
    let mut digest = Context::new(&SHA256);
    for text in [Some(id), user, head.header("if-match"), head.header("if-none-match"), head.header(COPY_SOURCE)] {
        digest.update(text.unwrap_or_default().as_bytes());
        digest.update(b"\n");
    }
    digest.update(&metadata.encode_to_vec());
    // Never treat a first attempt as a retry, because clones of one process may generate the same id.
    let is_first =
        head.header("amz-sdk-request").is_some_and(|list| list.split(';').any(|it| it.trim() == "attempt=1"));
    Ok(Conditions { request: digest.finish().as_ref()[..16].to_vec(), is_resend: !is_first, ..conditions })
}

fn etags(head: &RequestHead, prefix: &str) -> Result<Conditions> {
    let list = |name, weak_mark| match head.header(&format!("{prefix}{name}")) {
        None => Ok(Vec::new()),
        Some("") => Err(Error::argument(format!("{prefix}{name} needs an ETag or *"))),
        Some(list) => {
            Ok(list.split(',').map(|etag| unquote(etag.trim().strip_prefix(weak_mark).unwrap_or(etag))).collect())
        }
    };
    // A weak ETag never satisfies `If-Match`.
    Ok(Conditions {
        if_match: list("if-match", "")?,
        if_none_match: list("if-none-match", "W/")?,
        ..Conditions::default()
    })
}

/// Evaluates the four conditions of a read, whose names start with `prefix`. False means "not modified".
pub(crate) fn is_wanted(head: &RequestHead, prefix: &str, object: &Object) -> Result<bool> {
    let Conditions { if_match, if_none_match, .. } = etags(head, prefix)?;
    let matches = |etags: &[String]| {
        (!etags.is_empty()).then(|| etags.iter().any(|one| one == "*" || *one == object.digests.etag))
    };
    let is_modified_since = |name| {
        let date = DateTime::parse_from_rfc2822(head.header(&format!("{prefix}{name}"))?);
        let date = date.map_err(|_| Error::argument(format!("{prefix}{name} is not an HTTP date")));
        Some(date.map(|date| super::time(object.modified_ms) > date))
    };
    if !matches(&if_match).unwrap_or(is_modified_since("if-unmodified-since").transpose()? != Some(true)) {
        let name = if if_match.is_empty() { "If-Unmodified-Since" } else { "If-Match" };
        return Err(Error::precondition(format!("{prefix}{name}")));
    }
    Ok(!matches(&if_none_match).unwrap_or_else(|| is_modified_since("if-modified-since") == Some(Ok(false))))
}
