//! Builds the response of a Txn whose outcome is decided.

use drover_etcdtypes::row::{stored_key, stored_range};

use super::path::{Operation, Path};
use super::range;
use super::state::{Rows, State, within};
use crate::pb::response_op::Response;
use crate::{Error, Result, View, pb};

/// An evaluated Txn: the branches that it takes, and the rows that its response needs.
pub(super) struct Plan<'a> {
    pub path: Path<'a>,
    /// The read set. The commit proves that it is unchanged.
    pub rows: Rows,
    /// The responses of the Ranges at past revisions. They are read before the commit, because a compacted revision
    /// must fail the whole Txn.
    pub past: Vec<pb::RangeResponse>,
    pub writes: bool,
}

/// A plan and the view at its commit, or at its snapshot if it writes nothing.
pub(super) type Applied<'a> = (Plan<'a>, View<'a>);

pub(super) async fn respond((plan, view): Applied<'_>) -> Result<pb::TxnResponse> {
    let response = if plan.writes {
        let before = view.call.at(view.call.store.revisions.timestamp(view.revision() - 1));
        replay(plan, before, view.revision()).await.map_err(Error::after_commit)?
    } else {
        replay(plan, view, view.revision()).await?
    };
    Ok(pb::TxnResponse { header: view.header(), ..response })
}

async fn replay(Plan { path, rows, past, .. }: Plan<'_>, before: View<'_>, revision: i64) -> Result<pb::TxnResponse> {
    let mut state = State::new(&rows, revision);
    let mut past = past.into_iter();
    let mut responses = Vec::new();
    let header = |state: &State<'_>| {
        let revision = if state.changes.is_empty() { before.revision() } else { revision };
        Some(pb::ResponseHeader { revision, ..Default::default() })
    };
    for operation in &path.operations {
        responses.push(match operation {
            Operation::Put(put) => {
                let prev_kv = state.put(put)?.filter(|_| put.prev_kv);
                Response::ResponsePut(pb::PutResponse { header: header(&state), prev_kv })
            }
            Operation::Delete(delete) => {
                let key = delete.key.clone();
                let range_end = delete.range_end.clone();
                let range = pb::RangeRequest { key, range_end, ..Default::default() };
                let prev_kvs =
                    if delete.prev_kv { Box::pin(read(before, &state, &range)).await?.kvs } else { Vec::new() };
                let deleted = state.delete(delete);
                Response::ResponseDeleteRange(pb::DeleteRangeResponse { header: header(&state), deleted, prev_kvs })
            }
            Operation::Range(request) => {
                let found = match request.revision {
                    1.. => past.next().ok_or_else(Error::unexpected)?,
                    _ => Box::pin(read(before, &state, request)).await?,
                };
                Response::ResponseRange(pb::RangeResponse { header: header(&state), ..found })
            }
        });
    }
    Ok(path.assemble(responses))
}

async fn read(before: View<'_>, state: &State<'_>, request: &pb::RangeRequest) -> Result<pb::RangeResponse> {
    if let Some(known) = state.get(&stored_key(&request.key)).filter(|_| request.range_end.is_empty()) {
        return range::one(before, request, known.clone());
    }
    let keys = stored_range(&request.key, &request.range_end);
    let changes: Vec<_> = keys.iter().flat_map(|keys| within(&state.changes, keys)).collect();
    range::read(before, request, &changes).await
}
