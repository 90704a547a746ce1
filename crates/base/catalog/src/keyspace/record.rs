//! The lifecycle of a keyspace: its next step, and the effect of each event.

use bytes::Bytes;
use drover_types::{Interval, KeyspaceId, Marker, PhysicalMs, Timestamp};

use super::{Keyspace, KeyspaceEvent, KeyspaceState, Registry};
use crate::job::JobOptions;

const OWN_HISTORY_MS: u64 = 24 * 3_600_000;
/// A switch cannot project its pause as a move does, so its limit must also suit a slow cluster.
const DEFAULT_PAUSE_MS: u32 = 1_000;

/// A key of the keyspace. Lower keys are copied, and so are its versions at or above the timestamp.
pub type CopyCursor = (Bytes, Timestamp);

/// The driver's attempts at a task. No decision depends on them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tries {
    /// The number of attempts. One starts with each new leader and after each error.
    pub attempts: u64,
    /// When the last attempt started.
    pub last_attempt_at: PhysicalMs,
    /// The last error, or empty if there has been progress since.
    pub last_error: String,
}

impl Tries {
    pub(crate) fn record(&mut self, error: Option<&String>, now: PhysicalMs) {
        match error {
            None => {
                self.attempts = self.attempts.saturating_add(1);
                self.last_attempt_at = now;
            }
            Some(error) => self.last_error.clone_from(error),
        }
    }
}

/// A keyspace and the progress of its adoption.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyspaceRecord {
    /// The part that is in the route map.
    pub keyspace: Keyspace,
    /// The adoption's limits.
    pub options: JobOptions,
    /// Whether the adoption holds garbage collection at its `history_start`. The hold has no lease.
    pub holds_gc: bool,
    /// Whether `records_until` is provisional.
    pub scans_records: bool,
    /// The position of a running copy.
    pub cursor: Option<CopyCursor>,
    /// Whether the copy has reached its end.
    pub is_copied: bool,
    /// The number of versions copied.
    pub rows: u64,
    /// When the driver's work last started or advanced.
    pub progressed_at: PhysicalMs,
    /// The driver's attempts.
    pub tries: Tries,
    /// The protocol of a served keyspace reads no snapshot below this timestamp.
    pub compacted_before: Timestamp,
}

/// What the driver does next for a keyspace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DriverStep {
    /// Waits for old locks, then pauses the prefix.
    Pause,
    /// Drains the prefix, and records the switch or resumes.
    Switch,
    /// Finds the highest `not_after` in the fallback.
    BoundRecords,
    /// Copies one chunk.
    Copy,
    /// Compares both sides.
    Verify,
    /// Deletes the fallback's versions and releases the hold.
    Purge,
    /// Makes the groups refuse maps from before the prefix was refused or forwarded again, or the keyspace was
    /// attached or detached.
    EnforceLegacy,
    /// Deletes the primary's versions and the keyspace.
    Remove,
}

impl KeyspaceRecord {
    /// Longer than the longest pause that a switch may take.
    const STALLED_AFTER_MS: u64 = 120_000;

    /// Whether an adoption holds back garbage collection without making progress.
    pub fn is_stalled(&self, now: PhysicalMs) -> bool {
        self.holds_gc && now >= self.progressed_at.saturating_add_ms(Self::STALLED_AFTER_MS)
    }

    /// Where the option `history` holds the floor at `now`, if it does.
    pub(crate) fn history_held(&self, now: PhysicalMs) -> Option<Timestamp> {
        let served = self.keyspace.served.as_ref().filter(|served| served.history_ms > 0)?;
        Some(self.history_from(now, served.history_ms))
    }

    /// The route keys whose history the groups keep for this keyspace, and its oldest snapshot at `now`. They exclude
    /// the protocol's internal rows, which start with `00 00`.
    pub fn own_history(&self, registry: &Registry, now: PhysicalMs) -> Option<(Interval, Timestamp)> {
        self.keyspace.served.as_ref().filter(|served| served.has_own_history)?;
        let all = self.primary(registry)?;
        let from = self.history_held(now).unwrap_or(self.history_from(now, OWN_HISTORY_MS));
        Interval::new([&all.start()[..], b"\0\x01"].concat(), all.end().clone()).ok().map(|keys| (keys, from))
    }

