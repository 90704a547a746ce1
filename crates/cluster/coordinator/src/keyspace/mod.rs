//! Translates between the user keys of a keyspace and route keys. See `docs/internals/design/0019-keyspaces.md`.
//!
//! # Model
//!
//! A [`Layout`] is one keyspace as one route map describes it. It gives the [`Location`] of a key, and cuts a range
//! into [`Span`]s with one location each. While an adopted prefix is copied, a location has two sides: writes go to the
//! *primary*, and reads consult the immutable *fallback* for keys of which the primary has no version.
//!
//! # Invariants
//!
//! - Groups know nothing of keyspaces, and refuse only by map version. An operation therefore carries the version of
//!   the map that translated it. Only the steps that end a transaction attempt may use a newer one.
//! - While a switch is paused, nothing but those steps is sent to the prefix.
//! - The map that translates a write also decides whether its [`Sender`] may write the keyspace.
//! - Only `dual`, `foreign` and `freshness` do I/O.

pub(crate) mod breaks;
mod dual;
mod foreign;
mod freshness;
mod layout;
mod location;
pub(crate) mod merge;
mod reverse;
mod sender;
mod stored;
mod target;
mod window;

pub(crate) use freshness::needs_current_map;
pub use layout::Layout;
pub(crate) use layout::Scope;
pub(crate) use location::within_one_route;
pub use location::{Location, Span};
pub(crate) use reverse::{to_user_keys, with_user_keys};
pub use sender::Sender;
pub(crate) use stored::{StoredCommit, StoredSize};
pub(crate) use target::Target;
pub use window::Window;
