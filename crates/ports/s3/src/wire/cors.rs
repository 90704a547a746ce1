//! A bucket's CORS rules: their XML, and the response headers that they give a request. A rule lets a page send a
//! request and read the response. It grants no access, so the request still needs a signature.

use hyper::Method;

use super::document::Element;
use super::head::RequestHead;
use super::xml::Xml;
use crate::error::{Error, Result};
use crate::store::records::CorsRule;

pub(crate) const ROOT: &str = "CORSConfiguration";
const METHODS: [&str; 5] = ["GET", "PUT", "HEAD", "POST", "DELETE"];
const MAX_RULES: usize = 100;
const MAX_ID_CHARS: usize = 255;
/// Bounds the work of an anonymous preflight, which compares each header that it names with each pattern.
const MAX_REQUESTED_HEADERS: usize = 100;

pub(crate) type Headers = Vec<(&'static str, String)>;

pub(crate) fn read(document: &Element) -> Result<Vec<CorsRule>> {
    document.rules("CORSRule", MAX_RULES)?.iter().map(read_rule).collect()
}

fn read_rule(element: &Element) -> Result<CorsRule> {
    element.allow_only(&["ID", "AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader", "MaxAgeSeconds"])?;
    let list = |name: &'static str, max_wildcards: usize| -> Result<Vec<String>> {
        let texts: Vec<_> = element.all(name).map(|child| child.text.trim().to_owned()).collect();
        let is_valid = |text: &String| {
            text.bytes().all(|byte| byte.is_ascii_graphic()) && text.matches('*').count() <= max_wildcards
        };
        let why = format!("{name} takes ASCII without spaces, with at most {max_wildcards} `*`");
        if texts.iter().all(is_valid) { Ok(texts) } else { Err(Error::request(why)) }
    };
    let max_age_s = element.optional("MaxAgeSeconds")?.map(|text| text.trim().parse::<u32>()).transpose();
    let rule = CorsRule {
        id: element.optional("ID")?.map(str::to_owned),
        origins: list("AllowedOrigin", 1)?,
        methods: list("AllowedMethod", 0)?,
        headers: list("AllowedHeader", 1)?,
        exposed: list("ExposeHeader", 0)?,
        max_age_s: max_age_s.map_err(|_| Error::xml("MaxAgeSeconds is not a number of seconds"))?,
    };
    if rule.origins.is_empty() || rule.methods.is_empty() {
        return Err(Error::xml("CORSRule needs an AllowedOrigin and an AllowedMethod"));
    }
    if rule.id.as_ref().is_some_and(|id| id.chars().count() > MAX_ID_CHARS || id.contains(char::is_control)) {
        return Err(Error::request(format!("a rule's ID has at most {MAX_ID_CHARS} printable characters")));
    }
    if !rule.methods.iter().all(|method| METHODS.contains(&method.as_str())) {
        return Err(Error::request(format!("AllowedMethod must be one of {}", METHODS.join(", "))));
    }
    Ok(rule)
}

pub(crate) fn write<'a>(xml: &'a mut Xml, rules: &[CorsRule]) -> &'a mut Xml {
    for rule in rules {
        xml.open("CORSRule").optional("ID", rule.id.as_ref());
        xml.each("AllowedOrigin", &rule.origins).each("AllowedMethod", &rule.methods);
        xml.each("AllowedHeader", &rule.headers).each("ExposeHeader", &rule.exposed);
        xml.optional("MaxAgeSeconds", rule.max_age_s).close();
    }
    xml
}

/// The response headers from the first rule that allows a request, or the request that a preflight announces.
pub(crate) fn evaluate(rules: &[CorsRule], head: &RequestHead) -> Option<Headers> {
    let is_preflight = head.parts.method == Method::OPTIONS;
    let method = if is_preflight { head.header("access-control-request-method")? } else { head.parts.method.as_str() };
    let requested = head.header("access-control-request-headers");
    let requested = requested.unwrap_or_default().split(',').map(str::trim).filter(|name| !name.is_empty());
    let requested: Vec<_> = requested.take(MAX_REQUESTED_HEADERS + 1).collect();
    let origin = head.header("origin").filter(|_| requested.len() <= MAX_REQUESTED_HEADERS)?;
    let rule = rules.iter().find(|rule| {
        allows(&rule.origins, origin)
            && rule.methods.iter().any(|allowed| allowed == method)
            && requested.iter().all(|name| allows(&rule.headers, name))
    })?;
    let (origin, credentials) = if rule.origins.iter().any(|one| one == "*") { ("*", "") } else { (origin, "true") };
    let headers = [
        ("access-control-allow-origin", origin.to_owned()),
        ("access-control-allow-credentials", credentials.to_owned()),
        ("access-control-allow-methods", rule.methods.join(", ")),
        ("access-control-allow-headers", requested.join(", ")),
        ("access-control-expose-headers", rule.exposed.join(", ")),
        ("access-control-max-age", rule.max_age_s.map(|age| age.to_string()).unwrap_or_default()),
    ];
    Some(headers.into_iter().filter(|(_, value)| !value.is_empty()).collect())
}

/// Whether `text` matches one of the patterns, ignoring case. A pattern's `*` stands for any text.
pub(crate) fn allows(patterns: &[String], text: &str) -> bool {
    let text = text.as_bytes();
    patterns.iter().any(|pattern| match pattern.split_once('*') {
        None => text.eq_ignore_ascii_case(pattern.as_bytes()),
        Some((start, end)) => {
            start.len() + end.len() <= text.len()
                && text[..start.len()].eq_ignore_ascii_case(start.as_bytes())
                && text[text.len() - end.len()..].eq_ignore_ascii_case(end.as_bytes())
        }
    })
}
