//! Conditional headers (RFC 9110, section 13).

use chrono::DateTime;

use super::head::Head;
use crate::error::{Error, Result};
use crate::store::{self, Conditions, Object};

pub(crate) fn unquote(etag: &str) -> String {
    etag.trim().trim_matches('"').to_owned()
}

/// The conditions of a write, which its transaction evaluates.
pub(crate) fn of_write(head: &Head) -> Result<Conditions> {
    etags(head, "")
}

fn etags(head: &Head, prefix: &str) -> Result<Conditions> {
    let list = |name, weak_mark| match head.header(&format!("{prefix}{name}")) {
        None => Ok(Vec::new()),
        Some("") => Err(Error::argument(format!("{prefix}{name} needs an ETag or *"))),
        Some(list) => {
            Ok(list.split(',').map(|etag| unquote(etag.trim().strip_prefix(weak_mark).unwrap_or(etag))).collect())
        }
    };
    // A weak ETag never satisfies `If-Match`.
    Ok(Conditions { if_match: list("if-match", "")?, if_none_match: list("if-none-match", "W/")? })
}

/// Evaluates the four conditions of a read, whose names start with `prefix`. False means "not modified".
pub(crate) fn is_wanted(head: &Head, prefix: &str, object: &Object) -> Result<bool> {
    let Conditions { if_match, if_none_match } = etags(head, prefix)?;
    let matches = |etags: &[String]| {
        (!etags.is_empty()).then(|| etags.iter().any(|one| one == "*" || *one == object.digests.etag))
    };
    let is_modified_since = |name| {
        let date = DateTime::parse_from_rfc2822(head.header(&format!("{prefix}{name}"))?);
        let date = date.map_err(|_| Error::argument(format!("{prefix}{name} is not an HTTP date")));
        Some(date.map(|date| super::time(object.modified_ms).timestamp() > date.timestamp()))
    };
    if !matches(&if_match).unwrap_or(is_modified_since("if-unmodified-since").transpose()? != Some(true)) {
        return Err(store::Error::PreconditionFailed.into());
    }
    Ok(!matches(&if_none_match).unwrap_or_else(|| is_modified_since("if-modified-since") == Some(Ok(false))))
}
