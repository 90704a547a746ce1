//! The entry points of the fuzz targets `aws_json` and `aws_query`.

use hyper::Uri;
use serde_json::Value;

use crate::json::{MAX_DEPTH, Plan};
use crate::query::form::Form;
use crate::query::xml;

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
