//! The stored formats.
//!
//! Segments and the rollup share one envelope, `{"format":1,"xxh3":"HEX","body":BODY}`. The checksum covers the exact
//! bytes of the body. A wrong checksum is damage; an intact body that does not parse comes from a newer version.

mod json;
mod name;
mod rollup;
mod segment;
#[cfg(test)]
mod tests;

pub(crate) use json::Json;
pub(crate) use name::{Progress, SegmentName, WriterId};
pub(crate) use rollup::Rollup;
pub(crate) use segment::Segment;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::{Error, Result};

const FORMAT: u64 = 1;

/// Another format need not have any field but `format`.
#[derive(Deserialize)]
struct Envelope<'a> {
    format: u64,
    xxh3: Option<&'a str>,
    #[serde(borrow)]
    body: Option<&'a RawValue>,
}

fn checksum(body: &str) -> String {
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(body.as_bytes()))
}

pub(crate) fn to_text(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("stored types have only string keys")
}

pub(crate) fn seal(body: &str) -> Vec<u8> {
    format!(r#"{{"format":{FORMAT},"xxh3":"{}","body":{body}}}"#, checksum(body)).into_bytes()
}

fn unseal<T: DeserializeOwned>(object: &str, bytes: &[u8]) -> Result<T> {
    match serde_json::from_slice(bytes).map_err(|error| Error::damaged(object, error))? {
        Envelope { format: FORMAT, xxh3: Some(stored), body: Some(body) } if stored == checksum(body.get()) => {
            serde_json::from_str(body.get()).map_err(|error| Error::unsupported(object, error))
        }
        Envelope { format: FORMAT, .. } => Err(Error::damaged(object, "its checksum does not match")),
        Envelope { format, .. } => Err(Error::unsupported(object, format!("it has format {format}, not {FORMAT}"))),
    }
}
