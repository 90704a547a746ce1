//! Network faults between nodes on loopback: a description of the faults, and the TCP proxies that apply them.
//!
//! [`Faults`] holds each fault under the name of its owner, so healing one leaves the others. The proxy in front of a
//! node identifies the calling process and applies the faults of that link. Client traffic always passes, and a cut
//! link holds bytes instead of dropping them.

mod caller;
mod faults;
mod proxy;

pub use faults::{Cut, Faults, Noise, NoiseKind, halves, ring};
pub use proxy::Proxies;
