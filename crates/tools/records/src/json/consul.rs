//! The rows of `consul kv export` and of Consul's `/v1/kv`, whose values are in base64.
//!
//! Only their fields identify them. The first row with a value decides for the file, so that no file is partly decoded.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use serde::Deserialize;
use serde::de::IgnoredAny;

use crate::Error;
use crate::item::{Items, refused};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Entry {
    #[serde(rename = "key", alias = "Key")]
    _key: String,
    #[serde(alias = "Flags")]
    flags: u64,
    /// The HTTP API has null for an empty value.
    #[serde(alias = "Value")]
    value: Option<String>,
    #[serde(rename = "namespace", alias = "Namespace")]
    _namespace: Option<IgnoredAny>,
    #[serde(rename = "partition", alias = "Partition")]
    _partition: Option<IgnoredAny>,
    #[serde(rename = "Session")]
    _session: Option<IgnoredAny>,
    #[serde(rename = "LockIndex")]
    _lock_index: Option<IgnoredAny>,
    #[serde(rename = "CreateIndex")]
    _create_index: Option<IgnoredAny>,
    #[serde(rename = "ModifyIndex")]
    modify_index: Option<IgnoredAny>,
}

impl Entry {
    /// Returns `None` unless the row has Consul's fields and no others.
    pub fn parse(text: &[u8]) -> Option<Self> {
        serde_json::from_slice(text).ok().filter(|entry: &Self| entry.value.is_some() || entry.modify_index.is_some())
    }
}

/// Warns of text in base64, in a row that has flags but is no [`Entry`]. Another tool may have rewritten the export.
pub fn warn_if_encoded(value: &[u8], line: u64, items: &mut Items) {
    if BASE64_STANDARD.decode(value).is_ok_and(|text| !text.is_empty() && std::str::from_utf8(&text).is_ok()) {
        let why = "the value is kept as base64, because the row differs from Consul's export; load the unchanged \
                   export, or pass --raw if that is intended";
        items.warn(line, why);
    }
}

/// What the rows of a file have shown so far.
#[derive(Default)]
pub struct Export {
    is_consul: Option<bool>,
}

impl Export {
    /// The decoded value of a row, or `None` if the file is not Consul's.
    pub fn value(&mut self, entry: Option<Entry>, line: u64, items: &mut Items) -> Result<Option<Bytes>, Error> {
        let decode = |entry: &Entry| BASE64_STANDARD.decode(entry.value.as_deref().unwrap_or_default()).ok();
        let value = match (self.is_consul, entry.as_ref().and_then(decode)) {
            (None | Some(true), Some(value)) => value,
            (Some(true), None) => {
                let why = "earlier rows look like Consul's export, but this one has other fields or is not base64; \
                           correct it, or pass --raw to decode no value";
                return Err(refused(line, why));
            }
            (None, None) | (Some(false), _) => {
                if entry.is_some() {
                    let why = "this row has Consul's fields, but the first value is not Consul's base64, so no value \
                               is decoded; pass --raw if that is intended";
                    items.warn(line, why);
                }
                self.is_consul = Some(false);
                return Ok(None);
            }
        };
        if !value.is_empty() {
            self.is_consul = Some(true);
        }
        if entry.is_some_and(|entry| entry.flags != 0) {
            items.warn(line, "some keys have flags in Consul; only their values are loaded");
        }
        // A word such as `true` is valid base64 too.
        if std::str::from_utf8(&value).is_err() {
            items.warn(line, "the value is decoded as Consul's base64, and is binary; pass --raw to keep its text");
        }
        Ok(Some(value.into()))
    }
}
