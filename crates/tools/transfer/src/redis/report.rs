//! The result of an import or an export.

use std::fmt;

use bytes::Bytes;

use super::inventory::DATABASES;
use crate::show_key;

/// Something that is not copied, or differs.
pub struct Finding {
    pub db: Option<u32>,
    pub key: Option<Bytes>,
    pub what: String,
}

impl Finding {
    /// Whether whole keys are affected, as opposed to functions or the TTLs of fields.
    pub fn concerns_keys(&self) -> bool {
        self.key.is_some() || self.db.is_some_and(|db| !DATABASES.contains(&db))
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let db = self.db.map_or(String::new(), |db| format!("database {db}: "));
        let key = self.key.as_ref().map_or(String::new(), |key| format!("key {}: ", show_key(key)));
        write!(f, "{db}{key}{}", self.what)
    }
}

impl From<((u32, Bytes), String)> for Finding {
    fn from(((db, key), what): ((u32, Bytes), String)) -> Self {
        Self { db: Some(db), key: Some(key), what }
    }
}

/// What a transfer has copied, left out and found to differ.
#[derive(Default)]
pub struct Report {
    /// The keys in the target. `None` if the copy did not start.
    pub keys: Option<usize>,
    pub omitted: Vec<Finding>,
    /// The keys that [`ImportOptions::skip`](super::ImportOptions::skip) matched.
    pub skipped: Vec<Finding>,
    pub different: Vec<Finding>,
}
