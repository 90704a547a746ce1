//! External merge sorts in nameless scratch files.
//!
//! # Model
//!
//! A sort appends sorted *runs* of records to one file, and merges them in passes. Both sorts share the file and the merge:
//!
//! | sort | orders | result |
//! |---|---|---|
//! | [`PositionSort`] | the positions of versions by time, for watches that are far behind | one run, which [`SortedPositions`] searches |
//! | [`RecordSort`] | keys and values, for bulk loads | [`SortedRecords`], which runs the last merge while it is read |
//!
//! All files of a process count against one [`ScratchSpace`].
//!
//! # Invariants
//!
//! - A file has no name, so the operating system frees it when it is closed, even by a crash. Only the process that
//!   wrote it reads it, so its format (see `file`) may change freely.
//! - Only its owner has permission to read a file.
//! - No store depends on these files. Their errors are plain [`std::io::Error`]s, and are no evidence against one.
//! - A damaged file causes an error, never a wrong or missing record.

mod buffer;
mod file;
mod merge;
mod positions;
mod record;
mod records;
mod space;

pub use positions::{PositionSort, SortedPositions};
pub use records::{RecordSort, SortedRecords};
pub use space::{ScratchDir, ScratchSpace};
