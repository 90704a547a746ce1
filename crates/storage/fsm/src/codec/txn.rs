//! Stored transaction state: outcomes (`drover.storage.v1.TxnRecord`) and participant markers (`TxnMarker`).

use bytes::Bytes;
use drover_types::{Attempt, Timestamp};
use drover_wire::proto::storage::v1 as pb;
use drover_wire::{decode_attempt, encode_attempt};
use prost::Message;

use super::marker::Marker;
use crate::ApplyError;

/// A transaction's outcome, as recorded by the group that owns its primary.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TxnRecord {
    /// The transaction's snapshot timestamp. The record stays at least until the horizon reaches it.
    pub start_ts: Timestamp,
    /// The recorded outcome.
    pub state: TxnState,
}

/// The outcome of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum TxnState {
    /// The transaction committed. This state is final.
    Committed {
        /// The attempt that committed.
        attempt: Attempt,
        /// The commit timestamp of all the transaction's writes.
        commit_ts: Timestamp,
        /// The fingerprint of the transaction's mutations.
        fingerprint: u64,
        /// Keys in other groups whose locks may still be unresolved.
        remote: Vec<Bytes>,
    },
    /// No attempt up to and including `through` can commit.
    RolledBack { through: Attempt },
}

/// A participant's record that it has resolved an attempt's locks.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct TxnMarker {
    /// The transaction's snapshot timestamp. The marker may be removed once the horizon reaches it.
    pub start_ts: Timestamp,
    /// The resolved attempt.
    pub attempt: Attempt,
    /// The commit timestamp, or `None` if the attempt was rolled back.
    pub commit_ts: Option<Timestamp>,
    /// The fingerprint of the transaction's mutations, if the participant had a lock to copy it from.
    pub fingerprint: Option<u64>,
}

pub(super) fn corrupt(what: &'static str) -> impl Fn(String) -> ApplyError {
    move |why| ApplyError::Corrupt { what, why }
}

impl TxnRecord {
    /// Encodes the record for storage.
    pub fn encode(&self) -> Bytes {
        self.encode_kept(Timestamp::ZERO)
    }

    /// Encodes the record with its [`kept_until`](crate::TxnRows::kept_until).
    pub(crate) fn encode_kept(&self, kept_until: Timestamp) -> Bytes {
        let state = match &self.state {
            TxnState::Committed { attempt, commit_ts, fingerprint, remote } => {
                pb::txn_record::State::Committed(pb::TxnCommittedState {
                    attempt: Some(encode_attempt(*attempt)),
                    commit_ts: commit_ts.raw(),
                    fingerprint: *fingerprint,
                    remote: remote.clone(),
                })
            }
            TxnState::RolledBack { through } => pb::txn_record::State::RolledBack(encode_attempt(*through)),
        };
        pb::TxnRecord { start_ts: self.start_ts.raw(), state: Some(state), kept_until: kept_until.raw() }
            .encode_to_vec()
            .into()
    }

    /// Decodes a stored record.
    ///
    /// # Errors
    /// [`ApplyError::Corrupt`] if the bytes are not a valid record.
    pub fn decode(bytes: Bytes) -> Result<Self, ApplyError> {
        Self::decode_kept(bytes).map(|(record, _)| record)
    }

    /// Decodes a stored record and its [`kept_until`](crate::TxnRows::kept_until).
    pub(crate) fn decode_kept(bytes: Bytes) -> Result<(Self, Timestamp), ApplyError> {
        let corrupt = corrupt("transaction record");
        let record = pb::TxnRecord::decode(bytes).map_err(|e| corrupt(e.to_string()))?;
        let attempt = |attempt| decode_attempt(attempt).map_err(|e| corrupt(e.to_string()));
        let state = match record.state.ok_or_else(|| corrupt("the state is missing or unknown".to_owned()))? {
            pb::txn_record::State::Committed(committed) => TxnState::Committed {
                attempt: attempt(committed.attempt)?,
                commit_ts: Timestamp::from_raw(committed.commit_ts),
                fingerprint: committed.fingerprint,
                remote: committed.remote,
            },
            pb::txn_record::State::RolledBack(through) => TxnState::RolledBack { through: attempt(Some(through))? },
        };
        Ok((Self { start_ts: Timestamp::from_raw(record.start_ts), state }, Timestamp::from_raw(record.kept_until)))
    }

    /// Whether the record lists no remote locks that still need resolving.
    pub fn is_finished(&self) -> bool {
        match &self.state {
            TxnState::Committed { remote, .. } => remote.is_empty(),
            TxnState::RolledBack { .. } => true,
        }
    }
}

