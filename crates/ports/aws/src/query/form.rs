//! Reads the parameters of a form as JSON.

use std::collections::BTreeMap;

use hyper::Uri;
use percent_encoding::percent_decode;
use serde_json::{Map, Value};

use super::MAPS;
use crate::{Error, Result};

/// The limit on a form's parameters. The largest valid batch has about 400.
const MAX_PARAMETERS: usize = 1024;
/// The limit on the *steps* of a name, which are its dot-separated parts. `Tag.1.Key` has three.
const MAX_STEPS: usize = 8;
/// The estimated memory of one step, which can add both a [`Node`] and a JSON object.
const STEP_BYTES: usize = 1536;
const INTEGERS: [&str; 6] = [
    "DelaySeconds",
    "MaxNumberOfMessages",
    "MaxNumberOfMessagesPerSecond",
    "MaxResults",
    "VisibilityTimeout",
    "WaitTimeSeconds",
];
/// Each list's name in JSON, and that of its elements.
const LISTS: [[&str; 2]; 9] = [
    ["AttributeNames", "AttributeName"],
    ["BinaryListValues", "BinaryListValue"],
    ["Entries", "ChangeMessageVisibilityBatchRequestEntry"],
    ["Entries", "DeleteMessageBatchRequestEntry"],
    ["Entries", "SendMessageBatchRequestEntry"],
    ["MessageAttributeNames", "MessageAttributeName"],
    ["MessageSystemAttributeNames", "MessageSystemAttributeName"],
    ["StringListValues", "StringListValue"],
    ["TagKeys", "TagKey"],
];

/// The parameters of a URL and a body together.
pub(crate) struct Form<'a> {
    pairs: Vec<(&'a [u8], &'a [u8])>,
    path: &'a str,
    /// The most memory that the text and its parsing take.
    pub bytes: usize,
}

impl<'a> Form<'a> {
    pub fn new(uri: &'a Uri, body: &'a [u8]) -> Result<Self> {
        let path = uri.path();
        let query = uri.query().unwrap_or_default().as_bytes();
        let pairs: Vec<_> = pairs(query).chain(pairs(body)).take(MAX_PARAMETERS + 1).collect();
        if pairs.len() > MAX_PARAMETERS {
            return Err(malformed(&format!("it has more than {MAX_PARAMETERS} parameters")));
        }
        // Count each `%` as a separator too, since it may encode a period.
        let steps = pairs.iter().flat_map(|(name, _)| name.splitn(MAX_STEPS, |byte| b".%".contains(byte))).count();
        Ok(Self { pairs, path, bytes: 2 * (path.len() + query.len() + body.len()) + (steps + 1) * STEP_BYTES })
    }

    /// Converts the form to the parameters of the JSON protocol. The member `Action` names the operation. The URL's
    /// path is the default of `QueueUrl`.
    pub fn parse(self) -> Result<Map<String, Value>> {
        let mut root = Node::default();
        for (name, value) in self.pairs {
            let name = decode(name)?;
            if name.split('.').count() > MAX_STEPS {
                return Err(malformed(&format!("the name {name:.256} has more than {MAX_STEPS} parts")));
            }
            let node = name.split('.').fold(&mut root, |node, step| node.children.entry(step.into()).or_default());
            node.text = decode(value)?;
        }
        let mut members = root.into_members()?;
        if self.path != "/" {
            members.entry("QueueUrl").or_insert(self.path.into());
        }
        if members.get("Action").is_some_and(|action| action == "CreateQueue")
            && let Some(tags) = members.remove("Tags")
        {
            members.insert("tags".into(), tags);
        }
        Ok(members)
    }
}

/// One parameter of a URL.
pub(crate) fn parameter(uri: &Uri, name: &str) -> Option<String> {
    decode(pairs(uri.query()?.as_bytes()).find(|pair| pair.0 == name.as_bytes())?.1).ok()
}

fn pairs(text: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let pairs = text.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty());
    pairs.map(|pair| memchr::memchr(b'=', pair).map_or((pair, &[][..]), |at| (&pair[..at], &pair[at + 1..])))
}

/// Percent-decodes a name or a value, and refuses invalid UTF-8. The usual form libraries substitute for it, which
/// would silently change a message.
fn decode(text: &[u8]) -> Result<String> {
    let mut bytes = Vec::with_capacity(text.len());
    for (index, word) in text.split(|byte| *byte == b'+').enumerate() {
        bytes.extend((index > 0).then_some(b' ').into_iter().chain(percent_decode(word)));
    }
    String::from_utf8(bytes).map_err(|_| malformed("a parameter is not UTF-8"))
}

