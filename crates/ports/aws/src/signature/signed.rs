//! Reads and checks the signature in a request's head. Does no I/O.

use std::time::{Duration, SystemTime};

use chrono::{DateTime, NaiveDateTime, Utc};
use hyper::header::{AUTHORIZATION, AsHeaderName, DATE, HeaderName};
use hyper::http::request::Parts;

use super::{ChunkVerifier, Refusal, SignatureError, canonical, parse_digest, payload};
use crate::query::form::parameter;

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const TIME_FORMAT: &str = "%Y%m%dT%H%M%SZ";
const MAX_SKEW: Duration = Duration::from_secs(15 * 60);
const MAX_LIFETIME: Duration = Duration::from_secs(7 * 86_400);

/// A request head with a signature that is well formed, but not verified yet.
pub(crate) struct Signed<'a> {
    head: &'a Parts,
    service: &'static str,
    pub key_id: String,
    /// `DATE/REGION/SERVICE/aws4_request`.
    scope: String,
    /// The names of the signed headers, with `;` between them.
    headers: String,
    time: DateTime<Utc>,
    /// Set for a presigned URL.
    lifetime: Option<Duration>,
    signature: [u8; 32],
}

impl<'a> Signed<'a> {
    pub fn parse(head: &'a Parts, service: &'static str) -> Result<Self, SignatureError> {
        let is_presigned = is_presigned(head)?;
        let malformed = |why: &str| match is_presigned {
            true => Refusal::AuthorizationQueryParametersError.because(why),
            false => Refusal::AuthorizationHeaderMalformed.because(why),
        };
        let required = |name| field(head, name).ok_or_else(|| malformed(&format!("the signature lacks its {name}")));
        let credential = required("Credential")?;
        let headers = required("SignedHeaders")?;
        let signature = parse_digest(required("Signature")?.as_bytes());
        let signature = signature.ok_or_else(|| malformed("a signature has 64 hexadecimal digits"))?;
        let time = time(head, is_presigned);
        let time = time.ok_or_else(|| Refusal::AccessDenied.because("the request needs a valid X-Amz-Date"))?;
        let lifetime = is_presigned.then(|| {
            let lifetime = required("Expires")?.parse().ok().map(Duration::from_secs);
            let why = "X-Amz-Expires must be at most 604800 seconds, which is 7 days";
            lifetime.filter(|lifetime| *lifetime <= MAX_LIFETIME).ok_or_else(|| malformed(why))
        });

        let (key_id, scope) = credential.split_once('/').unwrap_or_default();
        let date = time.format("%Y%m%d");
        let region = scope.split('/').nth(1).unwrap_or_default();
        if scope != format!("{date}/{region}/{service}/aws4_request") {
            return Err(malformed(&format!("the credential must be KEY/{date}/REGION/{service}/aws4_request")));
        }
        // Repeating the name of a large header would multiply the size of the canonical request.
        if headers.bytes().any(|byte| byte.is_ascii_uppercase()) || !headers.split(';').is_sorted_by(|a, b| a < b) {
            return Err(malformed("the signed headers must be distinct, sorted and in lower case"));
        }
        check_coverage(head, &headers)?;
        let key_id = key_id.to_owned();
        let scope = scope.to_owned();
        let lifetime = lifetime.transpose()?;
        Ok(Self { head, service, key_id, scope, headers, time, lifetime, signature })
    }

    pub fn is_presigned(&self) -> bool {
        self.lifetime.is_some()
    }

    pub fn check_time(&self, now: SystemTime) -> Result<(), SignatureError> {
        check_time(self.time, self.lifetime, now)
    }

    /// `None` unless the holder of `secret` signed this head and `payload`.
    pub fn verify(&self, secret: &str, payload: &str) -> Option<ChunkVerifier> {
        let request = canonical::request(self.head, self.service, &self.headers, payload);
        ChunkVerifier::start(secret, &self.time.format(TIME_FORMAT).to_string(), &self.scope, &request, self.signature)
    }
}

