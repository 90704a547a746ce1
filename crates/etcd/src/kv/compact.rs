//! Compaction only stores a mark. Garbage collection frees the space on its own schedule.

use std::sync::Arc;
use std::time::Duration;

use drover_etcdtypes::row::{MARK_KEY, all_user_keys, decode_mark, encode_mark};

use crate::{Call, Error, Result, Store, pb};

/// The time between updates of the hold of the keyspace option `history`.
const HOLD_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) async fn compact(call: &Call, request: pb::CompactionRequest) -> Result<pb::CompactionResponse> {
    call.check(&[], &[all_user_keys()]).await?;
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
    Ok(pb::CompactionResponse { header: stored.await?.1.header() })
}

/// Lets the hold follow the mark and the time. Never returns.
pub(crate) async fn hold_history(store: &Arc<Store>) {
    loop {
        if store.attachment.served().history_ms > 0
            && let Err(error) = raise_hold(&Call::background(store)).await
        {
            tracing::info!(%error, "cannot update the hold on the etcd keyspace's history");
        }
        tokio::time::sleep(HOLD_INTERVAL).await;
    }
}

async fn raise_hold(call: &Call) -> Result<()> {
    // A watch from the mark reads the changes after the revision before it.
    let from = call.store.revisions.timestamp(call.now().await?.mark().await? - 1);
    Ok(call.store.attachment.hold_history(from).await?)
}
