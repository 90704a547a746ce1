//! Timestamps and the hybrid logical clock (Kulkarni et al., "Logical Physical Clocks", 2014).
//!
//! # Model
//!
//! A [`Timestamp`] is 48 bits of Unix milliseconds followed by a 16-bit counter. The cluster's single oracle issues
//! every read and commit timestamp. A node's [`Hlc`] only observes timestamps, for diagnostics and retention
//! arithmetic.
//!
//! # Invariants
//!
//! - [`PhysicalMs`] (the physical part) and [`Timestamp`] (both parts) are distinct types with no `From` conversion, so
//!   mixing them up does not compile.
//! - This crate never reads the system clock. Callers inject time through [`WallClock`].

mod clock;
mod micros;
mod step;
mod timestamp;

pub use clock::{Hlc, HlcError, ManualClock, WallClock};
pub use step::{Issued, Step};
pub use timestamp::{PhysicalMs, Timestamp, TimestampError};
