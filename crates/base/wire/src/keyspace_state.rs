//! Converts the keyspaces of a route map, and a group's keyspace steps, to and from storage messages.

use bytes::Bytes;
use drover_catalog::keyspace::{FreedPrefix, Keyspace, KeyspaceState, Keyspaces, Quota, Revisions, Served};
use drover_catalog::standby::Fence;
use drover_types::{CatalogVersion, Change, KeyspaceId, KeyspaceStep, Timestamp};
use prost::Message;

use crate::lineage::{decode_break, encode_break};
use crate::proto::storage::v1 as pb;
use crate::proto::storage::v1::keyspace_location::State;
use crate::proto::storage::v1::keyspace_step::{Backfill, Step, Version};
use crate::proto::v1;
use crate::{WireError, decode_range, encode_range, try_map};

/// Encodes the keyspaces of a map as a `drover.storage.v1.KeyspaceMap`. It is empty if there never was a keyspace.
pub fn encode_keyspaces(keyspaces: &Keyspaces) -> Bytes {
    let message = pb::KeyspaceMap {
        version: keyspaces.version().0,
        marker: keyspaces.marker().cloned(),
        is_reserved: keyspaces.is_reserved(),
        freed: keyspaces.freed().iter().map(encode_freed_prefix).collect(),
        breaks: keyspaces.breaks().iter().map(encode_break).collect(),
        keyspaces: keyspaces.iter().map(encode_keyspace_location).collect(),
        standby: keyspaces.standby().map(encode_fence),
    };
    message.encode_to_vec().into()
}

/// Decodes the keyspaces of a map.
///
/// # Errors
/// If they are malformed or invalid.
pub fn decode_keyspaces(bytes: &[u8]) -> Result<Keyspaces, WireError> {
    let map = pb::KeyspaceMap::decode(bytes).map_err(|_| WireError::Malformed("keyspaces"))?;
    let all: Vec<_> = map.keyspaces.into_iter().map(decode_keyspace_location).collect::<Result<_, _>>()?;
    let freed = map.freed.into_iter().map(decode_freed_prefix).collect();
    let keyspaces = Keyspaces::new(CatalogVersion(map.version), map.marker, map.is_reserved, all).with_freed(freed);
    let keyspaces = keyspaces.with_standby(map.standby.map(decode_fence));
    let keyspaces = keyspaces.with_breaks(try_map(map.breaks, decode_break)?);
    keyspaces.validate().map_err(|_| WireError::Malformed("keyspaces"))?;
    Ok(keyspaces)
}

/// Encodes who may write.
pub fn encode_fence(Fence { epoch, is_pending, is_stop }: Fence) -> pb::StandbyFence {
    pb::StandbyFence { epoch, is_pending, is_stop }
}

/// Decodes who may write.
pub fn decode_fence(pb::StandbyFence { epoch, is_pending, is_stop }: pb::StandbyFence) -> Fence {
    Fence { epoch, is_pending, is_stop }
}

/// Encodes what a map keeps of a dropped keyspace.
pub fn encode_freed_prefix(freed: &FreedPrefix) -> pb::FreedPrefix {
    pb::FreedPrefix {
        oldest: freed.oldest.raw(),
        prefix: freed.prefix.clone(),
        keyspace_id: freed.keyspace.map(|id| id.0),
        records_until: freed.records_until.raw(),
    }
}

/// Decodes what a map keeps of a dropped keyspace.
pub fn decode_freed_prefix(message: pb::FreedPrefix) -> FreedPrefix {
    let [oldest, records_until] = [message.oldest, message.records_until].map(Timestamp::from_raw);
    FreedPrefix::new(oldest, message.prefix, message.keyspace_id.map(KeyspaceId), records_until)
}

/// Encodes one keyspace of a map.
pub fn encode_keyspace_location(keyspace: &Keyspace) -> pb::KeyspaceLocation {
    let state = match keyspace.state {
        KeyspaceState::Alias => State::Alias,
        KeyspaceState::Switching => State::Switching,
        KeyspaceState::Paused => State::Paused,
        KeyspaceState::Copying => State::Copying,
        KeyspaceState::Complete => State::Complete,
        KeyspaceState::Dropping => State::Dropping,
    };
    pb::KeyspaceLocation {
        id: keyspace.id,
        name: keyspace.name.clone(),
        prefix: keyspace.prefix.clone(),
        state: state.into(),
        refuse: keyspace.refuse,
        legacy_since: keyspace.legacy_since.raw(),
        version: keyspace.version.0,
        history_start: keyspace.history_start.raw(),
        switch_ts: keyspace.switch_ts.map(Timestamp::raw),
        records_until: keyspace.records_until.raw(),
        served: keyspace.served.as_ref().map(encode_served),
        quota: keyspace.quota.map(|Quota { bytes, exceeded_with, is_overrun }| pb::KeyspaceQuota {
            bytes,
            exceeded_with,
            is_overrun,
        }),
    }
}

