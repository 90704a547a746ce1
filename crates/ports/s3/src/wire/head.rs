//! Parses the request head: the method, the URL and the headers. An object's key is percent-decoded once, and never
//! normalized.

use std::collections::BTreeMap;
use std::str::FromStr;

use drover_guards::{self as guards, Guard};
use hyper::header::{HOST, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use percent_encoding::percent_decode_str;

use super::{link, query};
use crate::error::{Error, Result};
use crate::store::Path;

pub(crate) const COPY_SOURCE: &str = "x-amz-copy-source";
const CRC32: &str = "x-amz-checksum-crc32";

/// A request's method, URL and headers, with the bucket and the key that they name.
pub(crate) struct RequestHead {
    /// The raw method, URL and headers. They stay as Version 4 signs them until [`RequestHead::adopt_parameters`].
    pub parts: Parts,
    /// Empty if the request is for the service.
    pub bucket: String,
    /// Whether the host names the bucket, instead of the path.
    pub is_hosted: bool,
    /// Empty if the request is not for an object.
    pub key: String,
    pub parameters: BTreeMap<String, String>,
}

impl RequestHead {
    /// Parses a path-style request, or a virtual-hosted one if its host is a subdomain of one of the lower-case
    /// `domains`.
    pub fn parse(parts: Parts, domains: &[String]) -> Result<Self> {
        let path = parts.uri.path().strip_prefix('/').ok_or_else(|| Error::bad("InvalidURI", "the URL has no path"))?;
        let hosted = hosted_bucket(&parts, domains);
        let is_hosted = hosted.is_some();
        let (bucket, key) = match hosted {
            Some(bucket) => (bucket, decode(path)?),
            None => split(path)?,
        };
        let key = if guards::on(Guard::ObjectKeysVerbatim) { key } else { key.replace("//", "/").replace('+', " ") };
        // Pages add parameters such as `?1699` to an object's URL to bypass caches, and S3 ignores them.
        let reads_object = parts.method.is_safe() && !key.is_empty();
        let is_wanted = |name: &str| query::is_defined(name) || !(reads_object || query::is_copied_header(name));
        let parameters = query::pairs(parts.uri.query().unwrap_or_default(), is_wanted)?;
        let mut head = Self { parts, bucket, is_hosted, key, parameters };
        if head.parameters.contains_key(link::KEY_ID) {
            head.adopt_link_parameters()?;
        }
        head.complete_signed_headers()?;
        Ok(head)
    }

    /// A link of Version 4 may sign an `x-amz-*` header that the request has only as a parameter.
    fn complete_signed_headers(&mut self) -> Result<()> {
        let Some(signed) = self.parameters.get("X-Amz-SignedHeaders") else { return Ok(()) };
        let is_signed = |name: &str| signed.split(';').any(|signed| signed.eq_ignore_ascii_case(name));
        for (name, value) in self.parameters.iter().filter(|(name, _)| is_amz(name) && is_signed(name)) {
            let (name, value) = header(name, value)?;
            self.parts.headers.entry(name).or_insert(value);
        }
        Ok(())
    }

    /// Version 2 signs some parameters as headers, so they become headers before the signature is verified.
    fn adopt_link_parameters(&mut self) -> Result<()> {
        for (name, value) in self.parameters.extract_if(.., |name, _| query::is_header(name)) {
            let (name, value) = header(&name, value.trim())?;
            if self.parts.headers.insert(&name, value.clone()).is_some_and(|sent| sent != value) {
                let why = format!("the header {name} differs from its value in the presigned URL");
                return Err(Error::refused(403, "SignatureDoesNotMatch", why));
            }
        }
        Ok(())
    }

    /// Turns the parameters that stand for headers in a presigned URL into those. Call this once the signature is verified.
    pub fn adopt_parameters(&mut self) -> Result<()> {
        // AWS's JavaScript SDK presigns an upload with the checksum of an empty body, which says nothing of the real one.
        if self.parameter(CRC32) == Some("AAAAAA==") {
            self.parameters.retain(|name, _| name != CRC32 && name != "x-amz-sdk-checksum-algorithm");
        }
        for (name, value) in self.parameters.extract_if(.., |name, _| query::is_header(name)) {
            let (name, value) = header(&name, &value)?;
            self.parts.headers.insert(name, value);
        }
        Ok(())
    }

    pub fn is_read(&self) -> bool {
        self.parts.method.is_safe()
    }

    /// The URL without its query, as the client sees it. A proxy may add TLS.
    pub fn url(&self, is_tls: bool) -> String {
        let scheme = if is_tls || self.header("x-forwarded-proto") == Some("https") { "https" } else { "http" };
        let path = self.parts.uri.path();
        self.header("host").map_or_else(|| path.to_owned(), |host| format!("{scheme}://{host}{path}"))
    }

    /// The first value of a header, if it is UTF-8. For the headers that affect an operation, `supported::check`
    /// refuses repeated and non-UTF-8 values.
    pub fn header(&self, name: &str) -> Option<&str> {
        str::from_utf8(self.parts.headers.get(name)?.as_bytes()).ok()
    }

    pub fn header_number(&self, name: &str) -> Result<Option<u64>> {
        number(name, self.header(name))
    }

    pub fn parameter(&self, name: &str) -> Option<&str> {
        self.parameters.get(name).map(String::as_str)
    }

    /// A parameter, or the empty string.
    pub fn text(&self, name: &str) -> &str {
        self.parameter(name).unwrap_or_default()
    }

    pub fn number(&self, name: &str) -> Result<Option<u32>> {
        number(name, self.parameter(name).filter(|text| !text.is_empty()))
    }

    pub fn path(&self) -> Result<Path> {
        Ok(Path::new(&self.bucket, &self.key)?)
    }

    pub fn copy_source(&self) -> Result<Path> {
        let source = self.header(COPY_SOURCE).unwrap_or_default();
        let (path, version) = source.split_once("?versionId=").unwrap_or((source, "null"));
        check_version(Some(version))?;
        // AWS reads a `+` here as a space, and clients such as s5cmd rely on that.
        let path = decode(&path.replace('+', " "))?;
        let names = path.strip_prefix('/').unwrap_or(&path).split_once('/').filter(|(_, key)| !key.is_empty());
        let (bucket, key) = names.ok_or_else(|| Error::argument("x-amz-copy-source must be BUCKET/KEY"))?;
        Ok(Path::new(bucket, key)?)
    }
}

pub(crate) fn is_amz(name: &str) -> bool {
    name.get(..6).is_some_and(|start| start.eq_ignore_ascii_case("x-amz-"))
}

pub(crate) fn check_version(version: Option<&str>) -> Result<()> {
    match version {
        None | Some("" | "null") => Ok(()),
        Some(_) => Err(Error::argument("buckets have no versioning, so the only version id is null")),
    }
}

fn header(name: &str, value: &str) -> Result<(HeaderName, HeaderValue)> {
    let header = HeaderName::try_from(name).ok().zip(HeaderValue::from_bytes(value.as_bytes()).ok());
    header.ok_or_else(|| Error::argument(format!("the parameter {name} is invalid")))
}

fn number<T: FromStr>(name: &str, text: Option<&str>) -> Result<Option<T>> {
    text.map(str::parse).transpose().map_err(|_| Error::argument(format!("{name} must be a whole number in its range")))
}

fn hosted_bucket(parts: &Parts, domains: &[String]) -> Option<String> {
    let host = parts.headers.get(HOST).filter(|_| !domains.is_empty())?.to_str().ok()?;
    let host = host.split(':').next()?.trim_end_matches('.').to_ascii_lowercase();
    let buckets = domains.iter().filter_map(|domain| host.strip_suffix(domain)?.strip_suffix('.'));
    buckets.min_by_key(|bucket| bucket.len()).filter(|_| !domains.contains(&host)).map(str::to_owned)
}

fn split(path: &str) -> Result<(String, String)> {
    let (bucket, key) = path.split_once('/').unwrap_or((path, ""));
    Ok((decode(bucket)?, decode(key)?))
}

pub(super) fn decode(text: &str) -> Result<String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded.map(String::from).map_err(|_| Error::bad("InvalidURI", "a name is not percent-encoded UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_may_repeat_or_replace_headers_in_its_query() {
        let url = "/b/k?Cache-Control=c&Content-Type=t&x-amz-meta-Ab=v&X-Amz-SignedHeaders=host%3Bx-amz-meta-ab";
        let mut head = RequestHead::parse(hyper::Request::put(url).body(()).unwrap().into_parts().0, &[]).unwrap();
        assert_eq!((head.header("x-amz-meta-ab"), head.parts.headers.len()), (Some("v"), 1));
        head.adopt_parameters().unwrap();
        assert_eq!((head.header("content-type"), head.header("cache-control")), (Some("t"), None));
        assert!(head.parameters.is_empty());
    }
}
