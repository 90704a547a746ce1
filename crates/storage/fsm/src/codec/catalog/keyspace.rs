//! The commands and rows of `keyspace.proto`.

use std::sync::Arc;

use drover_catalog::job::JobOptions;
use drover_catalog::keyspace::{CopyCursor, Expected, KeyspaceCommand, KeyspaceEvent, KeyspaceRecord, Registry, Tries};
use drover_types::{CatalogVersion, Step, Timestamp};
use drover_wire::proto::storage::v1 as pb;
use drover_wire::{decode_freed_prefix, decode_keyspace_location, encode_freed_prefix, encode_keyspace_location};
use pb::advance_keyspace::{Copied, Event, Plain, Removed, Switch};
use pb::keyspace_command::{Adopt, Command, CompleteBootstrap, Create, SetLegacy, Tried};

use super::parts::{missing, time};
use super::served;

pub(super) fn encode_command(command: &KeyspaceCommand) -> pb::KeyspaceCommand {
    let command = match command.clone() {
        KeyspaceCommand::If { expected: Expected { id, state }, command } => {
            let expected = Some(pb::keyspace_command::Expected { id, state });
            return pb::KeyspaceCommand { expected, ..encode_command(&command) };
        }
        KeyspaceCommand::Create { name, prefix, adopt } => Command::Create(Create { name, prefix, adopt }),
        KeyspaceCommand::Adopt { name, max_pause_ms, max_bytes_per_second } => {
            Command::Adopt(Adopt { name, max_pause_ms, max_bytes_per_second })
        }
        KeyspaceCommand::SetLegacy { name, refuse } => Command::SetLegacy(SetLegacy { name, refuse }),
        KeyspaceCommand::Served(command) => Command::Served(served::encode_command(command)),
        KeyspaceCommand::Drop { name } => Command::Drop(name),
        KeyspaceCommand::SetPolicy { adopt } => Command::SetPolicy(adopt),
        KeyspaceCommand::DrawMarker { marker } => Command::DrawMarker(marker),
        KeyspaceCommand::MarkerReserved { marker } => Command::MarkerReserved(marker),
        KeyspaceCommand::SetTimestampStep(step) => Command::SetTimestampStep(step.get()),
        KeyspaceCommand::Tried { id, error } => Command::Tried(Tried { id, error }),
        KeyspaceCommand::CompleteBootstrap => Command::CompleteBootstrap(CompleteBootstrap {}),
        KeyspaceCommand::Advance { id, version, event } => {
            Command::Advance(pb::AdvanceKeyspace { id, version: version.0, event: Some(encode_event(event)) })
        }
    };
    pb::KeyspaceCommand { command: Some(command), expected: None }
}

pub(super) fn decode_command(mut command: pb::KeyspaceCommand) -> Result<KeyspaceCommand, String> {
    if let Some(pb::keyspace_command::Expected { id, state }) = command.expected.take() {
        let command = Box::new(decode_command(command)?);
        return Ok(KeyspaceCommand::If { expected: Expected { id, state }, command });
    }
    Ok(match command.command.ok_or_else(missing("the keyspace command"))? {
        Command::Create(Create { name, prefix, adopt }) => KeyspaceCommand::Create { name, prefix, adopt },
        Command::Adopt(Adopt { name, max_pause_ms, max_bytes_per_second }) => {
            KeyspaceCommand::Adopt { name, max_pause_ms, max_bytes_per_second }
        }
        Command::SetLegacy(SetLegacy { name, refuse }) => KeyspaceCommand::SetLegacy { name, refuse },
        Command::Served(command) => KeyspaceCommand::Served(served::decode_command(command)?),
        Command::Drop(name) => KeyspaceCommand::Drop { name },
        Command::SetPolicy(adopt) => KeyspaceCommand::SetPolicy { adopt },
        Command::DrawMarker(marker) => KeyspaceCommand::DrawMarker { marker },
        Command::MarkerReserved(marker) => KeyspaceCommand::MarkerReserved { marker },
        Command::SetTimestampStep(ticks) => KeyspaceCommand::SetTimestampStep(decode_step(ticks)?),
        Command::Tried(Tried { id, error }) => KeyspaceCommand::Tried { id, error },
        Command::CompleteBootstrap(CompleteBootstrap {}) => KeyspaceCommand::CompleteBootstrap,
        Command::Advance(pb::AdvanceKeyspace { id, version, event }) => {
            let event = decode_event(event.ok_or_else(missing("the keyspace event"))?);
            KeyspaceCommand::Advance { id, version: CatalogVersion(version), event }
        }
    })
}

