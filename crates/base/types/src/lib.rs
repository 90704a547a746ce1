//! The types that every layer shares. None of them does I/O.
//!
//! | module | content |
//! |---|---|
//! | `keys` | ids, intervals and the encoding of keys |
//! | `hlc` | timestamps and the hybrid logical clock |
//! | `kv` | requests to a group, responses, errors and limits |
//! | [`protocols`] | the rules that differ between the served protocols |
//! | [`healing`] | what a node does about a failure of its files |
//!
//! The items of the first three are at the crate's root.

pub mod healing;
mod hlc;
mod keys;
mod kv;
pub mod protocols;

pub use hlc::*;
pub use keys::*;
pub use kv::*;
