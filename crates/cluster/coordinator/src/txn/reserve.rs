//! Sends a starved transaction's reservation to the leaders of its keys, and waits for those of other transactions.

use std::time::Instant;

use drover_catalog::RouteMap;
use drover_types::{CatalogVersion, Error, GroupId, Interval, KeyspaceId, ReadSet, Reason, Reservation};
use drover_wire::proto::v1;
use drover_wire::{decode_group_response, encode_reservation};
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};

use crate::coordinator::Coordinator;
use crate::keyspace::Layout;
use crate::txn::plan::partition_reads;

/// What a leader does with a [`Reservation`].
#[derive(Clone, Copy)]
pub(super) enum Action {
    /// Takes, renews or releases it.
    Reserve,
    /// Only waits for the other reservations of its keys.
    Outwait,
}

impl Coordinator {
    /// Takes a reservation in every group that owns some of its keys, or releases it if the lease is zero. Returns
    /// whether all groups did so by the deadline. The transaction may run in either case.
    ///
    /// # Errors
    /// If a bound is too long; definite.
    pub fn reserve_ranges(
        &self,
        keyspace: KeyspaceId,
        reservation: Reservation,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<bool, Error>> {
        async move {
            reservation.intervals().iter().try_for_each(|interval| self.limits().check_interval(interval))?;
            let routes = self.routes_for(keyspace, deadline).await?;
            let (reservation, is_whole) = Layout::new(&routes, keyspace)?.reservation(&reservation);
            let reserved = self.reserve_all(&routes, &reservation, deadline).await;
            if let Err(error) = &reserved {
                tracing::debug!(txn = %reservation.id(), %error, "reservation not granted");
            }
            Ok(reserved.is_ok() && is_whole)
        }
        .boxed()
    }

    async fn reserve_all(&self, routes: &RouteMap, reservation: &Reservation, deadline: Instant) -> Result<(), Error> {
        let keys = ReadSet { keys: Vec::new(), intervals: reservation.intervals().to_vec() };
        let mut calls = Vec::new();
        for (group, part) in partition_reads(routes, &keys) {
            let share = share(reservation, part.intervals);
            calls.push(self.send_reservation(group, Action::Reserve, share, routes.version(), deadline));
        }
        if reservation.lease().is_zero() {
            return join_all(calls).await.into_iter().collect();
        }
        // In the order of group ids, so that two transactions never wait for each other.
        for call in calls {
            call.await?;
        }
        Ok(())
    }

    /// Tries each member once, starting with the believed leader. A follower forwards the request.
    pub(super) async fn send_reservation(
        &self,
        group: GroupId,
        action: Action,
        reservation: Reservation,
        version: CatalogVersion,
        deadline: Instant,
    ) -> Result<(), Error> {
        let dispatcher = self.dispatcher();
        if let Some(local) = dispatcher.directory().running(group).filter(|local| local.is_leader()) {
            return match action {
                Action::Reserve => local.serve_reservation(reservation, Some(version), deadline).await,
                Action::Outwait => local.outwait_reservations(reservation, Some(version), deadline).await,
            };
        }
        let mut request = v1::GroupRequest {
            group_id: group.0,
            observed_version: version.0,
            pass_on: true,
            ..v1::GroupRequest::default()
        };
        match action {
            Action::Reserve => request.reserve = Some(encode_reservation(&reservation)),
            Action::Outwait => request.outwait = Some(encode_reservation(&reservation)),
        }
        let peers = dispatcher.peers();
        let leader = dispatcher.believed_leader(group);
        let mut members = dispatcher.directory().members(group).to_vec();
        members.retain(|node| peers.is_connected(*node));
        members.sort_by_key(|node| Some(*node) != leader);
        for node in members {
            match decode_group_response(peers.group_call(node, request.clone(), false, deadline.into()).await?) {
                Err(error)
                    if matches!(error.reason, Reason::NotLeader | Reason::Unavailable | Reason::ReplicaStopped) => {}
                response => return response.map(|_| ()),
            }
        }
        Err(Error::definite(Reason::Unavailable, format!("group {group} has no reachable leader")))
    }
}

/// One group's share of `whole`. If it has so many parts that joining them would reserve keys outside `whole`, which
/// the caller may have no right to, the group gets `whole` instead.
fn share(whole: &Reservation, parts: Vec<Interval>) -> Reservation {
    let share = Reservation::new(whole.id(), parts, whole.lease());
    let is_requested = |part| whole.intervals().iter().any(|requested| requested.covers(part));
    if share.intervals().iter().all(is_requested) { share } else { whole.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_of_many_routes_does_not_span_the_gaps_of_the_request() {
        let ranges = vec![Interval::prefix("a"), Interval::prefix("z")];
        let whole = Reservation::new(drover_types::TxnId([1; 16]), ranges, Reservation::MAX_LEASE);
        let parts = (0..Reservation::MAX_INTERVALS).map(|n| Interval::point(format!("z{n}")));
        let share = share(&whole, parts.chain([Interval::prefix("a")]).collect());
        assert!(share.contains(b"a") && share.contains(b"z7") && !share.contains(b"m"));
    }
}
