//! Decodes a URL's query, and knows which parameters S3 defines.

use std::collections::BTreeMap;

use super::head::{decode, is_amz};
use super::link;
use super::metadata::CONTENT_HEADERS;
use crate::error::{Error, Result};

/// Limits the parsed query, which is not charged to the memory budget.
const MAX_PARAMETERS: usize = 100;
/// S3's subresources, including those that Drover lacks, and the options of an object's reads.
const DEFINED: &str = "abac accelerate acl analytics annotation attributes cors delete encryption intelligent-tiering \
    inventory legal-hold lifecycle location logging max-parts metrics notification object-lock ownershipControls part \
    part-number-marker partNumber policy policyStatus publicAccessBlock renameObject replication requestPayment \
    restore retention select tagging torrent uploadId uploads versionId versioning versions website";

/// Whether a parameter means anything in a `GET` or `HEAD` of an object.
pub(super) fn is_defined(name: &str) -> bool {
    is_header(name)
        || link::PARAMETERS.contains(&name)
        || name.strip_prefix("response-").is_some_and(|header| CONTENT_HEADERS.contains(&header))
        || DEFINED.split(' ').any(|defined| defined == name)
}

/// Whether a parameter stands for a header in a link.
pub(crate) fn is_header(name: &str) -> bool {
    is_amz(name) || link::HEADERS.iter().any(|header| header.eq_ignore_ascii_case(name))
}

/// Whether a parameter only repeats a header, as in the links of AWS's JavaScript SDK 2. Version 2 does not sign it, so it
/// must have no effect.
pub(super) fn is_copied_header(name: &str) -> bool {
    CONTENT_HEADERS.iter().any(|header| header.eq_ignore_ascii_case(name))
}

/// Decodes the pairs whose names are wanted. A signature does not cover their order, so a name may occur only once.
pub(super) fn pairs(query: &str, is_wanted: impl Fn(&str) -> bool) -> Result<BTreeMap<String, String>> {
    let mut pairs = BTreeMap::new();
    for pair in query.replace('+', " ").split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        let name = decode(name)?;
        if is_wanted(&name) && (pairs.insert(name, decode(value)?).is_some() || pairs.len() > MAX_PARAMETERS) {
            return Err(Error::argument(format!("a query has at most {MAX_PARAMETERS} parameters, each only once")));
        }
    }
    Ok(pairs)
}