fn malformed(problem: &str) -> Error {
    Error::new("MalformedQueryString", format!("the form is malformed: {problem}; nothing was changed"))
}

/// The parameters whose names start with the same steps.
#[derive(Default)]
struct Node {
    text: String,
    children: BTreeMap<String, Node>,
}

impl Node {
    fn into_value(self) -> Result<Value> {
        if self.children.is_empty() { Ok(self.text.into()) } else { self.into_members().map(Value::Object) }
    }

    fn into_members(self) -> Result<Map<String, Value>> {
        self.children.into_iter().map(|(name, child)| child.into_member(name)).collect()
    }

    /// Converts the node to a JSON member. A list or a map is recognized by the name of its elements, or by its JSON
    /// name, which SDKs send for an empty one.
    fn into_member(self, name: String) -> Result<(String, Value)> {
        if let Some(&[list, _]) = LISTS.iter().find(|names| names.contains(&&*name)) {
            Ok((list.into(), self.into_elements().map(Self::into_value).collect::<Result<_>>()?))
        } else if let Some(&[map, _, key]) = MAPS.iter().find(|names| names[..2].contains(&&*name)) {
            let entries = self.into_elements().map(|mut entry| {
                let key = entry.children.remove(key).ok_or_else(|| Error::missing(&format!("{name}.{key}")))?;
                Ok((key.text, entry.children.remove("Value").unwrap_or_default().into_value()?))
            });
            Ok((map.into(), entries.collect::<Result<_>>()?))
        } else if INTEGERS.contains(&&*name) {
            let number: i64 = self.text.parse().map_err(|_| Error::validation(format!("{name} must be an integer")))?;
            Ok((name, number.into()))
        } else {
            Ok((name, self.into_value()?))
        }
    }

    /// The elements of a list or a map, in the order of their numbers. A single element may omit its number.
    fn into_elements(mut self) -> impl Iterator<Item = Self> {
        let mut numbered: Vec<_> = self.children.extract_if(.., |step, _| step.parse::<u32>().is_ok()).collect();
        numbered.sort_by_key(|(step, _)| step.parse::<u32>().ok());
        let single = (!self.text.is_empty() || !self.children.is_empty()).then_some(self);
        single.into_iter().chain(numbered.into_iter().map(|(_, element)| element))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn parse(uri: &'static str, body: &str) -> Result<Value> {
        Form::new(&Uri::from_static(uri), body.as_bytes())?.parse().map(Value::Object)
    }

    #[test]
    fn a_form_becomes_the_json_of_the_same_request() {
        let batch =
            "$.10.Id=1&$.9.DelaySeconds=2&$.9.MessageAttribute.1.Name=Tag&$.9.MessageAttribute.1.Value.DataType=3";
        let first = json!({"DelaySeconds": 2, "MessageAttributes": {"Tag": {"DataType": "3"}}});
        for (uri, body, expected) in [
            ("/1/q?Action=A", "B=+%2B%0D%c3%a9=+", json!({"Action": "A", "QueueUrl": "/1/q", "B": " +\ré= "})),
            ("/1/q", "QueueUrl=r&Entries=", json!({"QueueUrl": "r", "Entries": []})),
            ("/", &batch.replace('$', "SendMessageBatchRequestEntry"), json!({"Entries": [first, {"Id": "1"}]})),
            ("/", "Action=CreateQueue&Tag.1.Key=k", json!({"Action": "CreateQueue", "tags": {"k": ""}})),
            ("/", "Attribute.Name=DelaySeconds&Attribute.Value=1", json!({"Attributes": {"DelaySeconds": "1"}})),
            ("/", "AttributeName=All", json!({"AttributeNames": ["All"]})),
        ] {
            assert_eq!(parse(uri, body), Ok(expected));
        }
    }

    #[test]
    fn a_malformed_form_is_refused() {
        for (body, part) in [
            ("MessageBody=%ff", "not UTF-8"),
            ("MaxResults=x", "an integer"),
            ("Tag.1.Value=v", "Tag.Key"),
            (&"a%2e".repeat(100_000), "8 parts"),
            (&"a&".repeat(1025), "1024 parameters"),
        ] {
            assert!(parse("/", body).unwrap_err().message().contains(part), "{part}");
        }
    }
}
