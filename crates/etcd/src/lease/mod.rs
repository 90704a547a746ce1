//! The Lease service, and expiry.
//!
//! # Model
//!
//! | state | lease row | renewal row | index rows |
//! |---|---|---|---|
//! | open | read by every attach | rewritten by every keep-alive | one for each key |
//! | closed | refuses attaches | absent | those that are left to delete |
//!
//! A revocation (`revoke`) usually deletes everything in one transaction. It closes the lease first if the keys do not
//! fit, or if attaches keep conflicting with it.
//!
//! One node at a time expires leases. Its driver (`reap`) feeds a watch of these rows to the pure `reaper`, which counts
//! TTLs on a `clock` whose `pace` leaves out outages. `repair` restores the table above after a recovery.
//!
//! # Invariants
//!
//! - No response reports a lease as missing while one of its keys exists.
//! - A lease expires only if its renewal row is the one that the reaper has counted from.

mod clock;
mod gauges;
mod grant;
mod inspect;
mod keep_alive;
mod legacy;
mod pace;
mod reap;
mod reaper;
mod renewal;
mod repair;
mod revoke;

pub(crate) use grant::grant;
pub(crate) use inspect::{leases, time_to_live};
pub(crate) use keep_alive::keep_alive;
pub(crate) use reap::reap;
pub(crate) use revoke::{finish_revocation, revoke};

use std::time::Duration;

use bytes::Bytes;
use drover_etcdtypes::row::{Lease, lease_key};
use drover_front::{Answer, Request};
use drover_hlc::Timestamp;
use drover_kv::{Expectation, Outcome, Update, Versioned, WriteKind};

use crate::{Call, Error, Result, View};

/// The memory that a listed key or lease takes besides its bytes.
const ITEM_BYTES: usize = 128;
/// How long a write waits before it is sent a second time.
const RESEND_AFTER: Duration = Duration::from_secs(1);

/// Drops the cause of a denial, since it names one of the lease's keys, which the caller may not see.
fn conceal_keys(error: Error) -> Error {
    if error == Error::PERMISSION_DENIED { Error::PERMISSION_DENIED } else { error }
}

async fn read_lease(view: View<'_>, id: i64) -> Result<Option<Lease>> {
    Ok(view.get(lease_key(id)).await?.map(|row| Lease::decode(row.value)).transpose()?)
}

/// Reads a row without a call to the oracle.
async fn read_latest(call: &Call, key: Bytes) -> Result<Option<Versioned>> {
    Ok(call.reader().get(key).await?)
}

/// Writes a row, or deletes it if `value` is `None`. Returns the commit timestamp if the expectation held. The row
/// never grows, so a full disk admits this for as long as it can.
///
/// The write may be applied twice. It would otherwise wait for a silent leader until its deadline, while TTLs run under the
/// next one.
async fn swap(call: &Call, key: Bytes, expect: Expectation, value: Option<Bytes>) -> Result<Option<Timestamp>> {
    let update = value.map_or(Update::Delete, |value| Update::Put { value, ttl_ms: None });
    let (call, kind) = (call.finishing(), WriteKind::CompareAndSet { key: key.clone(), expect, update });
    let write = || Box::pin(call.execute(Request::Write { kind: kind.clone(), options: Default::default() }));
    let resend = async {
        tokio::time::sleep(RESEND_AFTER).await;
        // A read finds the new leader. If the leader is only slow, the read waits for the first write.
        read_latest(&call, key).await?;
        write().await
    };
    let answer = tokio::select! {
        biased;
        answer = write() => answer?,
        Ok(answer) = resend => answer,
    };
    match answer {
        Answer::Written(Outcome::Written { commit_ts }) => Ok(Some(commit_ts)),
        Answer::Written(Outcome::CompareFailed { .. }) => Ok(None),
        _ => Err(Error::unexpected()),
    }
}