fn encode_event(event: KeyspaceEvent) -> Event {
    match event {
        KeyspaceEvent::Pause => Event::Pause(Plain {}),
        KeyspaceEvent::Resume => Event::Resume(Plain {}),
        KeyspaceEvent::Verifying => Event::Verifying(Plain {}),
        KeyspaceEvent::Verified => Event::Verified(Plain {}),
        KeyspaceEvent::Purged => Event::Purged(Plain {}),
        KeyspaceEvent::Removed(until) => Event::Removed(Removed { records_until: until.raw() }),
        KeyspaceEvent::Switch { at, is_empty } => Event::Switch(Switch { at: at.raw(), is_empty }),
        KeyspaceEvent::HistoryStarts(at) => Event::HistoryStarts(at.raw()),
        KeyspaceEvent::LegacyEnforced(at) => Event::LegacyEnforced(at.raw()),
        KeyspaceEvent::RecordsBounded(until) => Event::RecordsBounded(until.raw()),
        KeyspaceEvent::Copied { from, to, rows } => {
            Event::Copied(Copied { from: from.map(encode_cursor), to: to.map(encode_cursor), rows })
        }
    }
}

fn decode_event(event: Event) -> KeyspaceEvent {
    match event {
        Event::Pause(_) => KeyspaceEvent::Pause,
        Event::Resume(_) => KeyspaceEvent::Resume,
        Event::Verifying(_) => KeyspaceEvent::Verifying,
        Event::Verified(_) => KeyspaceEvent::Verified,
        Event::Purged(_) => KeyspaceEvent::Purged,
        Event::Removed(Removed { records_until }) => KeyspaceEvent::Removed(Timestamp::from_raw(records_until)),
        Event::Switch(Switch { at, is_empty }) => KeyspaceEvent::Switch { at: Timestamp::from_raw(at), is_empty },
        Event::HistoryStarts(at) => KeyspaceEvent::HistoryStarts(Timestamp::from_raw(at)),
        Event::LegacyEnforced(at) => KeyspaceEvent::LegacyEnforced(Timestamp::from_raw(at)),
        Event::RecordsBounded(until) => KeyspaceEvent::RecordsBounded(Timestamp::from_raw(until)),
        Event::Copied(Copied { from, to, rows }) => {
            KeyspaceEvent::Copied { from: from.map(decode_cursor), to: to.map(decode_cursor), rows }
        }
    }
}

fn decode_step(ticks: u64) -> Result<Step, String> {
    Step::new(ticks).ok_or_else(|| format!("{ticks} is not a timestamp step"))
}

fn encode_cursor((key, commit_ts): CopyCursor) -> pb::KeyspaceCursor {
    pb::KeyspaceCursor { key, commit_ts: commit_ts.raw() }
}

fn decode_cursor(cursor: pb::KeyspaceCursor) -> CopyCursor {
    (cursor.key, Timestamp::from_raw(cursor.commit_ts))
}

fn encode_tries(tries: &Tries) -> pb::KeyspaceTries {
    let Tries { attempts, last_attempt_at, last_error } = tries.clone();
    pb::KeyspaceTries { attempts, last_attempt_at_ms: last_attempt_at.unix_ms(), last_error }
}

fn decode_tries(message: Option<pb::KeyspaceTries>) -> Result<Tries, String> {
    let pb::KeyspaceTries { attempts, last_attempt_at_ms, last_error } = message.ok_or_else(missing("the attempts"))?;
    Ok(Tries { attempts, last_attempt_at: time(last_attempt_at_ms)?, last_error })
}

