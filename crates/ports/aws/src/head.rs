//! Interprets the request head: the method, the URL and the headers. Does no I/O.

use hyper::Method;
use hyper::header::{
    ACCEPT_LANGUAGE, AUTHORIZATION, AsHeaderName, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HOST, ORIGIN,
    REFERER, TRANSFER_ENCODING,
};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;

use crate::query::form::parameter;
use crate::{Dialect, Error, Result};

const TARGET: &str = "x-amz-target";
const SESSION_TOKEN: &str = "x-amz-security-token";
const DEFAULT_REGION: &str = "us-east-1";
/// The region and the host are limited in length, because a reply may repeat them in a thousand ARNs or URLs.
const MAX_REGION_BYTES: usize = 32;
const MAX_HOST_BYTES: usize = 260;

/// A request's method, URL and headers.
pub(crate) struct RequestHead(pub Parts);

impl RequestHead {
    fn text(&self, name: impl AsHeaderName) -> Option<&str> {
        self.0.headers.get(name)?.to_str().ok()
    }

    /// `None` for a chunked body.
    pub fn content_length(&self) -> Option<usize> {
        self.text(CONTENT_LENGTH)
            .unwrap_or("0")
            .parse()
            .ok()
            .filter(|_| !self.0.headers.contains_key(TRANSFER_ENCODING))
    }

    /// Whether the body is gzipped. Any other `Content-Encoding` is ignored, because some clients send values such as
    /// `amz-1.0` with a plain body.
    pub fn is_gzip(&self) -> bool {
        self.text(CONTENT_ENCODING).is_some_and(|encoding| encoding.eq_ignore_ascii_case("gzip"))
    }

    pub fn trace(&self) -> Option<String> {
        self.text("x-amzn-trace-id").map(str::to_owned)
    }

    /// Whether the client only checks that the port is open.
    pub fn is_probe(&self) -> bool {
        matches!(self.0.method, Method::GET | Method::HEAD) && self.0.uri.path() == "/" && self.text(TARGET).is_none()
    }

    /// Whether the client speaks the query protocol, and understands only XML.
    pub fn expects_xml(&self) -> bool {
        !self.0.headers.contains_key(TARGET)
            && matches!(self.0.method, Method::GET | Method::POST)
            && (self.text(CONTENT_TYPE).is_some_and(|kind| kind.starts_with("application/x-www-form-urlencoded"))
                || self.0.uri.query().is_some_and(|query| query.contains("Action=")))
    }

    /// The service and the operation.
    pub fn target(&self) -> Result<(Dialect, &str)> {
        let target = self.text(TARGET).filter(|_| self.0.method == Method::POST);
        let refusal = match target.and_then(|target| target.split_once('.')) {
            Some(("DynamoDB_20120810", operation)) => return Ok((Dialect::DynamoDb, operation)),
            Some(("AmazonSQS", operation)) => return Ok((Dialect::Sqs, operation)),
            Some((api, _)) => format!("Drover does not support the API {api}; this port serves DynamoDB and SQS"),
            None => "this port serves DynamoDB and SQS; send a POST with an X-Amz-Target header, or use \
                     node.admin_listen for the console and for health checks"
                .to_owned(),
        };
        Err(Error::new("UnknownOperationException", refusal))
    }

    /// Refuses requests from browsers, since any web page could otherwise reach the port through its visitor's network.
    ///
    /// A browser sends `Origin` with every `POST`, even after DNS rebinding, so the port needs no list of allowed
    /// hosts. A `GET` may lack `Origin`, but has `Accept-Language`, which a page cannot remove.
    ///
    /// Node's `fetch` sends that header as `*`. A page can too, and SQS's `GET` has effects, so neither that value nor
    /// a known host is enough. But Node also sends `Sec-Fetch-Mode`, which a page cannot set and a browser sends only
    /// together with `Sec-Fetch-Site`.
    pub fn refuse_browser(&self) -> Result<()> {
        let headers = &self.0.headers;
        let is_node_js = self.text(ACCEPT_LANGUAGE) == Some("*") && headers.contains_key("sec-fetch-mode");
        let has_language = headers.contains_key(ACCEPT_LANGUAGE) && !is_node_js;
        let is_link = self.0.method == Method::GET && (has_language || headers.contains_key(REFERER));
        if is_link || headers.contains_key(ORIGIN) || headers.contains_key("sec-fetch-site") {
            let message = "requests from web pages are refused; nothing was changed; send a POST without the Origin and \
                           Sec-Fetch-Site headers";
            return Err(Error::from(drover_types::Error::permission_denied(message)).with_status(403));
        }
        Ok(())
    }

