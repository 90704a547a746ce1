use std::time::Duration;

use drover_types::{Error, Reason, Reservation};

use crate::proto::v1;
use crate::{decode_key_range, decode_txn_id, encode_key_range, encode_txn_id};

/// Encodes a reservation.
pub fn encode_reservation(reservation: &Reservation) -> v1::Reservation {
    v1::Reservation {
        txn_id: encode_txn_id(reservation.id()),
        ranges: reservation.intervals().iter().map(encode_key_range).collect(),
        lease_ms: u32::try_from(reservation.lease().as_millis()).unwrap_or(u32::MAX),
    }
}

/// Decodes a reservation.
///
/// # Errors
/// If the id or a range is malformed, or there are too many ranges; definite.
pub fn decode_reservation(reservation: v1::Reservation) -> Result<Reservation, Error> {
    let v1::Reservation { txn_id, ranges, lease_ms } = reservation;
    let count = ranges.len();
    let limit = Reservation::MAX_INTERVALS;
    if count > limit {
        let message =
            format!("the reservation has {count} ranges, the limit is {limit}; nothing was reserved; join some ranges");
        return Err(Error::definite(Reason::BatchTooLarge, message));
    }
    let intervals = ranges.into_iter().map(|range| decode_key_range(Some(range))).collect::<Result<_, _>>()?;
    Ok(Reservation::new(decode_txn_id(&txn_id)?, intervals, Duration::from_millis(lease_ms.into())))
}
