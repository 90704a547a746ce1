//! Verifies a store's files as they are on the disk, and decides when. See `docs/internals/design/0045-verification.md`.
//!
//! Every read opens its file by name and avoids the caches, so it sees what the next start would see. All reads block.
//! Wrong bytes are reported as [`std::io::ErrorKind::InvalidData`], and the caller must then check that the file is
//! still in use. This module knows nothing of Raft, or of what happens to a damaged replica.

pub mod block;
pub mod disk;
pub mod manifest;
pub mod schedule;
pub mod table;
