//! Messages that nodes exchange to copy a range: `drover.v1.ExportRangeVersionsRequest`, `ImportRangeVersionsRequest`,
//! their responses, and `MoveFacts`. None of them is stored.

use std::sync::Arc;

use bytes::Bytes;
use drover_mvcc::{CopyMark, CopyMarks, ExportBudget, RowKind};
use drover_types::{Error, GroupId, JobId, Reason, Timestamp};
use drover_wire::proto::v1;
use prost::Message;
use v1::export_range_versions_request::Rows;

use super::moving::{
    decode_checksum, decode_chunk, decode_import, decode_kind, decode_source, encode_checksum, encode_chunk,
    encode_import, encode_kind, encode_source,
};
use crate::codec::entry::MoveCommand;
use crate::moving::{ExportRequest, ExportRows, Exported, ImportJob, MoveFacts, MoveStep, SourceFacts};

/// Encodes an export request.
pub fn encode_export(request: &ExportRequest) -> v1::ExportRangeVersionsRequest {
    let rows = match &request.rows {
        ExportRows::Copied { kind, after } => {
            Rows::Copied(v1::ExportCopied { kind: encode_kind(*kind).into(), after: after.clone() })
        }
        ExportRows::Tracked { from, sealed_at, marks } => {
            let copied = [RowKind::Version, RowKind::Record].into_iter().flat_map(|kind| {
                marks.of(kind).map(move |CopyMark { to, listed }| v1::CopyMark {
                    kind: encode_kind(kind).into(),
                    to: to.clone(),
                    listed: *listed,
                })
            });
            Rows::Tracked(v1::ExportTracked { from: *from, sealed_at: *sealed_at, copied: copied.collect() })
        }
    };
    v1::ExportRangeVersionsRequest {
        group_id: request.group.0,
        job_id: request.job.0,
        armed_at: request.armed_at,
        rows: Some(rows),
        bytes: request.budget.bytes as u64,
        scanned_bytes: request.budget.scanned_bytes as u64,
    }
}

/// Decodes an export request.
///
/// # Errors
/// A definite error if the message is malformed.
pub fn decode_export(message: v1::ExportRangeVersionsRequest) -> Result<ExportRequest, Error> {
    let rows = match message.rows.ok_or_else(|| malformed("the export request selects no rows"))? {
        Rows::Copied(v1::ExportCopied { kind, after }) => {
            ExportRows::Copied { kind: decode_kind(kind).map_err(malformed)?, after }
        }
        Rows::Tracked(v1::ExportTracked { from, sealed_at, copied }) => {
            ExportRows::Tracked { from, sealed_at, marks: Arc::new(decode_marks(copied)?) }
        }
    };
    let size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
    Ok(ExportRequest {
        group: GroupId(message.group_id),
        job: JobId(message.job_id),
        armed_at: message.armed_at,
        rows,
        budget: ExportBudget { bytes: size(message.bytes), scanned_bytes: size(message.scanned_bytes) },
    })
}

fn decode_marks(copied: Vec<v1::CopyMark>) -> Result<CopyMarks, Error> {
    let mut marks = CopyMarks::default();
    for v1::CopyMark { kind, to, listed } in copied {
        let kind = decode_kind(kind).map_err(malformed)?;
        let from = match marks.of(kind).last() {
            None => Bytes::new(),
            Some(last) => last.to.clone().ok_or_else(|| malformed("a copy mark follows the final mark"))?,
        };
        if to.as_ref().is_some_and(|to| *to < from) {
            return Err(malformed("the copy marks are not in key order"));
        }
        marks.copied(kind, &from, CopyMark { to, listed });
    }
    Ok(marks)
}

/// Encodes an exported chunk.
pub fn encode_exported(exported: &Exported) -> v1::ExportRangeVersionsResponse {
    v1::ExportRangeVersionsResponse {
        chunk: Some(encode_chunk(&exported.chunk)),
        done: exported.done,
        change: Some(encode_checksum(exported.change)),
        listed: exported.listed,
    }
}

