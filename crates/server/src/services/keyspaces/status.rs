//! Encodes the catalog's keyspaces for clients. Does no I/O.

use std::sync::Arc;

use drover_catalog::keyspace::{
    Keyspace, KeyspaceRecord, KeyspaceState, Keyspaces, Registry, Revisions, Served, Tries,
};
use drover_types::{Limits, PhysicalMs, Timestamp};
use drover_wire::proto::v1;
use drover_wire::proto::v1::keyspace::State;
use drover_wire::proto::v1::keyspace_bootstrap::State as Phase;

pub fn default_keyspace() -> v1::Keyspace {
    v1::Keyspace { name: "default".to_owned(), state: State::Complete.into(), ..Default::default() }
}

/// A keyspace without its progress. `map` supplies the marker.
pub fn location(keyspace: &Keyspace, map: &Keyspaces) -> v1::Keyspace {
    let state = match keyspace.state {
        KeyspaceState::Alias => State::Alias,
        KeyspaceState::Switching | KeyspaceState::Paused => State::Switching,
        KeyspaceState::Copying => State::Copying,
        KeyspaceState::Complete => State::Complete,
        KeyspaceState::Dropping => State::Dropping,
    };
    // A marker may be drawn again until it is reserved.
    let primary = map.primary(keyspace.id).filter(|_| map.is_reserved());
    v1::Keyspace {
        id: keyspace.id,
        name: keyspace.name.clone(),
        prefix: keyspace.prefix.clone().unwrap_or_default(),
        state: state.into(),
        refuse: keyspace.refuse,
        switch_ts: keyspace.switch_ts.map_or(0, Timestamp::raw),
        route_prefix: primary.map(|keys| keys.start().clone()).unwrap_or_default(),
        served: served(keyspace),
        ..Default::default()
    }
}

fn served(keyspace: &Keyspace) -> Option<v1::Served> {
    let Served { protocol, attached, importing, revisions, history_ms, has_own_history, .. } =
        keyspace.served.clone()?;
    let revisions = revisions.map(|Revisions { base, origin, step, floor, .. }| v1::Revisions {
        base,
        origin: origin.raw(),
        step,
        floor,
    });
    let pending = keyspace.is_legacy_pending();
    Some(v1::Served { protocol, attached, pending, importing, revisions, history_ms, has_own_history })
}

pub fn progress(record: &KeyspaceRecord, map: &Keyspaces, now: PhysicalMs) -> v1::Keyspace {
    v1::Keyspace {
        cursor: record.cursor.as_ref().map(|(key, _)| key.clone()).unwrap_or_default(),
        rows: record.rows,
        max_pause_ms: record.options.max_pause_ms,
        max_bytes_per_second: record.options.max_bytes_per_second,
        tries: Some(tries(&record.tries)),
        stalled: record.is_stalled(now),
        holds_gc: record.holds_gc,
        quota: record.keyspace.quota.map(|quota| v1::Quota {
            bytes: quota.bytes,
            used_bytes: None,
            exceeded: quota.is_exceeded(),
        }),
        ..location(&record.keyspace, map)
    }
}

pub fn all(
    registry: &Registry,
    records: &[Arc<KeyspaceRecord>],
    limits: &Limits,
    now: PhysicalMs,
) -> v1::KeyspacesStatus {
    let keyspaces = records.iter().map(|record| record.keyspace.clone());
    let map = Keyspaces::new(registry.version, registry.marker.clone(), registry.is_reserved, keyspaces);
    let named = records.iter().map(|record| progress(record, &map, now));
    let phase = if registry.bootstrap_pending { Phase::Pending } else { Phase::Complete };
    v1::KeyspacesStatus {
        adopt: registry.adopt,
        keyspaces: [default_keyspace()].into_iter().chain(named).collect(),
        bootstrap: Some(v1::KeyspaceBootstrap { state: phase.into(), tries: Some(tries(&registry.bootstrap_tries)) }),
        legacy_changes: registry.legacy_changes,
        standby: registry.standby.as_ref().map(|standby| super::standby::describe(standby, now)),
        max_key_bytes: limits.key_bytes as u64,
        max_value_bytes: limits.value_bytes as u64,
        max_batch_bytes: limits.batch_bytes as u64,
        writes_stopped: registry.write_stop.is_some(),
    }
}

fn tries(tries: &Tries) -> v1::Tries {
    v1::Tries {
        attempts: tries.attempts,
        last_attempt_unix_ms: tries.last_attempt_at.unix_ms(),
        last_error: tries.last_error.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_adoption_can_stall_until_it_releases_its_hold_however_often_it_tries() {
        let mut record = KeyspaceRecord::new(Keyspace::new(1, "a".to_owned(), None, KeyspaceState::Complete));
        for (holds_gc, idle_ms, stalled) in [(true, 119_999, false), (true, 120_000, true), (false, 120_000, false)] {
            let now = record.progressed_at.saturating_add_ms(idle_ms);
            record.holds_gc = holds_gc;
            record.tries.last_attempt_at = now;
            assert_eq!(progress(&record, &Keyspaces::default(), now).stalled, stalled);
        }
    }
}
