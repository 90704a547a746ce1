//! Translates SQS's query protocol to its JSON protocol and back. Does no I/O.
//!
//! A request is a form, and a response is XML. Both have the members of the JSON, except that a list or a map repeats
//! the name of its elements:
//!
//! | JSON | Form | XML |
//! |---|---|---|
//! | `"QueueUrls": ["a"]` | `QueueUrl.1=a` | `<QueueUrl>a</QueueUrl>` |
//! | `"Tags": {"k": "v"}` | `Tag.1.Key=k&Tag.1.Value=v` | `<Tag><Key>k</Key><Value>v</Value></Tag>` |

pub(crate) mod form;
pub(crate) mod xml;

/// Each map's name in JSON, that of its elements, and that of their keys.
const MAPS: [[&str; 3]; 4] = [
    ["Attributes", "Attribute", "Name"],
    ["MessageAttributes", "MessageAttribute", "Name"],
    ["MessageSystemAttributes", "MessageSystemAttribute", "Name"],
    ["Tags", "Tag", "Key"],
];
