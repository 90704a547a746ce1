//! The feeds of `hold.proto`.

use drover_catalog::feed::{Feed, FeedCommand, FeedName, FeedUpdate};
use drover_types::{KeyspaceId, Timestamp};
use drover_wire::proto::storage::v1 as pb;
use drover_wire::{decode_range, encode_range};
use pb::hold_command::Command;
use pb::update_feeds::Update;

pub(super) fn encode_command(command: FeedCommand) -> Command {
    let name = |FeedName { owner, name }| pb::FeedName { owner, name };
    let update = |FeedUpdate { id, at, broken }| Update { id, at: at.raw(), broken };
    match command {
        FeedCommand::Create(feed) => Command::CreateFeed(encode(&feed)),
        FeedCommand::Drop(dropped) => Command::DropFeed(name(dropped)),
        FeedCommand::Update(all) => {
            Command::UpdateFeeds(pb::UpdateFeeds { updates: all.into_iter().map(update).collect() })
        }
        FeedCommand::Inherit(all) => {
            Command::InheritFeeds(pb::InheritFeeds { names: all.into_iter().map(name).collect() })
        }
    }
}

pub(super) fn decode_name(pb::FeedName { owner, name }: pb::FeedName) -> FeedName {
    FeedName { owner, name }
}

pub(super) fn decode_update(Update { id, at, broken }: Update) -> FeedUpdate {
    FeedUpdate { id, at: Timestamp::from_raw(at), broken }
}

pub(super) fn encode(feed: &Feed) -> pb::CatalogFeed {
    let Feed { name: FeedName { owner, name }, id, keyspace, keys, at, initial, broken } = feed.clone();
    let pb::Range { start, end } = encode_range(&keys);
    pb::CatalogFeed { owner, name, id, keyspace_id: keyspace.0, start, end, at: at.raw(), initial, broken }
}

pub(super) fn decode(feed: pb::CatalogFeed) -> Result<Feed, String> {
    let pb::CatalogFeed { owner, name, id, keyspace_id, start, end, at, initial, broken } = feed;
    // Copy the bounds. A slice of the log entry would keep the whole entry in memory.
    let keys = decode_range(Some(pb::Range { start, end })).map_err(|error| error.to_string())?.detached();
    let name = FeedName { owner, name };
    let keyspace = KeyspaceId(keyspace_id);
    let at = Timestamp::from_raw(at);
    Ok(Feed { name, id, keyspace, keys, at, initial, broken })
}

#[cfg(test)]
mod tests {
    use drover_catalog::{CatalogRow, HoldCommand};
    use drover_types::Interval;
    use prost::Message;

    use super::super::golden::assert_row;
    use super::super::hold;
    use super::*;

    #[test]
    fn golden_bytes_of_a_feed_and_its_commands() {
        let name = FeedName { owner: "o".into(), name: "n".into() };
        let at = Timestamp::from_raw(5);
        let keyspace = KeyspaceId(2);
        let keys = Interval::prefix("a");
        let broken = Some("x".to_owned());
        let feed = Feed { name: name.clone(), id: 1, keyspace, keys, at, initial: true, broken: broken.clone() };
        let bytes = b"\n\x01o\x12\x01n\x19\x01\0\0\0\0\0\0\0 \x02*\x01a2\x01b8\x05@\x01J\x01x";
        assert_row(CatalogRow::Feed(feed.clone().into()), b"\x35o\0n", &[b"\xaa\x03\x1e", &bytes[..]].concat());
        let table: [(_, &[u8]); 4] = [
            (FeedCommand::Create(feed), &[b":\x1e", &bytes[..]].concat()),
            (FeedCommand::Drop(name.clone()), b"B\x06\n\x01o\x12\x01n"),
            (FeedCommand::Update(vec![FeedUpdate { id: 0, at, broken }]), b"J\x07\n\x05\x10\x05\x1a\x01x"),
            (FeedCommand::Inherit(vec![name]), b"R\x08\n\x06\n\x01o\x12\x01n"),
        ];
        for (command, bytes) in table {
            let message = pb::HoldCommand { command: Some(encode_command(command.clone())) };
            assert_eq!(message.encode_to_vec(), bytes);
            assert_eq!(hold::decode_command(message), Ok(HoldCommand::Feed(command)));
        }
    }
}
