//! `Compact` stores its revision in a row, the *compaction mark*, and releases the history below it. Garbage collection
//! frees the space later.

use drover_etcdtypes::row::{MARK_KEY, all_user_keys, decode_mark, encode_mark};

use crate::{Call, Error, Result, pb};

pub(crate) async fn compact(call: &Call, request: pb::CompactionRequest) -> Result<pb::CompactionResponse> {
    call.check(&[], &[all_user_keys()]).await?;
    let call = &call.finishing();
    let stored = call.transact(|txn, view| async move {
        let mark = txn.get(MARK_KEY).await?.map(decode_mark).transpose()?;
        if Some(request.revision) <= mark || request.revision < call.store.revisions.floor {
            return Err(Error::COMPACTED);
        }
        if request.revision > view.revision() {
            return Err(Error::FUTURE_REVISION);
        }
        txn.put(MARK_KEY, encode_mark(request.revision));
        Ok(())
    });
    let ((), committed) = stored.await?;
    // Keep one revision more: a watch that starts at the mark reads the changes since the preceding revision.
    let needed = call.store.revisions.timestamp(request.revision - 1);
    call.store.attachment.keep_history(needed).await.map_err(|error| Error::from(error).after_commit())?;
    Ok(pb::CompactionResponse { header: committed.header() })
}
