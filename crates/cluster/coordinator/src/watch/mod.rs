//! Watches, on the node that the client is connected to (`docs/internals/design/0021-watch.md`).
//!
//! # Model
//!
//! A [`Watcher`] is a cursor, and the watchers of one range share a `broadcast`. When a watcher's consumer can take
//! events and its broadcast has heard of a later timestamp, it runs a `round`: the range is cut into `parts`, each is
//! read through the `link` to its group, and the results are merged into a `page`. Watchers of one broadcast that are at
//! the same position share the round. The [`Hub`] raises the broadcasts' timestamps, on hints from the leaders and on a
//! timer. A remote leader reads `ahead` and sends the page with its hint, so the round of a range in one group usually
//! needs no call.
//!
//! # Invariants
//!
//! - A cursor moves only over positions that every part has read. Hints and timers decide only when to read.
//! - Cursors and pages hold user keys. Each attempt translates and routes them by one map.
//! - Nothing is queued for a watcher. A round reserves all its memory at once, and holds none while it backs off.
//! - Without watchers, no task runs.

mod ahead;
mod broadcast;
mod broadcasts;
mod hub;
mod link;
mod page;
mod parts;
mod previous;
mod refused;
mod round;
mod watcher;

pub use broadcast::WatchSpec;
pub use hub::{Hub, HubStats, MIN_PROGRESS};
pub use watcher::Watcher;
