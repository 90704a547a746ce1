//! A sandbox for the Lua scripts of Redis.
//!
//! # Model
//!
//! Scripts are written for Lua 5.1 and run on Luau, a dialect of it that is made for untrusted code. A [`Sandbox`] is one
//! virtual machine with the scripts that it has compiled. It blocks its thread, and knows nothing of storage: commands
//! go to a function that the caller passes.
//!
//! | file | job |
//! |---|---|
//! | `prelude.lua` | lists the globals that a script sees |
//! | `number`, `dialect` | make Luau print numbers and read a script as Lua 5.1 does |
//! | `limits` | CPU time, memory and depth |
//! | `convert` | between replies and Lua values |
//! | `json`, `msgpack`, `structs`, `bit`, `random` | the libraries that Redis adds or replaces |
//!
//! # Invariants
//!
//! - No state carries over from one run to the next. Every table that a global reaches is read-only.
//! - A script cannot catch an [`Abort`]. Once one is recorded, every function call and every loop fails.
//! - Only bytecode that this module has compiled is loaded.

mod bit;
mod convert;
mod dialect;
pub mod fuzzing;
mod json;
mod limits;
mod msgpack;
mod native;
mod number;
mod random;
mod sandbox;
mod source;
mod structs;
#[cfg(test)]
mod tests;

pub use limits::{Abort, STACK_BYTES};
pub use sandbox::{Host, Sandbox};
pub use source::{Writes, sha1_hex};
