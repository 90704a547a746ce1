//! The commands and rows of `hold.proto`.

use std::sync::Arc;

use drover_catalog::feed::FeedCommand;
use drover_catalog::{Hold, HoldCommand, LastBackup};
use drover_types::Timestamp;
use drover_wire::proto::storage::v1 as pb;
use pb::catalog_command::Kind;
use pb::hold_command::Command;

use super::feed;
use super::parts::{missing, time};

pub(super) fn encode_command(command: &HoldCommand) -> Kind {
    let command = match command.clone() {
        HoldCommand::Set { name, at, or_later, lease_ms, keyspaces } => {
            let hold = pb::SetHold { name, at: at.raw(), or_later, lease_ms };
            if !keyspaces.is_empty() {
                return Kind::KeyspaceHold(pb::KeyspaceHold { hold: Some(hold), keyspaces });
            }
            Command::Set(hold)
        }
        HoldCommand::Renew { name, raise_to, lease_ms } => {
            Command::Renew(pb::RenewHold { name, raise_to: raise_to.map(Timestamp::raw), lease_ms })
        }
        HoldCommand::Release { name } => Command::Release(name),
        HoldCommand::AdvanceFloor { to } => Command::AdvanceFloor(to.raw()),
        HoldCommand::RecordBackup(last) => Command::RecordBackup(encode_backup(&last)),
        HoldCommand::RetireRepository(label) => Command::RetireRepository(label),
        HoldCommand::Feed(command) => feed::encode_command(command),
    };
    Kind::Hold(pb::HoldCommand { command: Some(command) })
}

pub(super) fn decode_command(command: pb::HoldCommand) -> Result<HoldCommand, String> {
    Ok(match command.command.ok_or_else(missing("the hold command"))? {
        Command::Set(hold) => decode_set(hold, Vec::new()),
        Command::Renew(pb::RenewHold { name, raise_to, lease_ms }) => {
            HoldCommand::Renew { name, raise_to: raise_to.map(Timestamp::from_raw), lease_ms }
        }
        Command::Release(name) => HoldCommand::Release { name },
        Command::AdvanceFloor(to) => HoldCommand::AdvanceFloor { to: Timestamp::from_raw(to) },
        Command::RecordBackup(last) => HoldCommand::RecordBackup(decode_backup(last)),
        Command::RetireRepository(label) => HoldCommand::RetireRepository(label),
        Command::CreateFeed(new) => HoldCommand::Feed(FeedCommand::Create(feed::decode(new)?)),
        Command::DropFeed(name) => HoldCommand::Feed(FeedCommand::Drop(feed::decode_name(name))),
        Command::UpdateFeeds(all) => {
            HoldCommand::Feed(FeedCommand::Update(all.updates.into_iter().map(feed::decode_update).collect()))
        }
        Command::InheritFeeds(all) => {
            HoldCommand::Feed(FeedCommand::Inherit(all.names.into_iter().map(feed::decode_name).collect()))
        }
    })
}

pub(super) fn decode_keyspace_hold(command: pb::KeyspaceHold) -> Result<HoldCommand, String> {
    Ok(decode_set(command.hold.ok_or_else(missing("the hold"))?, command.keyspaces))
}

fn decode_set(pb::SetHold { name, at, or_later, lease_ms }: pb::SetHold, keyspaces: Vec<String>) -> HoldCommand {
    HoldCommand::Set { name, at: Timestamp::from_raw(at), or_later, lease_ms, keyspaces }
}

pub(super) fn encode(hold: &Hold) -> pb::CatalogHold {
    let Hold { name, at, expires_at, actor, keyspaces } = hold.clone();
    pb::CatalogHold { name, at: at.raw(), expires_at_ms: expires_at.unix_ms(), actor, keyspaces }
}

pub(super) fn decode(hold: pb::CatalogHold) -> Result<Arc<Hold>, String> {
    let pb::CatalogHold { name, at, expires_at_ms, actor, keyspaces } = hold;
    Ok(Arc::new(Hold { name, at: Timestamp::from_raw(at), expires_at: time(expires_at_ms)?, actor, keyspaces }))
}

pub(super) fn encode_backup(last: &LastBackup) -> pb::LastBackup {
    let LastBackup { repository, id, at, period_ms, scope } = last.clone();
    pb::LastBackup { repository, id, at: at.raw(), period_ms, scope }
}

