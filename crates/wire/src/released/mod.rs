//! Types, functions and names of earlier releases, kept so that programs written against them still work. Each function
//! converts its arguments, and calls the one of the same name in [`crate::node`].

#[doc(hidden)]
pub mod atomic;
mod convert;
mod group;
mod kv;
mod request;

#[doc(hidden)]
pub use convert::{Released, Unreleased};
pub use group::{
    GroupCall, GroupOp, GroupOp::JudgeCatalog as DryRunCatalog, GroupReply, GroupReply::Judged as DryRunReply,
};
pub use request::{CommitRequest, Request, ScanPageRequest};

#[doc(hidden)]
pub use crate::{decode_base_checksum as decode_base_sum, encode_base_checksum as encode_base_sum};
#[doc(hidden)]
pub use group::GroupReply as GroupAnswer;

use bytes::Bytes;
use drover_hlc::Timestamp;
use drover_kv::{Error, Outcome, Refusal, Update, WriteOp};
use tonic::Status;

use crate::proto::storage::v1 as pb;
use crate::proto::v1;
use crate::{WireError, node};

pub fn error_to_status(error: &Error) -> Status {
    node::error_to_status(&error.clone().into())
}

pub fn status_to_error(status: &Status) -> Error {
    node::status_to_error(status).into()
}

pub fn error_to_status_bytes(error: &Error) -> Bytes {
    node::error_to_status_bytes(&error.clone().into())
}

pub fn status_bytes_to_error(bytes: &Bytes) -> Error {
    node::status_bytes_to_error(bytes).into()
}

pub fn refusal_to_error(refusal: &Refusal) -> Error {
    node::refusal_to_error(refusal).into()
}

pub fn encode_group_request(call: &GroupCall) -> v1::GroupRequest {
    node::encode_group_request(&call.clone().into_node())
}

pub fn decode_group_request(request: v1::GroupRequest) -> Result<GroupCall, WireError> {
    Ok(GroupCall::from_node(node::decode_group_request(request)?)?)
}

pub fn encode_group_response(result: Result<GroupReply, Error>) -> v1::GroupResponse {
    node::encode_group_response(result.into_node().map_err(Into::into))
}

pub fn decode_group_response(response: v1::GroupResponse) -> Result<GroupReply, Error> {
    Ok(GroupReply::from_node(node::decode_group_response(response)?)?)
}

pub fn encode_operation(op: &WriteOp, commit_ts: Timestamp) -> pb::Operation {
    node::encode_operation(&op.clone().into_node(), commit_ts)
}

pub fn decode_operation(op: pb::Operation) -> Result<(WriteOp, Timestamp), WireError> {
    let (op, commit_ts) = node::decode_operation(op)?;
    Ok((WriteOp::from_node(op)?, commit_ts))
}

pub fn checked_put(value: Bytes, ttl_ms: Option<u64>, expire_at: Option<Timestamp>) -> Result<Update, WireError> {
    Ok(Update::from_node(node::checked_put(value, ttl_ms, expire_at)?)?)
}

pub fn encode_txn_update(update: &Update) -> (Option<Bytes>, Option<u64>, Option<Bytes>) {
    node::encode_txn_update(&update.clone().into_node())
}

pub fn decode_txn_update(value: Option<Bytes>, ttl_ms: Option<u64>, until: Option<Bytes>) -> Result<Update, WireError> {
    Ok(Update::from_node(node::decode_txn_update(value, ttl_ms, until)?)?)
}

pub fn put_response(outcome: &Outcome) -> Result<v1::PutResponse, Error> {
    Ok(node::put_response(&outcome.clone().into_node())?)
}

pub fn delete_response(outcome: &Outcome) -> Result<v1::DeleteResponse, Error> {
    Ok(node::delete_response(&outcome.clone().into_node())?)
}

pub fn compare_and_set_response(outcome: Outcome) -> Result<v1::CompareAndSetResponse, Error> {
    Ok(node::compare_and_set_response(outcome.into_node())?)
}

pub fn settle_response(outcome: &Outcome) -> Result<v1::SettleResponse, Error> {
    Ok(node::settle_response(&outcome.clone().into_node())?)
}
