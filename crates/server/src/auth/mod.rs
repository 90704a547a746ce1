//! The authorization point.
//!
//! # Model
//!
//! The [`Authority`] turns a request's certificate or token into a [`Caller`]. The ports check the caller against the
//! method's entry in `rules` before they read the body. A service that touches keys then checks the request's
//! [`Footprint`]. Both checks are `policy::decide`, a pure function of the principal, the footprint, this node's copy
//! of the users and roles, and the time.
//!
//! # Invariants
//!
//! - A method without a rule is refused, and a new kind of request does not compile without a footprint.
//! - Only the node that receives a request authorizes it. It calls other nodes as a node.
//! - The policy allows nothing once its proof from the catalog's leader is a minute old, and a user's request is denied
//!   only by a policy that was proven after the request arrived.
//! - A user's idempotency keys and transaction ids never equal another user's, whether or not the node enforces.
//! - A token is hashed on arrival. Its text is in no error, log or stored row.

mod authority;
mod caller;
mod denials;
mod footprint;
mod key_set;
mod method;
mod ownership;
mod permissions;
mod policy;
mod rights;
mod rules;
pub(crate) mod source;
#[cfg(test)]
mod tests;
pub(crate) mod token;

pub use authority::Authority;
pub use caller::Caller;
pub(crate) use footprint::Footprint;
pub(crate) use method::{ActorStamp, Admitted};
pub(crate) use permissions::Permissions;
