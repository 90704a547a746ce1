//! A node's newest slow commands.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use drover_types::KeyspaceId;
use drover_wire::proto::v1::{SlowCommand, SlowPhase};
use parking_lot::Mutex;

use super::trace::Notes;
use super::{Meter, label};
use crate::Memory;
use crate::metrics::RequestResult;

pub(super) const DEFAULT_KEYSPACE: &str = "default";
const OFF: u64 = u64::MAX;

/// The log's controls, which check no rights. Only a [`Session`](crate::Session) reads it.
#[derive(Default)]
pub struct SlowLog {
    threshold_us: AtomicU64,
    ring: Mutex<Ring>,
}

#[derive(Default)]
struct Ring {
    /// Newest first.
    entries: VecDeque<SlowCommand>,
    capacity: usize,
    next_id: u64,
}

impl SlowLog {
    /// The largest capacity.
    pub const MAX_ENTRIES: usize = 10_000;

    /// The duration from which a command is logged. `None` if none is.
    #[inline]
    pub fn threshold(&self) -> Option<Duration> {
        Some(self.threshold_us.load(Relaxed)).filter(|micros| *micros != OFF).map(Duration::from_micros)
    }

    /// Changes the threshold of all protocols.
    pub fn set_threshold(&self, threshold: Option<Duration>) {
        self.threshold_us.store(threshold.map_or(OFF, |threshold| threshold.as_micros() as u64), Relaxed);
    }

    /// How many entries the log keeps.
    pub fn capacity(&self) -> usize {
        self.ring.lock().capacity
    }

    /// Keeps only the newest `entries`, up to [`SlowLog::MAX_ENTRIES`].
    pub fn set_capacity(&self, entries: usize) {
        let mut ring = self.ring.lock();
        ring.capacity = entries.min(Self::MAX_ENTRIES);
        ring.entries.truncate(entries);
    }

    /// Forgets the entries of one protocol.
    pub fn reset(&self, protocol: &str) {
        self.ring.lock().entries.retain(|entry| entry.protocol != protocol);
    }

    pub(super) fn push(&self, entry: SlowCommand) {
        let Ring { entries, capacity, next_id } = &mut *self.ring.lock();
        entries.push_front(SlowCommand { id: *next_id, ..entry });
        entries.truncate(*capacity);
        *next_id += 1;
    }

    /// Newest first.
    pub(super) fn select(&self, is_wanted: impl Fn(&SlowCommand) -> bool) -> Vec<SlowCommand> {
        self.ring.lock().entries.iter().filter(|entry| is_wanted(entry)).cloned().collect()
    }
}

#[cold]
pub(super) fn entry(
    memory: &Memory,
    meter: &Meter,
    notes: &Notes,
    database: u8,
    client_name: Option<String>,
    result: RequestResult,
    commands: u64,
) -> SlowCommand {
    let keyspace = match notes.keyspace {
        Some(id) => keyspace_name(memory, id).unwrap_or_default(),
        None if database > 0 => format!("{}-{database}", meter.keyspace),
        None => meter.keyspace.clone(),
    };
    // In the order of `Phase`.
    let names = ["other", "queue", if notes.is_script { "script" } else { "run" }, "reads", "commit", "forwarded"];
    let phases =
        names.into_iter().zip(notes.nanos).map(|(name, ns)| SlowPhase { name: name.into(), duration_us: ns / 1000 });
    let mut phases: Vec<_> = phases.filter(|phase| phase.duration_us > 0).collect();
    phases.sort_by_key(|phase| Reverse(phase.duration_us));
    let address = memory.client().and_then(|client| *client.address.get()?);
    let name = client_name.map(|name| label(name.as_bytes()));
    SlowCommand {
        at_unix_ms: UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
        protocol: meter.series.protocol.into(),
        command: if notes.name.is_empty() { "unknown" } else { notes.name }.into(),
        user: notes.user.as_ref().map(|user| label(user.name.as_bytes())).unwrap_or_default(),
        client_address: address.map(|address| address.to_string()).unwrap_or_default(),
        client_name: name.or_else(|| memory.client()?.agent.get().cloned()).unwrap_or_default(),
        keyspace,
        key: Bytes::copy_from_slice(notes.key()),
        result: result.as_str().into(),
        duration_us: phases.iter().map(|phase| phase.duration_us).sum(),
        phases,
        attempts: notes.retries + 1,
        pipelined: commands as u32,
        ..SlowCommand::default()
    }
}

fn keyspace_name(memory: &Memory, id: KeyspaceId) -> Option<String> {
    if id == KeyspaceId::DEFAULT {
        return Some(DEFAULT_KEYSPACE.into());
    }
    let routes = memory.ingress().front.get()?.coordinator().routes().current();
    routes.keyspaces().get(id.0).map(|keyspace| keyspace.name.clone())
}
