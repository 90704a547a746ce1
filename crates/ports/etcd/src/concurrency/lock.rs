//! The Lock service.

use bytes::Bytes;
use tonic::Code;

use super::keys;
use super::queue::{self, Winner};
use crate::pb::lock::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use crate::{Call, Error, Result, kv};

pub(crate) async fn lock(call: &Call, LockRequest { name, lease }: LockRequest) -> Result<LockResponse> {
    let winner = queue::win(call, name, Bytes::new(), lease).await?;
    let Winner { header, kv } = winner.ok_or_else(|| Error::new(Code::Unknown, "mutex: session is expired"))?;
    Ok(LockResponse { header, key: kv.key })
}

pub(crate) async fn unlock(call: &Call, request: UnlockRequest) -> Result<UnlockResponse> {
    Ok(UnlockResponse { header: kv::delete_range(call, keys::delete(&request.key)).await?.header })
}