impl TxnMarker {
    /// Encodes the marker for storage.
    pub fn encode(&self) -> Bytes {
        Marker { resolved: self.clone(), primary: None }.encode()
    }

    /// Decodes a stored marker.
    ///
    /// # Errors
    /// [`ApplyError::Corrupt`] if the bytes are not a valid marker.
    pub fn decode(bytes: Bytes) -> Result<Self, ApplyError> {
        Marker::decode(bytes).map(|marker| marker.resolved)
    }
}

#[cfg(test)]
mod tests {
    use drover_types::TxnUpdate;
    use proptest::prelude::*;

    use super::*;
    use crate::Lock;
    use crate::state::tests::{lock, ts};

    const ATTEMPT: Attempt = Attempt { number: 2, coordinator: 3 };
    /// The length-prefixed encoding of `ATTEMPT`.
    const GOLDEN_ATTEMPT: [u8; 12] = [11, 8, 2, 17, 3, 0, 0, 0, 0, 0, 0, 0];

    #[test]
    fn lock_info_does_not_retain_the_locked_value() {
        let update = TxnUpdate::Put { value: vec![0; 1 << 20].into(), ttl_ms: None };
        let row = Lock { update, ..lock(7, ATTEMPT) }.encode();
        let info = Lock::decode(row.clone()).unwrap().info("k".into());
        assert!(row.is_unique(), "{info:?}");
    }

    #[test]
    fn golden_bytes() {
        let head = [&[10, 16][..], &[7; 16], &[18], &GOLDEN_ATTEMPT, &[26, 1, b'p', 32, 5, 40, 6]].concat();
        let put = TxnUpdate::Put { value: "v".into(), ttl_ms: Some(9) };
        for (update, middle) in [(TxnUpdate::Delete, &[][..]), (put, &[50, 1, b'v', 56, 9])] {
            for (leaves_marker, tail) in [(false, &[][..]), (true, &[72, 1])] {
                let lock = Lock { update: update.clone(), leaves_marker, ..lock(7, ATTEMPT) };
                let golden = [&head, middle, &[65, 9, 0, 0, 0, 0, 0, 0, 0], tail].concat();
                assert_eq!(lock.encode(), golden);
                assert_eq!(Lock::decode(golden.into()).unwrap(), lock);
            }
        }

        let committed = |remote: Vec<Bytes>| TxnRecord {
            start_ts: ts(5),
            state: TxnState::Committed { attempt: ATTEMPT, commit_ts: ts(6), fingerprint: 7, remote },
        };
        let inner = [&[10][..], &GOLDEN_ATTEMPT, &[16, 6, 25, 7, 0, 0, 0, 0, 0, 0, 0]].concat();
        let rolled_back = TxnRecord { start_ts: ts(5), state: TxnState::RolledBack { through: ATTEMPT } };
        let table = [
            (committed(vec![]), [&[8, 5, 18, 24][..], &inner].concat()),
            (committed(vec!["r".into()]), [&[8, 5, 18, 27][..], &inner, &[34, 1, b'r']].concat()),
            (rolled_back, [&[8, 5, 26][..], &GOLDEN_ATTEMPT].concat()),
        ];
        for (record, golden) in table {
            assert_eq!(record.encode(), golden, "{record:?}");
            let kept = [&golden[..], &[32, 8]].concat();
            assert_eq!(TxnRecord::decode(golden.into()).unwrap(), record);
            assert_eq!(record.encode_kept(ts(8)), kept);
            assert_eq!(TxnRecord::decode_kept(kept.into()).unwrap(), (record, ts(8)));
        }

        let head = [&[8, 5, 18][..], &GOLDEN_ATTEMPT].concat();
        let table = [
            (None, None, &[][..]),
            (Some(ts(6)), None, &[24, 6]),
            (Some(ts(6)), Some(9), &[24, 6, 33, 9, 0, 0, 0, 0, 0, 0, 0]),
        ];
        for (commit_ts, fingerprint, tail) in table {
            let marker = TxnMarker { start_ts: ts(5), attempt: ATTEMPT, commit_ts, fingerprint };
            let golden = [&head, tail].concat();
            assert_eq!(marker.encode(), golden);
            assert_eq!(TxnMarker::decode(golden.into()).unwrap(), marker);
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_panic(bytes: Vec<u8>) {
            let bytes = Bytes::from(bytes);
            let _ = (Lock::decode(bytes.clone()), TxnRecord::decode(bytes.clone()), TxnMarker::decode(bytes));
        }
    }
}
