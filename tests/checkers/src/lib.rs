//! The consistency checkers that the end-to-end tests, the nemesis suite and the simulation share.
//!
//! # Model
//!
//! Clients record a [`history`] in Jepsen's format. Each checker reads one and returns a [`Report`].
//!
//! # Invariants
//!
//! - Checkers know nothing of the product or its protocols, and do no I/O. They read a clock only to bound a search.
//! - A check that gives up is not a pass.

pub mod bank;
pub mod history;
pub mod isolation;
pub mod register;
mod report;
pub mod testing;
pub mod timestamps;

pub use report::{Finding, Report};
