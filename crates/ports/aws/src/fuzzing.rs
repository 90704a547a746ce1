//! The entry points of the fuzz targets `aws_json`, `aws_query` and `aws_signature`.

use hyper::Uri;
use serde_json::Value;

use crate::json::{MAX_DEPTH, Plan};
use crate::query::form::Form;
use crate::query::xml;
use crate::signature::Signed;

/// Returns whether the body is accepted. Panics if its tree exceeds what was measured.
pub fn body(text: &[u8]) -> bool {
    let Ok((measured, Ok(members))) = Plan::new(text, &[&["Item"]]).map(|plan| (plan.bytes, plan.parse())) else {
        return false;
    };
    assert!(heap_bytes(&Value::Object(members), 0) <= measured);
    true
}

fn heap_bytes(value: &Value, depth: usize) -> usize {
    assert!(depth <= MAX_DEPTH);
    let below = |child| heap_bytes(child, depth + 1);
    match value {
        Value::String(text) => text.capacity(),
        Value::Array(list) => list.capacity() * size_of::<Value>() + list.iter().map(below).sum::<usize>(),
        Value::Object(map) => {
            map.iter().map(|(key, child)| size_of::<(String, Value)>() + key.len() + below(child)).sum()
        }
        _ => 0,
    }
}

/// Valid bodies.
pub fn bodies() -> Vec<Vec<u8>> {
    vec![br#"{"TableName":"t\"\\","Limit":1,"Item":{"a":{"L":[{"NULL":true},{"SS":["\u00e9","["]}]}}}"#.into()]
}

/// Returns whether the form is accepted. Panics if its tree exceeds what was measured, or its text could become markup.
pub fn form(text: &[u8]) -> bool {
    let written = xml::response("A", [("B", String::from_utf8_lossy(text).into()), ("C", true.into())]);
    assert_eq!(written.iter().filter(|byte| b"<\r\0".contains(byte)).count(), 7);
    let uri = Uri::from_static("/1/q");
    let Ok((measured, Ok(members))) = Form::new(&uri, text).map(|form| (form.bytes, form.parse())) else {
        return false;
    };
    let has_action = members.contains_key("Action");
    assert!(heap_bytes(&Value::Object(members), 0) <= measured);
    has_action
}

/// Valid forms.
pub fn forms() -> Vec<Vec<u8>> {
    let batch = "Action=A&$.DelaySeconds=1&$.MessageAttribute.1.Name=a&$.MessageAttribute.1.Value.StringValue=%C3%A9+";
    vec![batch.replace('$', "SendMessageBatchRequestEntry.1").into(), "Action=CreateQueue&Tag.Key=k&Tag.Value=v".into()]
}

/// Takes a URL and then a header on each line. Returns whether their signature is well formed, and panics if it is valid.
pub fn signature(text: &[u8]) -> bool {
    let mut lines = text.split(|byte| *byte == b'\n');
    let request = hyper::Request::get(lines.next().unwrap_or_default());
    let headers = lines.filter_map(|line| memchr::memchr(b':', line).map(|at| (&line[..at], &line[at + 1..])));
    let request = headers.fold(request, |request, (name, value)| request.header(name, value)).body(());
    let Ok((head, ())) = request.map(hyper::Request::into_parts) else { return false };
    let Ok(signed) = Signed::parse(&head, "s3") else { return false };
    let _ = signed.check_time(std::time::UNIX_EPOCH);
    assert!(signed.verify("secret", "").is_none());
    true
}

/// Request heads with well-formed signatures.
pub fn signatures() -> Vec<Vec<u8>> {
    let fields = format!("$Credential=K/20260101/r/s3/aws4_request$SignedHeaders=date;host$Signature={:064}", 0);
    let header = format!("/b/%2B+?a\ndate:Thu, 01 Jan 2026 00:00:00 GMT\nauthorization:AWS4-HMAC-SHA256{fields}");
    let url = format!("/b?a=+$Algorithm=AWS4-HMAC-SHA256$Date=20260101T000000Z$Expires=9{fields}\nhost:h");
    vec![header.replace('$', " ").into(), url.replace('$', "&X-Amz-").into()]
}