/// Checks the time of a presigned URL, without needing the rest of its signature.
pub(super) fn check_link_time(head: &Parts, expires: &str, now: SystemTime) -> Result<(), SignatureError> {
    match (time(head, true), expires.parse::<u32>()) {
        (Some(time), Ok(seconds)) => check_time(time, Some(Duration::from_secs(seconds.into())), now),
        (None, _) => Err(Refusal::AccessDenied.because("the request needs a valid X-Amz-Date")),
        (_, Err(_)) => Err(Refusal::AuthorizationQueryParametersError.because("X-Amz-Expires must be in seconds")),
    }
}

fn check_time(signed: DateTime<Utc>, lifetime: Option<Duration>, now: SystemTime) -> Result<(), SignatureError> {
    let time = SystemTime::from(signed);
    let (refusal, why) = match lifetime {
        Some(lifetime) if now >= time + lifetime => (Refusal::AccessDenied, "the presigned URL has expired"),
        Some(_) if now + MAX_SKEW < time => (Refusal::AccessDenied, "the presigned URL is not valid yet"),
        None if now + MAX_SKEW < time || time + MAX_SKEW < now => {
            (Refusal::RequestTimeTooSkewed, "the clocks of the client and the node differ by over 15 minutes")
        }
        _ => return Ok(()),
    };
    let [time, now] = [signed, now.into()].map(|time| time.format(TIME_FORMAT));
    Err(refusal.because(&format!("{why}: the signature is from {time}, and it is now {now}")))
}

/// A text that starts with the access key's id, in a signature of Version 4 or 2.
pub(super) fn claimed_id(head: &Parts) -> Option<String> {
    field(head, "Credential")
        .or_else(|| Some(text(head, AUTHORIZATION)?.strip_prefix("AWS ")?.to_owned()))
        .or_else(|| parameter(&head.uri, "AWSAccessKeyId"))
}

/// Fails unless there is exactly one signature, of Version 4.
fn is_presigned(head: &Parts) -> Result<bool, SignatureError> {
    let in_header = text(head, AUTHORIZATION).and_then(|value| value.split(' ').next());
    match (in_header, parameter(&head.uri, "X-Amz-Algorithm").as_deref()) {
        (Some(ALGORITHM), None) => Ok(false),
        (None, Some(ALGORITHM)) => Ok(true),
        (Some(_), Some(_)) => Err(Refusal::InvalidArgument.because("a presigned URL takes no Authorization header")),
        (None, None) if claimed_id(head).is_none() => {
            Err(Refusal::AccessDenied.because("the request is not signed; use a key from `drover access-key create`"))
        }
        _ => Err(Refusal::NotImplemented
            .because("this request needs Signature Version 4; in boto3, set signature_version=\"s3v4\"")),
    }
}

fn check_coverage(head: &Parts, signed: &str) -> Result<(), SignatureError> {
    // `x-amz-content-sha256` need not be a signed header, because its value is the last line of the canonical request.
    let names = head.headers.keys().map(HeaderName::as_str).filter(|name| *name != payload::HEADER);
    let mut needed = names.filter(|name| name.starts_with("x-amz-")).chain(["host"]);
    match needed.find(|name| !signed.split(';').any(|signed| signed == *name)) {
        Some(name) => Err(Refusal::AccessDenied.because(&format!("the header {name} must be signed"))),
        None => Ok(()),
    }
}

/// A part of the `Authorization` header or, without one, of a presigned URL.
fn field(head: &Parts, name: &str) -> Option<String> {
    let Some(header) = text(head, AUTHORIZATION) else { return parameter(&head.uri, &format!("X-Amz-{name}")) };
    header.split([' ', ',']).find_map(|part| part.strip_prefix(name)?.strip_prefix('=')).map(str::to_owned)
}

fn time(head: &Parts, is_presigned: bool) -> Option<DateTime<Utc>> {
    let text = match is_presigned {
        true => parameter(&head.uri, "X-Amz-Date")?,
        false => text(head, "x-amz-date").or(text(head, DATE))?.to_owned(),
    };
    let basic = NaiveDateTime::parse_from_str(&text, TIME_FORMAT).map(|time| time.and_utc());
    basic.or_else(|_| DateTime::parse_from_rfc2822(&text).map(|time| time.to_utc())).ok()
}

fn text(head: &Parts, name: impl AsHeaderName) -> Option<&str> {
    head.headers.get(name)?.to_str().ok()
}
