//! The value of `redis.queues` and `redis.redeliver`.

use super::value::{Kind, SettingValue};

/// Patterns of Redis's `KEYS`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyPatterns(Vec<String>);

impl KeyPatterns {
    /// The patterns, as they were written.
    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(String::as_str)
    }
}

impl SettingValue for KeyPatterns {
    const KIND: Kind = Kind::Text("patterns, separated by commas");
    const ABSENT: Option<fn() -> Self> = Some(Self::default);

    fn from_text(text: &str) -> Result<Self, String> {
        let parse = |pattern: &str| match pattern.len() {
            1..=256 => Ok(pattern.to_owned()),
            _ => Err("a pattern has 1 to 256 bytes; write them like celery,queue:*".to_owned()),
        };
        text.split(',').map(str::trim).map(parse).collect::<Result<_, _>>().map(Self)
    }
}
