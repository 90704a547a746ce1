use std::cmp::Ordering;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

/// A key, member or value as JSON text. Replay copies and compares the text, so it cannot alter a number.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Json(Arc<RawValue>);

impl Json {
    /// Encodes without whitespace and with fields sorted at every depth.
    pub fn canonical<T: Serialize + ?Sized>(value: &T) -> serde_json::Result<Self> {
        let mut value = serde_json::to_value(value)?;
        // Any crate in the program can turn on serde_json's `preserve_order`.
        value.sort_all_objects();
        Ok(Self(to_raw_value(&value)?.into()))
    }

    pub fn parse<T: DeserializeOwned>(&self) -> serde_json::Result<T> {
        serde_json::from_str(self.0.get())
    }
}

impl Ord for Json {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.get().cmp(other.0.get())
    }
}

impl PartialOrd for Json {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Json {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Json {}
