//! `LeaseTimeToLive` and `LeaseLeases`.

use drover_etcdtypes::row::{
    CLOCK_KEY, Lease, index_range, indexed_key, lease_id, lease_range, renewal_key, renewal_range, user_key,
};
use drover_types::Interval;

use super::clock::Clock;
use super::renewal::Renewal;
use super::{ITEM_BYTES, conceal_keys, finish_revocation};
use crate::{Call, Result, View, pb};

pub(crate) async fn time_to_live(
    call: &Call,
    request: pb::LeaseTimeToLiveRequest,
) -> Result<pb::LeaseTimeToLiveResponse> {
    let id = request.id;
    let view = call.now().await?;
    let Some(row) = view.get(renewal_key(id)).await? else {
        finish_revocation(call, id).await?;
        return Ok(pb::LeaseTimeToLiveResponse { header: call.header().await?, id, ttl: -1, ..Default::default() });
    };
    let renewal = Renewal::decode(row)?;
    let clock = view.get(CLOCK_KEY.into()).await?.as_ref().map(Clock::of).unwrap_or_default();
    // etcd rounds down, so even a new lease reports one second less than its TTL. Subtract a millisecond to match.
    let remaining_ms = clock.remaining_ms(renewal, view.at).saturating_sub(1);
    let [ttl, granted_ttl] = [remaining_ms, renewal.ttl_ms].map(|ms| (ms / 1_000).cast_signed());
    let mut keys = Vec::new();
    if request.keys {
        let attached = attached_keys(view, id).await?;
        call.check(&attached, &[]).await.map_err(conceal_keys)?;
        keys.extend(attached.iter().filter_map(|key| user_key(key.start())));
    }
    Ok(pb::LeaseTimeToLiveResponse { header: view.header(), id, ttl, granted_ttl, keys })
}

/// Lists the leases in the order of their expiry, as etcd does. A closed lease counts until its keys are deleted.
pub(crate) async fn leases(call: &Call, _: pb::LeaseLeasesRequest) -> Result<pb::LeaseLeasesResponse> {
    let view = call.now().await?;
    let lease_rows = lease_range();
    let mut found = Vec::new();
    view.scan(&lease_rows.hull(&renewal_range()), 0, |rows| {
        for row in rows {
            let Some(id) = lease_id(&row.key) else { continue };
            let expiry_ms = if !lease_rows.contains(&row.key) {
                let renewal = Renewal::decode(row.version.clone())?;
                renewal.at.physical().unix_ms().saturating_add(renewal.ttl_ms)
            } else if Lease::decode(row.version.value)?.is_closed {
                0
            } else {
                continue;
            };
            call.hold(ITEM_BYTES)?;
            found.push((expiry_ms, row.version.commit_ts, id));
        }
        Ok(())
    })
    .await?;
    found.sort_unstable();
    let leases = found.into_iter().map(|(.., id)| pb::LeaseStatus { id }).collect();
    Ok(pb::LeaseLeasesResponse { header: view.header(), leases })
}

/// The stored keys of a lease, as [`Call::check`] takes them.
pub(super) async fn attached_keys(view: View<'_>, id: i64) -> Result<Vec<Interval>> {
    let mut keys = Vec::new();
    view.scan(&index_range(id), 0, |rows| {
        view.call.hold(rows.iter().map(|row| 2 * row.key.len() + ITEM_BYTES).sum())?;
        keys.extend(rows.iter().filter_map(|row| indexed_key(&row.key)).map(Interval::point));
        Ok(())
    })
    .await?;
    Ok(keys)
}
