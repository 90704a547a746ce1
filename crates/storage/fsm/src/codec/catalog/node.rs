//! Encodes the types of [`drover_catalog::node`]. Their `Base` variants use the neighbouring modules.

use bytes::Bytes;
use drover_catalog::RequestId;
use drover_catalog::node::{Audit, Command, Key, KeyspaceHold, Operation, Refusal, Row};
use drover_types::{Error, Reason, Timestamp};
use drover_wire::proto::storage::v1 as pb;
use drover_wire::{catalog_refusal_to_error, decode_history_command, encode_history_command};
use pb::catalog_command::Kind;
use prost::Message;

use super::parts::{bytes16, missing, time};
use super::{command, row, standby};
use crate::ApplyError;

/// Encodes a row's storage key. [`row`] lists the tags.
pub fn encode_key(key: &Key) -> Vec<u8> {
    match key {
        Key::Base(key) => row::encode_key(key),
    }
}

/// Encodes a row's value.
pub fn encode_row(row: &Row) -> Bytes {
    match row {
        Row::Base(row) => row::encode(row),
    }
}

/// Decodes a row from its key and value.
///
/// # Errors
/// [`ApplyError::Corrupt`] if the value is not a valid row or does not match the key.
pub fn decode_row(key: &[u8], value: Bytes) -> Result<Row, ApplyError> {
    row::decode(key, value).map(Row::Base)
}

pub(crate) fn to_message(command: &Command) -> pb::CatalogCommand {
    let kind = match &command.kind {
        Operation::Base(kind) | Operation::OfFollower { kind, .. } => command::encode_kind(kind),
        Operation::Standby(command) => Kind::Standby(standby::encode_command(command)),
        Operation::StopWrites(stopped) => Kind::StopWrites(*stopped),
        Operation::History(command) => Kind::History(encode_history_command(command)),
        Operation::Audit(audit) => {
            let Audit { action, subject, details } = audit.clone();
            Kind::Audit(pb::AuditCommand { action, subject, details })
        }
        Operation::LeaderZones(zones) => Kind::LeaderZones(pb::LeaderZones { zones: zones.clone() }),
        Operation::Hold(hold) => {
            let KeyspaceHold { name, at, or_later, lease_ms, keyspaces } = hold.clone();
            let hold = Some(pb::SetHold { name, at: at.raw(), or_later, lease_ms });
            Kind::KeyspaceHold(pb::KeyspaceHold { hold, keyspaces })
        }
    };
    pb::CatalogCommand {
        request_id: command.request_id.0.to_vec().into(),
        actor: command.actor.clone(),
        now_ms: command.now.unix_ms(),
        kind: Some(kind),
        follower_epoch: if let Operation::OfFollower { epoch, .. } = command.kind { Some(epoch) } else { None },
    }
}

pub(crate) fn from_message(message: pb::CatalogCommand) -> Result<Command, String> {
    let request_id = RequestId(bytes16("the request id", &message.request_id)?);
    let now = time(message.now_ms)?;
    let kind = match message.kind.ok_or_else(missing("the kind of a catalog command"))? {
        Kind::Audit(it) => Operation::Audit(Audit { action: it.action, subject: it.subject, details: it.details }),
        Kind::KeyspaceHold(pb::KeyspaceHold { hold, keyspaces }) => {
            let pb::SetHold { name, at, or_later, lease_ms } = hold.ok_or_else(missing("the hold"))?;
            Operation::Hold(KeyspaceHold { name, at: Timestamp::from_raw(at), or_later, lease_ms, keyspaces })
        }
        Kind::History(it) => Operation::History(decode_history_command(it).map_err(|error| error.to_string())?),
        Kind::LeaderZones(pb::LeaderZones { zones }) => Operation::LeaderZones(zones),
        Kind::StopWrites(stopped) => Operation::StopWrites(stopped),
        Kind::Standby(command) => Operation::Standby(standby::decode_command(command)?),
        kind => match (message.follower_epoch, command::decode_kind(kind)?) {
            (Some(epoch), kind) => Operation::OfFollower { epoch, kind },
            (None, kind) => Operation::Base(kind),
        },
    };
    Ok(Command { request_id, actor: message.actor, now, kind })
}

