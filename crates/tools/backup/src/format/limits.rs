//! The quotas of keyspaces, which of them keep no history, and the names of the feeds.
//!
//! They are one more field of the protobuf message in [`Settings::access`]. Earlier releases skip an unknown field
//! there, but refuse a manifest that has one, so a cluster that rolls back can still use its backups.

use std::collections::BTreeMap;

use drover_wire::proto::v1::FeedName;
use prost::Message;

use crate::Settings;

#[derive(Clone, PartialEq, Message)]
pub struct Limits {
    /// Bytes, by the keyspace's name.
    #[prost(btree_map = "string, uint64", tag = "1")]
    pub quotas: BTreeMap<String, u64>,
    /// The keyspaces that keep no history, although a new one of their protocol would.
    #[prost(string, repeated, tag = "2")]
    pub without_history: Vec<String>,
    /// Another cluster lists them as broken. Their positions are not in the backup.
    #[prost(message, repeated, tag = "3")]
    pub feeds: Vec<FeedName>,
}

/// `drover.v1.ListAccessResponse` reserves the number.
#[derive(Message)]
struct Extension {
    #[prost(message, optional, tag = "100")]
    limits: Option<Limits>,
}

impl Limits {
    pub fn add_to(self, settings: &mut Settings) {
        let field = Extension { limits: Some(self) }.encode_to_vec();
        settings.access = [&settings.access[..], &field[..]].concat().into();
    }

    /// Returns `None` for a backup of release 0.5 or earlier.
    pub fn read(access: &[u8]) -> Result<Option<Self>, prost::DecodeError> {
        Extension::decode(access).map(|extension| extension.limits)
    }
}
