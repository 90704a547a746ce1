//! `drover.storage.v1.Ingestion`: the log entry that adds a table file of a client's rows.

use bytes::Bytes;
use drover_mvcc::NewRows;
use drover_types::{CatalogVersion, Error, Interval, Reason, ShardId, Timestamp};
use drover_wire::proto::storage::v1 as pb;
use drover_wire::{decode_range, encode_range};
use prost::Message;

use super::table::{decode_id, encode_id};

/// Adds the versions in a table file to an interval that is empty since a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ingestion {
    /// The file.
    pub rows: NewRows,
    /// The route keys that enclose its rows.
    pub interval: Interval,
    /// The version of the map that routed the rows.
    pub observed_version: CatalogVersion,
    /// No key of the interval may be live at this timestamp, or be written after it.
    pub snapshot: Timestamp,
    /// The lower bound of the versions' timestamps.
    pub first_ts: Timestamp,
    /// Their upper bound. No other version lies between the two.
    pub last_ts: Timestamp,
}

impl Ingestion {
    /// Encodes the ingestion for its leader.
    pub fn to_bytes(&self) -> Bytes {
        encode(self).encode_to_vec().into()
    }

    /// Decodes what [`Ingestion::to_bytes`] returns.
    ///
    /// # Errors
    /// A definite [`Reason::InvalidArgument`].
    pub fn from_bytes(bytes: Bytes) -> Result<Self, Error> {
        pb::Ingestion::decode(bytes).map_err(|error| error.to_string()).and_then(decode).map_err(|why| {
            Error::definite(Reason::InvalidArgument, format!("the ingestion is malformed: {why}; nothing was changed"))
        })
    }
}

pub(super) fn encode(ingestion: &Ingestion) -> pb::Ingestion {
    pb::Ingestion {
        file: Some(encode_id(ingestion.rows.file)),
        range: Some(encode_range(&ingestion.interval)),
        shard_id: ingestion.rows.shard.0,
        observed_version: ingestion.observed_version.0,
        snapshot_ts: ingestion.snapshot.raw(),
        first_ts: ingestion.first_ts.raw(),
        last_ts: ingestion.last_ts.raw(),
        row_bytes: ingestion.rows.row_bytes,
        first_expiry_ts: ingestion.rows.first_expiry.map(Timestamp::raw),
    }
}

pub(super) fn decode(message: pb::Ingestion) -> Result<Ingestion, String> {
    if message.snapshot_ts >= message.first_ts || message.first_ts > message.last_ts {
        return Err("its timestamps are out of order".to_owned());
    }
    let rows = NewRows {
        file: decode_id(message.file)?,
        shard: ShardId(message.shard_id),
        row_bytes: message.row_bytes,
        first_expiry: message.first_expiry_ts.map(Timestamp::from_raw),
    };
    Ok(Ingestion {
        rows,
        interval: decode_range(message.range).map_err(|error| error.to_string())?,
        observed_version: CatalogVersion(message.observed_version),
        snapshot: Timestamp::from_raw(message.snapshot_ts),
        first_ts: Timestamp::from_raw(message.first_ts),
        last_ts: Timestamp::from_raw(message.last_ts),
    })
}

#[cfg(test)]
mod tests {
    use drover_mvcc::TableId;
    use drover_rafttypes::{Entry, Payload, decode_log_id};

    use super::*;
    use crate::Command;
    use crate::codec::table::named_by;

    fn ingestion() -> Ingestion {
        let ts = Timestamp::from_raw;
        let file = TableId::new(1 << 64 | 2, 3).unwrap();
        Ingestion {
            rows: NewRows { file, shard: ShardId(4), row_bytes: 9, first_expiry: Some(ts(10)) },
            interval: Interval::point("k"),
            observed_version: CatalogVersion(5),
            snapshot: ts(6),
            first_ts: ts(7),
            last_ts: ts(8),
        }
    }

    #[test]
    fn golden_bytes_of_an_ingestion() {
        let golden = [
            &[8, 1, 16, 4, 0xd2, 5, 45][..],
            &[10, 20, 9, 1, 0, 0, 0, 0, 0, 0, 0, 17, 2, 0, 0, 0, 0, 0, 0, 0, 24, 3],
            &[18, 7, 10, 1, b'k', 18, 2, b'k', 0],
            &[24, 4, 32, 5, 40, 6, 48, 7, 56, 8, 64, 9, 72, 10],
        ];
        let command = Command::Ingest(Box::new(ingestion()));
        let bytes = command.encode(4).unwrap();
        assert_eq!(bytes.0, golden.concat());
        assert_eq!(Command::decode(1, &bytes).unwrap(), (4, command));

        let log_id = decode_log_id(&pb::LogId { term: 4, index: 1 });
        assert_eq!(named_by(&Entry { log_id, payload: Payload::Normal(bytes) }), Some(ingestion().rows.file));
    }

    #[test]
    fn a_leader_refuses_timestamps_that_are_out_of_order() {
        let valid = ingestion();
        assert_eq!(Ingestion::from_bytes(valid.to_bytes()).as_ref(), Ok(&valid));
        let late_snapshot = Ingestion { snapshot: valid.first_ts, ..ingestion() };
        let reversed = Ingestion { last_ts: valid.snapshot, ..ingestion() };
        for invalid in [late_snapshot, reversed] {
            assert_eq!(Ingestion::from_bytes(invalid.to_bytes()).unwrap_err().reason, Reason::InvalidArgument);
        }
    }
}