/// Decodes one keyspace of a map.
///
/// # Errors
/// If this build does not know its state.
pub fn decode_keyspace_location(message: pb::KeyspaceLocation) -> Result<Keyspace, WireError> {
    let state = match message.state() {
        State::Alias => KeyspaceState::Alias,
        State::Switching => KeyspaceState::Switching,
        State::Paused => KeyspaceState::Paused,
        State::Copying => KeyspaceState::Copying,
        State::Complete => KeyspaceState::Complete,
        State::Dropping => KeyspaceState::Dropping,
        State::Unspecified => return Err(WireError::Malformed("keyspace state")),
    };
    Ok(Keyspace {
        id: message.id,
        name: message.name,
        prefix: message.prefix,
        state,
        refuse: message.refuse,
        legacy_since: Timestamp::from_raw(message.legacy_since),
        version: CatalogVersion(message.version),
        history_start: Timestamp::from_raw(message.history_start),
        switch_ts: message.switch_ts.map(Timestamp::from_raw),
        records_until: Timestamp::from_raw(message.records_until),
        served: message.served.map(decode_served),
        quota: message.quota.map(|pb::KeyspaceQuota { bytes, exceeded_with, is_overrun }| Quota {
            bytes,
            exceeded_with,
            is_overrun,
        }),
    })
}

fn encode_served(served: &Served) -> pb::ServedKeyspace {
    let Served { protocol, attached, epoch, importing, revisions, history_ms, has_own_history } = served.clone();
    let revisions = revisions.map(|Revisions { base, origin, step, floor }| pb::served_keyspace::Revisions {
        base,
        origin: origin.raw(),
        step,
        floor,
    });
    pb::ServedKeyspace { protocol, attached, epoch, importing, revisions, history_ms, has_own_history }
}

fn decode_served(message: pb::ServedKeyspace) -> Served {
    let pb::ServedKeyspace { protocol, attached, epoch, importing, revisions, history_ms, has_own_history } = message;
    let revisions = revisions.map(|it| Revisions::new(it.base, Timestamp::from_raw(it.origin), it.step, it.floor));
    Served { protocol, attached, epoch, importing, revisions, history_ms, has_own_history }
}

/// Decodes the revisions in a listing of keyspaces.
///
/// # Errors
/// If a field is out of range.
pub fn decode_revisions(message: v1::Revisions) -> Result<Revisions, WireError> {
    let revisions = Revisions::new(message.base, Timestamp::from_raw(message.origin), message.step, message.floor);
    revisions.is_valid().then_some(revisions).ok_or(WireError::Malformed("revisions"))
}

/// Encodes a step with the version of the map that routed it.
pub fn encode_keyspace_step(step: &KeyspaceStep, observed_version: CatalogVersion) -> pb::KeyspaceStep {
    let version = |change: &Change| Version {
        key: change.key.clone(),
        commit_ts: change.commit_ts.raw(),
        value: change.value.clone(),
        expire_at: change.expire_at.map(Timestamp::raw),
    };
    let step = match step {
        KeyspaceStep::RequireVersion(interval) => Step::RequireVersion(encode_range(interval)),
        KeyspaceStep::Backfill(changes) => Step::Backfill(Backfill { versions: changes.iter().map(version).collect() }),
        KeyspaceStep::Purge(interval) => Step::Purge(encode_range(interval)),
    };
    pb::KeyspaceStep { observed_version: observed_version.0, step: Some(step) }
}

/// Decodes a step and the version of the map that routed it.
///
/// # Errors
/// If the step is missing or its range is invalid.
pub fn decode_keyspace_step(message: pb::KeyspaceStep) -> Result<(KeyspaceStep, CatalogVersion), WireError> {
    let change = |Version { key, commit_ts, value, expire_at }| {
        Change::new(key, Timestamp::from_raw(commit_ts), value, expire_at.map(Timestamp::from_raw))
    };
    let step = match message.step.ok_or(WireError::Missing("step"))? {
        Step::RequireVersion(range) => KeyspaceStep::RequireVersion(decode_range(Some(range))?),
        Step::Backfill(Backfill { versions }) => KeyspaceStep::Backfill(versions.into_iter().map(change).collect()),
        Step::Purge(range) => KeyspaceStep::Purge(decode_range(Some(range))?),
    };
    Ok((step, CatalogVersion(message.observed_version)))
}
