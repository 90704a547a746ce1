//! `LeaseGrant`.

use drover_etcdtypes::row::{Lease, lease_key, renewal_key};

use super::{finish_revocation, read_lease};
use crate::{Call, Error, Result, pb};

/// etcd's minimum at its default election timeout. Shorter TTLs are raised to it.
const MIN_TTL_SECONDS: i64 = 2;
const MAX_TTL_SECONDS: i64 = 9_000_000_000;

pub(crate) async fn grant(call: &Call, request: pb::LeaseGrantRequest) -> Result<pb::LeaseGrantResponse> {
    if request.ttl > MAX_TTL_SECONDS {
        return Err(Error::LEASE_TTL_TOO_LARGE);
    }
    let ttl = request.ttl.max(MIN_TTL_SECONDS);
    loop {
        let id = if request.id == 0 { rand::random_range(1..=i64::MAX) } else { request.id };
        let create = call.transact(|txn, view| async move {
            let existing = read_lease(view, id).await?;
            if existing.is_none() {
                txn.add_read_key(&lease_key(id));
                txn.put(lease_key(id), Lease::open(ttl).encode());
                txn.put(renewal_key(id), Lease::open(ttl).encode());
            }
            Ok(existing)
        });
        match create.await? {
            (None, view) => return Ok(pb::LeaseGrantResponse { header: view.header(), id, ttl, error: String::new() }),
            (Some(_), _) if request.id == 0 => {}
            (Some(lease), _) if lease.is_closed => finish_revocation(call, id).await?,
            (Some(_), _) => return Err(Error::LEASE_EXISTS),
        }
    }
}
