//! `drover.v1.Reservations`: lets a starved transaction hold off writers for one run.

use drover_types::KeyspaceId;
use drover_wire::decode_reservation;
use drover_wire::proto::v1;
use drover_wire::proto::v1::reservations_server::Reservations;
use tonic::{Request, Response, Status};

use super::call::{self, respond, timeout_of};

pub(crate) struct ReservationService;

#[tonic::async_trait]
impl Reservations for ReservationService {
    async fn reserve(&self, request: Request<v1::ReserveRequest>) -> Result<Response<v1::ReserveResponse>, Status> {
        let session = call::session_of(&request)?;
        let timeout = timeout_of(&request, request.get_ref().timeout_ms);
        let v1::ReserveRequest { keyspace_id, reservation, .. } = request.into_inner();
        let wanted = decode_reservation(reservation.unwrap_or_default());
        let granted = async { session.reserve_ranges(KeyspaceId(keyspace_id), wanted?, timeout).await };
        respond(granted.await.map(|granted| v1::ReserveResponse { granted }))
    }
}
