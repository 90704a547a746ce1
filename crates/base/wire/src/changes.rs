//! Converts reads of changes to and from messages. Clients and peers use the same ones.

use drover_types::{Change, ChangesCursor, ChangesPage, ChangesQuery, KeyspaceId, Timestamp};

use crate::proto::v1;
use crate::version::{optional_ts, raw_ts};
use crate::{Request, WireError, decode_key_range, encode_key_range};

/// Encodes the request for one page, without a timeout or keyspace.
pub fn encode_changes_query(query: &ChangesQuery) -> v1::ChangesRequest {
    v1::ChangesRequest {
        range: Some(encode_key_range(&query.interval)),
        after_ts: query.after.raw(),
        read_ts: query.through.raw(),
        cursor: query.cursor.clone().map(encode_cursor),
        limit_rows: query.limits.rows,
        limit_bytes: query.limits.bytes,
        timeout_ms: 0,
        keyspace_id: 0,
        with_revert_markers: query.with_revert_markers,
    }
}

pub(crate) fn decode_changes_query(request: v1::ChangesRequest) -> Result<ChangesQuery, WireError> {
    let after = Timestamp::from_raw(request.after_ts);
    let through = optional_ts(request.read_ts).ok_or(WireError::Missing("read_ts"))?;
    if after > through {
        return Err(WireError::Contradiction("after_ts is above read_ts"));
    }
    let mut query = ChangesQuery::new(decode_key_range(request.range)?, after, through);
    query.cursor = request.cursor.map(decode_cursor);
    query.with_revert_markers = request.with_revert_markers;
    Ok(query.page(request.limit_rows, request.limit_bytes))
}

impl TryFrom<v1::ChangesRequest> for Request {
    type Error = WireError;

    fn try_from(request: v1::ChangesRequest) -> Result<Self, WireError> {
        let timeout_ms = (request.timeout_ms != 0).then_some(request.timeout_ms);
        let keyspace = KeyspaceId(request.keyspace_id);
        Ok(Request::Changes { query: decode_changes_query(request)?, timeout_ms }.in_keyspace(keyspace))
    }
}

/// Encodes a page.
pub fn encode_changes_page(page: ChangesPage) -> v1::ChangesResponse {
    let changes = page.changes.into_iter().map(|Change { key, commit_ts, value, expire_at, .. }| v1::Change {
        key,
        commit_ts: commit_ts.raw(),
        value,
        expire_at: raw_ts(expire_at),
    });
    v1::ChangesResponse { changes: changes.collect(), cursor: page.cursor.map(encode_cursor) }
}

/// Decodes a page.
pub fn decode_changes_page(response: v1::ChangesResponse) -> ChangesPage {
    let mut page = ChangesPage::default();
    page.changes.extend(response.changes.into_iter().map(|v1::Change { key, commit_ts, value, expire_at }| {
        Change::new(key, Timestamp::from_raw(commit_ts), value, optional_ts(expire_at))
    }));
    page.cursor = response.cursor.map(decode_cursor);
    page
}

pub(crate) fn encode_cursor(cursor: ChangesCursor) -> v1::ChangesCursor {
    v1::ChangesCursor { key: cursor.key, commit_ts: cursor.commit_ts.raw() }
}

pub(crate) fn decode_cursor(cursor: v1::ChangesCursor) -> ChangesCursor {
    ChangesCursor::new(cursor.key, Timestamp::from_raw(cursor.commit_ts))
}
