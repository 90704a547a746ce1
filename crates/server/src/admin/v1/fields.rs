//! The extractors and checks that several handlers have in common.

use axum::extract::rejection::{JsonRejection, PathRejection, QueryRejection};
use axum::extract::{Path, Query};

use super::body::Body;
use crate::admin::error::ApiError;

// A handler applies `?` to these, which gives a rejection the shape of every other error.
pub type InPath<T> = Result<Path<T>, PathRejection>;
pub type InQuery<T> = Result<Query<T>, QueryRejection>;
pub type InBody<T> = Result<Body<T>, JsonRejection>;

/// Checks the size of a page.
pub(super) fn limit(limit: u32, most: u32) -> Result<u32, ApiError> {
    let invalid = || ApiError::invalid(&format!("limit is {limit}, but must be from 1 to {most}"));
    (1..=most).contains(&limit).then_some(limit).ok_or_else(invalid)
}
