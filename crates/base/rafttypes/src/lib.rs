//! Drover's openraft types and their protobuf encodings, shared by the log store, the state machine and the network.
//! Only this crate defines how votes, log ids, entries and memberships are encoded.
//!
//! # Invariants
//!
//! - A log id is `(term, index)`, using standard Raft leader ids. Apply compares this term with the term in which the
//!   leader admitted the entry.
//! - Decoders reject what the encoders cannot produce, and never panic on untrusted input.

mod codec;
mod command;
mod config;
mod snapshot;
mod votes;

pub use codec::{
    CodecError, decode_entry, decode_log_id, decode_membership, decode_snapshot_meta, decode_stored_membership,
    decode_vote, encode_entry, encode_log_id, encode_membership, encode_snapshot_meta, encode_stored_membership,
    encode_vote,
};
pub use command::{ApplyReply, CommandBytes, ControlReply};
pub use config::{
    Entry, LogId, Membership, Node, Payload, Responder, SnapshotMeta, StoredMembership, TypeConfig, Vote,
};
pub use drover_wire::proto::v1::VoteCount;
pub use snapshot::SnapshotDir;
pub use votes::{Acknowledgements, VoteCounter};
