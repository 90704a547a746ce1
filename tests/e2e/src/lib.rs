//! End-to-end tests, and the list of all decoders of untrusted bytes.
//!
//! # Model
//!
//! - `tests/` starts real `drover server` processes through `drover-testkit`, injects faults, and checks what clients
//!   see.
//! - [`decoders`] lists every function that decodes bytes from a disk, a peer, a client or an operator.
//!   `tests/e2e/decoders.rs` runs each on its seeds and their mutations, and the targets in `tests/fuzz/` do so for
//!   longer.
//!
//! # Invariants
//!
//! - No input makes a decoder panic.
//! - Every accepted value round-trips through its encoder.

pub mod decoders;
