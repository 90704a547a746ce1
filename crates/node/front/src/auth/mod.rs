//! The authorization point.
//!
//! # Model
//!
//! The [`Authority`] turns [`Credentials`] into a [`Caller`]. A session checks the caller against the [`Footprint`] of
//! each request, and a port checks it against the [`Operation`] of a management call. Both checks are `policy::decide`,
//! a pure function of the principal, the footprint, this node's copy of the users and roles, and the time.
//!
//! # Invariants
//!
//! - The node that receives a request authorizes it, and calls other nodes as a node. Only a forwarded command takes its
//!   caller along, in a `delegation`.
//! - The policy allows only scrapes of the metrics once its proof from the catalog's leader is a minute old, and a
//!   user's request is denied only by a policy that was proven after the request arrived.
//! - A user's idempotency keys and transaction ids never equal another user's, whether or not the node enforces.
//! - Credentials that a caller presents are verified, and limit it, whether or not the node enforces.
//! - A token is hashed on arrival. Its text is in no error, log or stored row.

pub mod access_key;
mod authority;
mod caller;
mod credentials;
mod delegation;
mod denials;
mod expiry;
mod footprint;
mod key_set;
mod operation;
mod ownership;
mod permissions;
mod policy;
mod rights;
pub mod source;
#[cfg(test)]
mod tests;
pub mod token;
mod usage;

pub use authority::Authority;
pub use caller::{Caller, Identity};
pub use credentials::Credentials;
pub(crate) use delegation::Delegation;
pub(crate) use footprint::{Footprint, quote_range};
pub use operation::{Operation, Privilege};
pub(crate) use ownership::Owner;
pub use permissions::Permissions;