    /// The URL of the port, as the client sees it. A proxy may add TLS.
    pub fn endpoint(&self, is_tls: bool) -> Result<String> {
        let host = self.text(HOST).filter(|host| host.len() <= MAX_HOST_BYTES && host.parse::<Authority>().is_ok());
        let host = host.ok_or_else(|| Error::validation("the request needs a valid Host header"))?;
        let is_https = is_tls || self.text("x-forwarded-proto") == Some("https");
        Ok([if is_https { "https://" } else { "http://" }, host].concat())
    }

    /// The region in `Credential=KEY/DATE/REGION/SERVICE/aws4_request`.
    pub fn region(&self) -> String {
        let presigned = parameter(&self.0.uri, "X-Amz-Credential");
        let scope =
            self.text(AUTHORIZATION).or(presigned.as_deref()).and_then(|header| header.split_once("/aws4_request"));
        let is_name = |region: &&str| {
            (1..=MAX_REGION_BYTES).contains(&region.len())
                && region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        };
        scope.and_then(|(scope, _)| scope.rsplit('/').nth(1)).filter(is_name).unwrap_or(DEFAULT_REGION).into()
    }
}

/// The session token in the headers.
pub(crate) fn session_token(head: &Parts, enforces: bool) -> Option<&[u8]> {
    Some(head.headers.get(SESSION_TOKEN)?.as_bytes()).filter(|token| counts(token, enforces))
}

/// Whether the URL has a session token. Version 2 names its parameter in lower case.
pub(crate) fn has_token_in_url(head: &Parts, enforces: bool) -> bool {
    let tokens = ["X-Amz-Security-Token", SESSION_TOKEN, "SecurityToken"].map(|name| parameter(&head.uri, name));
    tokens.iter().flatten().any(|token| counts(token.as_bytes(), enforces))
}

/// Without enforcement, a client may send a placeholder, or the AWS token in its environment.
fn counts(token: &[u8], enforces: bool) -> bool {
    if enforces { !token.is_empty() } else { drover_front::token::is_intended(token) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(headers: &[(&str, &str)]) -> RequestHead {
        let request =
            headers.iter().fold(hyper::Request::post("/"), |request, &(name, value)| request.header(name, value));
        RequestHead(request.body(()).unwrap().into_parts().0)
    }

    #[test]
    fn the_region_comes_from_a_well_formed_signature() {
        for (scope, region) in
            [("a/b/20260101/eu-west-1/sqs", "eu-west-1"), ("a/1/x:y/sqs", "us-east-1"), ("", "us-east-1")]
        {
            let header = format!("AWS4-HMAC-SHA256 Credential={scope}/aws4_request, SignedHeaders=host, Signature=0");
            assert_eq!(head(&[("authorization", &header)]).region(), region);
        }
    }

    #[test]
    fn a_presigned_url_has_the_token_and_the_region() {
        let url = "/1/q?X-Amz-Credential=a%2F1%2Feu-west-1%2Fsqs%2Faws4_request&X-Amz-Security-Token=t%2B";
        let head = RequestHead(hyper::Request::get(url).body(()).unwrap().into_parts().0);
        assert_eq!([true, false].map(|enforces| has_token_in_url(&head.0, enforces)), [true, false]);
        assert_eq!((session_token(&head.0, true), &*head.region()), (None, "eu-west-1"));
    }

    #[test]
    fn the_endpoint_is_the_one_that_the_client_used() {
        assert_eq!(head(&[("host", "[::1]:8")]).endpoint(false).unwrap(), "http://[::1]:8");
        assert_eq!(head(&[("host", "a")]).endpoint(true).unwrap(), "https://a");
        assert_eq!(head(&[("host", "a"), ("x-forwarded-proto", "https")]).endpoint(false).unwrap(), "https://a");
        for host in ["", "a/b", &"a".repeat(300)] {
            assert!(head(&[("host", host)]).endpoint(false).is_err(), "{host}");
        }
    }
}
