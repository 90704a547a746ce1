//! Snapshot transfer between nodes.
//!
//! The sender *offers* a list of the snapshot's files with their sizes and XXH3-128 checksums. The receiver responds
//! with how much of each file it already has. The sender streams the rest in chunks and then requests the *install*:
//! the receiver verifies every file against its checksum and passes the directory to the group's Raft. The installation
//! may take hours and runs once even if the connection is lost. The sender then repeats the request on a new connection
//! and gets the same result.
//!
//! Reading, sending and checking overlap. An offer lists a file that the sender has not read yet with a checksum of
//! zero, and the sender offers again, under the same id, as it learns more checksums. The receiver checks the rows of
//! each table as soon as it is complete. Below cluster version 0.9, the sender reads all files before it offers them.
//!
//! The receiver names staged files by their *content*: `content-<checksum>-<bytes>`. An interrupted transfer therefore
//! resumes even from another node, another process or a newer snapshot, as long as the files are identical, which
//! RocksDB's immutable files are. The receiver removes staged files that the current offer does not list.

mod controller;
mod degraded;
mod listing;
mod manifest;
mod progress;
mod receive;
mod send;
mod staging;
mod tables;
mod throttle;

pub(crate) use degraded::{Degraded, Unresponsive};
#[cfg(feature = "fuzzing")]
use drover_wire::proto::{storage, v1};
pub(crate) use listing::Listing;
pub(crate) use progress::Outgoing;
pub(crate) use receive::Receiver;
pub(crate) use send::{Recipient, TransferLocks, send};
pub use throttle::LogSyncs;
pub(crate) use throttle::Throttle;

/// For fuzzing: whether an offer's file list decodes.
///
/// # Panics
/// If the list does not round-trip.
#[cfg(feature = "fuzzing")]
pub(crate) fn round_trips(files: Vec<v1::SnapshotFile>) -> bool {
    let Ok(files) = manifest::decode(files) else { return false };
    assert_eq!(manifest::decode(manifest::encode(&files)), Ok(files));
    true
}

/// For fuzzing: whether a chunk is intact and belongs to one of the offered files.
///
/// # Panics
/// If an accepted chunk extends past the end of its file.
#[cfg(feature = "fuzzing")]
pub(crate) fn accepts_chunk(files: Vec<v1::SnapshotFile>, chunk: &v1::SnapshotChunk) -> bool {
    let files = manifest::decode(files).expect("the offered file list is valid");
    let Ok(content) = receive::locate_chunk(&files, chunk) else { return false };
    assert!(u128::from(chunk.offset) + chunk.data.len() as u128 <= u128::from(content.bytes));
    receive::verify_chunk(chunk).is_ok()
}

/// For fuzzing: whether `request` may install a snapshot with this metadata.
#[cfg(feature = "fuzzing")]
pub(crate) fn installs(meta: &storage::v1::SnapshotMeta, request: &v1::InstallSnapshotRequest) -> bool {
    let Ok(vote) = crate::codec::leader_vote(request.vote.as_ref()) else { return false };
    receive::validate_meta(meta, &vote).is_ok()
}
