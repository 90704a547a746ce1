//! What the ports of other protocols share.
//!
//! [`socket`] accepts and serves connections, [`adapter`] runs a protocol's commands as batched transactions, and
//! [`objects`] is the view through which tools list, read and revert a protocol's objects.

pub mod adapter;
pub mod objects;
pub mod socket;
