use drover_types::{Timestamp, Versioned};

use crate::proto::v1;

/// Decodes a timestamp field in which zero means "unset".
pub(crate) fn optional_ts(raw: u64) -> Option<Timestamp> {
    (raw != 0).then(|| Timestamp::from_raw(raw))
}

/// Encodes a timestamp field in which zero means "unset".
pub(crate) fn raw_ts(ts: Option<Timestamp>) -> u64 {
    ts.map_or(0, Timestamp::raw)
}

/// Decodes a visible version.
pub fn decode_version(version: v1::Version) -> Versioned {
    Versioned {
        value: version.value,
        commit_ts: Timestamp::from_raw(version.commit_ts),
        expire_at: optional_ts(version.expire_at),
    }
}

/// Encodes a visible version.
pub fn encode_version(version: Versioned) -> v1::Version {
    v1::Version { value: version.value, commit_ts: version.commit_ts.raw(), expire_at: raw_ts(version.expire_at) }
}