    /// The route keys of a complete keyspace.
    pub fn primary(&self, registry: &Registry) -> Option<Interval> {
        Some(Interval::prefix(Marker::from_bytes(registry.marker.as_ref()?)?.prefix_of(KeyspaceId(self.keyspace.id))))
    }

    fn history_from(&self, now: PhysicalMs, age_ms: u64) -> Timestamp {
        Timestamp::new(now.saturating_sub_ms(age_ms), 0).max(self.compacted_before)
    }

    /// Creates a record without an adoption.
    pub fn new(keyspace: Keyspace) -> Self {
        Self {
            keyspace,
            options: JobOptions { max_pause_ms: DEFAULT_PAUSE_MS, ..JobOptions::default() },
            holds_gc: false,
            scans_records: false,
            cursor: None,
            is_copied: false,
            rows: 0,
            progressed_at: PhysicalMs::default(),
            tries: Tries::default(),
            compacted_before: Timestamp::ZERO,
        }
    }

    /// Whether the driver has a step to take.
    pub fn has_work(&self) -> bool {
        self.next_step().is_some()
    }

    /// The driver's next step.
    pub fn next_step(&self) -> Option<DriverStep> {
        if self.keyspace.is_legacy_pending() { Some(DriverStep::EnforceLegacy) } else { self.lifecycle_step() }
    }

    fn lifecycle_step(&self) -> Option<DriverStep> {
        Some(match self.keyspace.state {
            KeyspaceState::Switching => DriverStep::Pause,
            KeyspaceState::Paused => DriverStep::Switch,
            _ if self.scans_records => DriverStep::BoundRecords,
            KeyspaceState::Copying if self.is_copied => DriverStep::Verify,
            KeyspaceState::Copying => DriverStep::Copy,
            _ if self.holds_gc => DriverStep::Purge,
            KeyspaceState::Dropping => DriverStep::Remove,
            KeyspaceState::Alias | KeyspaceState::Complete => return None,
        })
    }

    /// The record after `event`, or `None` if the event does not belong to the next step.
    pub(crate) fn after(&self, event: &KeyspaceEvent, now: PhysicalMs) -> Option<Self> {
        let mut next = self.clone();
        let keyspace = &mut next.keyspace;
        let step = if let KeyspaceEvent::LegacyEnforced(_) = event { self.next_step() } else { self.lifecycle_step() };
        match (step?, event) {
            (DriverStep::Pause, KeyspaceEvent::HistoryStarts(at)) if *at > keyspace.history_start => {
                keyspace.history_start = *at
            }
            (DriverStep::Pause, KeyspaceEvent::Pause) => keyspace.state = KeyspaceState::Paused,
            (DriverStep::Switch, KeyspaceEvent::Resume) => keyspace.state = KeyspaceState::Switching,
            (DriverStep::Switch, KeyspaceEvent::Switch { at, is_empty }) => {
                keyspace.state = if *is_empty { KeyspaceState::Complete } else { KeyspaceState::Copying };
                keyspace.switch_ts = Some(*at);
                keyspace.records_until = Timestamp::MAX;
                next.scans_records = true;
                next.is_copied = *is_empty;
            }
            (DriverStep::BoundRecords, KeyspaceEvent::RecordsBounded(until)) => {
                keyspace.records_until = *until;
                next.scans_records = false;
            }
            (DriverStep::Copy, KeyspaceEvent::Copied { from, to, rows }) if *from == self.cursor => {
                next.cursor = to.clone();
                next.is_copied = to.is_none();
                next.rows = self.rows.saturating_add(*rows);
            }
            (DriverStep::Verify, KeyspaceEvent::Verified) => keyspace.state = KeyspaceState::Complete,
            (DriverStep::EnforceLegacy, KeyspaceEvent::LegacyEnforced(at)) => keyspace.legacy_since = *at,
            (DriverStep::Purge, KeyspaceEvent::Purged) => next.holds_gc = false,
            (DriverStep::Verify, KeyspaceEvent::Verifying) | (DriverStep::Remove, KeyspaceEvent::Removed(_)) => {}
            _ => return None,
        }
        if !matches!(event, KeyspaceEvent::Pause | KeyspaceEvent::Resume) {
            next.progressed_at = now;
            next.tries.last_error.clear();
        }
        Some(next)
    }
}
