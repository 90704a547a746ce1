//! Sorts the positions of versions by time in scratch files, for watches that are far behind.
//!
//! # Model
//!
//! A [`PositionSort`] is an external merge sort. It appends sorted *runs* to one file, and merges them in passes until
//! one run is left. [`SortedPositions`] finds a position in that run by binary search, so it keeps nothing in memory.
//! All files of a node count against one [`ScratchSpace`].
//!
//! # Invariants
//!
//! - A file has no name, so the operating system frees it when it is closed, even by a crash. Only the process that
//!   wrote it reads it, so its format (see `file`) may change freely.
//! - The store never depends on these files. Their errors are plain [`std::io::Error`]s, and are no evidence against it.
//! - A damaged file causes an error, never a wrong or missing position.

mod file;
mod sort;
mod space;

pub use sort::{PositionSort, SortedPositions};
pub use space::{ScratchDir, ScratchSpace};
