//! Keeps two timelines of a group apart (`docs/internals/design/0053-forks.md`).
//!
//! A node that was restored from an image can elect a leader that lacks committed entries. Raft assumes that this never
//! happens: it would truncate them, or append after them. So [`check`] compares a replica's log with that of a leader or
//! candidate before Raft sees the message, by the pure rules in [`excerpt`]. [`answer`] is the other side of that
//! exchange. [`marks`] lets it work on purged logs, and the [table](super::trust::table) says what follows from a fork.
//!
//! # Invariants
//!
//! - A member of a group stops only for a leader that has just proven a majority without it. Any other node is only refused.
//! - A healthy cluster pays one exchange for each replica after a start or a new connection, and none in a failover.

mod answer;
mod check;
mod excerpt;
mod marks;

pub use answer::serve;
pub use check::{FORKED, ForkCheck};
pub use excerpt::Finding;
pub use marks::mark_leaderships;