/// Encodes a command as a `drover.storage.v1.CatalogCommand` to send to another node.
///
/// # Errors
/// [`Reason::InvalidArgument`], definite, for a command that no catalog would accept.
pub fn encode_command(command: &Command) -> Result<Bytes, Error> {
    command.check().map_err(|refusal| catalog_refusal_to_error(&refusal))?;
    Ok(to_message(command).encode_to_vec().into())
}

/// Decodes a command from another node.
///
/// # Errors
/// [`Reason::InvalidArgument`], definite, if the bytes are not a command that this build knows.
pub fn decode_command(bytes: Bytes) -> Result<Command, Error> {
    let message = pb::CatalogCommand::decode(bytes).map_err(|error| error.to_string());
    message.and_then(from_message).map_err(undecodable)
}

pub(super) fn undecodable(why: String) -> Error {
    Error::definite(Reason::InvalidArgument, format!("cannot decode the catalog command: {why}; nothing was changed"))
}

/// The definite error that the sender of a refused command gets.
pub fn refusal_to_error(refusal: &Refusal) -> Error {
    match refusal {
        Refusal::Base(refusal) => catalog_refusal_to_error(refusal),
    }
}

#[cfg(test)]
mod tests {
    use drover_catalog::history::{Ancestor, Break, Descent, HistoryCommand, HistoryId, Lineage};
    use drover_catalog::keyspace::Keyspaces;
    use drover_types::{CatalogVersion, ClusterId, Interval, KeyspaceId};

    use super::*;

    #[test]
    fn a_history_and_its_commands_keep_their_bytes() {
        let (ts, id, version) = (Timestamp::from_raw, HistoryId([0; 16]), CatalogVersion(3));
        let ancestors =
            vec![Ancestor { cluster: ClusterId([0; 16]), id: None, descent: Descent::Restore, until: ts(5) }];
        let breaks =
            vec![Break { version, oldest: ts(6), ranges: vec![(KeyspaceId(1), Interval::all())], held: vec![ts(4)] }];
        // `#` stands for an id.
        let bytes = |golden: &str| golden.replace('#', &"0".repeat(32)).into_bytes();
        let (ancestor, one_break) =
            ("\x26\x0a\x20#\x18\x01\x20\x05", "\x0d\x08\x03\x10\x06\x1a\x04\x08\x01\x12\x00\x22\x01\x04");

        let map = Keyspaces::default().with_breaks(breaks.clone());
        assert_eq!(drover_wire::encode_keyspaces(&map), bytes(&format!("\x7a{one_break}")));
        assert_eq!(drover_wire::decode_keyspaces(&drover_wire::encode_keyspaces(&map)).unwrap(), map);
        let lineage = Lineage {
            id: Some(id),
            upgraded_at: Some(ts(2)),
            ancestors: ancestors.clone(),
            breaks,
            ..Lineage::default()
        };
        let stored = drover_wire::encode_lineage(&lineage);
        assert_eq!(
            stored.as_ref().unwrap().encode_to_vec(),
            bytes(&format!("\x0a\x20#\x10\x02\x1a{ancestor}\x22{one_break}"))
        );
        assert_eq!(drover_wire::decode_lineage(stored).unwrap(), lineage);
        assert_eq!(drover_wire::encode_lineage(&Lineage::default()), None);

        let descend =
            HistoryCommand::Descend { ancestors, ranges: vec![("k".into(), Interval::all())], follower: Some(7) };
        for (command, golden) in [
            (HistoryCommand::Identify(id), "\x0a\x20#".to_owned()),
            (descend, format!("\x12\x31\x0a{ancestor}\x12\x05\x0a\x01k\x12\x00\x18\x07")),
            (HistoryCommand::Enforced { version, at: ts(6) }, "\x1a\x04\x08\x03\x10\x06".to_owned()),
        ] {
            let (kind, now) = (Operation::History(command), time(0).unwrap());
            let command = Command { request_id: RequestId::default(), actor: String::new(), now, kind };
            let golden = bytes(&golden);
            assert!(
                to_message(&command)
                    .encode_to_vec()
                    .ends_with(&[&[0xf2, 0x06, golden.len() as u8][..], &golden].concat())
            );
            assert_eq!(from_message(to_message(&command)), Ok(command));
        }
    }
}
