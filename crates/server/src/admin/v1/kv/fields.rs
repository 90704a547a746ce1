//! Keys, timestamps, cursors and versions as text.

use bytes::Bytes;
use drover_report::json::Key;
use drover_types::{Expectation, Timestamp, Versioned};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Bytes, written as on the command line and then URL-encoded.
#[derive(Default, Deserialize, ToSchema)]
#[serde(try_from = "String")]
#[schema(value_type = String)]
pub struct QueryKey(pub Bytes);

impl TryFrom<String> for QueryKey {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        // The query's decoder replaces invalid UTF-8, which would name another key.
        if text.contains(char::REPLACEMENT_CHARACTER) {
            return Err(r"write bytes that are not UTF-8, and those of U+FFFD, as \xNN instead of %NN".to_owned());
        }
        Key::try_from(text).map(|key| Self(key.0))
    }
}

/// A timestamp: Unix milliseconds, a dot and a counter.
#[derive(Clone, Copy, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "String", into = "String")]
#[schema(value_type = String)]
pub struct Ts(pub Timestamp);

impl TryFrom<String> for Ts {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        // Without the dot it would be a raw timestamp, and zero would mean "latest".
        let parsed = text.parse().ok().filter(|at| text.contains('.') && *at != Timestamp::ZERO);
        parsed.map(Self).ok_or("expected a timestamp such as 1795178560529.0")
    }
}

impl From<Ts> for String {
    fn from(at: Ts) -> Self {
        at.0.to_string()
    }
}

/// `absent`, `present`, or the `commit_ts` of the current value.
#[derive(Deserialize, ToSchema)]
#[serde(try_from = "String")]
#[schema(value_type = String)]
pub struct Expect(pub Expectation);

impl TryFrom<String> for Expect {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Ok(Self(match text.as_str() {
            "absent" => Expectation::Absent,
            "present" => Expectation::Present,
            _ => Expectation::Version(Ts::try_from(text).map_err(|_| "expected absent, present or a commit_ts")?.0),
        }))
    }
}

/// Bytes as pairs of hexadecimal digits.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
#[serde(try_from = "String", into = "String")]
#[schema(value_type = String)]
pub struct Hex(pub Bytes);

impl TryFrom<String> for Hex {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        hex::decode(text).map(|bytes| Self(bytes.into())).map_err(|_| "expected pairs of hexadecimal digits")
    }
}

impl From<Hex> for String {
    fn from(hex: Hex) -> Self {
        hex::encode(hex.0)
    }
}

/// The fields `value` and `value_hex`.
pub fn text_or_hex(value: Bytes) -> (Option<String>, Option<Hex>) {
    // JSON would take six bytes for each other control character.
    let is_plain = |text: &&str| text.chars().all(|c| !c.is_control() || matches!(c, '\t' | '\n' | '\r'));
    match std::str::from_utf8(&value).ok().filter(is_plain) {
        Some(text) => (Some(text.to_owned()), None),
        None => (None, Some(Hex(value))),
    }
}

/// One version of a key. It has `value` or `value_hex`, unless it is a deletion or only keys were requested.
#[derive(Serialize, ToSchema)]
pub struct KeyVersion {
    key: Key,
    /// The value, if it is UTF-8 whose only control characters are tabs and line ends.
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<String>,
    /// Any other value.
    #[serde(skip_serializing_if = "Option::is_none")]
    value_hex: Option<Hex>,
    commit_ts: Ts,
    expire_at: Option<Ts>,
    /// Only in a key's history.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    deleted: bool,
}

impl KeyVersion {
    pub fn new(key: Bytes, version: Versioned) -> Self {
        let (value, value_hex) = text_or_hex(version.value.clone());
        Self { value, value_hex, ..Self::without_value(key, &version) }
    }

    pub fn without_value(key: Bytes, version: &Versioned) -> Self {
        Self { expire_at: version.expire_at.map(Ts), deleted: false, ..Self::deletion(key, version.commit_ts) }
    }

    pub fn deletion(key: Bytes, commit_ts: Timestamp) -> Self {
        Self { key: Key(key), value: None, value_hex: None, commit_ts: Ts(commit_ts), expire_at: None, deleted: true }
    }
}
