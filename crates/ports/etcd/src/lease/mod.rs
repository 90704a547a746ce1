//! The Lease service, and expiry.
//!
//! # Model
//!
//! A lease is stored as three kinds of rows. It is *open* until a revocation starts, and *closed* while its keys are
//! deleted in batches.
//!
//! | state | lease row | renewal row | index rows |
//! |---|---|---|---|
//! | open | read by each put that attaches a key | rewritten by every keep-alive | one for each key |
//! | closed | makes such puts fail | absent | those that are left to delete |
//!
//! A revocation (`revoke`) usually deletes everything in one transaction. It closes the lease first if the keys do not
//! fit, or if puts that attach keys keep conflicting with it.
//!
//! One node at a time, the *reaper*, expires leases. `reap` watches these rows and feeds their changes to the state
//! machine in `reaper`. That counts TTLs on the lease clock (`clock`), which pauses during outages (`pace`). `repair`
//! makes the rows consistent again after a recovery.
//!
//! # Invariants
//!
//! - No response reports a lease as missing while one of its keys exists.
//! - A lease expires only if its renewal row is unchanged since the reaper started to count its TTL.

mod clock;
mod gauges;
mod grant;
mod inspect;
mod keep_alive;
mod legacy;
mod pace;
mod queue;
mod reap;
mod reaper;
mod renewal;
mod repair;
mod revoke;

use std::time::Duration;

use bytes::Bytes;
use drover_etcdtypes::row::{Lease, lease_key};
use drover_front::op;
use drover_front::op::request::Stored;
use drover_types::{Expectation, Timestamp, Update, WriteKind};
pub(crate) use grant::grant;
pub(crate) use inspect::{leases, time_to_live};
pub(crate) use keep_alive::keep_alive;
pub(crate) use reap::reap;
pub(crate) use revoke::{finish_revocation, revoke};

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

/// A compare-and-set that writes a row, or deletes it if `value` is `None`. Returns the commit timestamp if the
/// expectation held. It takes no new space, so it is among the last writes to be refused as a disk fills up.
///
/// The write is sent again after [`RESEND_AFTER`], so it may be applied twice. Without that, it would wait for an
/// unresponsive leader until its deadline, while TTLs keep running under the new leader.
async fn swap(call: &Call, key: Bytes, expect: Expectation, value: Option<Bytes>) -> Result<Option<Timestamp>> {
    let update = value.map_or(Update::Delete, |value| Update::Put { value, ttl_ms: None });
    let call = call.finishing();
    let kind = WriteKind::CompareAndSet { key: key.clone(), expect, update };
    let write = || Box::pin(call.execute(op::request::store(kind.clone())));
    let resend = async {
        tokio::time::sleep(RESEND_AFTER).await;
        // A read finds the new leader. If the leader is only slow, the read waits for the first write.
        call.reader().get(key).await?;
        write().await
    };
    let answer = tokio::select! {
        biased;
        answer = write() => answer?,
        Ok(answer) = resend => answer,
    };
    match answer {
        Stored::At(commit_ts) => Ok(Some(commit_ts)),
        Stored::CompareFailed(_) => Ok(None),
    }
}
