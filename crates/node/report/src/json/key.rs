//! Keys as text.

use bytes::Bytes;
use drover_types::{escape, unescape};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Bytes, written as on the command line: printable ASCII is literal, a backslash is `\\`, and other bytes are `\xNN`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "String", into = "String")]
#[schema(value_type = String, pattern = r"^([^\\]|\\[\\nrt0]|\\x[0-9a-fA-F]{2})*$")]
pub struct Key(pub Bytes);

impl TryFrom<String> for Key {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        unescape(&text).map(|bytes| Self(bytes.into()))
    }
}

impl From<Key> for String {
    fn from(key: Key) -> Self {
        escape(&key.0)
    }
}
