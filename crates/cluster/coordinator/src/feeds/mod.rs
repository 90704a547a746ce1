//! The positions of feeds (`docs/internals/design/0059-feeds.md`).
//!
//! # Model
//!
//! The catalog defines a feed, and a row in [`KeyspaceId::FEEDS`](drover_types::KeyspaceId::FEEDS) has its consumer and
//! its [`Position`]. Each batch comes with a [`Token`], from which an acknowledgement computes the next row. `position` has
//! those formats and that rule, `rows` reads and writes the rows, `commit` adds acknowledgements to a transaction, and
//! `upkeep` compares the rows with the catalog.
//!
//! # Invariants
//!
//! - Every change of a row is a transaction that has read it, so an acknowledgement and a takeover conflict.
//! - A position never falls, and the catalog's timestamp never passes it.
//! - A row is written only after its feed is in the catalog, and deleted only after the feed is dropped or broken.

mod commit;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod position;
mod rows;
mod upkeep;

use drover_catalog::feed::Feed;
use drover_types::{Detail, Error, Reason};
pub use position::{Position, Token};
pub use upkeep::{FeedStatus, HISTORY_LOST, KEYSPACE_DROPPED};

/// The error for a feed that cannot continue.
pub fn broken(feed: &Feed, why: &str) -> Error {
    let name = &feed.name.name;
    let message = format!(
        "feed {name} is broken, because {why}; no change was skipped; run `drover feed drop {name}`, and rebuild what \
         was derived from it"
    );
    refusal(Detail::FeedBroken, message)
}

/// The error for a feed that does not exist.
pub fn not_found() -> Error {
    let message = "there is no such feed; it may have been dropped; nothing was changed; see `drover feed list`";
    refusal(Detail::FeedNotFound, message)
}

/// The error for a new feed that is like another user's.
pub fn other_owner(name: &str) -> Error {
    let message = format!(
        "another user has a feed {name} that may be this consumer's, and a new feed would miss the changes since its \
         last acknowledgement; nothing was changed; open it as that user, or set the option `separate` to create a new \
         feed at the present"
    );
    refusal(Detail::FeedOtherOwner, message)
}

fn refusal(detail: Detail, message: impl Into<String>) -> Error {
    Error::definite(Reason::FailedPrecondition, message).with_detail(detail)
}
