//! Presigned URLs with Signature Version 2, which boto3 and s3cmd create by default.
//!
//! Clients sign only some parameters in that version. Drover builds the string to sign from *all* parameters and
//! `x-amz-*` headers that the operation will see, so a link with an unsigned one does not match its signature.

use std::collections::BTreeSet;
use std::time::{SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use drover_aws::signature::Version2;
use drover_guards::{self as guards, Guard};
use ring::hmac;

use super::head::{RequestHead, is_amz};
use super::query::is_defined;
use crate::error::{Error, Result};

pub(super) const KEY_ID: &str = "AWSAccessKeyId";
/// The parameters that make up the signature.
pub(crate) const PARAMETERS: [&str; 3] = [KEY_ID, "Expires", "Signature"];
/// The headers that a link signs besides `x-amz-*`, in their order in the string to sign.
pub(super) const HEADERS: [&str; 2] = ["content-md5", "content-type"];

/// A link that is well formed and has not expired, but is not verified yet.
pub(crate) struct Link<'a> {
    key_id: &'a str,
    signature: Vec<u8>,
    string_to_sign: Vec<u8>,
}

impl<'a> Link<'a> {
    /// Whether the request claims to be such a link.
    pub fn is_in(head: &RequestHead) -> bool {
        head.parameter(PARAMETERS[0]).is_some()
    }

    /// Returns `None` if the request is not such a link.
    pub fn parse(head: &'a RequestHead, now: SystemTime) -> Result<Option<Self>> {
        let denied = |why| Error::refused(403, "AccessDenied", why);
        let (key_id, expires, signature) = match PARAMETERS.map(|name| head.parameter(name)) {
            [None, ..] => return Ok(None),
            [Some(key_id), Some(expires), Some(signature)] => (key_id, expires, signature),
            _ => return Err(denied("a URL with AWSAccessKeyId also needs Expires and Signature")),
        };
        if head.parts.headers.contains_key("authorization") {
            return Err(Error::argument("a presigned URL takes no Authorization header"));
        }
        let end_s: u64 = expires.parse().map_err(|_| denied("Expires must be in seconds since 1970"))?;
        if now.duration_since(UNIX_EPOCH).is_ok_and(|now| now.as_secs() >= end_s) {
            return Err(denied("the presigned URL has expired"));
        }
        // Some clients do not escape Base64's `+`, which becomes a space. Invalid Base64 matches no signature.
        let signature = BASE64_STANDARD.decode(signature.replace(' ', "+")).unwrap_or_default();
        Ok(Some(Self { key_id, signature, string_to_sign: string_to_sign(head, expires) }))
    }
}

impl Version2 for Link<'_> {
    fn key_id(&self) -> &str {
        self.key_id
    }

    fn is_signed_with(&self, secret: &str) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY, secret.as_bytes());
        hmac::verify(&key, &self.string_to_sign, &self.signature).is_ok() || !guards::on(Guard::SignatureVerified)
    }
}

/// Refuses a link whose signature does not cover its request. Clients leave most parameters of a bucket unsigned, so the
/// holder could remove a listing's prefix, or turn `DELETE ?publicAccessBlock` into `DeleteBucket`.
pub(crate) fn check_coverage(head: &RequestHead) -> Result<()> {
    if head.key.is_empty() || head.parameters.values().any(|value| hides_parameter(value)) {
        let why = "Signature Version 2 cannot cover this request; use Version 4 (s3v4 in boto3)";
        return Err(Error::refused(403, "AccessDenied", why));
    }
    Ok(())
}

/// Values are signed unescaped, so moving a parameter into the preceding value would keep the signature valid.
fn hides_parameter(value: &str) -> bool {
    value.split('&').skip(1).any(|pair| is_defined(pair.split_once('=').map_or(pair, |(name, _)| name)))
}

fn string_to_sign(head: &RequestHead, expires: &str) -> Vec<u8> {
    let headers = &head.parts.headers;
    let value = |name: &str| Vec::from_iter(headers.get_all(name).iter().map(|one| one.as_bytes())).join(&b',');
    let mut lines: Vec<Vec<u8>> = vec![head.parts.method.as_str().into()];
    lines.extend(HEADERS.map(value));
    lines.push(expires.into());
    let names: BTreeSet<_> = headers.keys().map(|name| name.as_str()).filter(|name| is_amz(name)).collect();
    lines.extend(names.into_iter().map(|name| [name.as_bytes(), b":", &value(name)].concat()));

    let path = head.parts.uri.path();
    let mut resource = if head.is_hosted { format!("/{}{path}", head.bucket) } else { path.to_owned() };
    let signed = head.parameters.iter().filter(|(name, _)| !PARAMETERS.contains(&name.as_str()));
    for (index, (name, value)) in signed.enumerate() {
        resource.extend([if index == 0 { "?" } else { "&" }, name.as_str()]);
        if !value.is_empty() || name.starts_with("response-") {
            resource.extend(["=", value.as_str()]);
        }
    }
    lines.push(resource.into());
    lines.join(&b'\n')
}