pub(super) fn decode_backup(last: pb::LastBackup) -> LastBackup {
    let pb::LastBackup { repository, id, at, period_ms, scope } = last;
    LastBackup { repository, id, at: Timestamp::from_raw(at), period_ms, scope }
}

#[cfg(test)]
mod tests {
    use drover_catalog::{CatalogCommandKind, CatalogReply, CatalogRow};
    use prost::Message;

    use super::super::golden::{assert_command, assert_row};
    use super::super::{decode_catalog_reply, encode_catalog_reply};
    use super::*;
    use crate::state::tests::ts;

    fn last_backup() -> LastBackup {
        LastBackup::new("r".into(), "i".into(), ts(5), 7, None)
    }

    #[test]
    fn golden_bytes_of_a_last_backup() {
        let key = [52, b'r'];
        let content = [10, 1, b'r', 18, 1, b'i', 24, 5, 32, 7];
        assert_row(CatalogRow::LastBackup(last_backup()), &key, &[&[162, 3, 10][..], &content].concat());
        let whole = LastBackup { scope: Some(0), ..last_backup() };
        assert_row(CatalogRow::LastBackup(whole), &key, &[&[162, 3, 12][..], &content, &[40, 0]].concat());
    }

    #[test]
    fn golden_bytes_of_commands() {
        let name = || "h".to_owned();
        let table: [(_, &[u8]); 6] = [
            (
                HoldCommand::Set { name: name(), at: ts(5), or_later: true, lease_ms: 7, keyspaces: Vec::new() },
                &[10, 9, 10, 1, b'h', 16, 5, 24, 1, 32, 7],
            ),
            (
                HoldCommand::Renew { name: name(), raise_to: Some(ts(5)), lease_ms: 7 },
                &[18, 7, 10, 1, b'h', 16, 5, 24, 7],
            ),
            (HoldCommand::Release { name: name() }, &[26, 1, b'h']),
            (HoldCommand::AdvanceFloor { to: ts(5) }, &[32, 5]),
            (HoldCommand::RecordBackup(last_backup()), &[42, 10, 10, 1, b'r', 18, 1, b'i', 24, 5, 32, 7]),
            (HoldCommand::RetireRepository(name()), &[50, 1, b'h']),
        ];
        for (command, bytes) in table {
            let Kind::Hold(message) = encode_command(&command) else { panic!("{command:?}") };
            assert_eq!(message.encode_to_vec(), bytes);
            assert_eq!(decode_command(pb::HoldCommand::decode(bytes).unwrap()), Ok(command));
        }
    }

    #[test]
    fn golden_bytes_of_a_hold_of_keyspaces() {
        let keyspaces = vec!["k".to_owned()];
        let mut hold = Hold::new("h".to_owned(), ts(5), time(7).unwrap(), String::new());
        hold.keyspaces.clone_from(&keyspaces);
        assert_eq!(encode(&hold).encode_to_vec(), [10, 1, b'h', 16, 5, 24, 7, 42, 1, b'k']);
        assert_eq!(*decode(encode(&hold)).unwrap(), hold);

        let set = HoldCommand::Set { name: hold.name, at: ts(5), or_later: true, lease_ms: 7, keyspaces };
        assert_command(CatalogCommandKind::Hold(set), 91, &[10, 9, 10, 1, b'h', 16, 5, 24, 1, 32, 7, 18, 1, b'k']);
    }

    #[test]
    fn golden_bytes_of_rows_and_replies() {
        let hold = Arc::new(Hold::new("h".to_owned(), ts(5), time(7).unwrap(), "a".to_owned()));
        let table: [(_, _, &[u8], &[u8]); 2] = [
            (
                CatalogRow::Hold(hold.clone()),
                CatalogReply::Hold(hold),
                &[50, b'h'],
                &[146, 3, 10, 10, 1, b'h', 16, 5, 24, 7, 34, 1, b'a'],
            ),
            (CatalogRow::GcFloor(ts(5)), CatalogReply::GcFloor(ts(5)), &[51], &[152, 3, 5]),
        ];
        for (stored, reply, key, bytes) in table {
            assert_row(stored, key, bytes);
            assert_eq!(encode_catalog_reply(&reply), bytes);
            assert_eq!(decode_catalog_reply(bytes.into()), Ok(reply));
        }
    }
}
