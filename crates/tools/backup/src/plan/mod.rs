//! The decisions of backup, restore, prune and schedule.
//!
//! A driver reads the repository's catalog and the cluster's holds and keyspaces. From these, this module chooses a
//! backup's parent and spans, the source and targets of a restore, the backups to retire, and what is due next. During
//! a restore, `merge` reduces a chain to the rows at one time, and `batch` and `file` divide them into transactions and
//! table files. `offers` decides whether a file is worth sending, `patch` which keys of a range in use are written, and
//! `window` how many batches are in flight. Before that, `survey` reads sizes from the indexes, `placement` spreads an
//! empty target, and `lanes` divides the work by group. `slices` divides it among the workers of a shared restore.
//!
//! Nothing here does I/O or reads a clock: the time is an argument.

pub mod batch;
pub mod cadence;
pub mod create;
pub mod descent;
pub mod failures;
pub mod file;
pub mod fit;
pub mod lanes;
pub mod lineage;
pub mod locate;
pub mod merge;
pub mod offers;
pub mod patch;
pub mod pieces;
pub mod placement;
pub mod restore;
pub mod retention;
pub mod revert;
pub mod schedule;
pub mod served;
pub mod slices;
pub mod spans;
pub mod staging;
pub mod standby;
pub mod survey;
pub mod window;
