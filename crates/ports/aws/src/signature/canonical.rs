//! Builds the canonical request, which is the text that a client signs.

use hyper::http::request::Parts;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, percent_encode};

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// `headers` lists the names of the signed headers.
pub(super) fn request(head: &Parts, service: &str, headers: &str, payload: &str) -> Vec<u8> {
    // The path arrives encoded. Every service but S3 encodes it a second time.
    let segment = |text: &str| if service == super::S3 { normalize(text) } else { encode(text.as_bytes()) };
    let path = head.uri.path().split('/').map(segment).collect::<Vec<_>>().join("/");
    let mut text = format!("{}\n{path}\n{}\n", head.method, query(head.uri.query().unwrap_or_default())).into_bytes();
    for name in headers.split(';') {
        let values: Vec<_> = head.headers.get_all(name).iter().map(|value| trim(value.as_bytes())).collect();
        text.extend([name.as_bytes(), b":", &values.join(&b','), b"\n"].concat());
    }
    text.extend(format!("\n{headers}\n{payload}").bytes());
    text
}

fn query(text: &str) -> String {
    let text = text.replace('+', " ");
    let pairs = text.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let signed = pairs.filter(|(name, _)| *name != "X-Amz-Signature");
    let mut pairs: Vec<_> = signed.map(|(name, value)| [normalize(name), normalize(value)]).collect();
    pairs.sort_unstable();
    pairs.iter().map(|pair| pair.join("=")).collect::<Vec<_>>().join("&")
}

/// Leaves one space between words.
fn trim(value: &[u8]) -> Vec<u8> {
    value.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty()).collect::<Vec<_>>().join(&b' ')
}

fn normalize(encoded: &str) -> String {
    encode(&percent_decode_str(encoded).collect::<Vec<_>>())
}

fn encode(bytes: &[u8]) -> String {
    percent_encode(bytes, RESERVED).collect()
}