/// Decodes an exported chunk.
///
/// # Errors
/// A definite error if the message is malformed.
pub fn decode_exported(message: v1::ExportRangeVersionsResponse) -> Result<Exported, Error> {
    Ok(Exported {
        chunk: decode_chunk(message.chunk.ok_or_else(|| malformed("the response has no chunk"))?).map_err(malformed)?,
        done: message.done,
        change: message.change.map(decode_checksum).unwrap_or_default(),
        listed: message.listed,
    })
}

/// Encodes a request to import rows into `group`. The sender sets the timeout.
pub fn encode_import_request(group: GroupId, command: &MoveCommand) -> v1::ImportRangeVersionsRequest {
    let command = Some(super::moving::encode(command));
    v1::ImportRangeVersionsRequest { group_id: group.0, timeout_ms: 0, command, pass_on: false }
}

/// Decodes an import request into its move command.
///
/// # Errors
/// A definite error if the message is malformed or the step is not an import chunk.
pub fn decode_import_request(message: v1::ImportRangeVersionsRequest) -> Result<MoveCommand, Error> {
    let command = message.command.ok_or_else(|| malformed("the import request has no command"))?;
    let command = super::moving::decode(command).map_err(malformed)?;
    match command.step {
        MoveStep::ImportChunk(_) | MoveStep::ImportTable(_) => Ok(command),
        other => Err(malformed(format!("expected step import-chunk, got {}", other.name()))),
    }
}

/// Encodes the progress of an import as a response.
pub fn encode_import_response(import: &ImportJob) -> v1::ImportRangeVersionsResponse {
    v1::ImportRangeVersionsResponse { import: Some(encode_import(import)) }
}

/// Decodes the progress of an import from a response.
///
/// # Errors
/// If the message is malformed. The outcome is unknown: the chunk may have been imported.
pub fn decode_import_response(message: v1::ImportRangeVersionsResponse) -> Result<ImportJob, Error> {
    let import = message.import.ok_or_else(|| "the import state is missing".to_owned()).and_then(decode_import);
    import.map_err(|why| Error::unknown(Reason::Internal, format!("cannot decode the import response: {why}")))
}

/// Encodes a group's state for one job.
pub fn encode_move_facts(facts: &MoveFacts) -> Bytes {
    let source = facts.source.as_ref().map(|source| v1::MoveSource {
        job: Some(encode_source(&source.job)),
        oldest_lock: source.oldest_lock.map(Timestamp::raw),
        history_start: source.history_start.raw(),
        txn_horizon: source.txn_horizon.raw(),
        record_horizon: source.record_horizon.raw(),
    });
    let import = facts.import.as_ref().map(encode_import);
    v1::MoveFacts { retired: facts.retired, source, import, store_is_busy: facts.store_is_busy }.encode_to_vec().into()
}

/// Decodes a group's state for one job.
///
/// # Errors
/// A definite error if the message is malformed.
pub fn decode_move_facts(bytes: Bytes) -> Result<MoveFacts, Error> {
    let message = v1::MoveFacts::decode(bytes).map_err(malformed)?;
    let source = |source: v1::MoveSource| {
        let at = Timestamp::from_raw;
        Ok::<_, String>(SourceFacts {
            job: decode_source(source.job.ok_or("the source job is missing")?)?,
            oldest_lock: source.oldest_lock.map(at),
            history_start: at(source.history_start),
            txn_horizon: at(source.txn_horizon),
            record_horizon: at(source.record_horizon),
        })
    };
    Ok(MoveFacts {
        retired: message.retired,
        source: message.source.map(source).transpose().map_err(malformed)?,
        import: message.import.map(decode_import).transpose().map_err(malformed)?,
        store_is_busy: message.store_is_busy,
    })
}

fn malformed(why: impl std::fmt::Display) -> Error {
    let message = format!("cannot decode a range copy message from another node: {why}; nothing was changed");
    Error::definite(Reason::Internal, message)
}
