//! A participant's stored marker (`drover.storage.v1.TxnMarker`).

use bytes::Bytes;
use drover_types::Timestamp;
use drover_wire::proto::storage::v1 as pb;
use drover_wire::{decode_attempt, encode_attempt};
use prost::Message;

use super::txn::{TxnMarker, corrupt};
use crate::ApplyError;

/// What a participant keeps of a transaction after its locks are gone.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Marker {
    /// The resolved attempt and its result.
    pub resolved: TxnMarker,
    /// The transaction's primary. Absent below cluster version 0.6, and if an abort found no trace of the transaction.
    pub primary: Option<Bytes>,
}

impl Marker {
    pub(crate) fn encode(&self) -> Bytes {
        let marker = pb::TxnMarker {
            start_ts: self.resolved.start_ts.raw(),
            attempt: Some(encode_attempt(self.resolved.attempt)),
            commit_ts: self.resolved.commit_ts.map(Timestamp::raw),
            fingerprint: self.resolved.fingerprint,
            primary: self.primary.clone(),
        };
        marker.encode_to_vec().into()
    }

    pub(crate) fn decode(bytes: Bytes) -> Result<Self, ApplyError> {
        let corrupt = corrupt("transaction marker");
        let marker = pb::TxnMarker::decode(bytes).map_err(|e| corrupt(e.to_string()))?;
        let resolved = TxnMarker {
            start_ts: Timestamp::from_raw(marker.start_ts),
            attempt: decode_attempt(marker.attempt).map_err(|e| corrupt(e.to_string()))?,
            commit_ts: marker.commit_ts.map(Timestamp::from_raw),
            fingerprint: marker.fingerprint,
        };
        Ok(Self { resolved, primary: marker.primary })
    }
}

#[cfg(test)]
mod tests {
    use drover_types::Attempt;

    use super::*;
    use crate::state::tests::ts;

    #[test]
    fn golden_bytes() {
        let resolved = TxnMarker { start_ts: ts(5), attempt: Attempt::default(), commit_ts: None, fingerprint: None };
        let marker = Marker { resolved, primary: Some("p".into()) };
        let golden = Bytes::from_static(&[8, 5, 18, 0, 42, 1, b'p']);
        assert_eq!(marker.encode(), golden);
        assert_eq!(Marker::decode(golden).unwrap(), marker);
    }
}
