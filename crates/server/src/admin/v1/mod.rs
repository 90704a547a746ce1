//! The handlers under `/v1/`. Each converts JSON to a message, calls a service, and converts the response.
//!
//! The JSON types are separate from the messages, so that an absent value is `null` instead of zero, a key is text, and
//! no number exceeds the 53 bits of JavaScript. The catalog keeps ids below 2^48; unbounded values are strings. The shapes
//! that the CLI prints too are in `drover_report::json`.

pub(super) mod activity;
pub(super) mod backups;
pub(super) mod balance;
mod body;
pub(super) mod cluster;
pub(super) mod feeds;
pub(super) mod fields;
pub(super) mod jobs;
pub(super) mod keyspaces;
pub(super) mod kv;
pub(super) mod moves;
pub(super) mod ranges;
pub(super) mod status;
pub(super) mod traffic;
