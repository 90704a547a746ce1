//! `drover.v1.Reservations`: lets a starved transaction hold off writers for one run.

use std::sync::Arc;
use std::time::Instant;

use drover_keys::KeyspaceId;
use drover_kv::Reservation;
use drover_wire::proto::v1;
use drover_wire::proto::v1::reservations_server::Reservations;
use drover_wire::{decode_reservation, error_to_status};
use tonic::{Request, Response, Status};

use super::front::{Front, grpc_timeout};
use crate::auth::{Caller, Footprint};

/// `drover.v1.Reservations`.
pub(crate) struct ReservationService(pub(crate) Arc<Front>);

#[tonic::async_trait]
impl Reservations for ReservationService {
    async fn reserve(&self, request: Request<v1::ReserveRequest>) -> Result<Response<v1::ReserveResponse>, Status> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        // The rest of the caller's time is for running the transaction.
        let now = Instant::now();
        let deadline = now + (deadline.saturating_duration_since(now) / 2).min(Reservation::MAX_LEASE * 2);
        let caller = Caller::of(&request);
        let keyspace = KeyspaceId(request.get_ref().keyspace_id);
        let granted = async {
            self.0.may_settle()?;
            let _permit = self.0.permit()?;
            let wanted = decode_reservation(request.into_inner().reservation.unwrap_or_default())?;
            caller.authorize(Footprint::Reservation(keyspace, wanted.intervals()), deadline).await?;
            // A reader must not be able to hold off writers.
            let (permissions, mut ranges) = (caller.permissions()?, wanted.intervals().to_vec());
            ranges.retain(|range| permissions.keys.of(keyspace).write.covers(range));
            let is_whole = ranges.len() == wanted.intervals().len();
            let allowed = Reservation::new(caller.owner().txn_id(wanted.id()), ranges, wanted.lease());
            self.0.coordinator().reserve_in(keyspace, allowed, deadline).await.map(|granted| granted && is_whole)
        };
        let granted = granted.await.map_err(|error| error_to_status(&error))?;
        Ok(Response::new(v1::ReserveResponse { granted }))
    }
}
