//! Values that several requests and responses have in common.

use axum::extract::rejection::{JsonRejection, PathRejection, QueryRejection};
use axum::extract::{Path, Query};
use bytes::Bytes;
use drover_types::{escape, unescape};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::body::Body;
use crate::admin::error::ApiError;

// A handler applies `?` to these, which gives a rejection the shape of every other error.
pub type InPath<T> = Result<Path<T>, PathRejection>;
pub type InQuery<T> = Result<Query<T>, QueryRejection>;
pub type InBody<T> = Result<Body<T>, JsonRejection>;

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

/// Checks the size of a page.
pub(super) fn limit(limit: u32, most: u32) -> Result<u32, ApiError> {
    let invalid = || ApiError::invalid(&format!("limit is {limit}, but must be from 1 to {most}"));
    (1..=most).contains(&limit).then_some(limit).ok_or_else(invalid)
}
