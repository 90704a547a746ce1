//! Values and assertions that the tests of golden bytes share.

use drover_catalog::{CatalogCommand, CatalogCommandKind, CatalogRow, CatalogSettings, RequestId, Route, RouteState};
use drover_types::{GroupId, RouteId, ShardId};
use prost::Message;

use super::{command, row};
use crate::state::tests::{interval, ms};

pub(super) const SETTINGS: CatalogSettings =
    CatalogSettings { node_ttl_ms: 1, settle_ms: 2, max_key_bytes: 3, delta_log: 4, audit_log: 5, request_log: 6 };

pub(super) fn route() -> Route {
    let id = RouteId(1);
    let group = GroupId(2);
    let shard = ShardId(3);
    Route { id, interval: interval("a", "b"), group, shard, state: RouteState::Active }
}

/// Encodes `content` as a length-delimited field.
pub(super) fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    prost::encoding::bytes::encode(number, &content.to_vec(), &mut bytes);
    bytes
}

/// Asserts that a command stores `kind` as `content` in the field `number`, and decodes from those bytes.
pub(super) fn assert_command(kind: CatalogCommandKind, number: u32, content: &[u8]) {
    let sent = CatalogCommand { now: ms(5), ..CatalogCommand::new(RequestId([7; 16]), "a".to_owned(), kind) };
    let golden = [&[10, 16][..], &[7; 16], &[18, 1, b'a', 24, 5], &field(number, content)].concat();
    assert_eq!(command::encode(&sent).encode_to_vec(), golden, "{sent:?}");
    assert_eq!(command::decode(Message::decode(&golden[..]).unwrap()), Ok(sent));
}

/// Asserts that a row is stored as `key` and `value`, and decodes from them.
pub(super) fn assert_row(stored: CatalogRow, key: &[u8], value: &[u8]) {
    assert_eq!((&*row::encode_key(&stored.key()), &*row::encode(&stored)), (key, value), "{stored:?}");
    assert_eq!(row::decode(key, value.to_vec().into()).unwrap(), stored);
}