pub(super) fn encode_registry(registry: &Registry) -> pb::KeyspaceRegistry {
    pb::KeyspaceRegistry {
        version: registry.version.0,
        marker: registry.marker.clone(),
        is_reserved: registry.is_reserved,
        last_id: registry.last_id,
        last_revision: registry.last_revision,
        adopt: registry.adopt,
        freed: registry.freed.iter().map(encode_freed_prefix).collect(),
        timestamp_step: registry.timestamp_step.map(Step::get),
        legacy_changes: registry.legacy_changes,
        bootstrap_pending: registry.bootstrap_pending,
        bootstrap_tries: Some(encode_tries(&registry.bootstrap_tries)),
        lineage: drover_wire::encode_lineage(&registry.lineage),
        standby: registry.standby.as_ref().map(super::standby::encode),
        write_stop: registry.write_stop.map(drover_wire::encode_fence),
    }
}

pub(super) fn decode_registry(message: pb::KeyspaceRegistry) -> Result<Arc<Registry>, String> {
    Ok(Arc::new(Registry {
        version: CatalogVersion(message.version),
        marker: message.marker,
        is_reserved: message.is_reserved,
        last_id: message.last_id,
        last_revision: message.last_revision,
        adopt: message.adopt,
        freed: message.freed.into_iter().map(decode_freed_prefix).collect(),
        timestamp_step: message.timestamp_step.map(decode_step).transpose()?,
        legacy_changes: message.legacy_changes,
        bootstrap_pending: message.bootstrap_pending,
        bootstrap_tries: decode_tries(message.bootstrap_tries)?,
        lineage: drover_wire::decode_lineage(message.lineage).map_err(|error| error.to_string())?,
        standby: message.standby.map(super::standby::decode).transpose()?,
        write_stop: message.write_stop.map(drover_wire::decode_fence),
    }))
}

pub(super) fn encode(record: &KeyspaceRecord) -> pb::CatalogKeyspace {
    pb::CatalogKeyspace {
        location: Some(encode_keyspace_location(&record.keyspace)),
        max_pause_ms: record.options.max_pause_ms,
        max_bytes_per_second: record.options.max_bytes_per_second,
        holds_gc: record.holds_gc,
        scans_records: record.scans_records,
        cursor: record.cursor.clone().map(encode_cursor),
        is_copied: record.is_copied,
        rows: record.rows,
        compacted_before: record.compacted_before.raw(),
        progressed_at_ms: record.progressed_at.unix_ms(),
        tries: Some(encode_tries(&record.tries)),
    }
}

pub(super) fn decode(message: pb::CatalogKeyspace) -> Result<Arc<KeyspaceRecord>, String> {
    let pb::CatalogKeyspace { max_pause_ms, max_bytes_per_second, .. } = message;
    let keyspace = decode_keyspace_location(message.location.ok_or_else(missing("the keyspace"))?);
    Ok(Arc::new(KeyspaceRecord {
        keyspace: keyspace.map_err(|error| error.to_string())?,
        options: JobOptions { max_pause_ms, max_bytes_per_second },
        holds_gc: message.holds_gc,
        scans_records: message.scans_records,
        cursor: message.cursor.map(decode_cursor),
        is_copied: message.is_copied,
        rows: message.rows,
        compacted_before: Timestamp::from_raw(message.compacted_before),
        progressed_at: time(message.progressed_at_ms)?,
        tries: decode_tries(message.tries)?,
    }))
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;

    #[test]
    fn a_drop_with_an_expectation_has_golden_bytes() {
        const GOLDEN: &[u8] = b"\x22\x03app\xaa\x01\x09\x08\x07\x12\x05alias";
        let expected = Expected { id: Some(7), state: Some("alias".to_owned()) };
        let command = KeyspaceCommand::Drop { name: "app".to_owned() }.expecting(expected);
        assert_eq!(encode_command(&command).encode_to_vec(), GOLDEN);
        assert_eq!(decode_command(pb::KeyspaceCommand::decode(GOLDEN).unwrap()), Ok(command));
    }
}
