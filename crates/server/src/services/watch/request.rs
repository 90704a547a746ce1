//! Validates the request that creates a watch.

use std::time::Duration;

use drover_coordinator::watch::{MIN_PROGRESS, WatchSpec};
use drover_hlc::Timestamp;
use drover_keys::{Interval, KeyspaceId};
use drover_kv::{Error, Limits};
use drover_wire::proto::v1::{self, watch_create::Keys};
use drover_wire::{WireError, decode_key_range};

const DEFAULT_PROGRESS: Duration = Duration::from_secs(5);
const MAX_PROGRESS: Duration = Duration::from_secs(3_600);

pub(crate) struct Create {
    pub spec: WatchSpec,
    /// `None` means now.
    pub after: Option<Timestamp>,
}

impl Create {
    pub(crate) fn decode(request: v1::WatchCreate, limits: &Limits) -> Result<Self, Error> {
        let interval = match request.keys.ok_or(WireError::Missing("the key, prefix or range"))? {
            Keys::Key(key) => limits.check_key(&key).map(|()| Interval::point(key))?,
            Keys::Prefix(prefix) => Interval::prefix(prefix),
            Keys::Range(range) => decode_key_range(Some(range))?,
        };
        limits.check_interval(&interval)?;
        let progress = match Duration::from_millis(request.progress_ms.into()) {
            Duration::ZERO => DEFAULT_PROGRESS,
            progress if (MIN_PROGRESS..=MAX_PROGRESS).contains(&progress) => progress,
            _ => return Err(WireError::Contradiction("progress_ms is outside 100 ms to one hour").into()),
        };
        let spec = WatchSpec::new(KeyspaceId(request.keyspace_id), &interval, request.previous, progress);
        Ok(Self { spec, after: (request.after_ts != 0).then(|| Timestamp::from_raw(request.after_ts)) })
    }
}
